//! Within a deadline, the healthy nodes must follow one leader, serve requests and apply all entries.
//!
//! With priorities, leadership must first reach the highest priority among the healthy voters. If a
//! learner with a higher priority is promoted later, leadership must move to it, and `stability`
//! starts again. If every disk permanently takes over a third of an election timeout per write, no
//! voter is fit, and the leader must stay whatever its priority.

use skiff_replica::{Index, LocalRequest, MIN_PEER_LEVEL, Standing};

use super::conditions::{Conditions, Subject};
use crate::{
    plan::{Feature, Mode, PermanentFault, Request, SECOND},
    world::{
        clients::{ADMIN_TIMEOUT, State},
        cluster::Cluster,
        context::{ELECTION_TIMEOUT, Step},
        trace::millis,
    },
};

/// How long a member must be silent before a fresh node of the same name may replace it, plus a
/// margin of 3 s for its last messages to arrive.
pub(crate) const REPLACE_TIMEOUT: u64 = 20 * ELECTION_TIMEOUT + 10 * SECOND + 3 * SECOND;
/// After repeated failures, a candidate backs off for up to eight election timeouts.
const TIMEOUT: u64 = 20 * ELECTION_TIMEOUT;

pub(super) struct Progress {
    /// When the fault phase ended.
    since: u64,
    /// When its last effects end.
    quiet_at: u64,
    deadline: u64,
    /// The request to compare the state machines.
    comparison: Option<usize>,
    round: Round,
}

/// The state that a restart of the check discards.
#[derive(Default)]
struct Round {
    /// The attempts of the probe requests.
    command: Option<usize>,
    read: Option<usize>,
    /// The index that all nodes must apply, if a timer keeps appending entries.
    target: Option<Index>,
    /// When the cluster was first healthy under a leader with too low a priority.
    outranked_since: Option<u64>,
}

impl Progress {
    /// Sets the deadline: a timeout that depends on the permanent fault, counted from the moment at
    /// which the fault phase can have no more effects.
    pub(super) fn new(cluster: &Cluster<'_>, conditions: &Conditions) -> Self {
        let timeout = match conditions.fault {
            PermanentFault::None if cluster.is_complete() => TIMEOUT,
            // If a write takes longer than an election timeout, so does each step of an election. It
            // also takes long to distinguish a dead disk from a slow one.
            PermanentFault::SlowDisks(ELECTION_TIMEOUT..) | PermanentFault::Stuck(_) => 5 * TIMEOUT,
            // An election takes two writes in a row. If they outlast the timeout, candidates back off
            // fully. Without pre-vote, one that begins during another's write then splits the vote,
            // and the shorter timeout would leave only five rounds.
            PermanentFault::SlowDisks(delay)
                if 2 * delay > ELECTION_TIMEOUT && !cluster.cx.plan.knobs.pre_vote =>
            {
                5 * TIMEOUT
            }
            // A faulty leader must step down first. Bootstrap first waits ten election timeouts for
            // the peer lists to close.
            _ => 2 * TIMEOUT,
        };
        let since = cluster.cx.now();
        // A lost message has an effect until it is resent: for a hello, once per election timeout.
        let mut quiet_at = cluster.cx.network.last_arrival().max(since + 2 * ELECTION_TIMEOUT);
        if cluster.has_churn() {
            // A membership change request may be pending until then, and a forwarded one that
            // arrives late is executed late.
            quiet_at = quiet_at.max(since + ADMIN_TIMEOUT) + ELECTION_TIMEOUT;
        }
        if cluster.has_wiped_member() {
            quiet_at = quiet_at.max(since + REPLACE_TIMEOUT);
        }
        let deadline = quiet_at + timeout;
        Self { since, quiet_at, deadline, comparison: None, round: Round::default() }
    }

    /// Restarts the check, with a full timeout from the given time.
    pub(super) fn restart(&mut self, from: u64) {
        self.quiet_at = self.quiet_at.max(from);
        self.deadline = self.quiet_at + TIMEOUT;
        self.round = Round::default();
    }

    /// Whether the run has waited long enough for an intact majority. It waits longer if one existed.
    pub(super) const fn is_hopeless(&self, now: u64) -> bool {
        now - self.since >= if self.round.command.is_some() { 100 } else { 5 } * ELECTION_TIMEOUT
    }

