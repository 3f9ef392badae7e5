//! Hooks for a node's Raft messages and its Raft state.

use skiff_replica::{
    Index, InstanceId, Position, Term,
    core::{Message, NodeId, Raft},
};

use crate::checker::{
    Changed, Checked, Checkers, CommitTime, Observed, commit_rule, durability, leader_append_only,
    leader_completeness,
};

impl Checkers {
    /// A node sends a Raft message.
    pub(crate) fn sends(
        &mut self,
        node: usize,
        to: NodeId,
        term: Term,
        message: &Message,
    ) -> Checked {
        let verdict = self.no_storm.sends(node, self.now);
        self.named("no_storm", verdict)?;
        let log = &self.logs[node];
        let me = log.node;
        let verdict = durability::sends(log, to, term, message);
        self.named("durable_before_told", verdict)?;
        match message {
            // A vote request implies the candidate's vote for itself.
            Message::Vote { .. } => {
                let verdict = self.one_vote.votes(me, term, me);
                self.strict("one_vote", verdict)?;
            }
            Message::VoteReply { granted: true } => {
                let verdict = self.one_vote.votes(me, term, to);
                self.strict("one_vote", verdict)?;
            }
            Message::Append(append) => {
                let verdict = self.election_safety.leads(me, term);
                self.strict("election_safety", verdict)?;
                let verdict = self.log_matching.observe(append.prev, &append.entries);
                self.strict("log_matching", verdict)?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Checks a node's Raft state after an event, by comparing it with the last observed state.
    /// Returns the transitions between the two.
    pub(crate) fn observe(
        &mut self,
        node: usize,
        instance: InstanceId,
        raft: &Raft,
    ) -> Checked<Changed> {
        let verdict = self.processes[node].election_timer.observe(raft);
        self.strict("election_timer", verdict)?;
        let observed = self.observed[node];
        let term = raft.term();
        let leads = raft.is_leader();
        // Leading in a different term than at the last observation counts as an election too.
        let begins = leads && !(observed.leads && observed.term == term);
        let elected = if begins { last_index_at_election(raft) } else { observed.elected };
        let now = Observed { term, leads, elected, last: raft.last(), ..observed };
        self.observed[node] = now;
        let mut changed = Changed {
            elected: begins,
            stepped_down: observed.leads && !now.leads,
            same_term: observed.term == now.term,
            newly_committed: 0,
        };
        let verdict = self.processes[node].monotonic.observe(raft);
        self.strict("monotonic", verdict)?;
        if observed.leads {
            let verdict = leader_append_only::observe(raft, observed.term, observed.last);
            self.strict("leader_append_only", verdict)?;
        }
        // A new leader resumes from this time. `log_time` limits what it may add.
        if now.last != observed.last || changed.elected {
            let verdict = self.log_matching.check_log_time(now.last, raft.last_time());
            self.strict("log_matching", verdict)?;
        }
        if changed.elected {
            self.elected = self.elected.max(term);
            let verdict = self.election_safety.leads(raft.id(), now.term);
            self.strict("election_safety", verdict)?;
            self.strict("one_vote", self.one_vote.elected(raft))?;
            // The comparison is with earlier terms only. Delayed votes can elect a leader after a
            // later term has committed entries, and that leader need not have them.
            self.strict(
                "leader_completeness",
                leader_completeness::elected(raft, self.newest_before(now.term)),
            )?;
            let verdict = self.sessions.elected(now.term, raft.last_time());
            self.strict("sessions", verdict)?;
            let verdict = self.one_instance.serves(instance);
            self.strict("one_instance", verdict)?;
        }
        changed.newly_committed = self.observe_commit(node, raft)?;
        Ok(changed)
    }

    /// The part of [`observe`](Self::observe) that checks the commit index. Returns how many
    /// entries the node was the first to commit.
    pub(crate) fn observe_commit(&mut self, node: usize, raft: &Raft) -> Checked<u64> {
        let before = std::mem::replace(&mut self.observed[node].committed, raft.committed());
        if raft.committed() <= before {
            return Ok(0);
        }
        if raft.is_leader() {
            self.strict("commit_rule", commit_rule::advanced(raft, before))?;
        }
        self.commits(raft, before)
    }

    /// Checks that the entries that a node has committed after index `before` are durable and
    /// identical on all nodes. Returns how many of them no node had committed yet.
    fn commits(&mut self, raft: &Raft, before: Index) -> Checked<u64> {
        let mut new = 0;
        // Index 1 is the genesis snapshot, which every node starts from.
        for index in before.0.max(1) + 1..=raft.committed().0 {
            let index = Index(index);
            // An entry that a snapshot has already replaced cannot be compared.
            let Some(term) = raft.term_at(index) else { continue };
            let hash = self.log_matching.hash_of(index, term).unwrap_or_default();
            let verdict = self.state_machine_safety.committed(Position { term, index }, hash);
            match verdict {
                Ok(first) => new += u64::from(first),
                Err(_) if self.is_relaxed => {}
                Err(text) => return self.named("state_machine_safety", Err(text)),
            }
        }
        if new > 0 {
            let at = self.last_committed();
            self.committed_in.insert(raft.term(), at);
            self.commit_times.push(CommitTime { at: self.now, index: at.index });
            // By log matching, a quorum that holds the newest entry holds the earlier ones too.
            let verdict = durability::committed(&self.logs, &self.wiped, raft, at);
            self.strict("durable_before_told", verdict)?;
        }
        Ok(new)
    }

    /// The newest entry that was committed by a leader of a term before this one.
    fn newest_before(&self, term: Term) -> Position {
        let before = self.committed_in.range(..term).next_back();
        before.map(|(_, at)| *at).unwrap_or_default()
    }
}

/// A new leader's last log index at its election, before the entries of its own term.
fn last_index_at_election(raft: &Raft) -> Index {
    let mut last = raft.last().index;
    while last > Index::ZERO && raft.term_at(last) == Some(raft.term()) {
        last = last.prev();
    }
    last
}
