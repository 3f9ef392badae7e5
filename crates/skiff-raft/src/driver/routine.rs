//! Decides how often a group rebuilds its status and checks its storage.
//!
//! # The problem
//!
//! An awake group does both *routine checks* every second. They read state and files that a command
//! never touches, so on a host with a thousand busy groups they compete with the commands.
//!
//! # The design
//!
//! The checks rarely find news in a *steady* group: one that applies entries, and whose last status
//! showed no problem. Events publish the status anyway, and the host has its groups check the free
//! space when that changes. The steady groups of a host therefore share a fixed rate of checks. They
//! cannot omit the checks altogether, because no event reports a deleted file or a lagging member.
//!
//! The checks become rarer above 50 busy groups, but run at least every 10 s. `Node::status`
//! always builds a new status, and a group with a `Node::watch` or with `group_metrics` keeps the
//! interval of one second for its status. Such a watch shows a new connection up to a second late,
//! but a new leader or a lost connection at once.
//!
//! # An example
//!
//! With 300 busy groups, each runs its checks every 6 s. Group 7 then loses its quorum. At its next
//! tick, group 7 has applied nothing, so it runs its checks every second until it has recovered.

use std::time::Duration;

use skiff_replica::Index;

use crate::{clock::nanos, status::Status};

/// Each writing group of a host adds this much to the pause between a steady group's checks.
const PAUSE_PER_WRITER: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// A standalone node never calls `ticked`, and so is never steady.
#[derive(Default)]
pub(super) struct Routine {
    /// The applied index at the last tick.
    applied: Index,
    /// The pause in nanoseconds, if the group applied entries between its last two ticks.
    pause: Option<u64>,
    /// Whether the published status shows no problem, and includes the effects of all events.
    is_settled: bool,
}

impl Routine {
    /// `writers` is the number of the host's groups whose logs are growing.
    pub(super) fn ticked(&mut self, applied: Index, writers: usize) {
        let pause = nanos(PAUSE_MAX).min(nanos(PAUSE_PER_WRITER) * writers as u64);
        self.pause = (applied > self.applied).then_some(pause);
        self.applied = applied;
    }

    pub(super) fn status_published(&mut self, status: &Status) {
        let is_healthy = status.is_ready() && !status.disk_full && status.conditions.is_empty();
        // No event reports the end of a sleep.
        self.is_settled = is_healthy && !status.asleep;
    }

    /// An event has left it to the next tick to publish the status.
    pub(super) const fn status_outdated(&mut self) {
        self.is_settled = false;
    }

    /// For a steady group, the least nanoseconds between two checks.
    pub(super) fn pause(&self) -> Option<u64> {
        self.pause.filter(|_| self.is_settled)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: u64 = 1_000_000_000;

    fn steady(writers: usize) -> Routine {
        let mut routine = Routine { is_settled: true, ..Routine::default() };
        routine.ticked(Index(5), writers);
        routine
    }

    #[test]
    fn the_pause_grows_with_the_busy_groups_up_to_a_limit() {
        assert_eq!(steady(50).pause(), Some(SECOND));
        assert_eq!(steady(300).pause(), Some(6 * SECOND));
        assert_eq!(steady(65_536).pause(), Some(10 * SECOND));
    }

    #[test]
    fn a_stall_an_event_or_a_problem_ends_the_pause() {
        let changes: [fn(&mut Routine); 3] = [
            |routine| routine.ticked(Index(5), 300),
            Routine::status_outdated,
            |routine| routine.status_published(&Status::default()),
        ];
        for change in changes {
            let mut routine = steady(300);
            change(&mut routine);
            assert_eq!(routine.pause(), None);
        }
    }
}
