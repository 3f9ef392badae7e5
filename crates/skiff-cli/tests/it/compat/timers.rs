//! A directory with three timers: one that has fired, one that is pending in the snapshot, and one
//! that is pending in the log's tail.

use std::{
    collections::BTreeSet,
    path::Path,
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, LogTime, Node, StateMachine, Term};

use super::{later_releases, unpack, write::output};
use crate::common::PATIENCE;

#[tokio::test]
async fn pending_timers_fire_once() {
    for release in later_releases() {
        let root = unpack(release, "timers");
        // The second start replays the firings of the first.
        for _ in 0..2 {
            let node = start(root.path()).await;
            let expected = [("fired", false), ("snapshot", true), ("log", true)];
            assert_eq!(
                fired(&node, 0).await,
                expected.map(|(name, later)| (name.to_owned(), later))
            );
            node.stop().await.unwrap();
        }
    }
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let node = start(&output("timers")).await;
    let set = |name: &str, ms| node.command(Command::Set(name.into(), Duration::from_millis(ms)));
    set("snapshot", 1000).await.unwrap();
    node.snapshot().await.unwrap();
    set("fired", 0).await.unwrap();
    set("log", 1000).await.unwrap();
    assert_eq!(fired(&node, 2).await.len(), 1, "a timer fired too soon; use an idle machine");
    node.stop().await.unwrap();
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Timers {
    /// The deadline, the name, and the term in which the timer was set.
    pending: BTreeSet<(LogTime, String, Term)>,
    /// The name, and whether the timer fired in a later term, so after a restart.
    fired: Vec<(String, bool)>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Set(String, Duration),
    Fire,
}

impl StateMachine for Timers {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, command: Command, at: At) {
        match command {
            Command::Set(name, delay) => {
                self.pending.insert((at.time + delay, name, at.term));
            }
            Command::Fire => self.fired.push(match self.pending.pop_first() {
                Some((due, name, term)) if due <= at.time => (name, at.term > term),
                _ => ("not due".to_owned(), false),
            }),
        }
    }

    fn timer(&self) -> Option<(LogTime, Command)> {
        Some((self.pending.first()?.0, Command::Fire))
    }
}

async fn start(root: &Path) -> Node<Timers> {
    let node = Node::builder().state_machine(Timers::default()).data_dir(root.join("a"));
    let node = node.bootstrap().start().await.unwrap();
    node.ready_within(PATIENCE).await.unwrap();
    node
}

/// Waits until at most `pending` timers are left, and returns those that have fired.
async fn fired(node: &Node<Timers>, pending: usize) -> Vec<(String, bool)> {
    let end = Instant::now() + PATIENCE;
    loop {
        let timers = node.read(Consistency::Linearizable, Timers::clone).await.unwrap();
        if timers.pending.len() <= pending {
            return timers.fired;
        }
        assert!(Instant::now() < end, "{:?} did not fire", timers.pending);
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
