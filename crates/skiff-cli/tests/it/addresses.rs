//! The addresses that `skiff serve` accepts and refuses.

use skiff::Client;
use skiff_kv::{Command, Kv};

use crate::common::{
    Cluster, Relay, Server, TIMEOUT, eventually, free_address, output_text, path, skiff, such_that,
};

#[test]
fn an_unusable_address_is_refused_before_anything_is_written() {
    let parent = tempfile::tempdir().unwrap();
    let dir = parent.path().join("data");
    for (flag, value, cause) in [
        ("--advertise", "http://127.0.0.1:7001", "URL"),
        ("--advertise", "127.0.0.1", "port is missing"),
        ("--advertise", "0.0.0.0:7001", "wildcard"),
        ("--advertise", ":7001", "host is missing"),
        ("--advertise", "", "empty"),
        ("--listen", "nonsense", "port is missing"),
        ("--listen", "127.0.0.1:70000", "65535"),
        ("--metrics", "9464", "host is missing"),
        ("--peers", "http://127.0.0.1:1,http://127.0.0.1:2", "URL"),
        ("--peers", "a=127.0.0.1:1,b=127.0.0.1:2", "NAME="),
        ("--peers", "127.0.0.1:1,127.0.0.1", "port is missing"),
        ("--peers", "127.0.0.1:1;127.0.0.1:2", "commas"),
        ("--peers", "127.0.0.1:1 127.0.0.1:1", "twice"),
        ("--peers", "", "empty"),
        ("--peers", " , ", "empty"),
    ] {
        let output = skiff(&["serve", "--data-dir", path(&dir), "--no-bootstrap", flag, value]);
        assert_eq!(output.status.code(), Some(2), "{flag} {value}: {}", output_text(&output));
        assert!(output_text(&output).contains(cause), "{flag} {value}: {}", output_text(&output));
        assert!(!dir.exists(), "{flag} {value}");
    }
}

#[test]
fn peer_lists_parse_in_common_notations() {
    let cluster = Cluster::new();
    let [a, b, c] = &cluster.addresses[..] else { unreachable!() };
    let lists = [
        vec![format!("{a}, {b}, {c},")],
        vec![format!(" {a} {c}\r\n")],
        vec![a.clone(), b.clone()],
    ];
    let start = |(node, lists): (usize, &Vec<String>)| {
        let dir = cluster.dir(node);
        let listen = format!(" {}", cluster.addresses[node]);
        let mut args = vec!["--data-dir", path(&dir), "--listen", &listen];
        args.extend(lists.iter().flat_map(|list| ["--peers", list]));
        Server::start(&args)
    };
    let mut servers: Vec<Server> = lists.iter().enumerate().map(start).collect();
    for server in &mut servers {
        server.wait_for_line("member of a cluster of 3");
    }
}

#[test]
fn a_host_name_stays_a_name() {
    let mut server = Server::start(&["--dev", "--listen", "localhost:0"]);
    assert!(server.wait_for_line("listens on").contains("listens on localhost:"));
}

#[test]
fn the_start_line_shows_the_bound_address_if_it_differs() {
    let line = Server::start(&["--dev", "--listen", "localhost:0"]).wait_for_line("listens on");
    let is_loopback = line.contains("(bound to 127.") || line.contains("(bound to [::1]:");
    assert!(is_loopback && !line.contains(":0)"), "{line}");
    let line = Server::start(&["--dev", "--listen", "127.0.0.1:0"]).wait_for_line("listens on");
    assert!(!line.contains("bound to"), "{line}");
}

#[test]
fn a_write_succeeds_through_a_follower_whose_leader_the_client_cannot_reach() {
    let mut cluster = Cluster::of(2);
    // Nothing listens at the leader's advertised address, but the leader dials the learner.
    cluster.serve(0, &["--bootstrap", "--advertise", &free_address()]);
    cluster.serve(1, &["--no-bootstrap"]);
    let learner = cluster.address(1);
    Cluster::ok_at(cluster.address(0), &["member", "add", "--learner", learner]);
    Cluster::ok_at(learner, &["put", "k", "v"]);
    assert_eq!(Cluster::ok_at(learner, &["get", "k"]).trim(), "v");

    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let forwarded_port = Relay::to(&[learner]);
        let plain =
            Client::<Kv>::new("skiff", [&forwarded_port.address]).unwrap().with_timeout(TIMEOUT);
        plain.command(Command::put("k", vec![0; 100_000])).await.unwrap();
        plain.exactly_once(TIMEOUT).command(Command::put("k", "in a session")).await.unwrap();
    });
    assert_eq!(Cluster::ok_at(learner, &["get", "k"]).trim(), "in a session");
}

#[test]
fn a_request_that_cannot_be_forwarded_names_the_leaders_address_and_a_remedy() {
    let mut cluster = Cluster::of(2);
    let advertised = free_address();
    cluster.serve(0, &["--bootstrap", "--advertise", &advertised]);
    cluster.serve(1, &["--no-bootstrap"]);
    let learner = cluster.address(1);
    Cluster::ok_at(cluster.address(0), &["member", "add", "--learner", learner]);
    let cause = format!("its address {advertised} is unreachable from here; add an address");
    for command in ["transfer", "compare"] {
        eventually("the cause", || {
            such_that(skiff(&[command, "--nodes", learner, "--timeout=1s"]), |output| {
                output.status.code() == Some(1) && output_text(output).contains(&cause)
            })
        });
    }
    Cluster::ok_at(&format!("{learner},{}", cluster.address(0)), &["compare"]);
}
