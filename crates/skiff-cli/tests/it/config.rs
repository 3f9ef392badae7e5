//! The options of `skiff serve` from flags, variables and a file.

mod agreement;
mod clients;
mod deploy;
#[cfg(target_os = "linux")]
mod ip_families;
mod logs;
#[cfg(unix)]
mod reload;

use std::{
    fs,
    path::PathBuf,
    process::{Command, Output, Stdio},
};

use tempfile::TempDir;

use crate::common::{Server, command, end_of, finish, free_address, output_text, path, skiff};

/// A temporary directory with a `skiff.toml`.
struct Setup {
    dir: TempDir,
    file: PathBuf,
}

impl Setup {
    fn new(contents: impl AsRef<[u8]>) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("skiff.toml");
        fs::write(&file, contents).unwrap();
        Self { dir, file }
    }

    fn serve(&self, variables: &[(&str, &str)], flags: &[&str]) -> Command {
        let mut command = command(&["serve", "--config", path(&self.file)]);
        command.args(flags).envs(variables.iter().copied());
        command
    }

    fn check(&self, variables: &[(&str, &str)], flags: &[&str]) -> Output {
        finish(self.serve(variables, &[flags, &["--check-config"]].concat()))
    }

    /// Creates `certs/a` and `certs/admin` for the cluster `orders`.
    fn create_certificates(&self) -> PathBuf {
        let certs = self.dir.path().join("certs");
        succeeded(&skiff(&["cert", "init", path(&certs), "--cluster", "orders", "--nodes", "a"]));
        certs
    }
}

/// The output with runs of spaces collapsed.
#[track_caller]
fn succeeded(output: &Output) -> String {
    assert!(output.status.success(), "{}", output_text(output));
    output_text(output).split(' ').filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ")
}

#[track_caller]
fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "`{part}` is missing in: {text}");
    }
}

#[track_caller]
fn assert_refused(output: &Output, parts: &[&str]) {
    assert_eq!(output.status.code(), Some(2), "{}", output_text(output));
    assert_contains(&output_text(output), parts);
}

#[test]
fn a_flag_overrides_a_variable_which_overrides_the_file() {
    let setup = Setup::new("dev = true\nid = 'file'\ncluster = 'file'\nlog = 'info'\n");
    let variables = [("SKIFF_ID", "variable"), ("SKIFF_CLUSTER", "variable"), ("SKIFF_LOG", "")];
    assert_contains(
        &succeeded(&setup.check(&variables, &["--id", "flag"])),
        &[
            "id = \"flag\" # flag --id",
            "cluster = \"variable\" # environment variable SKIFF_CLUSTER",
            &format!("log = \"info\" # {}:4", path(&setup.file)),
            "heartbeat-ms = \"100\" # default",
        ],
    );
    let mut before_the_command = command(&["--log", "debug", "serve", "--check-config"]);
    before_the_command.env("SKIFF_CONFIG", &setup.file).env("SKIFF_LOG", "nonsense");
    assert_contains(&succeeded(&finish(before_the_command)), &["log = \"debug\"", "id = \"file\""]);
}

#[test]
fn on_lost_data_accepts_each_policy_from_every_source() {
    for value in ["repair", "refuse"] {
        let plain = Setup::new("dev = true\n");
        for output in [
            plain.check(&[], &["--on-lost-data", value]),
            plain.check(&[("SKIFF_ON_LOST_DATA", value)], &[]),
            Setup::new(format!("dev = true\non-lost-data = '{value}'\n")).check(&[], &[]),
        ] {
            assert_contains(&succeeded(&output), &[&format!("on-lost-data = \"{value}\"")]);
        }
    }
}

#[test]
fn on_lost_data_defaults_to_repair() {
    let output = Setup::new("dev = true\n").check(&[], &[]);
    assert_contains(&succeeded(&output), &["on-lost-data = \"repair\" # default"]);
}

