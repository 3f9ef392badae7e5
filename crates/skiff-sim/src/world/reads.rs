//! Reads at every consistency level, including at deposed leaders.

use skiff_replica::{Call, Consistency, Index, Instant, Refused, Token, core::Raft};

use super::{Step, World, clients::Answer, orders::Order};
use crate::{
    failure::must,
    plan::{ClientCall, Feature, MS, Reading, Request, SECOND},
    random::mix,
};

/// The bounds of planned bounded-staleness reads, in milliseconds.
const MAX_AGES: [u64; 6] = [0, 10, 50, 200, 500, 2_000];

impl From<Reading> for Consistency {
    fn from(how: Reading) -> Self {
        match how {
            Reading::Linearizable => Self::Linearizable,
            Reading::Local => Self::Local,
            Reading::Lease => Self::Lease,
            Reading::BoundedStale(max_age_ms) => Self::BoundedStale(max_age_ms),
        }
    }
}

impl World<'_, '_> {
    /// Sends a read request to a node.
    pub(super) fn request_read(&mut self, node: usize, how: Reading) -> Step {
        let process = self.nodes[node].process.as_ref();
        let leads = process.and_then(|it| it.replica.raft()).is_some_and(Raft::is_leader);
        let is_deposed = leads && self.leader() != Some(node);
        self.reached.reads_at_deposed += u64::from(is_deposed);
        self.order(node, Order::Read, Call::Read(how.into()), SECOND).map(drop)
    }

    /// The consistency of a planned read. Its seed selects the bound.
    pub(super) fn consistency_of(&self, call: ClientCall) -> Consistency {
        let choice = |count: usize| usize::try_from(mix(call.seed) % count as u64).unwrap_or(0);
        match call.request {
            Request::LeaseRead => Consistency::Lease,
            Request::StaleRead => Consistency::BoundedStale(MAX_AGES[choice(MAX_AGES.len())]),
            // An old index, the newest, or one that is not committed yet.
            Request::ReadAtLeast => {
                let newest = self.judges.newest().index.0;
                Consistency::AtLeast(Index([newest / 2, newest, newest, newest + 2][choice(4)]))
            }
            Request::Command
            | Request::OrderedCommand
            | Request::IndexedCommand
            | Request::Read => Consistency::Linearizable,
        }
    }

    /// The index that a read must see if it begins now.
    pub(super) fn floor_of(&self, node: usize, consistency: Consistency) -> Index {
        match consistency {
            Consistency::Local => Index::ZERO,
            Consistency::AtLeast(index) => index,
            Consistency::BoundedStale(ms) => {
                let clock = self.nodes[node].clock;
                let shown = clock.shows(self.now).0.saturating_sub(ms.saturating_mul(MS));
                self.judges.committed_before(clock.when(Instant(shown)))
            }
            _ => self.judges.newest().index,
        }
    }

    /// The highest index that the node has applied under its current ID.
    pub(super) fn applied_before(&self, node: usize) -> Index {
        let (id, index) = self.nodes[node].applied;
        let process = self.nodes[node].process.as_ref();
        if process.is_some_and(|process| process.replica.identity().node == id) {
            index
        } else {
            Index::ZERO
        }
    }

    /// Serves and checks a read that the replica reports as ready.
    pub(super) fn read_ready(&mut self, node: usize, token: Token, index: Index) -> Step {
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        let Some(attempt) = self.attempt_of(node, token) else { return Ok(()) };
        let (seed, applied) = (attempt.seed, process.applier.applied());
        let (floor, consistency) = (attempt.floor, attempt.consistency);
        // A round trip takes time.
        let is_immediate = attempt.invoked == self.now
            && process.replica.raft().is_some_and(|raft| raft.membership().voters.len() > 1);
        // A restart hides nothing that the node had applied, unless its disk lost it.
        let before = self.applied_before(node);
        if applied < before && !self.nodes[node].is_damaged {
            let text = format!(
                "n{node} served a read at index {applied}, but had applied {before} before it \
                 restarted"
            );
            self.judges.if_disks_reliable("reads", Err(text))?;
        }
        self.judges.read(floor, index, applied)?;
        let answer = self.workload.read(seed, &*process.applier);
        let leads = process.replica.raft().is_some_and(Raft::is_leader);
        if let Some(attempt) = self.attempt_mut(node, token) {
            attempt.read_at = Some(applied);
        }
        match consistency {
            Consistency::Local => self.reached.reads_local += 1,
            Consistency::AtLeast(_) => self.coverage.reads_at_least += 1,
            Consistency::BoundedStale(_) => {
                self.coverage.stale_reads += u64::from(is_immediate && !leads);
            }
            _ => {
                self.reached.reads_served += 1;
                self.reached.reads_by_followers += u64::from(!leads);
                self.coverage.lease_reads +=
                    u64::from(is_immediate && consistency == Consistency::Lease);
            }
        }
        self.answered(node, token, Answer::Response(answer))
    }

    /// Under a steady leader, each node that tracks its staleness keeps confirming its state.
    pub(super) fn check_freshness(&self) -> Step {
        if !self.plan.has(Feature::Staleness) {
            return Ok(());
        }
        self.healing.left.iter().try_for_each(|node| {
            let state = &self.nodes[*node];
            let current_at = state.process.as_ref().and_then(|it| it.replica.current_at());
            let age = state.clock.shows(self.now).since(current_at.unwrap_or_default());
            let found = must(age <= self.probe_timeout(), || {
                format!("without any fault, n{node} has not confirmed its state for {age} ns")
            });
            self.judges.if_disks_reliable("reads", found)
        })
    }

    /// A node must refuse a lease read as unsupported if and only if it has no leases.
    pub(super) fn lease_read_answered(&mut self, node: usize, answer: &Answer) -> Step {
        let has_leases = self.settings[node].policy.lease_drift_ppm.is_some();
        let is_expected = match answer {
            Answer::Refused(Refused::Unsupported { .. }) => {
                self.reached.leases_refused += 1;
                !has_leases
            }
            // The node stops, or the deadline passed during a pause.
            Answer::Refused(
                Refused::Stopped { .. } | Refused::Timeout { .. } | Refused::NotLeader { .. },
            ) => true,
            Answer::Response(_) | Answer::Refused(_) => has_leases,
        };
        let found = must(is_expected, || {
            let setting = if has_leases { "enabled" } else { "disabled" };
            format!("n{node} has leases {setting}, but answered a lease read with {answer:?}")
        });
        self.judges.named("reads", found)
    }
}
