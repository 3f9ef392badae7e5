//! The commands that work on a host of groups.

use std::{fs, process::Command};

use serde::{Deserialize, Serialize};
use skiff::{At, Host, Node, StateMachine};
use skiff_kv::Kv;
use skiff_redb::RedbKv;
use skiff_test_support::{eventually, finish, free_address, output_text};
use skiff_wal::inspect::inspect;

#[test]
fn one_group_is_inspected_backed_up_and_recovered() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let addresses = [free_address(), free_address()];
    let start = async |at: usize| -> (Host, Vec<Node<Kv>>) {
        let name = ["a", "b"][at];
        let mut nodes = Vec::new();
        let host = Host::builder().id(name).listen(&addresses[at]).data_dir(dir.path().join(name));
        let host = host.start().await.unwrap();
        for group in [7, 8] {
            let node = host.group(group).state_machine(Kv::default()).answer_queries();
            nodes.push(node.peers(&addresses).start().await.unwrap());
        }
        (host, nodes)
    };
    let expect = |line: &str, code, text: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_skiff"));
        command.args(line.split(' ')).env("SKIFF_NODES", &addresses[0]).current_dir(&dir);
        let output = finish(command);
        assert!(
            output.status.code() == Some(code) && output_text(&output).contains(text),
            "{line}: {output:?}"
        );
    };
    let hosts = [0, 1].map(|at| runtime.block_on(start(at)));
    expect("put key seventh --group 7 --timeout 20s", 0, "");
    expect("put key eighth --group 8 --timeout 20s", 0, "");
    eventually("sleep", || hosts.iter().all(|it| it.0.status().count(|it| it.asleep) == 2));
    expect("hosts", 0, "ASLEEP");
    expect("status --group 7 --json", 0, r#""group":7"#);
    expect("status --group 9", 1, "group 9 does not run");
    expect("status --group 9", 1, "skiff hosts --json");
    expect("hosts --group 9", 1, "no host has group 9");
    expect("status --group 0", 2, "from 1 up");
    expect("get key", 1, "--group");
    expect("doctor --group 9", 1, "group 9 does not run");
    expect("backup live --group 8", 0, "");
    expect("backup torn --group 7 --data-dir a", 1, "in use");
    expect("recover a --group 7 --yes --force", 1, "in use");
    runtime.block_on(hosts[1].1[1].snapshot()).unwrap();
    runtime.block_on(hosts[1].1[0].stop()).unwrap();
    expect("status --group 7", 0, "no replica");
    expect("doctor --group 7", 1, "skiff recover DATA_DIR --dry-run --group 7");
    hosts.iter().for_each(|it| runtime.block_on(it.0.stop()).unwrap());

    expect("log verify a", 0, "2 of 2 groups");
    expect("log verify a --group 7", 0, "a --group 7 is intact");
    expect("log repair-plan a --group 7", 0, "skiff recover a --group 7 --skip");
    expect("doctor --group 7 --timeout 1s", 1, "skiff hosts");
    expect("log export a", 1, "--group");
    expect("log export a --group 8", 0, "put \"key\", 6 bytes");
    expect("log dump a --group 9", 2, "no group 9");
    expect("backup stopped --group 7 --data-dir a", 0, "");
    expect("recover a --group 7 --yes", 0, "aside/7-");
    let (host, _nodes) = runtime.block_on(start(0));
    expect("get key --group 7 --timeout 20s", 0, "seventh");
    expect("doctor --group 7", 0, "healthy");
    expect("hosts", 1, "not ready on a: 8");
    expect("hosts", 1, "`a` cannot connect to");
    expect("hosts", 1, "groups that lack their replica on b: 8");
    expect("hosts --json", 1, r#""missing_replicas":["b"]"#);
    expect("hosts --group 7", 0, "ASLEEP");
    expect("doctor", 1, "check them all with `skiff hosts`");
    runtime.block_on(host.stop()).unwrap();

    let segment = dir.path().join("b/journal/log-00000000000000000001");
    let mut bytes = fs::read(&segment).unwrap();
    let at = bytes.windows(6).rposition(|it| it == b"eighth").unwrap();
    bytes[at] ^= 1;
    fs::write(&segment, &bytes).unwrap();
    expect("log verify b --json", 5, r#""rejoin":[]"#);
    expect("log export b --group 8", 0, "are in the snapshot");
    fs::remove_dir_all(dir.path().join("b/groups/8")).unwrap();
    expect("log export b --group 8", 5, "of group 8 is corrupt");
    bytes[at..].fill(0);
    fs::write(segment, bytes).unwrap();
    expect("log verify b", 5, "rejoin as new nodes: 7, 8");
    expect("log verify b", 5, "Inspection::extract");
    expect("recover b --group 7 --yes --force", 5, "Inspection::extract");
    expect("log repair-plan b --group 7", 5, "skiff recover DIR --group 7");
    expect("log verify b --group 7", 5, "is corrupt");
    expect("hosts --timeout 1s", 1, "refused");
    let host = Host::builder().listen(&addresses[1]).data_dir(dir.path().join("b")).rejoin();
    runtime.block_on(async { host.start().await.unwrap().stop().await.unwrap() });
    expect("recover b --group 7 --dry-run --force", 0, "b/journal/aside-*");
}

#[test]
fn a_host_without_the_group_does_not_hide_a_stopped_host() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let host =
        runtime.block_on(Host::builder().listen(free_address()).in_memory().start()).unwrap();
    let running = host.address();
    let stopped = free_address();
    for line in ["backup file", "member list", "status", "get key", "put key value"] {
        let mut command = Command::new(env!("CARGO_BIN_EXE_skiff"));
        command.args(line.split(' ')).args(["--group", "7", "--timeout", "2s"]);
        command.env("SKIFF_NODES", format!("{stopped},{running}")).current_dir(&dir);
        let text = output_text(&finish(command));
        assert!(text.contains(&format!("cannot connect to {stopped}")), "{line}: {text}");
        assert!(
            text.contains("group 7 does not run") && !text.contains("--data-dir"),
            "{line}: {text}"
        );
    }
}

#[test]
fn log_verify_checks_the_files_of_every_group() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let group_dir = |group: u64| dir.path().join("groups").join(group.to_string());
    runtime.block_on(async {
        let host =
            Host::builder().listen(free_address()).data_dir(dir.path()).start().await.unwrap();
        for group in 1..=5 {
            let file = group_dir(group).join("machine-shard.redb");
            let node = host.group(group).state_machine_with(|| RedbKv::open(file));
            let node = node.snapshots_on_demand(group == 4).snapshot_after(Some(1), None);
            let node = node.log_keep(0, 0).bootstrap().start().await.unwrap();
            node.watch().wait_for(|status| status.first > 2).await.unwrap();
        }
        host.stop().await.unwrap();
    });
    let verify = |args: &[&str]| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_skiff"));
        command.args(["log", "verify"]).arg(dir.path()).args(args);
        let output = finish(command);
        (output.status.code(), output_text(&output))
    };
    let (code, text) = verify(&[]);
    assert_eq!(code, Some(0), "{text}");

    let snapshot = |group| inspect(group_dir(group)).unwrap().snapshot_files().pop().unwrap();
    let mut content = fs::read(snapshot(2)).unwrap();
    *content.last_mut().unwrap() ^= 1;
    fs::write(snapshot(2), content).unwrap();
    fs::remove_file(snapshot(3)).unwrap();
    fs::remove_file(group_dir(4).join("machine-shard.redb")).unwrap();
    let (code, text) = verify(&[]);
    assert_eq!(code, Some(5), "{text}");
    for named in ["2 of 5 groups", "group 2: ", "group 3: ", "group 4: "] {
        assert!(text.contains(named), "{text}");
    }
    let (_, json) = verify(&["--json"]);
    assert!(json.contains(r#""sound":false"#) && json.contains(r#""group":4"#), "{json}");
    assert_eq!(verify(&["--group", "4"]).0, Some(5));
}

#[test]
fn one_command_drains_or_replaces_a_host() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let start = async |name: &str| {
        let host = Host::builder()
            .id(name)
            .listen(free_address())
            .in_memory()
            .accept_replicas(name != "a");
        let host = host.max_groups(if name == "b" { 1 } else { 2 }).start().await.unwrap();
        let groups = host.supervise(|_, it| it.state_machine(Kv::default()).answer_queries());
        (host, groups.unwrap())
    };
    let hosts = ["a", "b", "c"].map(|name| runtime.block_on(start(name)));
    let [a, b, c] = hosts.each_ref().map(|(host, _)| host.address());
    let expect = |line: &str, code, text: &str| {
        let mut command = Command::new(env!("CARGO_BIN_EXE_skiff"));
        command.args(line.split(' ')).env("SKIFF_NODES", [a, b, c].join(","));
        let output = finish(command);
        assert!(
            output.status.code() == Some(code) && output_text(&output).contains(text),
            "{line}: {output:?}"
        );
    };
    for group in [7, 8] {
        runtime.block_on(hosts[0].1.create(group, [a])).unwrap();
        expect(&format!("put key stored --group {group} --timeout 20s"), 0, "");
    }
    expect("hosts drain --help", 0, "[default: 1m]");
    expect("hosts drain a --group 7", 2, "omit --group");
    expect("hosts --json drain a", 2, "put the options after the subcommand");
    expect("hosts drain typo", 1, "is named `typo`");
    expect(&format!("hosts drain a --to {b}"), 1, "limit of 1 groups");
    expect(&format!("hosts drain a --to {b} --json"), 1, r#""code":"ESTART""#);
    expect("hosts drain a", 0, "moved 1 of 1 replicas of `a`");
    expect("hosts drain a", 0, "no replica of `a` had to move");
    expect(&format!("hosts replace b {a}"), 1, "does not accept replicas");
    expect(&format!("hosts replace b {c} --json"), 0, r#""moved":1"#);
    for group in [7, 8] {
        expect(&format!("get key --group {group} --nodes {c} --timeout 20s"), 0, "stored");
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Panicking;

impl StateMachine for Panicking {
    type Command = ();
    type Response = ();

    fn apply(&mut self, (): (), _: At) {
        panic!("on purpose");
    }
}

#[test]
fn a_group_that_is_down_on_every_host_is_reported_with_its_error() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let _host = runtime.block_on(async {
        let host = Host::builder().id("a").listen(&address).data_dir(dir.path());
        let host = host.start().await.unwrap();
        let groups = host.supervise(|_, it| it.state_machine(Panicking)).unwrap();
        let failing = groups.create(3, [&address]).await.unwrap();
        let stopped = groups.create(4, [&address]).await.unwrap();
        failing.ready().await.unwrap();
        failing.command(()).await.unwrap_err();
        stopped.ready().await.unwrap();
        stopped.stop().await.unwrap();
        host
    });
    for (line, text) in [
        ("hosts --group 3", "group 3 has failed on a: the state machine failed at index"),
        ("hosts --group 3 --json", r#""last_error":"the state machine failed"#),
        ("hosts --group 4", "members that do not run on a: 4"),
        ("status --group 3", "the replica on `a` has failed: the state machine failed"),
        ("doctor --group 3", "on purpose"),
        ("doctor --group 3 --json", r#""code":"replica-failed""#),
    ] {
        eventually(line, || {
            let mut command = Command::new(env!("CARGO_BIN_EXE_skiff"));
            command.args(line.split(' ')).env("SKIFF_NODES", &address);
            let output = finish(command);
            let is_reported =
                output.status.code() == Some(1) && output_text(&output).contains(text);
            if is_reported { Ok(()) } else { Err(output) }
        });
    }
}
