//! Tests a state machine without a cluster, by comparing two identical instances and a third that
//! is restored from snapshots.

use std::panic::{AssertUnwindSafe, catch_unwind};

use bytes::Bytes;
use skiff_replica::{
    Applier, Apply, Checkpoint, Encoded, Index, LogTime, Malformed, Position, Raw, Sessions,
    SnapshotWriter, Snapshots, Term, Token,
    core::{Entry, Membership, NodeId, Payload},
    storage::InstanceId,
};

use super::finding::{Cause, Finding};
use crate::{checker::snapshots::is_same_content, checker::timers, random::mix};

/// The number of commands to apply.
const COMMANDS: u64 = 300;
/// The number of commands between snapshots, each of which is also restored.
const SNAPSHOT_INTERVAL: u64 = 25;

/// Checks a state machine without a cluster. `command` makes an encoded command from a seed.
pub(super) fn check<M: Snapshots>(
    machine: &dyn Fn() -> M,
    command: &dyn Fn(u64) -> Result<Bytes, Malformed>,
) -> Result<(), Finding> {
    // The duplicate reveals nondeterminism. A difference in only the third instance, which is
    // replaced by a restored one at each snapshot, reveals an incomplete snapshot.
    let [mut original, mut duplicate, mut from_snapshot] =
        [(); 3].map(|()| Instance::new(machine()));
    let mut restored = 0;
    let mut delayed = original.delayed_snapshot(0)?;
    for number in 1..=COMMANDS {
        let command = command(mix(number))
            .map_err(|error| Finding::Fails { number, reason: error.reason })?;
        let first = original.apply(number, &command)?;
        let second = duplicate.apply(number, &command)?;
        if first != second {
            let cause = Cause::of(&first, &second);
            let first = preview(&first);
            let second = preview(&second);
            return Err(Finding::NotDeterministic { number, first, second, cause });
        }
        let third = from_snapshot.apply(number, &command)?;
        // The first two instances may have iterated a hash map in the same order by chance. A
        // response that is merely reordered indicates that, not an incomplete snapshot.
        if crate::checker::snapshots::is_reordered(&first, &third) {
            let cause = Cause::Order;
            let first = preview(&first);
            let second = preview(&third);
            return Err(Finding::NotDeterministic { number, first, second, cause });
        }
        if first != third {
            let first = preview(&first);
            let second = preview(&third);
            return Err(Finding::SnapshotForgets { restored, number, first, second });
        }
        compare_items([&original, &duplicate, &from_snapshot], restored, number)?;
        let timer = original.timer(number)?;
        if duplicate.timer(number)? != timer {
            return Err(Finding::TimersDiffer { number });
        }
        if number % SNAPSHOT_INTERVAL == 0 {
            let first = original.capture(number)?;
            let second = duplicate.capture(number)?;
            if !is_same_content(&first, &second) {
                return Err(Finding::StatesDiffer { number, cause: Cause::of(&first, &second) });
            }
            // The previous snapshot's writer runs only now, so that later commands have changed any
            // state that it wrongly shares with the state machine.
            delayed.verify(number)?;
            delayed = original.delayed_snapshot(number)?;
            from_snapshot = Instance::new(machine());
            from_snapshot.restore(number, &first)?;
            restored = number;
        }
        if from_snapshot.timer(number)? != timer {
            return Err(match restored {
                0 => Finding::TimersDiffer { number },
                _ => Finding::SnapshotForgetsTimer { restored, number },
            });
        }
    }
    Ok(())
}

