//! Runs the state machine's [timer](crate::StateMachine::timer) on the leader.
//!
//! The timer is derived from the replicated state, so it needs no storage of its own, and its
//! command is an ordinary entry.
//!
//! A group may sleep while its timer is distant. The timer's deadline still applies then, and the
//! entry that the leader appends at that deadline wakes the group.
//!
//! Because of `TENURE_FACTOR`, a group's replica that has restarted appends about five extra
//! empty entries in its first ten minutes as the leader. A host with thousands of timers is not
//! fully idle during that time.

use bytes::Bytes;
use skiff_core::{Index, Instant, LogTime, Payload, Position, Raft, Token};

use super::{Member, clock::NEGLIGIBLE};
use crate::{
    context::Context,
    error::CommandError,
    event::Event,
    local::{Local, MILLISECOND},
    requests::validation,
    sessions::Proposal,
};

/// After a crash of all nodes, only the log knows the time. So while a timer is set, the leader
/// records it after this fraction of the time left, and at least this often.
const RECORD_DIVISOR: u64 = 10;
const RECORD_INTERVAL_MAX: u64 = 20_000 * MILLISECOND;
/// Each record wakes a group, so a group records only about as often as it wakes by itself.
const GROUP_RECORD_INTERVAL_MAX: u64 = 600_000 * MILLISECOND;
/// The interval is at most this multiple of the leader's tenure, so time passes in a crash loop.
const TENURE_FACTOR: u64 = 3;
/// The boot counter of a node that has never restarted.
const FIRST_BOOT: u64 = 1;

/// A timer is distant while it is more than this many times `max_election_timeout` away. After
/// that, the records are too frequent for sleep to save anything.
const DISTANT_TIMEOUTS: u64 = 10;

/// A timer that stays the same pauses after this many firings. The state machine may be working
/// through a backlog, or it may never clear the timer, so the pauses start short and grow.
const BURST: u64 = 1_000;
const PAUSE_STEP: u64 = 50 * MILLISECOND;
const PAUSE_MAX: u64 = 10_000 * MILLISECOND;

#[derive(Debug, Default)]
pub(crate) struct Timer {
    wanted: Option<(LogTime, Bytes)>,
    /// The entry that was last appended for a timer.
    fired: Option<Position>,
    /// How often the current timer has fired.
    repeats: u64,
    retry_at: Instant,
    /// The entry that records the time at a graceful shutdown.
    final_record: Index,
    deadline: Option<Instant>,
    /// Whether the timer was distant when the deadline was set.
    is_distant: bool,
    /// The failure that was last reported, so that it is reported once.
    failure: Option<String>,
}

impl Timer {
    pub(crate) fn set(
        &mut self,
        timer: Result<Option<(LogTime, Bytes)>, String>,
        local: &mut Local,
    ) {
        let wanted = timer.unwrap_or_else(|reason| {
            self.report(reason, local);
            None
        });
        if wanted != self.wanted {
            self.wanted = wanted;
            self.repeats = 0;
            self.retry_at = Instant(0);
        }
    }

    pub(crate) const fn deadline(&self) -> Option<Instant> {
        self.deadline
    }

    pub(crate) const fn is_set(&self) -> bool {
        self.wanted.is_some()
    }

    /// Whether the leader of a group must stay awake for the timer.
    pub(crate) const fn is_near(&self) -> bool {
        // Without a deadline, nothing would wake the leader in time.
        self.is_set() && !(self.deadline.is_some() && self.is_distant)
    }

    /// Records the log time on a leader that shuts down, since all other nodes may do so too.
    pub(crate) fn record_before_stop(&mut self, member: &mut Member, cx: &Context) {
        let idle = member.log_time(&cx.local).0.saturating_sub(member.raft.last_time().0);
        // Only a leader that runs a timer has a deadline.
        if self.deadline.is_some() && idle > NEGLIGIBLE && record(member, cx) {
            self.final_record = member.raft.last().index;
        }
    }

    /// Whether that record is still being written.
    pub(crate) fn delays_stop(&self, raft: &Raft) -> bool {
        raft.is_leader() && raft.durable() < self.final_record
    }

    /// Appends the entry that is due, if any. Called after every step.
    #[inline]
    pub(crate) fn append_if_due(&mut self, member: Option<&mut Member>, cx: &mut Context) {
        self.deadline = match (member, &self.wanted) {
            // An earlier leader's entry may have fired the timer, so all of them are applied first.
            // A rival instance would fire it too.
            (Some(member), Some((due, _)))
                if member.raft.is_caught_up_leader()
                    && !member.raft.holds_proposals()
                    && cx.peers.rival(cx.local.now).is_none() =>
            {
                Some(self.lead(*due, member, cx))
            }
            _ => None,
        };
    }

