//! The accumulated results of runs: their failures, how strictly they were checked, and which
//! faults they met.

use serde::Serialize;

use crate::{failure::Failure, plan::Mode, reached::Reached};

macro_rules! totals {
    ($($(#[$doc:meta])* $name:ident,)*) => {
        /// The accumulated results of a campaign.
        #[derive(Clone, Debug, Default, Serialize)]
        #[non_exhaustive]
        pub struct Totals {
            /// The number of seeds run.
            pub seeds: u64,
            /// The number of canary seeds, which are expected to fail.
            pub canaries: u64,
            /// The number of simulated events.
            pub events: u64,
            /// The total simulated time, in nanoseconds.
            pub simulated: u64,
            /// The seeds that failed.
            pub failed: Vec<Failed>,
            /// How often each notable state was reached.
            pub reached: Reached,
            $($(#[$doc])* pub $name: u64,)*
        }

        impl Totals {
            /// Returns the name and value of each field from [`strict_seeds`](Self::strict_seeds)
            /// on. These count the checks, faults and features that the runs have covered.
            #[must_use]
            pub fn coverage(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }

            pub(crate) fn add(&mut self, other: Self) {
                self.seeds += other.seeds;
                self.canaries += other.canaries;
                self.events += other.events;
                self.simulated += other.simulated;
                self.failed.extend(other.failed);
                self.reached.add(&other.reached);
                $(self.$name += other.$name;)*
            }
        }
    };
}

totals! {
    /// Runs with all safety checks enabled throughout.
    strict_seeds,
    /// Runs in which a disk lied or was rolled back, or all disks were wiped. These faults disable
    /// most safety checks, so passing such a run is no evidence of safety.
    relaxed_seeds,
    /// Pages destroyed by power cuts.
    pages_destroyed,
    /// Corruptions of the last batch of a log.
    tails_corrupted,
    /// Corruptions of a disk that was already corrupted since its node last started.
    repeated_corruptions,
    /// Corruptions skipped because they would have removed all evidence of the last batch.
    undetectable_corruptions_skipped,
    /// Connections between a member and a wiped node that was bootstrapped again.
    bootstraps_after_wipe,
    /// Ordered commands that succeeded.
    ordered_commands,
    /// Ordered commands submitted while the previous one was in flight on the same node.
    ordered_pipelined,
    /// Ordered commands that succeeded on a node that did not lead.
    ordered_forwarded,
    /// Forwarded commands that were large enough for later messages to overtake them.
    bulk_requests,
    /// State machines that were reported as stalled.
    machines_stalled,
    /// Leadership transfers that a stalled leader started.
    stall_transfers,
    /// Fault-free periods in which all state machines stalled and the leader stayed.
    stalls_of_all,
    /// Commit indexes that a leader delayed in a fault-free period.
    commits_delayed,
    /// Lease reads that a leader of several voters served without a round trip.
    lease_reads,
    /// Bounded-staleness reads that a follower served without a round trip.
    stale_reads,
    /// Reads that waited for a given index.
    reads_at_least,
    /// Commands that returned their index.
    indexed_commands,
    /// Commands that returned their index on a node that did not lead.
    indexed_forwarded,
    /// Commands of state machine timers that were committed.
    timers_fired,
    /// Timers that fired on time after a restart of all nodes.
    timer_trials,
    /// Voters that were demoted.
    demotions,
    /// Leaders that were demoted.
    leader_demotions,
    /// Demotions of one of two voters.
    demotions_of_two,
    /// Runs with priorities in which the highest one led after the fault phase.
    leaders_placed,
    /// Completed trials of a leader's choice of its successor.
    succession_trials,
    /// Completed trials of a sleeping group, including the crash of its leader.
    sleep_trials,
    /// Restrictions that a driver reported to its replica.
    restrictions,
    /// Applied batches that a driver reported late, because its replica did not await them.
    batches_delayed,
}

impl Totals {
    /// Returns the failures of non-canary seeds, and the number of canaries that went undetected.
    #[must_use]
    pub fn unexpected(&self) -> (Vec<&Failed>, u64) {
        let seen = self.failed.iter().filter(|failed| failed.canary).count() as u64;
        (self.failed.iter().filter(|failed| !failed.canary).collect(), self.canaries - seen)
    }
}

/// A seed that failed.
#[derive(Clone, Debug, Serialize)]
pub struct Failed {
    /// The seed.
    pub seed: u64,
    /// The seed's fault mode.
    pub mode: Mode,
    /// The failure that a checker reported.
    pub failure: Failure,
    /// Whether the seed was a canary, and so was expected to fail.
    pub canary: bool,
}
