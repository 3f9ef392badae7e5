//! A command that requires a newer state machine waits for the last member's upgrade.

use std::sync::Arc;

use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, CommandError, Event, LogTime, Node, Outcome, StateMachine,
    storage::MemoryPersistence, transport::MemoryNetwork,
};

use crate::common::{NAMES, TIMEOUT, eventually, node_on, soon, until};

/// Commands are an amount and a bonus. Version 0 ignores the bonus.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Account<const VERSION: u32>(u32);

impl<const VERSION: u32> StateMachine for Account<VERSION> {
    type Command = (u32, u32);
    type Response = u32;
    const VERSION: u32 = VERSION;

    fn apply(&mut self, (by, bonus): (u32, u32), _: At) -> u32 {
        self.0 += by + bonus * VERSION;
        self.0
    }

    fn required_version((_, bonus): &(u32, u32)) -> u32 {
        VERSION.min(*bonus)
    }
}

/// Three members that keep their logs when they restart with another version.
struct Cluster {
    network: MemoryNetwork,
    stores: [Arc<MemoryPersistence>; 3],
}

impl Cluster {
    async fn start<const VERSION: u32>(&self, node: usize) -> Node<Account<VERSION>> {
        let builder = node_on(&self.network, NAMES[node], Account(0)).peers(NAMES);
        let builder = builder.persistence(Arc::clone(&self.stores[node]));
        builder.forward_commands(true).command_timeout(TIMEOUT).start().await.unwrap()
    }
}

#[tokio::test]
async fn a_command_is_refused_while_a_member_is_older() {
    let cluster = Cluster { network: MemoryNetwork::new(), stores: Default::default() };
    let old = cluster.start::<0>(0).await;
    let b = cluster.start::<1>(1).await;
    let c = cluster.start::<1>(2).await;
    soon("members", async { tokio::try_join!(old.ready(), b.ready(), c.ready()) }).await.unwrap();
    let client =
        Client::<Account<1>>::with_transport(cluster.network.transport(), "skiff", NAMES).unwrap();
    let client = client.with_timeout(TIMEOUT);
    for leader in ["a", "b"] {
        eventually("a transfer", async || client.transfer_leadership(Some(leader)).await).await;
        let results = [
            b.command((1, 100)).await,
            c.session().await.unwrap().command((1, 100)).await,
            client.command((1, 100)).await,
            client.command_once((1, 100)).await,
        ];
        for error in results.map(Result::unwrap_err) {
            assert!(matches!(error, CommandError::UpgradeRequired { .. }), "{error}");
            assert_eq!((error.outcome(), error.code()), (Outcome::NotApplied, "EUPGRADE"));
        }
    }
    assert_eq!(client.command_once((1, 0)).await, Ok(1));
    let versions = |status: &skiff::Status| -> Vec<_> {
        status.members.iter().map(|member| member.machine_version).collect()
    };
    assert_eq!(versions(&old.status().await), [0, 1, 1]);
    old.stop().await.unwrap();
    assert!(b.command((1, 100)).await.unwrap_err().to_string().contains("member `a`"));

    // The upgrade is recorded in the log, so it counts while the member is down.
    let before = b.status().await.last;
    let a = cluster.start::<1>(0).await;
    until(&c, |status| status.committed > before).await;
    tokio::try_join!(a.stop(), b.stop(), c.stop()).unwrap();
    let b = cluster.start::<1>(1).await;
    let _c = cluster.start::<1>(2).await;
    assert_eq!(b.command((1, 100)).await, Ok(102));
    assert_eq!(versions(&b.status().await), [1, 1, 1]);
}

/// A command is the version that it requires, but `VERSION` was never raised.
#[derive(Clone, Serialize, Deserialize)]
struct Unversioned {
    has_timer: bool,
}

impl StateMachine for Unversioned {
    type Command = u32;
    type Response = ();

    fn apply(&mut self, version: u32, _: At) {
        self.has_timer = version == 0;
    }

    fn required_version(version: &u32) -> u32 {
        *version
    }

    fn timer(&self) -> Option<(LogTime, u32)> {
        self.has_timer.then_some((LogTime(0), 1))
    }
}

#[tokio::test(start_paused = true)]
async fn a_command_that_requires_more_than_the_declared_version_is_refused() {
    let network = MemoryNetwork::new();
    let node = Node::builder().state_machine(Unversioned { has_timer: false }).id("a").bootstrap();
    let node = node.transport(network.transport()).start().await.unwrap();
    let client =
        Client::<Unversioned>::with_transport(network.transport(), "skiff", ["a"]).unwrap();
    let results = [
        node.command(1_u32).await,
        node.submit(1_u32).map(drop),
        node.session().await.unwrap().command(1_u32).await,
        client.command(1_u32).await,
        client.command_once(1_u32).await,
    ];
    for error in results.map(Result::unwrap_err) {
        assert_eq!((error.outcome(), error.code()), (Outcome::NotApplied, "EUPGRADE"));
        assert!(error.to_string().contains("`VERSION`"), "{error}");
    }
    let mut events = node.events();
    node.command(0_u32).await.unwrap();
    loop {
        if let Event::TimerFailed { reason, .. } = soon("an event", events.next()).await.unwrap() {
            break assert!(reason.contains("`VERSION`"), "{reason}");
        }
    }
}