    /// Fires the timer if it is `due`, and records the log time in an empty entry if that is
    /// needed. Returns when to check again.
    fn lead(&mut self, due: LogTime, member: &mut Member, cx: &mut Context) -> Instant {
        let now = cx.local.now;
        let time = member.log_time(&cx.local);
        let left = due.0.saturating_sub(time.0);
        self.is_distant = left > cx.local.timeouts.election.saturating_mul(DISTANT_TIMEOUTS);
        if now < self.retry_at {
            return self.retry_at;
        }
        // The timer stays set until its command is applied, and must not fire again meanwhile.
        let is_in_flight = self
            .fired
            .is_some_and(|at| at.term == member.raft.term() && at.index > member.applied());
        let is_due = due <= time && !is_in_flight;
        if (is_due && !self.fire(member, cx))
            || (record_at(time, due, member, cx) <= time.0 && !record(member, cx))
        {
            let mut pause = cx.local.settings.core.heartbeat_interval;
            // The sleeping groups on a full volume must not all keep polling.
            if self.is_distant && cx.local.settings.sleep {
                pause = RECORD_INTERVAL_MAX.min(left / RECORD_DIVISOR);
            }
            self.retry_at = now.after(pause);
            return self.retry_at;
        }
        let record_at = record_at(time, due, member, cx);
        let next = if due > time { record_at.min(due.0) } else { record_at };
        now.after(next.saturating_sub(time.0))
    }

    /// Appends the timer's command. Returns whether it did.
    fn fire(&mut self, member: &mut Member, cx: &mut Context) -> bool {
        let Some((_, command)) = self.wanted.clone() else { return true };
        let proposal = Proposal::Command(command.clone());
        let raft = &mut member.raft;
        // The command has no caller and bypasses routing, so it is checked here.
        let refused = validation::check_payload(Token::ZERO, &proposal, &mut cx.local)
            .or_else(|| validation::check_space(&proposal, raft, cx.space(), cx.links(), &cx.local))
            .or_else(|| {
                validation::check_versions(&proposal, raft.membership(), &cx.peers, &cx.local)
            });
        if let Some(refused) = refused {
            self.report(CommandError::from(refused).to_string(), &mut cx.local);
            return false;
        } else if validation::awaits_feature_level(&proposal, raft, &cx.local)
            || super::records::is_leader_misrecorded(raft, &cx.local)
        {
            return false;
        }
        let Some(position) = member.append(Token::ZERO, Payload::Command(command), &cx.local)
        else {
            return false;
        };
        cx.log.appended(proposal.size());
        self.fired = Some(position);
        self.failure = None;
        self.repeats += 1;
        if self.repeats.is_multiple_of(BURST) {
            self.retry_at = cx.local.now.after(PAUSE_MAX.min(self.repeats / BURST * PAUSE_STEP));
        }
        if self.repeats == BURST {
            let reason = format!(
                "it is still set after firing {BURST} times, so it is slowed down: make its command \
                 clear or move it"
            );
            self.report(reason, &mut cx.local);
        }
        true
    }

    fn report(&mut self, reason: String, local: &mut Local) {
        // A reason may contain figures that change with every attempt, such as the free space.
        let words = |text: &str| text.replace(|c: char| c.is_ascii_digit(), "");
        if self.failure.replace(words(&reason)) != self.failure {
            local.emit(Event::TimerFailed { reason });
        }
    }
}

/// The log time before which no empty entry is needed.
fn record_at(time: LogTime, due: LogTime, member: &Member, cx: &Context) -> u64 {
    let last = member.raft.last_time().0;
    let now = cx.local.now;
    let idle = time.0.saturating_sub(last);
    if idle < NEGLIGIBLE {
        return last.saturating_add(NEGLIGIBLE);
    }
    let tenure = now.since(member.leads_since(now)).saturating_sub(idle);
    let interval = due.0.saturating_sub(last) / RECORD_DIVISOR;
    let longest = longest_interval(tenure, &cx.local).max(NEGLIGIBLE);
    last.saturating_add(interval.clamp(NEGLIGIBLE, longest))
}

/// The longest time between two records, however distant the timer is.
fn longest_interval(tenure: u64, local: &Local) -> u64 {
    // A leader that has never restarted is in no crash loop, so it need not wake its group early.
    let may_wait = local.settings.sleep && local.identity.boot == FIRST_BOOT;
    let by_tenure = if may_wait { u64::MAX } else { tenure.saturating_mul(TENURE_FACTOR) };
    if !local.settings.sleep || by_tenure <= RECORD_INTERVAL_MAX {
        return by_tenure.min(RECORD_INTERVAL_MAX);
    }
    // The nonce is a random number. It takes up to a quarter off, so that groups that were elected
    // together do not all wake together.
    let longest = by_tenure.min(GROUP_RECORD_INTERVAL_MAX);
    longest - longest / 1_000 * (local.settings.nonce % 250)
}

/// Appends an empty entry with the current log time. Returns whether it did.
fn record(member: &mut Member, cx: &Context) -> bool {
    let has_space = cx.space().refuses(0).is_none()
        && validation::full_quorum(&member.raft, cx.links(), &cx.local).is_none();
    has_space && member.append(Token::ZERO, Payload::Noop, &cx.local).is_some()
}
