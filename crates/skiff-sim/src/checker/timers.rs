//! State machines that have applied the same entries have the same timer. A timer's command is
//! committed no earlier than its time, and again only if the timer was still set after it.
//!
//! The first rule also holds after a restore. Without faults, a timer must fire within a second.

use std::collections::BTreeMap;

use bytes::Bytes;
use skiff_replica::{Index, LogTime, core::Entry};

use crate::{
    failure::{Verdict, must},
    hash,
    random::mix,
};

/// A state machine's timer.
pub(crate) type Timer = Option<(LogTime, Bytes)>;

#[derive(Debug, Default)]
pub(crate) struct Timers {
    /// By applied index: the fingerprint of the first timer that was seen there.
    observed: Vec<Option<u64>>,
    /// By the hash of the command.
    scheduled: BTreeMap<u64, Scheduled>,
    /// The number of timer commands committed.
    pub(crate) fired: u64,
}

#[derive(Debug)]
struct Scheduled {
    /// The earliest time for which the command was set.
    due: LogTime,
    /// The highest applied index at which it was set.
    set_at: Index,
    /// The index at which the command was last committed.
    fired_at: Index,
}

impl Timers {
    /// A state machine that has applied `index` has this timer.
    pub(crate) fn reported(&mut self, index: Index, timer: &Timer) -> Verdict {
        if let Some((due, command)) = timer {
            let new = Scheduled { due: *due, set_at: index, fired_at: Index::ZERO };
            let scheduled = self.scheduled.entry(hash::of(command)).or_insert(new);
            scheduled.due = scheduled.due.min(*due);
            scheduled.set_at = scheduled.set_at.max(index);
        }
        let offset = usize::try_from(index.0).unwrap_or(usize::MAX);
        if self.observed.len() <= offset {
            self.observed.resize(offset + 1, None);
        }
        let fingerprint = fingerprint(timer);
        must(*self.observed[offset].get_or_insert(fingerprint) == fingerprint, || {
            format!(
                "two state machines have different timers after entry {index}: derive `timer` \
                 from the replicated state alone"
            )
        })
    }

    /// The command with this hash is committed. Returns `None` if it was never a timer's, and an
    /// error if no timer accounts for it. A client may have sent an equal command.
    pub(crate) fn committed(&mut self, command: u64, entry: &Entry) -> Option<Verdict> {
        let scheduled = self.scheduled.get_mut(&command)?;
        let index = entry.index;
        if entry.time < scheduled.due {
            let early = scheduled.due.0 - entry.time.0;
            return Some(Err(format!("a timer fired {early} ns early, at index {index}")));
        } else if scheduled.set_at < scheduled.fired_at {
            // No state machine has had the timer set since it applied the last firing.
            let first = scheduled.fired_at;
            return Some(Err(format!("a timer fired at index {first}, and again at {index}")));
        }
        scheduled.fired_at = index;
        self.fired += 1;
        Some(Ok(()))
    }
}

/// Ignores the order of the command's bytes, because it may contain a hash map.
pub(crate) fn fingerprint(timer: &Timer) -> u64 {
    let Some((due, command)) = timer else { return 0 };
    command.iter().fold(mix(!due.0), |sum, byte| sum.wrapping_add(mix(u64::from(*byte))))
}
