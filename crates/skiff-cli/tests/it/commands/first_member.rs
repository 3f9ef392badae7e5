//! The names, addresses and certificates given to `init`, `restore` and `recover`.

use super::Shell;

#[test]
fn invalid_names_and_addresses_are_refused_before_anything_is_written() {
    let shell = Shell::new();
    for (options, message) in [
        ("--id a --listen nonsense", "port is missing"),
        ("--id a --listen http://127.0.0.1:7001", "not a URL"),
        ("--id a --listen :7001", "host is missing"),
        ("--id a --listen ''", "empty"),
        ("--id a --advertise 0.0.0.0:7001", "invalid --advertise"),
        ("--id $'a\\r'", "Windows line endings"),
        ("--id ''", "invalid --id"),
        ("--id a --cluster $'a\\nb'", "invalid --cluster"),
    ] {
        for command in ["init", "restore -"] {
            shell.fails(&format!("skiff {command} --data-dir d {options}"), 2, message);
            assert!(!shell.path("d").exists(), "{command} {options}");
        }
    }
    shell.fails("skiff restore - --data-dir d", 2, "--id");
    shell.fails("skiff init --data-dir d --listen 0.0.0.0:7001", 2, "add --advertise");
    // The first release's `restore` has no --advertise, so it gets as far as the corrupt input.
    shell.fails(
        "echo x | skiff restore - --data-dir d --id a --listen 0.0.0.0:7001",
        5,
        "--advertise",
    );
    let steps = shell.stdout("skiff init --data-dir d --listen 0.0.0.0:7001 --advertise a.test:1");
    assert!(steps.contains("--advertise a.test:1 --no-bootstrap --insecure"), "{steps}");
    let files = shell.stdout("ls d");
    shell.fails("skiff recover d --yes --id $'a\\e[2J'", 2, "invalid --id");
    shell.fails("skiff recover d --yes --cluster $'a\\r'", 2, "invalid --cluster");
    assert_eq!(shell.stdout("ls d"), files);
}

#[test]
fn stored_names_with_control_characters_still_work_and_are_escaped() {
    use skiff::storage::SnapshotSource;
    use skiff_wal::{LogId, Options, backup, disk::files::FileDisk};

    let shell = Shell::new();
    shell.stdout("skiff init --data-dir n; skiff backup plain --data-dir n");
    let plain = backup::Backup::open(&shell.path("plain")).unwrap();
    let member = backup::Restore {
        cluster: "c\u{1b}".to_owned(),
        name: "a\r".to_owned(),
        address: "nonsense\r".to_owned(),
        node: skiff::core::NodeId(1),
        instance: plain.info().meta.instance,
        term: plain.info().meta.position.term,
        options: Options { segment_size: Options::SEGMENT_SIZE, fresh_log: LogId(1) },
    };
    backup::restore(FileDisk::new(shell.path("odd")), &plain, &member).unwrap();
    for script in [
        "skiff snapshot inspect odd",
        "skiff recover odd --yes",
        "skiff backup - --data-dir odd | skiff restore - --data-dir r --id r",
    ] {
        let stdout = shell.stdout(script);
        assert!(stdout.contains(r"c\u{1b}"), "{script}: {stdout}");
        assert!(!stdout.contains(['\r', '\u{1b}']), "{script}: {stdout:?}");
    }
}

#[test]
fn a_node_certificate_names_the_first_member() {
    let shell = Shell::new();
    shell.stdout("skiff cert init certs --cluster orders --nodes a,b");
    shell.fails("skiff init --data-dir n --tls certs/a --id b", 2, "certificate is for `a`");
    shell.fails("skiff init --data-dir n --tls certs/a --cluster x", 2, "is for `orders`");
    shell.fails("skiff init --data-dir n --tls certs/admin", 2, "client certificate");
    shell.fails("skiff init --data-dir n --tls missing", 2, "missing");
    assert!(!shell.path("n").exists());
    let steps = shell.stdout("skiff init --data-dir n --tls certs/a --listen a.test:7001");
    assert!(steps.contains("--cluster orders --tls certs/a\n"), "{steps}");
    assert!(!steps.contains("--insecure"), "{steps}");
    let plan = shell.stdout("skiff recover n --dry-run --tls certs/a");
    assert!(plan.contains("node `a` of cluster `orders`"), "{plan}");

    shell.stdout("skiff backup backup --data-dir n");
    let steps = shell.stdout("SKIFF_TLS=certs/b skiff restore backup --data-dir r");
    assert!(steps.contains("`b` is the only member") && steps.contains("--tls certs/b"), "{steps}");
    shell.stdout("SKIFF_TLS=certs/admin skiff init --data-dir c1 --id x");
    shell.stdout("SKIFF_TLS=certs/admin skiff restore backup --data-dir c2 --id x");
    shell.stdout("SKIFF_TLS= skiff init --data-dir c3");
}
