//! All nodes, and the questions and invariants that concern more than one of them.

use std::ops::Range;

use skiff_replica::{Position, Standing, core::Raft, transport::Envelope};

use super::{
    clock::Clock,
    context::{Context, ELECTION_TIMEOUT, Step},
    node::Node,
};
use crate::{
    checker::{holds::DiskHistory, leases, transfers},
    failure::must,
    plan::{Feature, Mode, Who},
};

pub(crate) struct Cluster<'w> {
    pub(crate) cx: Context<'w>,
    pub(crate) nodes: Vec<Node>,
    /// The messages that members have sent to an outsider: a node that `faults::outsiders` runs
    /// outside the cluster.
    pub(crate) to_outsider: Vec<Envelope>,
    /// No clock has advanced further than this one, over any interval.
    fastest_clock: Clock,
    /// Whether the plan has *churn*: actions that may change the membership.
    plans_churn: bool,
    has_leases: bool,
}

impl<'w> Cluster<'w> {
    pub(crate) fn new(cx: Context<'w>) -> Self {
        let plan = cx.plan;
        Self {
            cx,
            nodes: (0..plan.node_count()).map(|number| Node::new(plan, number)).collect(),
            to_outsider: Vec::new(),
            fastest_clock: Clock::new(0, plan.clock_rates().1.cast_signed() - 1_000_000),
            plans_churn: plan.actions.iter().any(|(_, action)| action.changes_membership()),
            has_leases: plan.has(Feature::Leases) || plan.has(Feature::SomeLeases),
        }
    }

    /// The numbers of all nodes.
    pub(crate) const fn all(&self) -> Range<usize> {
        0..self.nodes.len()
    }

    pub(crate) fn node(&mut self, node: usize) -> (&mut Node, &mut Context<'w>) {
        (&mut self.nodes[node], &mut self.cx)
    }

    /// The node that a fault targets, and the context.
    pub(crate) fn target(&mut self, target: Who) -> (&mut Node, &mut Context<'w>) {
        self.node(self.find(target))
    }

    /// The number of the node that a fault targets.
    pub(crate) fn find(&self, target: Who) -> usize {
        let count = self.nodes.len();
        let leader = self.leader().unwrap_or(0);
        match target {
            Who::Node(node) => node % count,
            Who::Leader => leader,
            Who::Follower(offset) => (leader + 1 + offset % (count.max(2) - 1)) % count,
        }
    }

    /// The leader with the highest term.
    pub(crate) fn leader(&self) -> Option<usize> {
        let leaders = self.all().filter(|node| self.nodes[*node].is_leader());
        leaders.max_by_key(|node| self.raft(*node).map(Raft::term))
    }

    pub(crate) fn raft(&self, node: usize) -> Option<&Raft> {
        self.nodes[node].raft()
    }

    pub(crate) fn rafts(&self) -> impl Iterator<Item = &Raft> {
        self.nodes.iter().filter_map(Node::raft)
    }

    /// Whether every node is running and a member.
    pub(crate) fn is_complete(&self) -> bool {
        self.nodes.iter().all(|node| node.is(Standing::Member))
    }

    pub(crate) fn is_crash_point_run(&self) -> bool {
        self.nodes[0].tripwire.is_some()
    }

    /// Whether the membership may change in this run. If so, the nodes that must make progress after
    /// the fault phase depend on the membership at that time.
    pub(crate) fn has_churn(&self) -> bool {
        self.plans_churn || self.has_wiped_member()
    }

    /// Whether a member of a healthy cluster has lost its data directory.
    pub(crate) fn has_wiped_member(&self) -> bool {
        let is_lost = |node: &Node| node.history().wipes > 0 || node.history().is_rejoining;
        self.cx.plan.mode != Mode::Unlimited && self.nodes.iter().any(is_lost)
    }

    /// Whether the node's directory holds an intact copy of this entry.
    pub(crate) fn has_intact_entry(&self, node: usize, at: Position) -> bool {
        let Some(gaps) = &self.nodes[node].history().gaps else { return false };
        let is_in_gap = gaps.iter().any(|gap| (gap.first..=gap.last).contains(&at.index));
        self.cx.checkers.logs[node].holds(at) && !is_in_gap
    }

    pub(crate) fn jump_clock(&mut self, node: usize, nanos: u64) {
        self.fastest_clock.jump_forward(nanos);
        self.nodes[node].clock.jump_forward(nanos);
    }

    /// Like [`Context::require`], and adds the state of all nodes to the message.
    pub(crate) fn require(
        &self,
        checker: &str,
        holds: bool,
        text: impl FnOnce() -> String,
    ) -> Step {
        self.cx.require(checker, holds, || {
            let states: Vec<_> = self.all().map(|node| self.describe(node)).collect();
            format!("{}: {}", text(), states.join("; "))
        })
    }