#[test]
fn a_drift_bound_is_a_fraction_or_a_percentage() {
    for value in ["0.1", "1e-1", "0.000_1", "0", "'0.1'", "'10%'"] {
        succeeded(&Setup::new(format!("dev = true\nlease-reads = {value}")).check(&[], &[]));
    }
    for value in ["10", "1.5", "-0.1", "nan", "true", "'ten'"] {
        let output = Setup::new(format!("dev = true\nlease-reads = {value}")).check(&[], &[]);
        assert_refused(&output, &[":2: ", "`lease-reads`", "such as 0.1"]);
    }
    let setup = Setup::new("dev = true\npriority = 7");
    let output = setup.check(&[("SKIFF_LEASE_READS", "10%")], &[]);
    assert_contains(&succeeded(&output), &["lease-reads = \"10%\"", "priority = \"7\""]);
    assert_refused(&setup.check(&[], &["--lease-reads", "-1"]), &["from 0 to 1"]);
    assert_refused(&setup.check(&[], &["--priority", "-1"]), &["--priority", "0..=4294967295"]);
}

#[test]
fn a_node_runs_from_a_file_and_keeps_its_data_beside_it() {
    let listen = free_address();
    let setup = Setup::new(format!("data_dir = 'data'\nlisten = '{listen}'\nbootstrap = true"));
    succeeded(&setup.check(&[], &[]));
    assert!(!setup.dir.path().join("data").exists(), "a check writes nothing");
    let mut server = Server::spawn(setup.serve(&[("SKIFF_ID", "n1")], &[]));
    assert_contains(&server.wait_for_line("listens on"), &["node `n1`", &listen, "peer TLS off"]);
    assert!(setup.dir.path().join("data/IDENTITY").exists());
}

#[test]
fn every_option_has_a_variable_and_a_key() {
    let help = output_text(&skiff(&["serve", "--help"]));
    let flags =
        help.lines().filter_map(|line| line.strip_prefix("      --")?.split([' ', '[']).next());
    let keys: Vec<&str> = flags.filter(|key| *key != "check-config").collect();
    assert!(keys.len() > 30, "{help}");
    for key in keys {
        assert_contains(&help, &[&format!("SKIFF_{}=", key.to_uppercase().replace('-', "_"))]);
        if key != "config" {
            // No option takes a date, so the error shows that the key is known.
            let output = Setup::new(format!("{key} = 2020-01-01")).check(&[], &[]);
            assert_refused(&output, &[&format!(":1: `{key}` must be"), "datetime"]);
        }
    }
}

#[test]
fn the_checked_configuration_is_a_valid_file() {
    let values = |output: &Output| -> Vec<String> {
        succeeded(output).lines().map(|line| line.split(" #").next().unwrap().into()).collect()
    };
    let first = Setup::new("").check(&[], &["--dev", "--id", "a\"b\\"]);
    assert_eq!(values(&Setup::new(&first.stdout).check(&[], &[])), values(&first));
}

#[test]
fn values_are_read_in_their_natural_forms() {
    let setup = Setup::new(
        "data-dir = 'd'\npeers = ['a:1', 'b:2, c:3']\nengine_cache = 1_048_576\n\
         max-client-queue = '1.5GiB'\nsnapshot-after = [500, '1MiB']\nlog-keep = 0x10\n\
         heartbeat-ms = 20\nstall-timeout-ms = '2s'",
    );
    assert_contains(
        &succeeded(&setup.check(&[("SKIFF_ENGINE", "redb\r"), ("SKIFF_LEARNER", "YES")], &[])),
        &[
            "\"a:1,b:2, c:3\"",
            "\"1048576B\"",
            "\"500,1MiB\"",
            "\"16\"",
            "\"redb\"",
            "learner = true",
        ],
    );
    let slow = setup.check(&[("SKIFF_HEARTBEAT_MS", "2s")], &["--min-election-timeout-ms", "1s"]);
    assert_refused(&slow, &["heartbeat interval (2s)"]);
}

