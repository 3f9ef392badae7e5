//! Liveness: after the fault phase, a healthy majority must progress within a few election
//! timeouts.

use skiff_replica::{Call, Index};

use super::{
    Step, World, clients::Progress, handing::Handing, millis, orders::Order, queue::Event,
    stalls::Trial, steady::Steady, timers::TimerTrial,
};
use crate::{
    checker::commit_delay::CommitDelay,
    plan::{Ailment, ClientCall, Feature, MS, Mode, SECOND},
};

/// The value of `max_election_timeout`.
pub(super) const TIMEOUT: u64 = 300 * MS;
/// Deadline for progress, in election timeouts. After repeated failures, a candidate backs off for
/// up to eight.
const TIMEOUTS: u64 = 20;
/// Bootstrap first waits ten election timeouts for the peer lists to close.
const TIMEOUTS_TO_BOOTSTRAP: u64 = 40;
/// With a permanent fault, the leader may have to step down first.
const TIMEOUTS_FAULTY: u64 = 40;
/// If a write takes longer than an election timeout, so does each step of an election. It also
/// takes long to distinguish a dead disk from a slow one.
const TIMEOUTS_SLOW: u64 = 100;
/// Interval between progress checks.
pub(super) const EVERY: u64 = 10 * MS;
/// Timeout of a probe request, excluding the allowance for slow disks.
const PATIENCE: u64 = SECOND;
/// The maximum number of sequential disk writes that a command needs.
const WRITES: u64 = 6;

/// The state of the liveness check after the fault phase.
#[derive(Debug, Default)]
pub(super) struct Healing {
    pub(super) since: u64,
    /// When the last effects of the fault phase end.
    late: u64,
    until: u64,
    /// The healthy nodes, which must make progress.
    pub(super) left: Vec<usize>,
    /// The permanent fault, and the node that it affects.
    pub(super) ailment: Ailment,
    ill: Option<usize>,
    /// The stable leader, once there is one.
    pub(super) steady: Option<Steady>,
    /// The probe requests: a command and a read.
    command: Option<usize>,
    read: Option<usize>,
    /// The request to compare the state machines.
    compare: Option<usize>,
    pub(super) commit_delay: CommitDelay,
    /// The test of stalled state machines, once it has started.
    pub(super) trial: Option<Trial>,
    pub(super) timer_trial: TimerTrial,
    /// Since when the leader's timer is due, and how many timers had fired by then.
    pub(super) overdue: Option<(u64, u64)>,
    /// When the cluster was first healthy under a leader with too low a priority.
    outranked_since: Option<u64>,
    /// The index that all must apply, if a timer keeps appending entries.
    target: Option<Index>,
    /// The final leadership transfer test.
    pub(super) handing: Option<Handing>,
    /// Requests sent since a stable leader was found.
    pub(super) asked: Vec<usize>,
    /// The numbers of messages and wake-ups since then.
    pub(super) sends: u64,
    pub(super) wakes: u64,
}

impl Healing {
    /// Restarts the check with a full deadline, for example when the set of healthy nodes changes.
    pub(super) fn restart_check(&mut self, now: u64) {
        (self.command, self.read, self.steady) = (None, None, None);
        (self.commit_delay, self.trial) = (CommitDelay::default(), None);
        (self.overdue, self.outranked_since, self.target) = (None, None, None);
        self.asked.clear();
        (self.sends, self.wakes) = (0, 0);
        self.until = now.max(self.late) + TIMEOUTS * TIMEOUT;
    }

    /// Extends the deadline so that a rejoining node can regain its membership.
    pub(super) fn wait_for_rejoin(&mut self, now: u64) {
        self.late = self.late.max(now + super::churn::REPLACE_TIMEOUT);
        self.restart_check(now);
    }

    /// Whether a probe command has been sent.
    pub(super) const fn is_probe_sent(&self) -> bool {
        self.command.is_some()
    }
}

