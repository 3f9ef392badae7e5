//! While a state machine requires a login, its node's own port gives clients only the status.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use serde::{Deserialize, Serialize};
use skiff::{At, Builder, Client, Node, StateMachine, internal::MembersOnly};
use tokio::time::sleep;

use crate::{SECOND, simulate, until_power_cut};

const PEERS: [&str; 2] = ["127.0.0.1:7000", "127.0.0.1:7001"];

#[derive(Clone, Default, Serialize, Deserialize)]
struct Vault {
    is_locked: bool,
}

impl StateMachine for Vault {
    type Command = bool;
    type Response = ();

    fn apply(&mut self, is_locked: bool, _: At) {
        self.is_locked = is_locked;
    }

    fn requires_login(&self) -> bool {
        self.is_locked
    }
}

fn builder(member: usize) -> Builder<Vault> {
    let builder = Node::builder().state_machine(Vault::default()).listen(PEERS[member]);
    builder.peers(PEERS).data_dir(format!("/data/{member}")).forward_commands(true)
}

async fn start(member: usize) -> Node<Vault> {
    let node = builder(member).start().await.unwrap();
    node.serve_only_members(MembersOnly::WhileLoginRequired);
    node
}

fn client() -> Client<Vault> {
    Client::new("skiff", PEERS).unwrap().with_timeout(10 * SECOND)
}

#[test_fork::test]
fn clients_get_only_the_status_while_a_login_is_required() {
    simulate(1, |machine| {
        until_power_cut(machine, async {
            let nodes: [_; 2] = tokio::join!(start(0), start(1)).into();
            client().command(true).await.unwrap();
            sleep(SECOND).await;
            assert_eq!(client().command(false).await.unwrap_err().code(), "EDENIED");
            assert_eq!(client().remove(nodes[0].id()).await.unwrap_err().code(), "EDENIED");
            let error = client().backup_to(Vec::new(), None, |_, _| ()).await.unwrap_err();
            assert!(error.to_string().contains("permission denied"), "{error}");
            client().status(PEERS[0]).await.unwrap();

            // One of the two forwards its command, as a member may.
            for node in &nodes {
                node.command(true).await.unwrap();
            }
            nodes[0].command(false).await.unwrap();
            sleep(SECOND).await;
            client().backup_to(Vec::new(), None, |_, _| ()).await.unwrap();
        });
    });
}

#[test_fork::test]
fn a_restart_opens_no_window_for_clients() {
    simulate(1, |machine| {
        until_power_cut(machine, async {
            let sole = || builder(0).peers([PEERS[0]]).start();
            let node = sole().await.unwrap();
            node.ready().await.unwrap();
            node.command(true).await.unwrap();
            node.stop().await.unwrap();

            let node = sole().await.unwrap();
            node.serve_only_members(MembersOnly::WhileLoginRequired);
            let client = Client::<Vault>::new("skiff", [PEERS[0]]).unwrap();
            assert_eq!(client.command(false).await.unwrap_err().code(), "EDENIED");
        });
    });
}

#[test_fork::test]
fn a_login_stops_a_new_member_but_no_repair() {
    const LISTED: [&str; 4] = [PEERS[0], PEERS[1], "127.0.0.1:7002", "127.0.0.1:7003"];
    let start = async |member: usize, dir: &str, peers: &[&'static str]| {
        let builder = Node::builder().state_machine(Vault::default()).listen(LISTED[member]);
        let builder = builder.peers(peers.to_vec()).data_dir(format!("/data/{dir}"));
        let node = builder.forward_commands(true).start().await.unwrap();
        node.serve_only_members(MembersOnly::WhileLoginRequired);
        node
    };
    simulate(1, move |machine| {
        until_power_cut(machine, async move {
            let three = &LISTED[..3];
            let (a, _b, c) =
                tokio::join!(start(0, "a", three), start(1, "b", three), start(2, "c", three));
            a.ready().await.unwrap();
            a.command(true).await.unwrap();
            a.stop().await.unwrap();
            let _a = start(0, "a", &LISTED).await;
            sleep(5 * SECOND).await;
            let new = start(3, "d", three).await;
            c.stop().await.unwrap();

            let successor = start(2, "empty", three).await;
            successor.ready_within(60 * SECOND).await.unwrap();
            assert!(new.ready_within(10 * SECOND).await.is_err());
        });
    });
}