#[test]
fn one_timeout_from_any_source_implies_the_others() {
    let plain = Setup::new("dev = true");
    for output in [
        plain.check(&[], &["--max-election-timeout-ms", "300"]),
        plain.check(&[("SKIFF_MAX_ELECTION_TIMEOUT_MS", "300")], &[]),
        Setup::new("dev = true\nmax-election-timeout-ms = 300").check(&[], &[]),
    ] {
        assert_contains(
            &succeeded(&output),
            &[
                "heartbeat-ms = \"50\" # from the other timeouts",
                "min-election-timeout-ms = \"150\" # from the other timeouts",
            ],
        );
    }
}

#[test]
fn files_saved_on_windows_work() {
    let text = "\u{feff}dev = true\r\nid = 'é'\r\n";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<_>>();
    for bytes in [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes)] {
        assert_contains(&succeeded(&Setup::new(bytes).check(&[], &[])), &["id = \"é\"", ".toml:2"]);
    }
}

#[test]
fn a_mistake_in_the_file_is_named_with_its_line() {
    for (line, parts) in [
        ("datadir = 'x'", &["unknown key `datadir`", "did you mean `data-dir`?"][..]),
        ("log_level = 'info'", &["did you mean `log`?"]),
        ("HEARTBEAT = 1", &["did you mean `heartbeat-ms`?"]),
        ("\"\\u001b[2J\" = 1", &["unknown key `\\u{1b}[2J`", "--help"]),
        ("[serve]", &["no sections"]),
        ("config = 'other.toml'", &["cannot be set in the file"]),
        ("heartbeat_ms = 2", &["already set at"]),
        ("dev = 'true'", &["`true` or `false`", "string"]),
        ("id = 1", &["must be a string", "integer"]),
        ("peers = ['a:1', 2]", &["array of strings", "integer"]),
        ("peers = 'http://a:1'", &["`peers`", "URL"]),
        ("stall-timeout-ms = -1", &["from 0 to"]),
        ("stall-timeout-ms = 1.5", &["whole number", "float"]),
        ("engine = 'disk'", &["`disk` is not one of memory, redb"]),
        ("log = 'loud'", &["invalid log level `loud`"]),
        ("tls = ''", &["empty"]),
        ("data-dir = '~/data'", &["full path"]),
        ("data-dir = \"C:\\new\"", &["single quotation marks"]),
        ("data-dir = \"C:\\skiff\"", &["invalid TOML", "single quotation marks"]),
        ("listen = 127.0.0.1:7001", &["invalid TOML"]),
        (&format!("peers = {}", "[".repeat(100_000)), &["invalid TOML"]),
    ] {
        let setup = Setup::new(format!("heartbeat-ms = 1\r\n# comment\r\n{line}\r\n"));
        assert_refused(&setup.check(&[], &[]), &[parts, &["skiff.toml:3: "]].concat());
    }
}

#[test]
fn non_configuration_file_is_rejected() {
    for (bytes, cause) in [
        (vec![b'#'; (1 << 20) + 1], "1 MiB"),
        (b"dev = true\nid = '\xe9'".to_vec(), "line 2 is not valid UTF-8"),
        (b"d\0e\0v\0".to_vec(), "UTF-16 without a byte-order mark"),
        (b"\xff\xfed".to_vec(), "not valid UTF-16"),
    ] {
        assert_refused(&Setup::new(bytes).check(&[], &[]), &["skiff.toml", cause]);
    }
    assert_refused(&skiff(&["serve", "--config", "missing.toml"]), &["missing.toml"]);
}

#[test]
fn conflicts_and_requirements_hold_across_sources() {
    let setup = Setup::new("data-dir = 'd'\nbootstrap = true\ndev = false\npeers = []");
    succeeded(&setup.check(&[("SKIFF_DEV", "false"), ("SKIFF_PEERS", " ")], &[]));
    succeeded(&setup.check(&[("SKIFF_BOOTSTRAP", "0")], &["--no-bootstrap"]));
    assert_refused(
        &setup.check(&[("SKIFF_NO_BOOTSTRAP", "true")], &[]),
        &["skiff.toml:2", "cannot be used with", "environment variable SKIFF_NO_BOOTSTRAP"],
    );
    assert_refused(&setup.check(&[], &["--dev"]), &["skiff.toml:1", "flag --dev"]);
    assert_refused(&setup.check(&[("SKIFF_REJOIN", "maybe")], &[]), &["SKIFF_REJOIN", "`maybe`"]);
    assert_refused(&Setup::new("dev = false").check(&[], &[]), &["--data-dir", "SKIFF_DATA_DIR"]);
}