impl World<'_, '_> {
    /// Ends the fault phase.
    pub(super) fn heal(&mut self) -> Step {
        self.calm = true;
        self.network.clear_partitions();
        self.cuts.clear();
        self.trace(0, |_| "fault phase ends".to_owned());
        for node in 0..self.nodes.len() {
            self.nodes[node].disk.forget_faults();
            self.nodes[node].slow = (0, 0);
            self.nodes[node].armed.clear();
        }
        let (ailment, ill) = self.ailment();
        self.healing.left = self.choose_healthy(ill);
        for node in 0..self.nodes.len() {
            if self.nodes[node].paused.is_some() {
                self.resume(node)?;
            }
            // A node that is shutting down would exit shortly and restart too late.
            if self.nodes[node].leaves.is_some() {
                self.end_process(node, false, u64::MAX);
            }
            let stays = self.healing.left.contains(&node) || ill == Some(node);
            if !stays {
                self.end_process(node, true, u64::MAX);
                self.nodes[node].given_up.get_or_insert_with(|| "left dead".to_owned());
            }
            self.queue.push(self.now, node, 0, Event::Start);
            // Disk operations in flight were scheduled with the fault's latency.
            self.expedite_disk(node);
        }
        self.inject_permanent_fault(ailment, ill);
        (self.healing.ailment, self.healing.ill) = (ailment, ill);
        let formed = (0..self.nodes.len()).all(|node| self.is_member(node));
        let timeouts = match ailment {
            Ailment::None if formed => TIMEOUTS,
            Ailment::None => TIMEOUTS_TO_BOOTSTRAP,
            Ailment::SlowDisks(each) if each < TIMEOUT => TIMEOUTS_FAULTY,
            Ailment::SlowDisks(_) | Ailment::Stuck(_) => TIMEOUTS_SLOW,
            Ailment::Deaf(_) | Ailment::Away(_) => TIMEOUTS_FAULTY,
        };
        self.healing.since = self.now;
        // A lost message has an effect until it is resent: for a hello, once per timeout.
        self.healing.late = self.network.last_arrival().max(self.now + 2 * TIMEOUT);
        if self.has_churn() {
            // A membership change request may be pending until then, and a forwarded one that
            // arrives late is executed late.
            let patience = self.now + super::churn::PATIENCE + TIMEOUT;
            self.healing.late = (self.healing.late + TIMEOUT).max(patience);
        }
        if self.is_wiped() {
            // A member must be absent this long before it can be replaced.
            self.healing.late = self.healing.late.max(self.now + super::churn::REPLACE_TIMEOUT);
        }
        self.healing.until = self.now.max(self.healing.late) + timeouts * TIMEOUT;
        self.queue.push(self.now + EVERY, 0, 0, Event::Probe);
        Ok(())
    }

    /// Chooses the healthy nodes. A minority may stay down, counting the node with a permanent
    /// fault.
    fn choose_healthy(&mut self, ill: Option<usize>) -> Vec<usize> {
        let count = self.nodes.len();
        let mut left: Vec<usize> = (0..count).collect();
        if self.watch.is_some() || self.plan.mode != Mode::Crash || self.has_churn() {
            return left;
        }
        let all_members = left.iter().all(|node| self.is_member(*node));
        left.retain(|node| Some(*node) != ill);
        if all_members && self.random.process.bool() {
            let most = (count - 1) / 2 - usize::from(ill.is_some());
            for _ in 0..self.random.process.usize(0..=most) {
                left.remove(self.random.process.usize(0..left.len()));
            }
        }
        left
    }

    /// Schedules a slow disk's pending operations to complete soon.
    fn expedite_disk(&mut self, node: usize) {
        let run = self.nodes[node].run;
        let Some(process) = &self.nodes[node].process else { return };
        for (load, ..) in &process.loads {
            self.queue.push(self.now + MS, node, run, Event::Loaded(*load));
        }
        if !process.disk_jobs.is_empty() {
            self.queue.push(self.now + MS, node, run, Event::DiskDone);
        }
        if !process.snapshot_jobs.is_empty() {
            self.queue.push(self.now + MS, node, run, Event::SnapshotDone);
        }
        for (transfer, _, offset, _) in &process.reads {
            self.queue.push(self.now + MS, node, run, Event::PieceRead(*transfer, *offset));
        }
    }

    /// Checks for progress, sending probe requests as needed.
    pub(super) fn probe(&mut self) -> Step {
        if !self.must_progress() {
            // Only safety is checked.
            self.finished = self.is_lost();
            self.reached.unrecoverable += u64::from(self.finished);
            self.queue.push(self.now + EVERY, 0, 0, Event::Probe);
            return Ok(());
        }
        if let Some(steady) = self.healing.steady {
            return self.is_steady(steady);
        }
        if self.continue_timer_trial()? {
            self.queue.push(self.now + EVERY, 0, 0, Event::Probe);
            return Ok(());
        }
        if let Some(missing) = self.missing()? {
            if self.now > self.healing.until {
                let waited = millis(self.now - self.healing.since);
                let text =
                    format!("{missing} {waited} ms after the fault phase: {}", self.describe());
                return Err(self.failure("liveness", text));
            }
            self.queue.push(self.now + EVERY, 0, 0, Event::Probe);
            return Ok(());
        }
        let leader = self.leader().unwrap_or_default();
        if self.is_outranked(leader) && !self.are_priorities_withdrawn() {
            self.await_placement()?;
        } else if !self.begin_timer_trial(leader)? {
            let is_placed = self.plan.has(Feature::Priorities) && !self.is_outranked(leader);
            self.coverage.leaders_placed += u64::from(is_placed);
            self.settle(leader);
        }
        self.queue.push(self.now + EVERY, 0, 0, Event::Probe);
        Ok(())
    }

