//! How strictly runs were checked, and which faults they met.

use serde::Serialize;

/// Counts that complement [`Totals`](crate::Totals).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Coverage {
    /// Runs with all safety checks enabled throughout.
    pub strict_seeds: u64,
    /// Runs in which a disk lied or was rolled back, or all disks were wiped. These faults disable
    /// most safety checks, so passing such a run is no evidence of safety.
    pub relaxed_seeds: u64,
    /// Pages destroyed by power cuts.
    pub pages_destroyed: u64,
    /// Corruptions of the last batch of a log.
    pub tails_corrupted: u64,
    /// Corruptions of a disk that was already corrupted since its node last started.
    pub repeated_corruptions: u64,
    /// Corruptions skipped because they would have removed all evidence of the last batch.
    pub undetectable_corruptions_skipped: u64,
    /// Connections between a member and a wiped node that was bootstrapped again.
    pub bootstraps_after_wipe: u64,
    /// Ordered commands that succeeded.
    pub ordered_commands: u64,
    /// Ordered commands submitted while the previous one was in flight on the same node.
    pub ordered_pipelined: u64,
    /// Ordered commands that succeeded on a node that did not lead.
    pub ordered_forwarded: u64,
    /// Forwarded commands that were large enough for later messages to overtake them.
    pub bulk_requests: u64,
    /// State machines that were reported as stalled.
    pub machines_stalled: u64,
    /// Leadership transfers that a stalled leader started.
    pub stall_transfers: u64,
    /// Fault-free periods in which all state machines stalled and the leader stayed.
    pub stalls_of_all: u64,
    /// Commit indexes that a leader delayed in a fault-free period.
    pub commits_delayed: u64,
    /// Lease reads that a leader of several voters served without a round trip.
    pub lease_reads: u64,
    /// Bounded-staleness reads that a follower served without a round trip.
    pub stale_reads: u64,
    /// Reads that waited for a given index.
    pub reads_at_least: u64,
    /// Commands that returned their index.
    pub indexed_commands: u64,
    /// Commands that returned their index on a node that did not lead.
    pub indexed_forwarded: u64,
    /// Commands of state machine timers that were committed.
    pub timers_fired: u64,
    /// Timers that fired on time after a restart of all nodes.
    pub timer_trials: u64,
    /// Voters that were demoted.
    pub demotions: u64,
    /// Leaders that were demoted.
    pub leader_demotions: u64,
    /// Demotions of one of two voters.
    pub demotions_of_two: u64,
    /// Runs with priorities in which the highest one led after the fault phase.
    pub leaders_placed: u64,
}

impl Coverage {
    pub(crate) const fn add(&mut self, other: &Self) {
        self.strict_seeds += other.strict_seeds;
        self.relaxed_seeds += other.relaxed_seeds;
        self.bootstraps_after_wipe += other.bootstraps_after_wipe;
        self.pages_destroyed += other.pages_destroyed;
        self.tails_corrupted += other.tails_corrupted;
        self.repeated_corruptions += other.repeated_corruptions;
        self.undetectable_corruptions_skipped += other.undetectable_corruptions_skipped;
        self.ordered_commands += other.ordered_commands;
        self.ordered_pipelined += other.ordered_pipelined;
        self.ordered_forwarded += other.ordered_forwarded;
        self.bulk_requests += other.bulk_requests;
        self.machines_stalled += other.machines_stalled;
        self.stall_transfers += other.stall_transfers;
        self.stalls_of_all += other.stalls_of_all;
        self.commits_delayed += other.commits_delayed;
        self.lease_reads += other.lease_reads;
        self.stale_reads += other.stale_reads;
        self.reads_at_least += other.reads_at_least;
        self.indexed_commands += other.indexed_commands;
        self.indexed_forwarded += other.indexed_forwarded;
        self.timers_fired += other.timers_fired;
        self.timer_trials += other.timer_trials;
        self.demotions += other.demotions;
        self.leader_demotions += other.leader_demotions;
        self.demotions_of_two += other.demotions_of_two;
        self.leaders_placed += other.leaders_placed;
    }
}
