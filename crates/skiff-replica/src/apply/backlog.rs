//! Measures how long committed entries wait for the state machine. One that finishes a batch now
//! and then is never stalled, but can still be too far behind to answer a command.

use std::collections::VecDeque;

use skiff_core::{Index, Instant};

use super::Member;
use crate::local::Local;

/// The most samples per stall timeout.
const SAMPLES: u64 = 64;

/// A voter is clearly ahead if its backlog is this many times shorter than the stall timeout.
const ADVANTAGE: u64 = 4;

/// Samples of the last entry that was ready to apply, oldest first.
#[derive(Debug, Default)]
pub(super) struct Backlog(VecDeque<(Index, Instant)>);

impl Backlog {
    /// The last entry that is known to have been ready for `nanos`.
    fn ready_for(&self, nanos: u64, now: Instant) -> Option<Index> {
        self.0.iter().rfind(|(_, at)| now.since(*at) >= nanos).map(|(index, _)| *index)
    }
}

impl Member {
    /// Called with each timeout, so that commands do not pay for it.
    pub(crate) fn sample_backlog(&mut self, local: &Local) {
        let Some(timeout) = local.settings.stall_timeout else { return };
        let overdue = self.backlog.ready_for(timeout, local.now).unwrap_or_default();
        let samples = &mut self.backlog.0;
        samples.retain(|(index, _)| *index > self.applied && *index >= overdue);
        let ready = self.raft.committed().min(self.raft.durable());
        let is_due = samples.back().map_or(ready > self.applied, |(index, at)| {
            ready > *index && local.now.since(*at) >= timeout / SAMPLES
        });
        let is_restoring = self.submitted < self.raft.base().index;
        if is_due && !is_restoring {
            samples.push_back((ready, local.now));
        }
    }

    /// If the state machine is stalled or a stall timeout behind: the entry that another node must
    /// have applied to be clearly ahead of it.
    pub(crate) fn overdue(&self, local: &Local) -> Option<Index> {
        self.stalled_on().or_else(|| {
            let timeout = local.settings.stall_timeout?;
            self.backlog.ready_for(timeout, local.now).filter(|index| *index > self.applied)?;
            self.backlog.ready_for(timeout / ADVANTAGE, local.now)
        })
    }
}
