//! Issues log store writes, one at a time, and tracks which term and vote are durable.

use alloc::vec::Vec;

use crate::{
    error::Reject,
    local::Local,
    output::{Event, Write},
    run::Run,
    types::{HardState, Instant, NodeId, WriteId},
};

/// Upper bound of the retry delay on a full disk, in nanoseconds.
const RETRY_MAX: u64 = 1_000_000_000;

#[derive(Clone, Debug, Default)]
pub(crate) struct Disk {
    pub(crate) durable: HardState,
    pub(crate) outstanding: Option<Outstanding>,
    pub(crate) last_id: WriteId,
    /// When to retry a refused write.
    pub(crate) retry_at: Option<Instant>,
    /// Consecutive refused writes.
    pub(crate) refusals: u32,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Outstanding {
    id: WriteId,
    pub(crate) hard_state: HardState,
    pub(crate) since: Instant,
    /// Whether `SlowDisk` was emitted for this write.
    reported: bool,
}

impl Local {
    pub(crate) fn is_term_durable(&self) -> bool {
        self.disk.durable.term == self.hard.term
    }

    pub(crate) fn is_vote_durable(&self) -> bool {
        self.disk.durable == self.hard
    }

    /// Returns the next write, if there is unwritten state and no write is outstanding.
    pub(crate) fn next_write(&mut self) -> Option<(Write, Run)> {
        let disk = &mut self.disk;
        let idle = disk.outstanding.is_none() && disk.retry_at.is_none();
        if !idle || (self.hard == disk.durable && !self.log.has_unwritten()) {
            return None;
        }
        let id = disk.last_id.next();
        let hard_state = self.hard;
        disk.last_id = id;
        disk.outstanding = Some(Outstanding { id, hard_state, since: self.now, reported: false });
        Some(self.log.next_write(id, hard_state, self.config.write_bytes, disk.refusals > 0))
    }

    pub(crate) fn write_persisted(&mut self, write: WriteId) {
        if let Some(done) = self.disk.outstanding.take_if(|one| one.id <= write) {
            self.disk.durable = done.hard_state;
            self.disk.refusals = 0;
            self.log.persisted();
        }
    }

    /// Schedules a retry with exponential backoff, starting at one heartbeat interval. Returns
    /// false if `write` is not the outstanding write.
    pub(crate) fn write_refused(&mut self, write: WriteId) -> bool {
        if self.disk.outstanding.take_if(|one| one.id == write).is_none() {
            return false;
        }
        self.log.refused();
        let heartbeat = self.config.heartbeat_interval;
        let pause = heartbeat.saturating_mul(1 << self.disk.refusals.min(16));
        self.disk.retry_at = Some(self.now.after(pause.min(RETRY_MAX.max(heartbeat))));
        self.disk.refusals = self.disk.refusals.saturating_add(1);
        self.outbox.event(Event::WriteRefused { write });
        true
    }

    /// Ends an expired retry delay, and reports a slow write once.
    pub(crate) fn tick_disk(&mut self) {
        self.disk.retry_at.take_if(|at| *at <= self.now);
        if let Some(write) = &mut self.disk.outstanding
            && !write.reported
            && self.now >= write.since.after(self.config.max_election_timeout)
        {
            write.reported = true;
            self.outbox.event(Event::SlowDisk { write: write.id });
        }
    }

    /// Whether a write was refused or has been pending for longer than `max_election_timeout`.
    pub(crate) fn is_disk_stuck(&self) -> bool {
        let is_slow =
            |write: Outstanding| self.now.since(write.since) > self.config.max_election_timeout;
        self.disk.retry_at.is_some() || self.disk.outstanding.is_some_and(is_slow)
    }

    /// Like [`is_disk_stuck`](Self::is_disk_stuck), but only once the timeout has been handled.
    pub(crate) fn is_disk_reported_stuck(&self) -> bool {
        self.disk.refusals > 0 || self.disk.outstanding.is_some_and(|write| write.reported)
    }

    /// Rejects the sessions' commands and the reads that wait for entries which this node has not
    /// stored, and after a refused write all commands. The node applies only stored entries, so
    /// they would wait for as long as the disk is stuck, although the leader can answer a retry.
    #[cold]
    pub(crate) fn release_unstored(&mut self, leader: Option<NodeId>) {
        let stored = self.log.durable;
        // A command without a session cannot be retried, because it is committed. Its caller's only
        // chance of a response is that the write ends in time, which a refused one will not.
        let commands = if self.disk.refusals > 0 {
            self.apply.take_proposals(stored, self.log.last.index)
        } else {
            self.apply.take_session_proposals(stored)
        };
        for (index, token) in commands {
            let position = self.log.position_at(index).unwrap_or_default();
            self.reject(token, Reject::LeadershipLost { position, leader });
        }
        // The reads of an ordinary follower keep waiting: its callers expect no error from a disk that
        // is only slow. A write with the node's own vote dates from its leadership, unless another
        // node has won that election.
        let was_leading = |write: Outstanding| {
            let has_lost = leader.is_some() && write.hard_state.term == self.hard.term;
            write.hard_state.vote == Some(self.id()) && !has_lost
        };
        if self.disk.refusals == 0 && !self.disk.outstanding.is_some_and(was_leading) {
            return;
        }
        // The driver may retry a rejected read as a linearizable one. That sees every committed entry,
        // but not a later index that its caller has named, so such a read keeps waiting.
        let committed = self.log.committed.max(stored);
        let from = self.apply.reads.partition_point(|read| read.index <= stored);
        let to = self.apply.reads.partition_point(|read| read.index <= committed);
        let released: Vec<_> = self.apply.reads.drain(from..to).collect();
        for read in released {
            self.reject(read.token, Reject::NotLeader { leader });
        }
    }

    pub(crate) fn disk_deadline(&self) -> Option<Instant> {
        let unreported = self.disk.outstanding.filter(|write| !write.reported);
        let slow = unreported.map(|write| write.since.after(self.config.max_election_timeout));
        slow.into_iter().chain(self.disk.retry_at).min()
    }
}
