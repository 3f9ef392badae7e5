//! Complete nodes compare the digests of their state machines.

mod by_default;
mod properties;

use std::sync::{
    Arc,
    atomic::{AtomicU64, Ordering},
};

use serde::{Deserialize, Serialize};
use skiff::{
    At, CommandError, Consistency, NodeError, ReadError, StateMachine, Stateless,
    transport::MemoryNetwork,
};

use crate::common::{NAMES, all_ready, leader, soon, start_machines};

/// Sums its commands. A test can corrupt its digest through `flaw`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Sum {
    value: u64,
    #[serde(skip)]
    flaw: Arc<AtomicU64>,
}

impl StateMachine for Sum {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, by: u64, _: At) -> u64 {
        self.value += by;
        self.value
    }

    fn digest(&self) -> Option<u64> {
        Some(self.value + self.flaw.load(Ordering::Relaxed))
    }
}

#[tokio::test]
async fn diverged_node_is_detected_and_stops_serving() {
    let network = MemoryNetwork::new();
    let nodes =
        start_machines::<Sum>(&network, &NAMES, |builder| builder.forward_commands(true)).await;
    all_ready(&nodes).await;
    let [one, other, sick] = &nodes[..] else { unreachable!() };
    one.command(5_u64).await.unwrap();
    let found = soon("a comparison", sick.compare()).await.unwrap();
    assert!(found.is_equal(), "{found:?}");
    assert_eq!(found.equal, NAMES);
    assert_eq!(one.status().await.equal, Some(found.index.0));

    let spoil = |machine: &Sum| machine.flaw.store(1, Ordering::Relaxed);
    sick.read(Consistency::Local, spoil).await.unwrap();
    let found = soon("a comparison", one.compare()).await;
    // If the diverged node is the leader, it may stop before it responds.
    if let Ok(found) = &found {
        assert_eq!(found.different, ["c"]);
    }
    let ended = soon("its end", sick.stopped()).await.unwrap_err();
    assert!(matches!(ended, NodeError::Fatal(_)) && ended.is_damage(), "{ended}");
    assert!(ended.to_string().contains("the states last matched at index"), "{ended}");
    let read = sick.read(Consistency::Local, |machine| machine.value).await;
    assert!(matches!(read, Err(ReadError::Stopped)), "{read:?}");
    let sum = soon("a command", async {
        loop {
            if let Ok(sum) = other.command(1_u64).await {
                return sum;
            }
        }
    });
    assert!(sum.await >= 6);
}

#[tokio::test]
async fn nodes_without_a_state_are_not_compared() {
    let network = MemoryNetwork::new();
    let nodes = start_machines::<Stateless>(&network, &NAMES, |builder| builder).await;
    all_ready(&nodes).await;
    let leader = soon("a leader", leader(&nodes)).await;
    let refused = soon("an answer", leader.compare()).await;
    assert!(matches!(refused, Err(CommandError::Unsupported { .. })), "{refused:?}");
}
