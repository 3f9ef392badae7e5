//! Reads, of each kind there is, and at whoever may believe to lead.

use skiff_replica::{Call, Consistency, Index, Refused, Token, core::Raft};

use super::{Step, World, clients::Answer, orders::Order};
use crate::plan::{Reading, SECOND};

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
    /// A node is asked to read.
    pub(super) fn ask_to_read(&mut self, node: usize, how: Reading) -> Step {
        let process = self.nodes[node].process.as_ref();
        let leads = process.and_then(|it| it.replica.raft()).is_some_and(Raft::is_leader);
        let is_deposed = leads && self.leader() != Some(node);
        self.reached.reads_at_deposed += u64::from(is_deposed);
        self.order(node, Order::Read(how), Call::Read(how.into()), SECOND).map(drop)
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

    /// A machine is as far as a read needs it, by the word of its replica.
    pub(super) fn read_ready(&mut self, node: usize, token: Token, index: Index) -> Step {
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        let Some(attempt) = self.attempt_of(node, token) else { return Ok(()) };
        let (seed, applied) = (attempt.seed, process.applier.applied());
        let is_local = attempt.order == Some(Order::Read(Reading::Local));
        let floor = if is_local { Index::ZERO } else { attempt.floor };
        // A restart hides nothing that the node had applied, unless its disk lost it.
        let before = self.applied_before(node);
        if applied < before && !self.nodes[node].is_damaged {
            let text = format!(
                "n{node} served a read at index {applied}, but had applied {before} before it \
                 restarted"
            );
            self.judges.if_honest("reads", Err(text))?;
        }
        self.judges.read(floor, index, applied)?;
        let answer = self.workload.read(seed, &*process.applier);
        let leads = process.replica.raft().is_some_and(Raft::is_leader);
        if let Some(attempt) = self.attempt_mut(node, token) {
            attempt.read_at = Some(applied);
        }
        self.reached.reads_served += u64::from(!is_local);
        self.reached.reads_by_followers += u64::from(!leads && !is_local);
        self.reached.reads_local += u64::from(is_local);
        self.answered(node, token, Answer::Response(answer))
    }

    /// Whoever asked a node to read in a certain way is told.
    pub(super) fn read_answered(&mut self, node: usize, how: Reading, answer: &Answer) -> Step {
        let is_lease = matches!(how, Reading::Lease | Reading::BoundedStale(_));
        let refused = match answer {
            Answer::Response(_) if is_lease => {
                let text = format!("n{node} served a lease read without a lease");
                return Err(self.failure("reads", text));
            }
            Answer::Response(_) => return Ok(()),
            Answer::Refused(refused) => refused,
        };
        // What it is refused for first: the node stops or leads no more, or the time was up while it stood still.
        let otherwise = matches!(
            refused,
            Refused::Stopped { .. } | Refused::Timeout { .. } | Refused::NotLeader { .. }
        );
        let unsupported = matches!(refused, Refused::Unsupported { .. });
        if is_lease && !otherwise && !unsupported {
            let text =
                format!("n{node} rejected a lease read with an unexpected error: {refused:?}");
            return Err(self.failure("reads", text));
        }
        self.reached.leases_refused += u64::from(unsupported);
        Ok(())
    }
}
