//! Once the cluster has recovered, the leader must stay, since nothing justifies another election.
//! Meanwhile every request must be served, without excessive messages or wake-ups.

use skiff_replica::{Refused, Term, core::Raft};

use super::conditions::Subject;
use crate::{
    failure::must,
    plan::{ClientCall, Feature, MS, PermanentFault, Request, SECOND},
    world::{
        clients::State,
        cluster::Cluster,
        context::{Activity, ELECTION_TIMEOUT, Step},
        trace::millis,
    },
};

/// For how many election timeouts the leader must stay.
const TIMEOUTS: u64 = 10;
/// Interval between requests during that period.
const REQUEST_INTERVAL: u64 = 50 * MS;
/// Limit on the average messages per node and election timeout, covering heartbeats and requests.
/// It is about three times the observed maximum.
const MESSAGES_MAX: u64 = 200;
/// The same limit for wake-ups. It is about five times the observed maximum.
const WAKEUPS_MAX: u64 = 50;
/// Additional messages and wake-ups allowed per node for each timer that fires.
const PER_TIMER: u64 = 4;

pub(super) struct Stability {
    leader: usize,
    /// The highest term, the activity and the number of fired timers when the period began.
    term: Term,
    activity: Activity,
    fired: u64,
    until: u64,
    next_requests_at: u64,
    attempts: Vec<usize>,
    /// Present while the leader's timer is due.
    overdue: Option<Overdue>,
}

/// A timer that is due and has not fired yet.
#[derive(Clone, Copy)]
struct Overdue {
    /// The simulated time at which the timer was first seen to be due, in nanoseconds.
    since: u64,
    /// The number of timers that had fired by then.
    fired: u64,
}

pub(super) enum Status {
    Running,
    /// A learner with a higher priority was promoted. Leadership must move to it, and then stay.
    Outranked,
    Passed {
        leader: usize,
    },
}

impl Stability {
    pub(super) fn new(cluster: &Cluster<'_>, leader: usize) -> Self {
        Self {
            leader,
            term: highest_term(cluster),
            activity: cluster.cx.activity,
            fired: cluster.cx.checkers.timers.fired,
            until: cluster.cx.now() + TIMEOUTS * ELECTION_TIMEOUT,
            next_requests_at: cluster.cx.now(),
            attempts: Vec::new(),
            overdue: None,
        }
    }

    /// Takes one step: checks the leader and sends more requests. At the end of the period, checks
    /// the responses and the activity.
    pub(super) fn check(&mut self, subject: &mut Subject<'_, '_>) -> Step<Status> {
        let now = subject.now();
        let cluster = &*subject.cluster;
        let conditions = &*subject.conditions;
        let leader = cluster.leader();
        let term = highest_term(cluster);
        let stays = leader == Some(self.leader);
        // A node that returns from a partition may cost one election, but no more.
        let has_returned = matches!(conditions.fault, PermanentFault::Away(_));
        cluster.require(
            "liveness",
            if has_returned { term <= self.term.next() } else { stays },
            || {
                let Self { leader, term, .. } = self;
                format!("leadership changed without cause (from n{leader}, highest term {term})")
            },
        )?;
        if stays && conditions.is_outranked(cluster, self.leader) && !conditions.are_disks_unfit() {
            return Ok(Status::Outranked);
        }
        self.check_timer(subject, leader.unwrap_or(self.leader))?;
        if now >= self.until {
            // An election may fail requests and delay confirmations.
            if stays && term == self.term {
                self.check_served(subject)?;
                check_freshness(subject)?;
            }
            self.check_activity(cluster)?;
            subject.clients.resolve_in_doubt(subject.cluster, &subject.conditions.healthy)?;
            return Ok(Status::Passed { leader: self.leader });
        }
        if let Some(leader) = leader.filter(|_| now >= self.next_requests_at) {
            self.next_requests_at = now + REQUEST_INTERVAL;
            self.send_requests(subject, leader)?;
        }
        Ok(Status::Running)
    }

