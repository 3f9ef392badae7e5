//! The operations of a group's callers, in all of the group's instances.
//!
//! An operation is recorded before its call, as one with an unknown outcome. It stays so if its
//! future is dropped or its process dies.

use std::time::Duration;

use skiff::Outcome;
use skiff_sim::linearizability::{self, Observed};
use skiff_sim_kernel::now;

use super::{Log, Op, State, model::Registers};
use crate::engine::{KEYS, Key, Value};

/// Identifies a recorded operation.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Ticket(usize);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Status {
    Unknown,
    Returned {
        at: Duration,
        found: Option<Value>,
    },
    NotApplied,
    /// The caller was told that the command took effect, but got no response.
    Applied,
}

#[derive(Debug)]
struct Entry {
    op: Op,
    /// The instance that was current when the call began.
    instance: usize,
    invoked: Duration,
    status: Status,
}

#[derive(Debug, Default)]
pub(crate) struct History {
    entries: Vec<Entry>,
    /// The latest value that a caller has seen for each key, as a likely operand of a comparison.
    latest: [Option<Value>; KEYS],
    /// The time of the last invocation or response.
    last_event: Duration,
}

fn nanos(time: Duration) -> u64 {
    u64::try_from(time.as_nanos()).expect("a run takes minutes")
}

impl History {
    /// A time after that of every earlier event. Computation takes no simulated time, so a call
    /// would otherwise seem to overlap the one that has returned just before it.
    fn next_event(&mut self) -> Duration {
        self.last_event = now().max(self.last_event + Duration::from_nanos(1));
        self.last_event
    }

    /// Records a call. A read that may be stale counts as invoked that much earlier.
    pub(crate) fn invoke(&mut self, instance: usize, op: Op, staleness: Duration) -> Ticket {
        let invoked = self.next_event().saturating_sub(staleness);
        self.entries.push(Entry { op, instance, invoked, status: Status::Unknown });
        Ticket(self.entries.len() - 1)
    }

    pub(crate) fn instance_of(&self, ticket: Ticket) -> usize {
        self.entries[ticket.0].instance
    }

    pub(crate) const fn latest(&self, key: Key) -> Option<Value> {
        self.latest[key]
    }

    pub(crate) fn complete(&mut self, ticket: Ticket, found: Option<Value>) {
        let at = self.next_event();
        let entry = &mut self.entries[ticket.0];
        entry.status = Status::Returned { at, found };
        match entry.op {
            Op::Set(key, value) => self.latest[key] = value,
            Op::Read(key) | Op::CompareAndSet { key, .. } => self.latest[key] = found,
        }
    }

    /// Records what an error or a commit status has said about a command.
    pub(crate) fn conclude(&mut self, ticket: Ticket, outcome: Outcome) {
        let entry = &mut self.entries[ticket.0];
        let status = match outcome {
            Outcome::Unknown => return,
            Outcome::NotApplied => Status::NotApplied,
            Outcome::AppliedResponseLost => Status::Applied,
        };
        let Entry { op, status: earlier, .. } = *entry;
        let agrees = earlier == Status::Unknown || earlier == status;
        require!(agrees, Outcomes, "{op:?} was reported as {earlier:?}, and then as {status:?}");
        entry.status = status;
    }

    /// Checks that no command took effect against its caller's information. If `is_complete`, the
    /// log holds every command that the instance will ever apply.
    pub(crate) fn check_outcomes(&self, instance: usize, log: &Log, is_complete: bool) {
        for Entry { op, status, .. } in self.entries.iter().filter(|it| it.instance == instance) {
            let Some(value) = op.written() else { continue };
            match (status, log.index_of(value)) {
                (Status::NotApplied, Some(index)) => {
                    fail!(Outcomes, "{op:?} was reported as not applied, but is entry {index}")
                }
                (Status::Applied, None) if is_complete => {
                    fail!(Outcomes, "{op:?} was reported as applied, but no replica applied it")
                }
                _ => {}
            }
        }
    }

    /// Checks one instance, which began with the state `initial`. `None` stands for a recovery,
    /// which may have kept any earlier write.
    pub(crate) fn check_linearizable(&self, instance: usize, initial: Option<State>) {
        let mut observed = Vec::new();
        for entry in self.entries.iter().filter(|entry| entry.instance <= instance) {
            let invoked = nanos(entry.invoked);
            let is_own = entry.instance == instance;
            match entry.status {
                Status::Returned { at, found } if is_own => {
                    observed.push(Observed::answered(entry.op, invoked, nanos(at), found));
                }
                _ if matches!(entry.op, Op::Read(_)) => {}
                // A call from the time of an earlier instance can still arrive at this one.
                Status::Unknown | Status::Applied => {
                    observed.push(Observed::unknown(entry.op, invoked));
                }
                _ if !is_own && initial.is_none() => {
                    observed.push(Observed::unknown(entry.op, invoked));
                }
                _ => {}
            }
        }
        let model = Registers { initial: initial.unwrap_or_default() };
        let verdict = linearizability::check(&model, &observed);
        require!(verdict.is_linearizable(), Linearizable, "{verdict}");
    }
}