    /// Sends probe requests as needed. Returns the leader once all conditions are met, and
    /// leadership has reached the highest priority among the fit voters. Fails if that takes too
    /// long.
    pub(super) fn check(&mut self, subject: &mut Subject<'_, '_>) -> Step<Option<usize>> {
        let now = subject.now();
        if let Some(unmet) = self.first_unmet(subject)? {
            let text = || format!("{unmet} {} ms after the fault phase", millis(now - self.since));
            return subject.cluster.require("liveness", now <= self.deadline, text).map(|()| None);
        }
        let Subject { cluster, conditions, .. } = subject;
        let round = &mut self.round;
        let leader = cluster.leader().unwrap_or_default();
        // Unfit voters need time to write one more command and withdraw their priorities, and a
        // transfer that started before must end.
        let has_withdrawn =
            |since| now > since + conditions.request_timeout() + 2 * ELECTION_TIMEOUT;
        let are_unfit = conditions.are_disks_unfit();
        if !conditions.is_outranked(cluster, leader)
            || (are_unfit && round.outranked_since.is_some_and(has_withdrawn))
        {
            return Ok(Some(leader));
        }
        if are_unfit && round.outranked_since.is_none() {
            // A second command gives every node its second slow write.
            round.command = None;
        }
        // A leader's wait doubles after each failed transfer, so it can be as long as the fault
        // phase, and there may be two leaders.
        let waited = now - *round.outranked_since.get_or_insert(now);
        cluster.require("liveness", waited <= 2 * (cluster.cx.plan.nanos + 2 * SECOND), || {
            format!("a voter has had a higher priority than the leader for {} ms", millis(waited))
        })?;
        // The transfer interrupts progress once more.
        self.deadline = self.deadline.max(now + TIMEOUT);
        Ok(None)
    }

    /// Describes the first condition of progress that does not hold, or returns `None` if all do.
    /// Each call checks them from the start, because a condition may cease to hold.
    fn first_unmet(&mut self, subject: &mut Subject<'_, '_>) -> Step<Option<&'static str>> {
        let cluster = &*subject.cluster;
        let healthy = &mut subject.conditions.healthy;
        let Some(leader) = cluster.leader() else { return Ok(Some("there is no leader")) };
        if cluster.has_churn() {
            *healthy = cluster.all().filter(|node| is_member(cluster, leader, *node)).collect();
        }
        let id = cluster.nodes[leader].id();
        if !healthy.iter().all(|node| cluster.raft(*node).is_some_and(|raft| raft.leader() == id)) {
            return Ok(Some("some nodes do not follow the leader"));
        }
        // Nodes measure their free space once a second, so a full disk outlasts its fault.
        let mut replicas = healthy.iter().filter_map(|node| cluster.nodes[*node].replica());
        if replicas.any(|replica| replica.status().writes_refused.is_some()) {
            return Ok(Some("a node still refuses writes for lack of space"));
        }
        if !probe(subject, &mut self.round.command, leader, Request::Command)? {
            return Ok(Some("no command has completed"));
        }
        if subject.conditions.faulty == Some(leader) {
            // A command must succeed again under the next leader.
            self.round.command = None;
            return Ok(Some("the node with the permanent fault is still the leader"));
        }
        let reader = subject.any_healthy();
        if !probe(subject, &mut self.round.read, reader, Request::Read)? {
            self.reprobe_if_blocked(subject.cluster, leader);
            return Ok(Some("no read has completed"));
        }
        let Subject { cluster, clients, conditions } = subject;
        // A removed node takes part in no comparison, so it cannot detect a divergence.
        let compared = cluster.nodes.iter().filter(|node| !node.is(Standing::Removed));
        if compared.filter_map(|node| node.machine()).any(|it| it.applier().is_diverging()) {
            if self.comparison.is_none_or(|it| clients.attempt(it).state != State::Waiting) {
                self.comparison = clients.request(cluster, leader, LocalRequest::Compare)?;
            }
            return Ok(Some("a node with diverged state is still serving"));
        }
        if let Some(unmet) = unsettled_membership(cluster, leader).filter(|_| cluster.has_churn()) {
            return Ok(Some(unmet));
        }
        let last = cluster.raft(leader).map(|raft| raft.last().index);
        // A repeating timer keeps extending the log, so the nodes might never be at its end
        // together. They need only reach the index at which it ended when the timer was first seen
        // here.
        self.round.target =
            self.round.target.or(last).filter(|_| cluster.nodes[leader].timer().is_some());
        let range = self.round.target.or(last)..=last;
        if !conditions.healthy.iter().all(|node| range.contains(&cluster.nodes[*node].applied())) {
            self.reprobe_if_blocked(cluster, leader);
            return Ok(Some("some nodes have not applied all entries"));
        }
        if lacks_held_feed(cluster, &conditions.healthy) {
            return Ok(Some("a node has not copied the held feed that another node has"));
        }
        Ok((subject.now() < self.quiet_at).then_some("delayed messages are still in flight"))
    }

    /// Without a leader no-op, entries of earlier terms commit with the first command, and reads
    /// block until then. The probe command may have gone to the previous leader, so send another.
    fn reprobe_if_blocked(&mut self, cluster: &Cluster<'_>, leader: usize) {
        let is_blocked = cluster.raft(leader).is_some_and(|raft| raft.last().term < raft.term());
        if is_blocked && !cluster.cx.plan.knobs.noop {
            self.round.command = None;
        }
    }
}

