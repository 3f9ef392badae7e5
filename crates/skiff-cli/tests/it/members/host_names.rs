//! Host names stay names. Each process sees a private `/etc/hosts` with loopback addresses.

use std::{
    fs,
    net::{SocketAddrV4, UdpSocket},
    process::Command,
};

use serde_json::Value;

use crate::common::{SKIFF, Server, eventually, free_address, output_text, path, skip, such_that};

const HOSTS: [&str; 6] = ["a", "b", "c", "d", "b2", "d2"];

struct Network {
    directory: tempfile::TempDir,
    /// An IP address and a port for each of `HOSTS`.
    sockets: [SocketAddrV4; 6],
}

impl Network {
    fn new() -> Option<Self> {
        let sockets = HOSTS.map(|_| free_address().parse().unwrap());
        let network = Self { directory: tempfile::tempdir().unwrap(), sockets };
        network.write_hosts();
        if network.command(&["--version"]).output().is_ok_and(|output| output.status.success()) {
            return Some(network);
        }
        skip("cannot mount a private /etc/hosts with `unshare`");
        None
    }

    /// Points all names at other IP addresses, in a range that `free_address` does not use.
    fn renumber(&mut self) {
        for socket in &mut self.sockets {
            let [loopback, high, middle, low] = socket.ip().octets();
            socket.set_ip([loopback, high + 128, middle, low].into());
        }
        self.write_hosts();
    }

    fn write_hosts(&self) {
        let lines = HOSTS.map(|host| format!("{} {host}.test\n", self.socket(host).ip()));
        self.write_etc("hosts", &lines.concat());
    }

    fn write_etc(&self, name: &str, text: &str) {
        let etc = self.directory.path().join("etc");
        fs::create_dir_all(&etc).unwrap();
        fs::write(etc.join(name), text).unwrap();
    }

    fn socket(&self, host: &str) -> SocketAddrV4 {
        self.sockets[HOSTS.iter().position(|one| *one == host).unwrap()]
    }

    fn address(&self, host: &str) -> String {
        format!("{host}.test:{}", self.socket(host).port())
    }

    fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new("unshare");
        command.args(["--map-root-user", "--mount", "sh", "-c"]);
        command.arg(
            r#"for f in "$0"/etc/*; do mount --bind "$f" "${f#"$0"}" || exit; done; exec "$@""#,
        );
        command.arg(self.directory.path()).arg(SKIFF).args(args);
        command
    }

    fn start(&self, name: &str, host: &str) -> Server {
        self.start_at(name, &self.address(host))
    }

    fn start_at(&self, name: &str, address: &str) -> Server {
        let mut server = self.spawn(name, address);
        server.wait_for_line("listens on");
        server
    }

    fn spawn(&self, name: &str, address: &str) -> Server {
        let dir = self.directory.path().join(name);
        let mode = if name == "a" { "--bootstrap" } else { "--no-bootstrap" };
        let args = ["serve", "--id", name, "--listen", address, "--data-dir", path(&dir), mode];
        let timeouts = ["--max-election-timeout-ms", crate::common::SHORT_TIMEOUT_MS];
        Server::spawn(self.command(&[&args[..], &timeouts].concat()))
    }

    /// Returns what a successful client command printed, on stdout and stderr.
    fn run(&self, args: &[&str]) -> String {
        let options = ["--nodes", &self.address("a"), "--timeout", "25s"];
        let output = self.command(args).args(options).output().unwrap();
        assert!(output.status.success(), "{args:?}: {}", output_text(&output));
        output_text(&output)
    }

    #[track_caller]
    fn until_members_are_at(&self, hosts: [&str; 3]) {
        let wanted = hosts.map(|host| self.address(host));
        eventually(&format!("{wanted:?}"), || {
            let list = self.run(&["member", "list", "--json"]);
            let members: Vec<Value> = serde_json::from_str(&list).unwrap();
            such_that(members, |all| all.iter().map(|member| &member["address"]).eq(&wanted))
        });
    }
}

#[test]
fn a_cluster_follows_its_host_names_to_new_ip_addresses() {
    let Some(mut network) = Network::new() else { return };
    let servers = ["a", "b", "c", "d"].map(|name| network.start(name, name));
    network.run(&["member", "add", &network.address("b")]);
    network.run(&["member", "add", &network.address("c")]);
    network.run(&["member", "replace", "c", &network.address("d")]);
    network.run(&["put", "k", "v"]);
    network.until_members_are_at(["a", "b", "d"]);
    drop(servers);

    network.renumber();
    let [a, b, d] = ["a", "b", "d"].map(|name| network.start(name, name));
    assert_eq!(network.run(&["get", "k"]), "v\n");
    network.until_members_are_at(["a", "b", "d"]);

    // `a` misses an entry, so it cannot lead. The other two move, and have only its hints to find
    // each other by.
    drop(a);
    let both = format!("{},{}", network.address("b"), network.address("d"));
    let put = || network.command(&["put", "k", "w", "--nodes", &both]).output().unwrap();
    eventually("`b` or `d` to lead", || such_that(put(), |output| output.status.success()));
    drop((b, d));
    let _servers = [("a", "a"), ("b", "b2"), ("d", "d2")].map(|(id, at)| network.start(id, at));
    network.until_members_are_at(["a", "b2", "d2"]);
    assert_eq!(network.run(&["get", "k"]), "w\n");
}

#[test]
fn a_host_name_that_the_node_does_not_advertise_is_reported() {
    let Some(network) = Network::new() else { return };
    let name = network.address("c");
    let ip = network.socket("c").to_string();
    let _servers = [network.start("a", "a"), network.start("b", "b"), network.start_at("c", &ip)];
    assert!(!network.run(&["member", "add", &network.address("b")]).contains("note"));
    let printed = network.run(&["member", "add", &name]);
    assert!(printed.contains(&format!("the cluster stores {ip}")), "{printed}");
    assert!(printed.contains(&format!("--advertise {name}")), "{printed}");
}

#[test]
fn a_cluster_restarts_behind_a_name_server_that_drops_queries() {
    let Some(network) = Network::new() else { return };
    let silent = *network.socket("d").ip();
    let Ok(_name_server) = UdpSocket::bind((silent, 53)) else {
        return skip("cannot bind port 53");
    };
    // The nodes start together, so that the slow lookups of their own names overlap.
    let start = || {
        let mut servers = ["a", "b"].map(|name| network.spawn(name, &network.address(name)));
        for server in &mut servers {
            server.wait_for_line("listens on");
        }
        servers
    };
    let servers = start();
    network.run(&["member", "add", &network.address("b")]);
    network.run(&["put", "k", "v"]);
    drop(servers);

    // Each lookup succeeds in `/etc/hosts`, after the resolver's timeout of five seconds.
    network.write_etc("resolv.conf", &format!("nameserver {silent}\noptions attempts:1\n"));
    network.write_etc("nsswitch.conf", "hosts: dns files\n");
    let [mut a, _b] = start();
    a.wait_for_line("the DNS lookup is slow");
    assert_eq!(network.run(&["get", "k"]), "v\n");
}
