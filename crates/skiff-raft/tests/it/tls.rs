//! Clusters and clients over mutual TLS, and clients behind a load balancer.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use skiff::{
    Builder, Client, Consistency, MemberChange, Node, Outcome, StartError, Tls, tls::Mode,
};
use skiff_test_support::{Relay, free_address, pki::Ca};

use crate::{
    common::{Counter, NAMES, TIMEOUT, leader, soon, until},
    pki::{CaExt, HolderExt},
};

/// Election timeouts are long, so that a busy test host causes no election.
async fn cluster(
    configure: impl Fn(usize, Builder<Counter>) -> Builder<Counter>,
) -> (Vec<Node<Counter>>, [String; 3]) {
    let mut nodes = Vec::new();
    let addresses = [(); 3].map(|()| free_address());
    for (at, address) in addresses.iter().enumerate() {
        let builder = Node::builder().state_machine(Counter::default()).listen(address).in_memory();
        let builder = builder
            .min_election_timeout(Duration::from_millis(1500))
            .max_election_timeout(Duration::from_secs(2));
        nodes.push(configure(at, builder.peers(addresses.clone())).start().await.unwrap());
    }
    for node in &nodes {
        until(node, |status| status.is_ready() && status.peers.iter().all(|peer| peer.connected))
            .await;
    }
    (nodes, addresses)
}

#[tokio::test]
async fn migration_and_rotation_fail_no_write_and_cause_no_election() {
    let old = Ca::new("old");
    let new = Ca::new("new");
    let paths = ["peer/a", "peer/b", "peer/c", "write/app"];
    let mut holders = paths.map(|path| old.issue(path));
    let tls =
        holders.each_ref().map(|one| Tls::from_pem(one.pem(&[&old]).mode(Mode::Accept)).unwrap());
    let (nodes, addresses) = cluster(|at, builder| {
        builder.tls(tls[at].clone()).forward_commands(true).command_timeout(TIMEOUT)
    })
    .await;
    assert_eq!((nodes[1].id(), nodes[1].cluster()), ("b", "orders"));
    let term = leader(&nodes).await.status().await.term;

    // Without sessions, a cut connection would fail a command.
    let client =
        Client::<Counter>::with_tls(tls[3].clone(), addresses).unwrap().with_timeout(TIMEOUT);
    let stop = Arc::new(AtomicBool::new(false));
    let mut writers = tokio::task::JoinSet::new();
    for node in &nodes {
        let node = node.clone();
        let client = client.clone();
        let stop = Arc::clone(&stop);
        writers.spawn(async move {
            let mut written = 0;
            while !stop.load(Ordering::Relaxed) {
                tokio::try_join!(node.command(1), client.command(1)).unwrap();
                written += 2;
            }
            written
        });
    }
    for (mode, issuer, trusted) in [
        (Mode::Dial, None, &[&old][..]),
        (Mode::Require, None, &[&old]),
        (Mode::Require, Some((&old, "CN=old")), &[&old, &new]),
        (Mode::Require, Some((&new, "CN=new")), &[&old, &new]),
        (Mode::Require, Some((&new, "CN=new")), &[&new]),
    ] {
        if let Some((ca, _)) = issuer {
            holders = paths.map(|path| ca.issue(path));
        }
        for (tls, holder) in tls.iter().zip(&holders) {
            tls.replace(holder.pem(trusted).mode(mode)).unwrap();
        }
        tokio::time::sleep(Duration::from_millis(300)).await;
        let expected = issuer.map_or("CN=old", |(_, name)| name);
        for node in &nodes {
            until(node, |status| {
                let mut certificates = status
                    .tls
                    .iter()
                    .flat_map(|tls| &tls.links)
                    .filter(|link| link.count > 0)
                    .map(|link| &link.certificate);
                certificates.all(|one| one.as_ref().is_some_and(|one| one.issuer == expected))
            })
            .await;
        }
    }
    stop.store(true, Ordering::Relaxed);
    let written: i64 = writers.join_all().await.into_iter().sum();
    let total = nodes[0].read(Consistency::Linearizable, |counter| counter.value).await.unwrap();
    assert!(written > 0);
    assert_eq!((total, nodes[0].status().await.term), (written, term));
}

