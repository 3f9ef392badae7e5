//! A timer is an hour away, so the idle cluster must hardly write. Then the leader crashes and a
//! follower restarts. Any next leader must continue with the right log time.

use skiff_replica::{Index, LogTime, Term, core::Payload};

use super::conditions::Subject;
use crate::{
    plan::{ClientCall, CommandKind, MS, Request, SECOND},
    world::{clients::State, context::Step, node::Crash, trace::millis},
};

const DELAY: u64 = 3_600 * SECOND;
const IDLE: u64 = 4 * SECOND;
/// The entries allowed in that time. A new leader records the time after 0.5 and 2 seconds.
const ENTRIES_MAX: u64 = 2;
/// The log time that a change of leader may lose, besides the time without a leader.
const LOSS_MAX: u64 = SECOND;
/// The former leader stays down for this long.
const ELECTION_MAX: u64 = 2 * SECOND;

#[derive(Clone, Copy)]
pub(super) enum DistantTimerTrial {
    /// The command that sets the timer is in flight, as the attempt with this number.
    Setting(usize),
    Idle {
        leader: usize,
        term: Term,
        last: Index,
        time: LogTime,
        until: u64,
    },
    Crashed {
        term: Term,
        time: LogTime,
        until: u64,
    },
}

impl DistantTimerTrial {
    pub(super) fn begin(subject: &mut Subject<'_, '_>, leader: usize) -> Step<Option<Self>> {
        let cx = &subject.cluster.cx;
        let mut call = ClientCall::new(cx.now(), cx.seed(0) >> 40, Request::Command, SECOND);
        call.kind = CommandKind::Timer { delay: DELAY, times: 1 };
        Ok(subject.clients.call(subject.cluster, leader, call, None)?.map(Self::Setting))
    }

    /// Returns the next state; `None` once the trial is over, or if an unplanned change of leader
    /// has made it inconclusive.
    pub(super) fn advance(self, subject: &mut Subject<'_, '_>) -> Step<Option<Self>> {
        let now = subject.now();
        let Subject { cluster, clients, conditions } = subject;
        let leading = cluster.leader().and_then(|leader| Some((leader, cluster.raft(leader)?)));
        Ok(match (self, leading) {
            (Self::Setting(it), _) if clients.attempt(it).state == State::Waiting => Some(self),
            (Self::Setting(_), Some((leader, raft))) => {
                let term = raft.term();
                let last = raft.last().index;
                let time = raft.last_time();
                // Another workload's command may set any timer, or none.
                let due = cluster.nodes[leader].timer().filter(|due| due.0 > time.0 + DELAY / 2);
                due.map(|_| Self::Idle { leader, term, last, time, until: now + IDLE })
            }
            (Self::Idle { until, .. }, _) if now < until => Some(self),
            (Self::Idle { leader, term, last, time, .. }, Some((_, raft)))
                if raft.term() == term =>
            {
                let new = last.next().0..=raft.last().index.0;
                let entries = new.filter_map(|index| cluster.cx.reference.entry(Index(index)));
                let empty = entries.filter(|entry| entry.payload == Payload::Noop).count() as u64;
                cluster.require("timers", empty <= ENTRIES_MAX, || {
                    format!("a distant timer cost {empty} entries in {} ms", millis(IDLE))
                })?;
                // Each quorum must have a voter that keeps running.
                let voters: Vec<_> = conditions.successors(cluster, leader).collect();
                let [follower, _, ..] = voters[..] else { return Ok(None) };
                cluster.nodes[leader].crash(&mut cluster.cx, Crash::PowerCut, ELECTION_MAX);
                cluster.nodes[follower].crash(&mut cluster.cx, Crash::PowerCut, 10 * MS);
                // The log time must have advanced while the cluster was idle, although hardly any
                // entry recorded it. The slowest clock gives the lower bound.
                let time = LogTime(time.0 + IDLE * cluster.cx.plan.clock_rates().0 / 1_000_000);
                Some(Self::Crashed { term, time, until: now + ELECTION_MAX })
            }
            (Self::Crashed { term, time, until }, leading) if now < until => {
                if let Some((_, raft)) = leading.filter(|(_, raft)| raft.term() > term) {
                    let lost = time.0.saturating_sub(raft.last_time().0);
                    cluster.require("timers", lost <= LOSS_MAX, || {
                        format!("a change of leader delayed a distant timer by {} ms", millis(lost))
                    })?;
                }
                Some(self)
            }
            _ => None,
        })
    }
}
