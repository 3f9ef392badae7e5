//! Membership changes.

use skiff_replica::{Call, Index, Input, Instant, MemberChange, Standing, Token};

use super::{Step, World, clients::Answer};
use crate::plan::MS;

/// Placeholder for a membership change among a process's attempts.
pub(super) const CHANGE: usize = usize::MAX;
/// How long a member must be silent before a fresh node of the same name may replace it: 20 times
/// `max_election_timeout` plus 10 s, plus a margin for its last messages to arrive.
pub(crate) const REPLACE_TIMEOUT: u64 = 20 * 300 * MS + 10_000 * MS + 3_000 * MS;
/// Timeout of a membership change request, in nanoseconds.
pub(super) const PATIENCE: u64 = 2_000 * MS;

impl World<'_, '_> {
    /// Sends `asked` a request to remove `node`.
    pub(super) fn request_removal(&mut self, asked: usize, node: usize) -> Step {
        self.request_change(asked, MemberChange::Remove { name: format!("n{node}") })
    }

    /// Sends `asked` a request to add `node`.
    pub(super) fn request_add(&mut self, asked: usize, node: usize, voter: bool) -> Step {
        let address = self.address(node);
        let change = match voter {
            true => MemberChange::AddVoter { address },
            false => MemberChange::AddLearner { address },
        };
        self.request_change(asked, change)
    }

    /// Sends `asked` a request to replace `node` with `by`.
    pub(super) fn request_replacement(&mut self, asked: usize, node: usize, by: usize) -> Step {
        let (name, address) = (format!("n{node}"), self.address(by));
        self.request_change(asked, MemberChange::Replace { name, address })
    }

    fn request_change(&mut self, asked: usize, change: MemberChange) -> Step {
        let Some((token, deadline)) = self.open_change(asked) else { return Ok(()) };
        if let (MemberChange::Replace { .. }, Some(process)) =
            (&change, &mut self.nodes[asked].process)
        {
            process.replaces.push(token);
        }
        self.trace(asked, |_| format!("receives request {token}: {change:?}"));
        let input = Input::Call { token, call: Call::Change(change), deadline };
        self.deliver(asked, super::queue::Event::Asked(Box::new(input)))
    }

    /// Returns the token and the deadline of a new change request, if the node runs.
    pub(super) fn open_change(&mut self, asked: usize) -> Option<(Token, Instant)> {
        let now = self.nodes[asked].clock.shows(self.now);
        let process = self.nodes[asked].process.as_mut()?;
        process.calls.push(CHANGE);
        self.judges.called(asked);
        Some((Token(process.calls.len() as u64), now.after(PATIENCE)))
    }

    /// Records the response to a membership change request.
    pub(super) fn change_answered(&mut self, node: usize, token: Token, answer: &Answer) {
        self.trace(node, |_| format!("responds to {token}: {answer:?}"));
        if matches!(answer, Answer::Response(_)) && self.demotion_succeeded(node, token) {
            return;
        }
        let process = self.nodes[node].process.as_ref();
        let replaces = process.is_some_and(|process| process.replaces.contains(&token));
        match answer {
            Answer::Response(_) if replaces => self.reached.replaced += 1,
            Answer::Response(_) => self.reached.changes_done += 1,
            Answer::Refused(_) => self.reached.changes_refused += 1,
        }
        if matches!(answer, Answer::Response(_)) && !self.cuts.is_empty() {
            self.reached.changes_under_partition += 1;
        }
    }

    /// Kills a member and restarts it at another address.
    pub(super) fn change_address(&mut self, node: usize, down: u64) {
        let is_formed = (0..self.nodes.len()).all(|one| self.nodes[one].starts > 0);
        if !is_formed || !self.is_member(node) {
            return;
        }
        self.end_process(node, true, down);
        self.nodes[node].moves += 1;
    }

    /// Wipes a member's directory in a healthy cluster, unless too few members would remain.
    pub(super) fn wipe_directory(&mut self, node: usize, place: u64, at: u64) {
        let all_are_members =
            (0..self.nodes.len()).all(|one| self.judges.ledgers[one].last() > Index::ZERO);
        if self.nodes[node].process.is_none() || !all_are_members {
            return;
        }
        self.end_process(node, true, u64::MAX);
        self.damage(node, crate::plan::Damage::Wipe, place);
        self.reached.wiped += 1;
        self.queue.push(at, node, 0, super::queue::Event::Start);
    }