/// Sends a request, unless `attempt` is pending or has succeeded. Returns whether it has succeeded.
fn probe(
    subject: &mut Subject<'_, '_>,
    attempt: &mut Option<usize>,
    node: usize,
    request: Request,
) -> Step<bool> {
    let state = attempt.map(|number| &subject.clients.attempt(number).state);
    if !matches!(state, Some(State::Waiting | State::Succeeded)) {
        *attempt = subject.send(node, request, subject.conditions.request_timeout())?;
    }
    Ok(attempt.is_some_and(|number| subject.clients.attempt(number).state == State::Succeeded))
}

/// Whether a healthy node lacks the feed after a hold, although another one has it.
fn lacks_held_feed(cluster: &Cluster<'_>, healthy: &[usize]) -> bool {
    let nodes = || healthy.iter().map(|node| &cluster.nodes[*node]);
    cluster.cx.plan.mode == Mode::Crash
        && cluster.cx.checkers.holds.current().any(|hold| {
            nodes().any(|node| node.has_feed_after(hold))
                && nodes().any(|node| !node.has_feed_after(hold))
        })
}

/// Whether `node` is in the leader's membership.
fn is_member(cluster: &Cluster<'_>, leader: usize, node: usize) -> bool {
    let id = cluster.nodes[node].id();
    cluster.raft(leader).zip(id).is_some_and(|(raft, id)| raft.membership().contains(id))
}

/// Describes why the membership is not final yet, or returns `None` if it is.
fn unsettled_membership(cluster: &Cluster<'_>, leader: usize) -> Option<&'static str> {
    let is_changing = cluster.raft(leader).is_some_and(|raft| {
        let members = raft.membership();
        let committed = &raft.committed_membership().1;
        !members.is_voter(raft.id()) || members.is_joint() || committed != members
    });
    let outside = cluster.all().filter(|node| !is_member(cluster, leader, *node));
    let outside = outside.map(|node| &cluster.nodes[node]);
    if is_changing {
        return Some("a membership change is stuck");
    }
    if has_pending_replacement(cluster, leader) {
        return Some("a voter's replacement is not promoted");
    }
    if cluster.has_wiped_member() && !outside.clone().all(|node| node.is(Standing::Removed)) {
        return Some("a wiped node has not rejoined");
    }
    // The removal of the last older node raises the level in use. The members then refuse that
    // node's connections, and it reports the refusal instead.
    let level = cluster.raft(leader).map_or(0, |raft| raft.membership().level);
    let refuses_first_program = cluster.cx.plan.has(Feature::Upgrade) && level > MIN_PEER_LEVEL;
    outside
        .filter(|node| !refuses_first_program || node.history().starts > 1)
        .filter_map(|node| node.raft())
        .any(|raft| raft.memberships_from(Index::ZERO).any(|members| members.contains(raft.id())))
        .then_some("a removed node has not learned of its removal")
}

/// Whether a running learner is to replace a voter. Its promotion may wait for a copy of the held
/// feed, and then removes that voter, which serves no more requests and may have been the leader.
fn has_pending_replacement(cluster: &Cluster<'_>, leader: usize) -> bool {
    let Some(raft) = cluster.raft(leader) else { return false };
    let wishes = &raft.membership().wishes;
    cluster.rafts().any(|learner| wishes.get(&learner.id()).is_some_and(Option::is_some))
}