    /// Runs the checkers on a node's current state, if its core is running.
    pub(crate) fn observe(&mut self, number: usize) -> Step {
        let node = &self.nodes[number];
        let cx = &mut self.cx;
        let (Some(replica), Some(raft)) = (node.replica(), node.raft()) else { return Ok(()) };
        let now = cx.now();
        let local_now = node.now(cx);
        // A deadline that passed during a pause is noticed only after the process resumes.
        if raft.transferring().is_some() && now > node.inbox.resumed_at() + transfers::SLACK {
            cx.check("transfers", transfers::observe(raft.transferring(), node.now(cx)))?;
        }
        node.check_shutdown_deadline(cx)?;
        if raft.is_leader() {
            cx.checkers.commit_delay.iter_mut().for_each(|checker| checker.observe(raft, now));
            // A log that ends in an earlier term has no entry that this leader has appended.
            if raft.last().term == raft.term() {
                cx.checkers.log_times.leads(raft.last(), || self.fastest_clock.read(now).0);
            }
            // Sleep counts as log time in full, unlike a pause.
            let gap_max = if replica.is_asleep() { u64::MAX } else { ELECTION_TIMEOUT };
            let verdict = cx.checkers.log_times.runs(raft, local_now, gap_max);
            cx.checkers.strict("log_time", verdict)?;
        }
        let instance = replica.identity().instance.unwrap_or_default();
        let disk = if cx.plan.mode != Mode::Crash {
            DiskHistory::MayBeCorrupt
        } else if node.may_have_been_full() {
            DiskHistory::MayHaveBeenFull
        } else {
            DiskHistory::Sound
        };
        let applied = node.applied().unwrap_or_default();
        let verdict =
            cx.checkers.holds.observe(raft, applied, disk, |hold| node.has_feed_after(hold));
        cx.checkers.strict("holds", verdict)?;
        let verdict = cx.checkers.holds.promotes(raft, node.applied().unwrap_or_default());
        cx.checkers.strict("holds", verdict)?;
        cx.checkers.replacements.applied(raft.id(), node.applied().unwrap_or_default());
        let verdict = cx.checkers.replacements.observe(raft);
        cx.checkers.strict("replacements", verdict)?;
        let verdict = cx.checkers.processes[number].rescue.observe(raft.base().index);
        cx.checkers.strict("rescue", verdict)?;
        let changed = cx.checkers.observe(number, instance, raft)?;
        cx.reached.commits += changed.newly_committed;
        if changed.elected {
            let is_partitioned = cx.network.partitions().any(|routes| !routes.is_empty());
            cx.reached.leaders_elected += 1;
            cx.reached.leaders_under_partition += u64::from(is_partitioned);
        }
        if changed.stepped_down {
            cx.reached.leaders_replaced += u64::from(!changed.same_term);
            cx.reached.quorum_step_downs += u64::from(changed.same_term);
        }
        // A follower holds no lease, and can invalidate another node's only by a new commit. The
        // last commit of a leader that shuts down was counted before the leader stepped down.
        let has_led = raft.is_leader() || changed.stepped_down;
        if self.has_leases && (has_led || changed.newly_committed > 0) {
            self.check_leases()?;
        }
        self.nodes[number].record_applied();
        Ok(())
    }

    /// Checks that a node about to quarantine its files does not hold the only copy of any data.
    ///
    /// The node rejoins with an empty log. If it had the newest committed entry, a quorum of the
    /// other nodes must therefore hold that entry, or a leader without it could be elected.
    pub(crate) fn check_quarantine(&self, node: usize) -> Step {
        let checkers = &self.cx.checkers;
        let logs = &self.cx.checkers.logs;
        let newest = self.rafts().max_by_key(|raft| raft.committed_membership().0);
        let newest = newest.ok_or("a node quarantined its files while no other member was running");
        let members = &self.cx.check("set_aside", newest)?.committed_membership().1;
        let at = checkers.last_committed();
        let others = || self.all().filter(|other| *other != node);
        let is_intact = |other: usize, at| {
            // A running node has its log, even if a restart would reject the rest of its directory.
            let state = &self.nodes[other];
            let has_log = state.history().gaps.is_none() && state.is_running();
            self.has_intact_entry(other, at) || (has_log && logs[other].holds(at))
        };
        // Corruption of the last batch before a crash looks like an unfinished write.
        let may_forget =
            |it: usize| self.cx.plan.mode == Mode::Unlimited && self.nodes[it].disk.is_corrupt();
        let holds =
            |id| others().any(|it| logs[it].node == id && (is_intact(it, at) || may_forget(it)));
        // An entry that this node never had was committed without it. Disks of that quorum may have
        // been corrupted since, which no node can know. An intact copy must still exist, of that
        // entry and of every committed entry that this node holds.
        let stored = |id| logs.iter().any(|log| log.node == id && log.holds(at));
        let has_copy = |at| others().any(|other| is_intact(other, at));
        let is_superseded = !logs[node].holds(at)
            && members.has_quorum(stored)
            && checkers.committed_at(node).chain([at]).all(has_copy);
        let verdict = must(is_superseded || members.has_quorum(holds), || {
            format!("n{node} quarantined its files, but no quorum of other nodes has entry {at}")
        });
        checkers.strict("set_aside", verdict)
    }

    /// Checks every node, because one node's step can invalidate another's lease.
    fn check_leases(&self) -> Step {
        let checkers = &self.cx.checkers;
        for (number, node) in self.nodes.iter().enumerate() {
            if let Some(raft) = node.raft()
                && let Some(lease) = raft.lease().filter(|lease| node.now(&self.cx) < lease.until)
            {
                let elected = checkers.elected;
                let committed = checkers.last_committed().index;
                let verdict = leases::held(number, raft.term(), lease, elected, committed);
                checkers.strict("leases", verdict)?;
            }
        }
        Ok(())
    }

    fn describe(&self, node: usize) -> String {
        let Some(replica) = self.nodes[node].replica() else { return format!("n{node} is down") };
        let (Some(raft), Some(applied)) = (replica.raft(), self.nodes[node].applied()) else {
            let waiting = replica.status().waiting_for;
            return format!("n{node} is not a member and is waiting for {waiting:?}");
        };
        let role = raft.state();
        let term = raft.term();
        let last = raft.last();
        let progress = format!("durable {} committed {}", raft.durable(), raft.committed());
        format!("n{node} {role:?} t{term} last {last} {progress} applied {applied}")
    }
}