    /// The node's current listen address.
    pub(super) fn address(&self, node: usize) -> String {
        format!("n{node}:{}", self.nodes[node].moves + 1)
    }

    /// Restarts a removed node.
    pub(super) fn restart_removed(&mut self, node: usize) -> Step {
        if self.calm || !self.is_removed(node) {
            return Ok(());
        }
        self.end_process(node, true, 10 * MS);
        Ok(())
    }

    pub(super) fn is_removed(&self, node: usize) -> bool {
        let process = self.nodes[node].process.as_ref();
        process.is_some_and(|process| process.replica.identity().standing == Standing::Removed)
    }

    /// Whether the plan makes a state machine diverge. Its node then rejoins and must regain its
    /// membership, like a wiped node.
    pub(super) fn plans_divergence(&self) -> bool {
        self.plan.has_fault(|fault| matches!(fault, crate::plan::Fault::Slip { .. }))
    }

    /// Whether the plan changes the membership. If so, the nodes that must make progress after the
    /// fault phase depend on the membership at that time.
    pub(super) fn has_churn(&self) -> bool {
        use crate::plan::Fault;
        let is_change = |fault: &Fault| {
            matches!(
                fault,
                Fault::Remove { .. }
                    | Fault::Invite { .. }
                    | Fault::Replace { .. }
                    | Fault::Move { .. }
                    | Fault::Slip { .. }
            )
        };
        self.is_wiped()
            || self.plan.has_fault(is_change)
            || self
                .plan
                .actions
                .iter()
                .any(|(_, it)| matches!(it, crate::plan::Action::Demote { .. }))
    }

    /// Whether a member of a healthy cluster has lost its data directory.
    pub(super) fn is_wiped(&self) -> bool {
        let was_lost = |node: &super::node::Node| node.wiped > 0 || node.returns;
        self.plan.mode != crate::plan::Mode::Unlimited && self.nodes.iter().any(was_lost)
    }

    /// Whether every wiped node has regained its membership or been removed.
    pub(super) fn have_rejoined(&self, leader: usize) -> bool {
        let is_settled = |node| self.belongs(leader, node) || self.is_removed(node);
        !self.is_wiped() || (0..self.nodes.len()).all(is_settled)
    }

    /// Whether `node` is in the leader's membership.
    pub(super) fn belongs(&self, leader: usize, node: usize) -> bool {
        let raft = self.nodes[leader].process.as_ref().and_then(|process| process.replica.raft());
        let process = self.nodes[node].process.as_ref();
        let id = process.map(|process| process.replica.identity().node);
        raft.zip(id).is_some_and(|(raft, id)| raft.membership().contains(id))
    }

    /// Whether a running node is unaware of its removal.
    pub(super) fn has_unnoticed_removal(&self, leader: usize) -> bool {
        let is_unaware = |node: &usize| {
            let raft = self.nodes[*node].process.as_ref().and_then(|p| p.replica.raft());
            let was_member = raft.is_some_and(|raft| {
                raft.memberships_from(Index::ZERO).any(|members| members.contains(raft.id()))
            });
            was_member && !self.belongs(leader, *node)
        };
        (0..self.nodes.len()).any(|node| is_unaware(&node))
    }

    /// Whether this node's membership is joint.
    pub(super) fn is_joint(&self, node: usize) -> bool {
        let raft = self.nodes[node].process.as_ref().and_then(|process| process.replica.raft());
        raft.is_some_and(|raft| raft.membership().is_joint())
    }

    /// Whether this node sees a membership change in progress or pending.
    pub(super) fn is_changing(&self, node: usize) -> bool {
        let raft = self.nodes[node].process.as_ref().and_then(|process| process.replica.raft());
        raft.is_some_and(|raft| {
            let members = raft.membership();
            let is_wanted = !members.wishes.is_empty();
            is_wanted || members.is_joint() || raft.committed_membership().1 != *members
        })
    }

    /// Whether the leader's membership is about to change.
    pub(super) fn has_pending_change(&self, leader: usize) -> bool {
        let raft = self.nodes[leader].process.as_ref().and_then(|process| process.replica.raft());
        raft.is_some_and(|raft| {
            let members = raft.membership();
            let leads = members.is_voter(raft.id());
            !leads || members.is_joint() || raft.committed_membership().1 != *members
        })
    }
}