/// Compares the last command's items between the original, its duplicate and a restored instance.
fn compare_items<M: Snapshots>(
    instances: [&Instance<M>; 3],
    restored: u64,
    number: u64,
) -> Result<(), Finding> {
    let [first, second, third] = instances
        .map(|one| one.0.emitted().first().map(|(_, items)| items.clone()).unwrap_or_default());
    if let Err(Malformed { reason }) = first.decode::<Raw>() {
        return Err(Finding::Fails { number, reason: format!("its items are lost: {reason}") });
    }
    let Some(other) = [&second, &third].into_iter().find(|other| **other != first) else {
        return Ok(());
    };
    let cause = Cause::of(&first.0, &other.0);
    if first != second || restored == 0 || cause == Cause::Order {
        return Err(Finding::ItemsDiffer { number, cause });
    }
    let [first, second] = [first, third].map(|items| format!("the items {}", preview(&items.0)));
    Err(Finding::SnapshotForgets { restored, number, first, second })
}

/// Formats the first 40 bytes of a response for an error message.
fn preview(response: &Bytes) -> String {
    let shown = &response[..response.len().min(40)];
    format!("{:?}", Bytes::copy_from_slice(shown))
}

/// A snapshot that is written after further commands, as on a busy node.
struct DelayedSnapshot {
    captured: u64,
    writer: SnapshotWriter,
    /// The content of a snapshot of the same state that was written immediately.
    expected: Vec<u8>,
}

impl DelayedSnapshot {
    fn verify(self, written: u64) -> Result<(), Finding> {
        if is_same_content(&write(self.writer, written)?, &self.expected) {
            return Ok(());
        }
        Err(Finding::SharedState { captured: self.captured, written })
    }
}

fn write(writer: SnapshotWriter, number: u64) -> Result<Vec<u8>, Finding> {
    let mut content = Vec::new();
    let reason = match catch_unwind(AssertUnwindSafe(|| writer(&mut content))) {
        Ok(Ok(())) => return Ok(content),
        Ok(Err(error)) => error.to_string(),
        Err(_) => "panicked while writing a snapshot".to_owned(),
    };
    Err(Finding::Fails { number, reason })
}

struct Instance<M>(Applier<M>);

impl<M: Snapshots> Instance<M> {
    fn new(machine: M) -> Self {
        Self(Applier::new(machine))
    }

    /// Applies one command and returns the encoded response.
    fn apply(&mut self, number: u64, command: &Bytes) -> Result<Bytes, Finding> {
        let index = Index(number);
        let fails = |reason| Finding::Fails { number, reason };
        let entry = Entry {
            term: Term(1),
            index,
            time: LogTime(number),
            payload: Payload::Command(command.clone()),
        };
        let apply = Apply { entries: vec![entry], tokens: vec![(index, Token(number))] };
        let mut responses = Vec::new();
        self.0.apply(&apply, &mut responses).map_err(|error| fails(error.cause.reason))?;
        let response = responses.pop().map(|(_, response)| response.encode());
        let response = response.transpose().map_err(|error| fails(error.reason))?;
        Ok(response.unwrap_or_default())
    }

    /// The fingerprint of the timer.
    fn timer(&self, number: u64) -> Result<u64, Finding> {
        let timer = self.0.timer().map_err(|error| Finding::Fails { number, reason: error.reason });
        Ok(timers::fingerprint(&timer?))
    }

    fn capture(&self, number: u64) -> Result<Bytes, Finding> {
        self.0.capture().map_err(|error| Finding::Fails { number, reason: error.reason })
    }

    fn delayed_snapshot(&self, number: u64) -> Result<DelayedSnapshot, Finding> {
        let expected = [&self.0.sessions().head()[..], &self.capture(number)?].concat();
        let writer = self.0.view(Index(number));
        let writer = writer.map_err(|error| Finding::Fails { number, reason: error.reason })?;
        Ok(DelayedSnapshot { captured: number, writer, expected })
    }

    fn restore(&mut self, number: u64, content: &Bytes) -> Result<(), Finding> {
        let position = Position::new(1, number);
        let checkpoint = Checkpoint::new(
            InstanceId::default(),
            NodeId::default(),
            position,
            Membership::default(),
        );
        // A snapshot starts with the session table, which is empty here.
        let content = [&Sessions::default().head()[..], content].concat();
        let restored = self.0.restore(&content, checkpoint);
        restored.map_err(|error| Finding::Fails { number, reason: error.reason })
    }
}
