//! During a deployment that adds a field, no member serves a state that lacks the field's effect.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use serde::{Deserialize, Serialize};
use skiff::{At, Builder, Consistency, Node, Outcome, Snapshots, StateMachine};
use tokio::time::{sleep, timeout};

use crate::{SECOND, simulate, until_power_cut};

const NAMES: [&str; 3] = ["a", "b", "c"];
const PEERS: [&str; 3] = ["127.0.0.1:7000", "127.0.0.1:7001", "127.0.0.1:7002"];
const SALE: Discounted = Discounted { amount: 100, discount: Some(30) };

#[derive(Clone, Serialize, Deserialize)]
struct Sale {
    amount: u64,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct OldShop {
    balance: u64,
}

impl StateMachine for OldShop {
    type Command = Sale;
    type Response = ();

    fn apply(&mut self, sale: Sale, _: At) {
        self.balance += sale.amount;
    }
}

#[derive(Clone, Serialize, Deserialize)]
struct Discounted {
    amount: u64,
    discount: Option<u64>,
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct NewShop {
    balance: u64,
    #[serde(default)]
    granted: u64,
}

impl StateMachine for NewShop {
    type Command = Discounted;
    type Response = ();

    fn apply(&mut self, sale: Discounted, _: At) {
        let discount = sale.discount.unwrap_or(0);
        self.balance += sale.amount - discount;
        self.granted += discount;
    }
}

fn builder<M: Snapshots + Default>(member: usize) -> Builder<M> {
    let builder = Node::builder().state_machine(M::default()).listen(PEERS[member]).peers(PEERS);
    builder.id(NAMES[member]).data_dir(format!("/data/{member}")).forward_commands(true)
}

async fn start<M: Snapshots + Default>(member: usize) -> Node<M> {
    let node = builder(member).start().await.unwrap();
    node.replayed().await.unwrap();
    node
}

/// Starts three old members, and upgrades the first two. The member `leader` then leads.
async fn deploy(leader: usize) -> ([Node<NewShop>; 2], Node<OldShop>) {
    let (a, b, c) = tokio::join!(start::<OldShop>(0), start::<OldShop>(1), start(2));
    a.stop().await.unwrap();
    let a = start(0).await;
    b.stop().await.unwrap();
    let b = start(1).await;
    sleep(5 * SECOND).await;
    let name = Some(NAMES[leader]);
    // Only the leader's call succeeds.
    let _results = tokio::join!(
        a.transfer_leadership(name),
        b.transfer_leadership(name),
        c.transfer_leadership(name)
    );
    sleep(SECOND).await;
    ([a, b], c)
}

#[test_fork::test]
fn an_old_leader_keeps_a_new_field_out_of_the_log() {
    simulate(1, |machine| {
        until_power_cut(machine, async {
            let ([new, _other], old) = deploy(2).await;
            let error = new.command(SALE).await.unwrap_err();
            assert_eq!((error.code(), error.outcome()), ("EUNDECODABLE", Outcome::NotApplied));
            assert_eq!(old.read(Consistency::Linearizable, |shop| shop.balance).await, Ok(0));
        });
    });
}

#[test_fork::test]
fn an_old_follower_stops_at_a_new_field_in_the_log() {
    simulate(1, |machine| {
        until_power_cut(machine, async {
            let ([new, _other], old) = deploy(0).await;
            new.command(SALE).await.unwrap();
            let read = old.read(Consistency::Linearizable, |shop| shop.balance).await;
            assert!(read.is_err(), "the old member serves {read:?}");
            let error = timeout(SECOND, old.stopped()).await.unwrap().unwrap_err();
            assert!(error.to_string().contains("`discount`"), "{error}");
        });
    });
}

#[test_fork::test]
fn a_rollback_refuses_a_snapshot_with_a_new_field() {
    simulate(1, |machine| {
        until_power_cut(machine, async {
            let ([new, _other], _old) = deploy(0).await;
            new.command(SALE).await.unwrap();
            new.snapshot().await.unwrap();
            new.stop().await.unwrap();
            let message = match builder::<OldShop>(0).start().await {
                Ok(old) => timeout(SECOND, old.stopped()).await.unwrap().unwrap_err().to_string(),
                Err(error) => error.to_string(),
            };
            assert!(message.contains("`granted`"), "{message}");
        });
    });
}