    fn send_requests(&mut self, subject: &mut Subject<'_, '_>, leader: usize) -> Step {
        use Request::{Command, Read};
        let any = subject.any_healthy();
        let proxy = if subject.cluster.cx.plan.knobs.forward { any } else { leader };
        for (salt, node, request) in [(0, leader, Command), (1, any, Read), (2, proxy, Command)] {
            let seed = subject.cluster.cx.seed(salt << 60);
            let call = ClientCall::new(subject.now(), seed, request, SECOND);
            self.attempts.extend(subject.clients.call(subject.cluster, node, call, None)?);
        }
        Ok(())
    }

    /// A timer that is due must fire within the timeout of a request.
    fn check_timer(&mut self, subject: &Subject<'_, '_>, leader: usize) -> Step {
        let now = subject.now();
        let cluster = &*subject.cluster;
        let checkers = &cluster.cx.checkers;
        let time = cluster.raft(leader).map(Raft::last_time);
        let is_due = cluster.nodes[leader].timer().is_some_and(|due| Some(due) <= time);
        // A repeating timer may be due at every step, so each firing restarts the measurement.
        let fired = checkers.timers.fired;
        let earlier = self.overdue.filter(|it| it.fired == fired);
        self.overdue = is_due.then_some(earlier.unwrap_or(Overdue { since: now, fired }));
        let late = self.overdue.map_or(0, |it| now - it.since);
        let is_timely = late <= subject.conditions.request_timeout() || checkers.is_relaxed;
        cluster.require("timers", is_timely, || format!("a timer is {} ms overdue", millis(late)))
    }

    /// Every request must have been served, not merely rejected in time. Only `Busy` is acceptable,
    /// because earlier requests may remain in flight for a while.
    fn check_served(&self, subject: &Subject<'_, '_>) -> Step {
        if matches!(subject.conditions.fault, PermanentFault::SlowDisks(_)) {
            return Ok(()); // The clients would time out first.
        }
        self.attempts.iter().map(|it| subject.clients.attempt(*it)).try_for_each(|attempt| {
            let is_served =
                matches!(attempt.state, State::Succeeded | State::Refused(Refused::Busy { .. }));
            subject.cluster.require(
                "liveness",
                is_served || attempt.deadline > subject.now(),
                || format!("without any fault, {attempt:?} got no response"),
            )
        })
    }

    fn check_activity(&self, Cluster { cx, nodes, .. }: &Cluster<'_>) -> Step {
        let by_timers = PER_TIMER * (cx.checkers.timers.fired - self.fired);
        let limit = |per_timeout| (per_timeout * TIMEOUTS + by_timers) * nodes.len() as u64;
        let sent = cx.activity.messages - self.activity.messages;
        let woke = cx.activity.wakeups - self.activity.wakeups;
        cx.require("no_storm", sent <= limit(MESSAGES_MAX) && woke <= limit(WAKEUPS_MAX), || {
            format!("without any fault, the nodes sent {sent} messages and woke {woke} times")
        })
    }
}

/// Each node that tracks its staleness keeps confirming its state.
fn check_freshness(Subject { cluster, conditions, .. }: &Subject<'_, '_>) -> Step {
    for number in conditions.healthy.iter().filter(|_| cluster.cx.plan.has(Feature::Staleness)) {
        let node = &cluster.nodes[*number];
        let confirmed_at = node.replica().and_then(|replica| replica.current_at());
        let age = node.now(&cluster.cx).since(confirmed_at.unwrap_or_default());
        let verdict = must(age <= conditions.request_timeout(), || {
            format!("without any fault, n{number} has not confirmed its state for {age} ns")
        });
        cluster.cx.checkers.strict("reads", verdict)?;
    }
    Ok(())
}

fn highest_term(cluster: &Cluster<'_>) -> Term {
    cluster.rafts().map(Raft::term).max().unwrap_or_default()
}