#[test]
fn foreign_variables_are_ignored_and_typos_reported() {
    let variables = [
        ("SKIFF_PORT", "tcp://127.0.0.1:7001"),
        ("SKIFF_METRICS_SERVICE_HOST", "127.0.0.1"),
        ("SKIFF_NODES", "127.0.0.1:7001"),
        ("SKIFF_DATADIR", "d"),
    ];
    let text = succeeded(&Setup::new("dev = true").check(&variables, &[]));
    assert_contains(&text, &["SKIFF_DATADIR; did you mean SKIFF_DATA_DIR?"]);
    assert_eq!(text.matches("WARN").count(), 1, "{text}");
}

#[test]
fn the_nodes_of_the_demo_ignore_the_users_variables() {
    let setup = Setup::new("invalid");
    let mut demo = command(&["demo", "--commands", "8", "--kill", "0"]);
    demo.args(["--dir", path(setup.dir.path())]);
    demo.env("SKIFF_CONFIG", &setup.file).env("SKIFF_DEV", "true");
    succeeded(&finish(demo));
}

#[test]
fn a_node_takes_its_names_from_its_certificate() {
    let listen = free_address();
    let setup = Setup::new(format!("dev = true\nlisten = '{listen}'\ntls = 'certs/a'"));
    let admin = setup.create_certificates().join("admin");
    assert_refused(&setup.check(&[], &["--cluster", "skiff"]), &["orders", "skiff.toml:3"]);
    assert_refused(&setup.check(&[], &["--id", "b"]), &["peer/a", "flag --id"]);
    assert_refused(&setup.check(&[], &["--insecure"]), &["insecure"]);
    assert_refused(&setup.check(&[("SKIFF_TLS", path(&admin))], &[]), &["peer", "SKIFF_TLS"]);
    assert_refused(&setup.check(&[], &["--tls", "missing"]), &["missing", "--tls"]);

    let mut server = Server::spawn(setup.serve(&[], &[]));
    let line = server.wait_for_line("listens on");
    assert_contains(&line, &["node `a` of cluster `orders`", "TLS on, mode require"]);
    server.wait_for_line("leads in term");
    let client = ["--nodes", &listen, "--tls", path(&admin), "--timeout", "30s"];
    succeeded(&skiff(&[&["snapshot", "take"], &client[..]].concat()));
    assert_contains(&server.wait_for_line("skiff::audit"), &["INFO", "admin"]);
}

#[test]
fn public_metrics_need_their_own_consent() {
    let setup = Setup::new("dev = true\nmetrics = '0.0.0.0:9464'");
    let certs = setup.create_certificates().join("a");
    let refused = setup.check(&[], &["--tls", path(&certs)]);
    assert_eq!(refused.status.code(), Some(6));
    assert_contains(&output_text(&refused), &["--metrics-insecure"]);
    succeeded(&setup.check(&[], &["--tls", path(&certs), "--metrics-insecure"]));
    succeeded(&setup.check(&[], &["--insecure"]));
    let node = setup.check(&[], &["--metrics-insecure", "--listen", "0.0.0.0:7001"]);
    assert_eq!(node.status.code(), Some(6), "the consent does not cover the node's own port");
}

#[test]
fn completions_list_the_options_and_survive_a_closed_pipe() {
    for shell in ["bash", "zsh", "fish", "powershell", "elvish"] {
        assert_contains(&succeeded(&skiff(&["completions", shell])), &["check-config", "doctor"]);
    }
    let (reader, writer) = std::io::pipe().unwrap();
    drop(reader);
    let mut command = command(&["completions", "bash"]);
    let mut child = command.stdout(writer).stderr(Stdio::null()).spawn().unwrap();
    assert!(end_of(&mut child).unwrap().success());
}
