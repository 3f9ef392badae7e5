//! The limits of a search.

use skiff_replica::core::Options;

/// The number of times that an event may occur, summed over all nodes.
pub type Budget = u8;

/// A budget without a limit.
pub(super) const UNLIMITED: Budget = Budget::MAX;

/// The limits of a search. Within them, every order of events is tried.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    /// The name of the search.
    pub name: &'static str,
    /// The protocol options.
    pub options: Options,
    /// The highest term in which a node may campaign.
    pub max_term: u64,
    /// The number of proposed commands, excluding the no-op entries of new leaders.
    pub max_commands: Budget,
    /// The number of read requests to leaders.
    pub max_reads: Budget,
    /// The number of election timeouts, including a leader's loss of contact with its followers.
    pub max_timeouts: Budget,
    /// The number of heartbeats that leaders send.
    pub max_heartbeats: Budget,
    /// The number of crashes. A crashed node restarts immediately; downtime is equivalent to
    /// receiving no messages.
    pub max_crashes: Budget,
    /// The number of times that one end of a connection sees it close.
    pub max_disconnects: Budget,
    /// The number of duplicated messages.
    pub max_duplicates: Budget,
    /// The number of writes that complete in a later step, so that other events, including a crash,
    /// can intervene.
    pub max_slow_writes: Budget,
    /// The number of messages in flight from one node to another. One more drops the oldest. Loss
    /// is otherwise unlimited, since any message may remain undelivered.
    pub max_messages: usize,
    /// If `true`, each Append and each write carries one entry instead of all available entries.
    pub one_by_one: bool,
    /// If `true`, a crash erases the disk. This tests the checks, because it must cause a
    /// violation.
    pub disks_forget: bool,
    /// The number of distinct states at which the search stops.
    pub max_states: usize,
}

impl Bounds {
    /// Returns bounds with one term and no faults other than delayed or lost messages.
    #[must_use]
    pub fn calm() -> Self {
        let options = Options {
            pre_vote: false,
            check_quorum: false,
            refuse_while_led: false,
            ..Options::default()
        };
        Self {
            name: "calm",
            options,
            max_term: 1,
            max_commands: 0,
            max_reads: 0,
            max_timeouts: UNLIMITED,
            max_heartbeats: 0,
            max_crashes: 0,
            max_disconnects: 0,
            max_duplicates: 0,
            max_slow_writes: 0,
            max_messages: 1,
            one_by_one: false,
            disks_forget: false,
            max_states: usize::MAX,
        }
    }
}
