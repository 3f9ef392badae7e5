//! The addresses in `deploy/` work with IPv4, IPv6 or both.

use std::process::Command;

use super::{assert_contains, deploy::read, succeeded};
use crate::{
    common::{SKIFF, Server, eventually, finish},
    requirements::{can_trace, works},
};

/// The value of `listen` in the shipped configuration.
fn shipped_listen() -> String {
    let text = read("deploy/skiff.toml");
    let value = text.lines().find_map(|line| line.strip_prefix("listen = ")).unwrap();
    value.trim_matches('"').to_owned()
}

#[test]
fn no_shipped_file_listens_on_ipv4_only() {
    for file in ["skiff.toml", "compose.yaml", "kubernetes/skiff.yaml"] {
        let text = read(&format!("deploy/{file}"));
        assert!(text.contains(&shipped_listen()) && !text.contains("0.0.0.0"), "{file}");
    }
    for file in ["skiff.toml", "compose.yaml", "kustomization.yaml"] {
        let text = read(&format!("deploy/etcd/{file}"));
        assert!(text.contains("[::]:2379") && !text.contains("0.0.0.0"), "etcd/{file}");
    }
}

#[test]
fn the_shipped_address_serves_each_family_that_the_host_has() {
    const ISOLATE: [&str; 2] = ["--map-root-user", "--net"];
    if !works(
        Command::new("unshare").args(ISOLATE).args(["ip", "address", "add", "::1", "dev", "lo"]),
    ) {
        return;
    }
    let turn_ipv6_off = "echo 1 >/proc/sys/net/ipv6/conf/all/disable_ipv6";
    for (prepare, hosts) in [("true", &["127.0.0.1", "[::1]"][..]), (turn_ipv6_off, &["127.0.0.1"])]
    {
        let dir = tempfile::tempdir().unwrap();
        let options = format!(
            "data-dir = 'd'\nbootstrap = true\ninsecure = true\nadvertise = '127.0.0.1:7001'\n\
             listen = '{}'",
            shipped_listen()
        );
        std::fs::write(dir.path().join("skiff.toml"), options).unwrap();
        let script =
            format!("{prepare} && ip link set lo up && exec \"$0\" serve --config skiff.toml");
        let mut isolated = Command::new("unshare");
        isolated.current_dir(&dir).args(ISOLATE).args(["sh", "-c", &script, SKIFF]);
        let mut server = Server::spawn(isolated);
        server.wait_for_line("listens on");
        let mut targets = vec!["--config=skiff.toml".to_owned()];
        targets.extend(hosts.iter().map(|host| format!("--nodes={host}:7001")));
        for target in targets {
            let mut client = Command::new("nsenter");
            client.current_dir(&dir).args(["--target", &server.pid().to_string()]);
            client.args(["--user", "--net", "--preserve-credentials", SKIFF]);
            client.args(["status", "--timeout=30s", &target]);
            succeeded(&finish(client));
        }
    }
}

/// With `bindv6only`, Linux has the default of Windows.
#[test]
fn every_wildcard_accepts_ipv4_whatever_the_default_of_the_system() {
    const ISOLATE: [&str; 4] = ["--map-root-user", "--net", "sh", "-c"];
    const PREPARE: &str = "echo 1 >/proc/sys/net/ipv6/bindv6only && ip link set lo up";
    if !works(Command::new("unshare").args(ISOLATE).arg(PREPARE)) {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut isolated = Command::new("unshare");
    isolated.current_dir(&dir).args(ISOLATE).arg(format!("{PREPARE} && exec \"$0\" \"$@\""));
    isolated.args([SKIFF, "serve", "--bootstrap", "--insecure", "--data-dir=d"]);
    isolated.args(["--listen=[::]:7001", "--advertise=127.0.0.1:7001", "--metrics=[::]:9464"]);
    isolated.arg("--etcd=[::]:2379,[::]:2378,0.0.0.0:2378");
    let mut server = Server::spawn(isolated);
    server.wait_for_line("listens on");
    for port in [7001, 9464, 2379, 2378] {
        for host in ["127.0.0.1", "::1"] {
            eventually(&format!("{host} accepts on port {port}"), || {
                let mut client = Command::new("nsenter");
                client.args(["--target", &server.pid().to_string()]);
                client.args(["--user", "--net", "--preserve-credentials", "bash", "-c"]);
                client.arg(format!(": </dev/tcp/{host}/{port}"));
                finish(client).status.success().then_some(())
            });
        }
    }
}

#[test]
fn the_ipv6_wildcard_becomes_that_of_ipv4_on_a_kernel_without_ipv6() {
    if !can_trace() {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut strace = Command::new("strace");
    strace.arg("-o").arg(dir.path().join("trace"));
    strace.args(["-e", "trace=socket", "-e", "inject=socket:error=EAFNOSUPPORT:when=1", SKIFF]);
    strace.args([
        "serve",
        "--check-config",
        "--no-bootstrap",
        "--insecure",
        "--advertise=127.0.0.1:7001",
    ]);
    strace.args(["--listen=[::]:7001", "--metrics=[::]:9464", "--etcd=127.0.0.1:2380,[::]:2379"]);
    strace.arg("--data-dir").arg(dir.path().join("d"));
    assert_contains(
        &succeeded(&finish(strace)),
        &["\"0.0.0.0:7001\"", "\"0.0.0.0:9464\"", "\"127.0.0.1:2380,0.0.0.0:2379\""],
    );
}