#[tokio::test]
async fn a_client_gets_its_role_and_the_reason_for_a_refusal() {
    let ca = Ca::new("CA");
    let (nodes, addresses) =
        cluster(|at, builder| builder.tls(ca.tls(&format!("peer/{}", NAMES[at])))).await;
    // A retry until the timeout would outlast the test's own.
    let client = |tls| {
        Client::<Counter>::with_tls(tls, addresses.clone()).unwrap().with_timeout(TIMEOUT * 3)
    };
    let reader = client(ca.tls("read/x"));
    let writer = client(ca.tls("write/x"));
    for denied in
        [soon("a denial", reader.command(1)).await, soon("a denial", reader.command_once(1)).await]
    {
        let error = denied.unwrap_err();
        assert_eq!((error.code(), error.outcome()), ("EDENIED", Outcome::NotApplied), "{error}");
    }
    assert_eq!(reader.status(&addresses[0]).await.unwrap().tls.unwrap().mode, "require");
    assert_eq!(writer.command(1).await.unwrap(), 1);
    let removal = writer.change(MemberChange::Remove { name: "a".into() });
    assert_eq!(soon("a denial", removal).await.unwrap_err().code(), "EDENIED");
    client(ca.tls("admin/x")).transfer_leadership(Some("b")).await.unwrap();

    let stranger = Node::builder().listen("127.0.0.1:0").in_memory().start().await.unwrap();
    let balancer = Relay::to(&[&stranger.address().unwrap(), &addresses[0]]);
    let balanced = Client::<Counter>::with_tls(ca.tls("read/x"), [&balancer.address]).unwrap();
    assert_eq!(balanced.with_timeout(TIMEOUT).status(&balancer.address).await.unwrap().id, "a");

    let plain =
        Client::<Counter>::new("orders", addresses.clone()).unwrap().with_timeout(TIMEOUT * 3);
    for (client, cause) in
        [(plain, "requires TLS"), (client(Ca::new("foreign").tls("admin/x")), "unknown CA")]
    {
        let error = soon("a refusal", client.command(1)).await.unwrap_err();
        assert_eq!((error.code(), error.outcome()), ("ETLS", Outcome::NotApplied), "{error}");
        let error = soon("a refusal", client.status(&addresses[0])).await.unwrap_err();
        assert!(error.to_string().contains(cause), "{error}");
    }
    assert_eq!(nodes[0].read(Consistency::Linearizable, |counter| counter.value).await.unwrap(), 1);
}

#[tokio::test]
async fn options_that_contradict_the_certificate_stop_the_start() {
    let ca = Ca::new("CA");
    let secured = || Node::builder().tls(ca.tls("peer/a"));
    let listening = || secured().listen("127.0.0.1:0").in_memory();
    for (builder, cause) in [
        (listening().id("b"), "the node is named \"b\""),
        (listening().cluster("skiff"), "belongs to cluster \"skiff\""),
        (listening().insecure(true), "remove `--insecure`"),
        (listening().tls(ca.tls("admin/a")), "needs the peer role"),
        (secured(), "needs `listen`"),
        (secured().transport(skiff::tcp::TcpTransport::new().unwrap()), "cannot both be set"),
    ] {
        let error = builder.start().await.unwrap_err();
        assert!(
            matches!(error, StartError::Options(_)) && error.to_string().contains(cause),
            "{error}"
        );
    }
}

#[tokio::test]
async fn a_client_finds_the_leader_behind_a_load_balancer() {
    let (nodes, addresses) = cluster(|at, builder| builder.id(NAMES[at])).await;
    let balancer = Relay::to(&addresses.each_ref().map(String::as_str));
    let transport = Only(skiff::tcp::TcpTransport::new().unwrap(), balancer.address.clone());
    let client = Client::<Counter>::with_transport(transport, "skiff", [&balancer.address])
        .unwrap()
        .with_timeout(TIMEOUT);
    for (name, count) in ["c", "b", "a"].into_iter().zip(1..) {
        leader(&nodes).await.transfer_leadership(Some(name)).await.unwrap();
        assert_eq!(client.command(1).await.unwrap(), count);
    }
    // On a busy machine, an election can make the client look for the leader again.
    loop {
        let term = leader(&nodes).await.term();
        client.command(0).await.unwrap();
        let sockets = balancer.sockets();
        for _ in 0..50 {
            client.command(0).await.unwrap();
        }
        if nodes.iter().all(|node| node.term() == term) {
            let message = "the client keeps its connection to the leader";
            return assert_eq!(balancer.sockets(), sockets, "{message}");
        }
    }
}

/// A network on which only one address is reachable.
struct Only(skiff::tcp::TcpTransport, String);

impl skiff::transport::Transport for Only {
    fn connect(
        &self,
        address: &str,
    ) -> Result<Arc<dyn skiff::transport::Connection>, skiff::transport::TransportError> {
        if address == self.1 { self.0.connect(address) } else { self.0.connect(&free_address()) }
    }
}
