//! State machines that are slow or panic.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, Consistency, Node, Outcome, ReadError, Snapshots, StateMachine,
    transport::MemoryNetwork,
};

use crate::common::{soon, until};

/// Blocks in `apply` while the gate that the command's number selects is locked.
struct Gates(Arc<[Mutex<()>; 2]>);

impl StateMachine for Gates {
    type Command = usize;
    type Response = usize;

    fn apply(&mut self, command: usize, _: At) -> usize {
        let _gate = self.0[command % 2].lock().unwrap();
        command
    }
}

impl Snapshots for Gates {
    fn snapshot(&self) -> Result<skiff::SnapshotWriter, skiff::MachineError> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(
        &mut self,
        _: &mut dyn std::io::Read,
        _: u32,
        _: skiff::Checkpoint,
    ) -> Result<(), skiff::MachineError> {
        Ok(())
    }
}

/// A state machine that wakes the driver between two batches must not keep the thread on which the
/// driver is to run. Otherwise no heartbeat is sent during the second batch.
#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
#[allow(clippy::await_holding_lock, reason = "the machine waits for them, not this task")]
async fn consecutive_slow_applies_do_not_block_the_driver() {
    let gates = Arc::new([Mutex::default(), Mutex::default()]);
    let node = Node::builder().state_machine(Gates(Arc::clone(&gates))).bootstrap();
    let node = node.start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    soon("a response", node.command(0_usize)).await.unwrap();
    let before = node.status().await.committed;
    let (first, second) = (gates[0].lock().unwrap(), gates[1].lock().unwrap());
    let call = |command: usize| {
        let node = node.clone();
        tokio::spawn(async move { node.command(command).await })
    };
    let quick = call(0);
    until(&node, |status| status.committed > before).await;
    let slow = call(1);
    until(&node, |status| status.committed > before + 1).await;
    drop(first);
    assert_eq!(soon("a response", quick).await.unwrap().unwrap(), 0);
    soon("a word of the loop", node.status()).await;
    drop(second);
    assert_eq!(soon("a response", slow).await.unwrap().unwrap(), 1);
}

/// A read of a slow state machine ends at its deadline, and blocks no runtime thread while it
/// waits.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[allow(clippy::await_holding_lock, reason = "the machine waits for it, not this task")]
async fn reads_of_slow_state_machine_time_out() {
    let gates = Arc::new([Mutex::default(), Mutex::default()]);
    let node = Node::builder().state_machine(Gates(Arc::clone(&gates))).bootstrap();
    let node = node.command_timeout(Duration::from_millis(300)).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let term = node.status().await.term;
    let shut = gates[0].lock().unwrap();
    let error = soon("an answer", node.command(0_usize)).await.unwrap_err();
    assert_eq!(error.code(), "ETIMEOUT");
    let readers: Vec<_> = (0..20)
        .map(|_| {
            let node = node.clone();
            tokio::spawn(async move { node.read(Consistency::Local, |_| ()).await })
        })
        .collect();
    for reader in readers {
        assert_eq!(soon("an answer", reader).await.unwrap(), Err(ReadError::Timeout));
    }
    drop(shut);
    assert_eq!(soon("a read", node.read(Consistency::Linearizable, |_| 7)).await, Ok(7));
    let status = node.status().await;
    assert_eq!((status.term, status.state.as_str()), (term, "leader"));
}

/// The order in which commands were applied and callers got their responses.
static NOTED: Mutex<Vec<&str>> = Mutex::new(Vec::new());

/// Records each applied command in [`NOTED`].
#[derive(Clone, Default, Serialize, Deserialize)]
struct Noted;

impl StateMachine for Noted {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: String, _: At) {
        NOTED.lock().unwrap().push("applied");
    }
}

/// Neither the callers nor the driver may have to wait until the state machine is idle.
#[tokio::test]
async fn responses_are_delivered_before_the_next_batch_is_applied() {
    let node = Node::builder().state_machine(Noted).bootstrap().start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    // The commands are so large that each needs its own batch.
    let calls: Vec<_> = (0..3)
        .map(|_| {
            let node = node.clone();
            tokio::spawn(async move {
                node.command("x".repeat(700 << 10)).await.unwrap();
                NOTED.lock().unwrap().push("answered");
            })
        })
        .collect();
    for call in calls {
        soon("a response", call).await.unwrap();
    }
    let notes = NOTED.lock().unwrap().clone();
    assert_eq!(notes, ["applied", "answered"].repeat(3));
}

/// Increments two counters, and panics between the two on the command 3.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Torn {
    begun: u64,
    ended: u64,
}

impl StateMachine for Torn {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, command: u64, _: At) -> u64 {
        self.begun += 1;
        assert!(command != 3, "three is too much");
        self.ended += 1;
        self.ended
    }
}

/// The partial effect of the command on which a state machine panicked must not be readable.
#[tokio::test]
async fn partially_applied_command_is_never_read() {
    let node = Node::builder().state_machine(Torn::default()).bootstrap().start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    assert_eq!(soon("a response", node.command(1_u64)).await.unwrap(), 1);
    soon("an answer", node.command(3_u64)).await.unwrap_err();
    soon("the end", node.stopped()).await.unwrap_err();
    let read = node.read(Consistency::Local, |machine| (machine.begun, machine.ended)).await;
    assert_eq!(read, Err(ReadError::Stopped));
}

/// A client must not be told that a command took effect if the state machine panicked on it.
#[tokio::test]
async fn command_that_fails_in_state_machine_has_unknown_outcome() {
    let network = MemoryNetwork::new();
    let node = Node::builder().state_machine(Torn::default()).id("a").bootstrap();
    let node = node.transport(network.transport()).start().await.unwrap();
    soon("ready", node.ready()).await.unwrap();
    let client = Client::<Torn>::with_transport(network.transport(), "skiff", ["a"]).unwrap();
    let error = soon("an answer", client.command(3_u64)).await.unwrap_err();
    assert_eq!(error.outcome(), Outcome::Unknown, "{error}");
}
