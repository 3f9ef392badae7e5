//! Publishes the facts that let a handle read or lead without asking the driver.
//!
//! The driver updates them before it runs each job. So a lease is withdrawn before the message that
//! ends it is sent, and a commit index is visible here before any other node learns of it.

use std::sync::{
    Arc,
    atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
};

use skiff_replica::{
    Index, Instant, Replica, Term,
    core::{Lease, Raft},
};
use tokio::sync::watch;

use super::applied::AppliedLog;
use crate::clock::Clock;

/// The permissions for reads that skip the driver.
#[derive(Debug)]
pub(crate) struct ReadPermits {
    clock: Clock,
    /// The end of the lease on `clock`; zero without a lease.
    lease_until: AtomicU64,
    lease_index: AtomicU64,
    /// See [`Replica::current_at`]; zero for never.
    current_at: AtomicU64,
    refuses_reads: AtomicBool,
}

impl ReadPermits {
    /// Whether the node [has a rival](Replica::has_rival), or
    /// [differs from the leader](Replica::differs_from_leader). No read may then skip the driver.
    pub(crate) fn refuses_reads(&self) -> bool {
        self.refuses_reads.load(SeqCst)
    }

    /// The index to apply before a lease read, if this node holds a lease now.
    pub(crate) fn lease(&self) -> Option<Index> {
        // The index is stored first and loaded last, so it is at least as new as the lease.
        let is_valid = self.clock.now() < Instant(self.lease_until.load(SeqCst));
        is_valid.then(|| Index(self.lease_index.load(SeqCst)))
    }

    /// Whether the state machine holds every command acknowledged at least `nanos` ago.
    pub(crate) fn is_current_within(&self, nanos: u64) -> bool {
        let at = Instant(self.current_at.load(SeqCst));
        at > Instant(0) && self.clock.now().since(at) < nanos
    }
}

/// The published values. Comparing them saves the atomic stores for most jobs.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Facts {
    lease: Option<Lease>,
    current_at: Option<Instant>,
    refuses_reads: bool,
    /// The term, once this leader's state machine has caught up. A rival instance has a leader too,
    /// so no leader task runs beside one.
    leads: Option<Term>,
    /// The first index in the log.
    first: Index,
    /// The index from which a feed's compacted entries may still be copied from a peer.
    expected_from: Option<Index>,
}

pub(crate) struct Publisher {
    published: Facts,
    permits: Arc<ReadPermits>,
    leadership: watch::Sender<Option<Term>>,
    applied: Arc<AppliedLog>,
}

impl Publisher {
    pub(crate) fn new(clock: Clock, applied: Arc<AppliedLog>) -> Self {
        let [lease_until, lease_index, current_at] = Default::default();
        let refuses_reads = AtomicBool::new(false);
        let permits =
            Arc::new(ReadPermits { clock, lease_until, lease_index, current_at, refuses_reads });
        Self { published: Facts::default(), permits, leadership: watch::Sender::new(None), applied }
    }

    pub(crate) fn permits(&self) -> Arc<ReadPermits> {
        Arc::clone(&self.permits)
    }

    /// Whether a task waits for changes of leadership. The node's handle has one receiver itself.
    pub(crate) fn has_leader_task(&self) -> bool {
        self.leadership.receiver_count() > 1
    }

    pub(crate) fn quota_usage(&self) -> u64 {
        self.applied.quota_usage()
    }

    pub(crate) fn leadership(&self) -> watch::Receiver<Option<Term>> {
        self.leadership.subscribe()
    }

    /// Publishes what has changed in the replica since the last call.
    #[inline]
    pub(crate) fn publish(&mut self, replica: &Replica) {
        let raft = replica.raft();
        let has_rival = replica.has_rival();
        let facts = Facts {
            lease: raft.and_then(|raft| raft.lease()),
            current_at: replica.current_at(),
            refuses_reads: has_rival || replica.differs_from_leader().is_some(),
            leads: raft.filter(|raft| raft.is_caught_up_leader() && !has_rival).map(Raft::term),
            first: raft.map_or(self.published.first, |raft| raft.base().index.next()),
            expected_from: replica.feed_expected_from(),
        };
        if facts != self.published {
            // A feed that waits for an entry must learn that it was compacted, or has been copied.
            if facts.first != self.published.first
                || facts.expected_from != self.published.expected_from
            {
                let identity = replica.identity();
                let instance = identity.instance.unwrap_or_default();
                self.applied.history.record_log(
                    instance,
                    identity.node,
                    facts.first,
                    facts.expected_from,
                );
                self.applied.notify();
            }
            self.store(facts);
        }
    }

    fn store(&mut self, facts: Facts) {
        // The index comes first, so that a reader never pairs a new lease with an older index.
        if let Some(lease) = facts.lease {
            self.permits.lease_index.store(lease.index.0, SeqCst);
        }
        self.permits.lease_until.store(facts.lease.map_or(0, |lease| lease.until.0), SeqCst);
        self.permits.current_at.store(facts.current_at.unwrap_or_default().0, SeqCst);
        self.permits.refuses_reads.store(facts.refuses_reads, SeqCst);
        if facts.leads != self.published.leads {
            self.leadership.send_replace(facts.leads);
        }
        self.published = facts;
    }
}

/// Withdraws everything, however the driver ends.
impl Drop for Publisher {
    fn drop(&mut self) {
        self.store(Facts::default());
    }
}