    /// Whether all disks are too slow for a transfer, and every node has had time to report that.
    fn are_priorities_withdrawn(&self) -> bool {
        let is_due = |since| self.now > since + self.withdrawal_timeout();
        self.are_disks_unfit() && self.healing.outranked_since.is_some_and(is_due)
    }

    /// The cluster is healthy, but leadership has yet to move to a higher priority.
    fn await_placement(&mut self) -> Step {
        if self.are_disks_unfit() && self.healing.outranked_since.is_none() {
            // A second command gives every node its second slow write.
            self.healing.command = None;
        }
        let since = *self.healing.outranked_since.get_or_insert(self.now);
        if self.now > since + self.placement_timeout() {
            let text = format!(
                "a voter has had a higher priority than the leader for {} ms: {}",
                millis(self.now - since),
                self.describe()
            );
            return Err(self.failure("liveness", text));
        }
        // The transfer interrupts progress once more.
        self.healing.until = self.healing.until.max(self.now + TIMEOUTS * TIMEOUT);
        Ok(())
    }

    /// The first unmet liveness condition, if any.
    fn missing(&mut self) -> Result<Option<&'static str>, crate::Failure> {
        let Some(leader) = self.leader() else { return Ok(Some("there is no leader")) };
        if self.has_churn() {
            // Non-members do not count.
            let all = 0..self.nodes.len();
            self.healing.left = all.filter(|node| self.belongs(leader, *node)).collect();
        }
        let id = self.nodes[leader].process.as_ref().map(|process| process.replica.identity().node);
        let follows = |node: &usize| {
            let raft = self.nodes[*node].process.as_ref().and_then(|p| p.replica.raft());
            raft.is_some_and(|raft| raft.leader() == id)
        };
        if !self.healing.left.iter().all(follows) {
            return Ok(Some("some nodes do not follow the leader"));
        }
        // Nodes measure their free space once a second, so a full disk outlasts its fault.
        let mut processes =
            self.healing.left.iter().filter_map(|n| self.nodes[*n].process.as_ref());
        if processes.any(|process| process.replica.health().writes_refused.is_some()) {
            return Ok(Some("a node still refuses writes for lack of space"));
        }
        self.healing.command = self.retry_probe(self.healing.command, leader, false)?;
        if !self.is_answered(self.healing.command) {
            return Ok(Some("no command has completed"));
        }
        if self.healing.ill == Some(leader) {
            self.healing.command = None;
            return Ok(Some("the node with the permanent fault is still the leader"));
        }
        let place = self.random.client.usize(0..self.healing.left.len());
        let node = self.healing.left[place];
        self.healing.read = self.retry_probe(self.healing.read, node, true)?;
        if !self.is_answered(self.healing.read) {
            self.reprobe_if_blocked(leader);
            return Ok(Some("no read has completed"));
        }
        if self.has_undetected_divergence(leader)? {
            return Ok(Some("a node with diverged state is still serving"));
        }
        if self.has_churn() && self.has_pending_change(leader) {
            return Ok(Some("a membership change is stuck"));
        }
        if self.has_churn() && !self.have_rejoined(leader) {
            return Ok(Some("a wiped node has not rejoined"));
        }
        if self.has_churn() && self.has_unnoticed_removal(leader) {
            return Ok(Some("a removed node has not learned of its removal"));
        }
        let last = self.last(leader);
        self.healing.target =
            self.healing.target.or(last).filter(|_| self.timer_of(leader).is_some());
        let applied = self.healing.target.or(last)..=last;
        if !self.healing.left.iter().all(|node| applied.contains(&self.applied(*node))) {
            self.reprobe_if_blocked(leader);
            return Ok(Some("some nodes have not applied all entries"));
        }
        if self.now < self.healing.late {
            return Ok(Some("delayed messages are still in flight"));
        }
        Ok(None)
    }

    /// Whether a node is unaware that its state has diverged. If so, requests a comparison.
    fn has_undetected_divergence(&mut self, leader: usize) -> Result<bool, crate::Failure> {
        // A removed node takes part in no comparison, so it cannot find out.
        let compared = (0..self.nodes.len()).filter(|node| !self.is_removed(*node));
        let mut processes = compared.filter_map(|node| self.nodes[node].process.as_ref());
        if !processes.any(|process| process.applier.is_wrong()) {
            return Ok(false);
        }
        let asked = self.healing.compare.map(|attempt| self.attempts[attempt].state);
        if asked != Some(Progress::Waiting) {
            self.healing.compare = self.order(leader, Order::Compare, Call::Compare, PATIENCE)?;
        }
        Ok(true)
    }

    /// Sends a probe request, unless the previous one is pending or has succeeded.
    fn retry_probe(
        &mut self,
        attempt: Option<usize>,
        node: usize,
        read: bool,
    ) -> Result<Option<usize>, crate::Failure> {
        let state = attempt.map(|attempt| self.attempts[attempt].state);
        if matches!(state, Some(Progress::Waiting | Progress::Answered)) {
            return Ok(attempt);
        }
        let seed = crate::random::mix(self.plan.seed ^ self.now);
        let call = ClientCall::new(
            self.now,
            seed,
            if read { crate::plan::Request::Read } else { crate::plan::Request::Command },
            self.probe_timeout(),
        );
        self.ask(node, call, None, 0)
    }

    /// How long a command may take after the fault phase.
    pub(super) const fn probe_timeout(&self) -> u64 {
        match self.healing.ailment {
            Ailment::SlowDisks(each) => PATIENCE + WRITES * each,
            _ => PATIENCE,
        }
    }

    fn is_answered(&self, attempt: Option<usize>) -> bool {
        attempt.is_some_and(|attempt| self.attempts[attempt].state == Progress::Answered)
    }

    /// Without a leader no-op, entries of earlier terms commit with the first command, and reads
    /// block until then. The probe command may have gone to the previous leader, so send another.
    fn reprobe_if_blocked(&mut self, leader: usize) {
        let raft = self.nodes[leader].process.as_ref().and_then(|process| process.replica.raft());
        if !self.plan.knobs.noop && raft.is_some_and(|raft| raft.last().term < raft.term()) {
            self.healing.command = None;
        }
    }

    fn last(&self, node: usize) -> Option<Index> {
        Some(self.nodes[node].process.as_ref()?.replica.raft()?.last().index)
    }

    fn applied(&self, node: usize) -> Option<Index> {
        Some(self.nodes[node].process.as_ref()?.applier.applied())
    }

    /// Describes the state of all nodes.
    pub(super) fn describe(&self) -> String {
        let each = self.nodes.iter().enumerate().map(|(number, node)| {
            let Some(process) = &node.process else { return format!("n{number} is down") };
            let Some(raft) = process.replica.raft() else {
                let waiting = process.replica.status().waiting_for;
                return format!("n{number} is not a member and is waiting for {waiting:?}");
            };
            format!(
                "n{number} {:?} t{} last {} durable {} committed {} applied {}",
                raft.state(),
                raft.term(),
                raft.last(),
                raft.durable(),
                raft.committed(),
                process.applier.applied()
            )
        });
        each.collect::<Vec<_>>().join("; ")
    }

    /// Runs the final checks: no request is overdue, all state machines are equal, and the client
    /// history is linearizable.
    pub(super) fn end(&mut self) -> Step {
        self.check_pending_requests()?;
        self.check_reported_statuses()?;
        self.record_command_indexes();
        self.record_session_indexes();
        if self.healing.steady.is_some() {
            self.check_equal()?;
            self.check_demotions()?;
            self.check_claims()?;
        }
        let judged = if self.judges.lenient { Ok(()) } else { self.workload.judge(&self.history) };
        judged.map_err(|text| self.failure("linearizable", text))
    }

    fn check_equal(&self) -> Step {
        let mut first: Option<(usize, bytes::Bytes)> = None;
        let most = self.healing.left.iter().filter_map(|node| self.applied(*node)).max();
        for node in &self.healing.left {
            let Some(process) = &self.nodes[*node].process else { continue };
            if Some(process.applier.applied()) != most {
                continue; // The node has not received the newest entries yet.
            }
            let state = process.applier.capture();
            let state = state.map_err(|error| self.failure("equal_states", error.to_string()))?;
            let state = [&process.applier.sessions().head()[..], &state].concat().into();
            match &first {
                None => first = Some((*node, state)),
                Some((other, theirs)) if !is_same_content(theirs, &state) => {
                    let text =
                        format!("the states of n{other} and n{node} differ after the same entries");
                    return Err(self.failure("equal_states", text));
                }
                Some(_) => {}
            }
        }
        Ok(())
    }
}

/// Whether two captured states have the same content. A hash map may serialize in any order, as
/// long as responses do not depend on it.
pub(crate) fn is_same_content(first: &[u8], second: &[u8]) -> bool {
    first == second || is_reordered(first, second)
}

/// Whether two byte strings are different permutations of the same bytes.
pub(crate) fn is_reordered(first: &[u8], second: &[u8]) -> bool {
    let count = |bytes: &[u8]| {
        let mut counts = [0_usize; 256];
        bytes.iter().for_each(|byte| counts[usize::from(*byte)] += 1);
        counts
    };
    first != second && first.len() == second.len() && count(first) == count(second)
}
