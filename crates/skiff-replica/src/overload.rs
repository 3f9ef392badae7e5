//! Refuses the commands that would wait beyond their deadlines.
//!
//! # The problem
//!
//! Above its capacity, a leader's backlog grows until every command outlasts its deadline. The
//! cluster then works at full speed for callers that have left. A limit in bytes cannot prevent that,
//! because 64 MiB take a fraction of a second on one cluster, and a day on another.
//!
//! # The design
//!
//! A command passes two queues: its bytes wait for the links and disks of a quorum, and then its entry
//! waits for the state machine. A [`Meter`] finds the speed of each, and so the wait of a new command.
//!
//! 1. A command is refused if that wait exceeds its time left. The queue's oldest work must also have
//!    waited a quarter of that time, because a few commands say little about the rest. So a burst
//!    that fits its deadlines, or a stall, fails nothing.
//! 2. Such a refusal starts *shedding*. As in CoDel, a queue that always stands adds only delay, so
//!    the leader now keeps it short. Reads, probes and membership changes then get through, and so do
//!    commands that free space, which may wait longer than the others.
//! 3. Shedding spares callers with longer timeouts than the refused one. Otherwise one impatient caller
//!    could fail a pipeline that works.
//! 4. Shedding ends once the queues have been *calm*, that is nearly empty, for a good part of the time
//!    since the last refusal. Bursts that merely exceed the short backlog therefore cannot keep it going.
//!
//! While it sheds load, the leader also pauses for [`followers`] that have fallen behind.
//!
//! A follower that gets such refusals *throttles* its forwarding, or its own link would fill with
//! commands that the leader refuses. Each refusal lowers its limit of unanswered bytes by that
//! command, and each success raises it. So it forwards about twice what the leader accepts.
//!
//! An [urgent](crate::Settings::is_urgent) command, such as the renewal of a lock, is never refused.
//! While those arrive, the wait for a commit must also fit into their timeouts.
//!
//! # An example
//!
//! A state machine applies ten commands a second, and twenty arrive, each with a timeout of 1 s. After
//! a second the backlog is ten commands, and the next is refused. From then on the leader accepts a
//! command only behind at most three others. Ten commands a second succeed, and ten fail at once.

mod followers;
mod meter;

use bytes::Bytes;
use skiff_core::{Index, Instant, NodeId, Raft, Term};
use skiff_transport::Body;

use self::{
    followers::Followers,
    meter::{Meter, Reading},
};
use crate::{
    apply::Member,
    context::Context,
    event::Event,
    local::{Local, MILLISECOND, SECOND},
};

/// The longest wait while the leader sheds load, unless the queue's steps take longer.
const SHORT_WAIT: u64 = 500 * MILLISECOND;
/// Throttling ends after this time without a refusal, or after two timeouts. A backlog that has drained
/// takes about that long to come back.
const THROTTLING_TIME: u64 = 2 * SECOND;
/// The same for shedding, if the queues do not become calm. It is longer, because the leader has nothing
/// to refuse while its followers throttle.
const SHEDDING_TIME: u64 = 5 * THROTTLING_TIME;
/// The longest wait in a calm queue.
const CALM_WAIT: u64 = SHORT_WAIT / 8;

#[derive(Debug, Default)]
pub(crate) struct Overload {
    /// The term in which the meters have measured.
    term: Term,
    /// Counts the bytes of entries until they are committed.
    commits: Meter,
    /// Counts the committed entries until they are applied.
    applies: Meter,
    shedding: RecentTimeout,
    /// The time for which the queues have been calm since the last refusal, less half of the other time.
    calm_time: u64,
    /// When they were last observed, and whether they were calm then.
    observed_at: Instant,
    was_calm: bool,
    followers: Followers,
    urgent: RecentTimeout,
    throttling: RecentTimeout,
    /// While a follower throttles: the most bytes of commands that may await the leader's answer.
    forwarding_bytes: usize,
    /// The time left of the last command that came to this follower.
    last_left: u64,
}

/// The time that a recent command had left.
#[derive(Clone, Copy, Debug, Default)]
struct RecentTimeout {
    nanos: u64,
    forgotten_at: Instant,
}

impl RecentTimeout {
    fn get(self, now: Instant) -> Option<u64> {
        (now < self.forgotten_at).then_some(self.nanos)
    }

    /// Whether a command with this time left has at most that timeout. Equal timeouts differ a little once
    /// they have crossed a network.
    fn covers(self, left: u64, now: Instant) -> bool {
        self.get(now).is_some_and(|nanos| left <= nanos.saturating_add(nanos / 4))
    }

    /// Returns `false` for a command whose timeout is far shorter than the recent ones, and so says nothing
    /// about them.
    fn record_refusal(&mut self, left: u64, memory: u64, now: Instant) -> bool {
        if !self.covers(left, now) {
            self.nanos = left;
        } else if left < self.nanos / 2 {
            return false;
        }
        self.forgotten_at = now.after(memory.max(self.nanos.saturating_mul(2)));
        true
    }
}

/// The nanoseconds that a command may take.
#[derive(Clone, Copy, Debug)]
struct TimeBudget {
    to_commit: u64,
    to_apply: u64,
    frees_space: bool,
}

/// The kind of a command that is subject to shedding.
#[derive(Clone, Copy, Debug)]
enum Shed {
    Ordinary,
    FreesSpace,
}

/// The commands that would wait ahead of a new one, besides those in the log.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Ahead {
    pub(crate) commands: usize,
    pub(crate) bytes: usize,
}

impl Overload {
    /// Called after every step.
    #[inline]
    pub(crate) fn observe(&mut self, member: &Member, cx: &mut Context) {
        let now = cx.local.now;
        let raft = &member.raft;
        if !raft.is_leader() {
            return;
        }
        if self.term != raft.term() {
            *self = Self { term: raft.term(), ..Self::default() };
        }
        let is_shedding = self.shedding.get(now).is_some();
        let uncommitted =
            Reading { done: raft.committed_bytes(), waiting: raft.uncommitted_bytes() as u64 };
        self.commits.observe(uncommitted, now, is_shedding, || raft.round_trip());
        let applied = member.applied().0;
        let unapplied =
            Reading { done: applied, waiting: raft.committed().0.saturating_sub(applied) };
        self.applies.observe(unapplied, now, is_shedding, || 0);
        if is_shedding {
            let commit_wait = self.commits.time_for(uncommitted.waiting);
            let apply_wait = self.applies.time_for(unapplied.waiting);
            self.observe_shedding(commit_wait.max(apply_wait), member, cx);
        }
    }

    /// A voter has answered a poll.
    pub(crate) fn progress_received(
        &mut self,
        from: NodeId,
        applied: Index,
        raft: &Raft,
        now: Instant,
    ) {
        self.followers.reported(from, applied, raft.round_trip(), now);
    }

    /// `backlog` is the wait in the longer queue.
    #[cold]
    fn observe_shedding(&mut self, backlog: u64, member: &Member, cx: &mut Context) {
        let now = cx.local.now;
        let applied = member.applied();
        if self.followers.observe(applied, backlog, now) {
            let me = cx.local.id();
            for voter in member.raft.membership().voters.iter().filter(|id| **id != me) {
                cx.peers.send_to(
                    *voter,
                    Body::Progress { applied, is_reply: false },
                    &mut cx.local,
                );
            }
        }
        let elapsed = now.since(self.observed_at);
        self.observed_at = now;
        self.calm_time = if self.was_calm {
            self.calm_time.saturating_add(elapsed)
        } else {
            self.calm_time.saturating_sub(elapsed / 2)
        };
        // A pause empties the queues, although the load goes on.
        self.was_calm = backlog <= CALM_WAIT && !self.followers.is_pausing(now);
        if self.calm_time >= SHORT_WAIT {
            self.shedding = RecentTimeout::default();
        }
    }

    /// Whether a leader has found a slow queue or follower. Without one, it admits every command.
    pub(crate) fn may_refuse(&self, now: Instant) -> bool {
        self.commits.is_slow() || self.applies.is_slow() || self.followers.is_pausing(now)
    }

    /// Whether a leader admits any command with this time left, behind `ahead`.
    #[inline]
    pub(crate) fn has_time(&self, member: &Member, ahead: Ahead, left: u64, now: Instant) -> bool {
        self.fits(member, ahead, self.budget(left, now), now) && !self.pauses(left, now)
    }

    /// Whether a command with this time left must wait for a follower to catch up.
    #[inline]
    fn pauses(&self, left: u64, now: Instant) -> bool {
        self.followers.is_pausing(now) && self.shedding.covers(left, now)
    }

    /// Whether a leader admits an entry with this command, or without one. A refusal starts or
    /// continues the shedding.
    pub(crate) fn admits(
        &mut self,
        command: Option<&Bytes>,
        left: u64,
        member: &Member,
        local: &mut Local,
    ) -> bool {
        let now = local.now;
        if command.is_some_and(|command| local.settings.is_urgent(command)) {
            // Of several timeouts the shortest counts, until its commands cease.
            if self.urgent.get(now).is_none_or(|nanos| left <= nanos.saturating_add(nanos / 4)) {
                let forgotten_at = now.after(left.saturating_mul(2));
                self.urgent = RecentTimeout { nanos: left, forgotten_at };
            }
            return true;
        }
        let fits = |budget| self.fits(member, Ahead::default(), budget, now);
        let budget = self.budget(left, now);
        // Only a command that would be refused is decoded.
        let frees_space = || command.is_some_and(|it| local.settings.class_of(it).frees_space);
        if fits(budget) {
            // A pause is no sign of overload, so it does not continue the shedding.
            return !self.pauses(left, now) || frees_space();
        }
        if frees_space() && fits(TimeBudget { frees_space: true, ..budget }) {
            return true;
        }
        // A refusal that only makes room for urgent commands must not shed those with long timeouts.
        let is_for_urgent = fits(TimeBudget { to_commit: left, ..budget });
        let missed = if is_for_urgent { budget.to_commit } else { left };
        if self.shedding.get(now).is_none() {
            local.emit(Event::Remark(OVERLOADED.to_owned()));
        }
        if self.shedding.record_refusal(missed, SHEDDING_TIME, now) {
            self.calm_time = 0;
            self.was_calm = false;
        }
        false
    }

    fn budget(&self, left: u64, now: Instant) -> TimeBudget {
        let for_urgent = self.urgent.get(now).map_or(left, |urgent| SHORT_WAIT.max(urgent / 2));
        TimeBudget { to_commit: left.min(for_urgent), to_apply: left, frees_space: false }
    }

    #[inline]
    fn fits(&self, member: &Member, ahead: Ahead, budget: TimeBudget, now: Instant) -> bool {
        let TimeBudget { to_commit, to_apply, frees_space } = budget;
        let is_shed = self.shedding.covers(to_apply, now);
        let shed = is_shed.then_some(if frees_space { Shed::FreesSpace } else { Shed::Ordinary });
        let raft = &member.raft;
        let bytes = raft.uncommitted_bytes() + ahead.bytes;
        let entries = raft.last().index.0.saturating_sub(member.applied().0);
        is_timely(&self.commits, bytes as u64, to_commit, shed, now)
            && is_timely(&self.applies, entries + ahead.commands as u64, to_apply, shed, now)
    }

    /// Whether a follower forwards this command, while `unanswered` bytes await the leader's answer.
    pub(crate) fn may_forward(
        &mut self,
        command: &Bytes,
        left: u64,
        unanswered: usize,
        local: &Local,
    ) -> bool {
        self.last_left = left;
        !self.throttling.covers(left, local.now)
            || unanswered <= self.forwarding_bytes
            || local.settings.is_urgent(command)
            || local.settings.class_of(command).frees_space
    }

    /// The leader has refused a forwarded command of this size as overload. `unanswered` includes it.
    pub(crate) fn forward_refused(
        &mut self,
        size: usize,
        left: u64,
        unanswered: usize,
        now: Instant,
    ) {
        let limit = match self.throttling.get(now) {
            Some(_) => self.forwarding_bytes.min(unanswered),
            None => unanswered,
        };
        self.forwarding_bytes = limit.saturating_sub(size);
        self.throttling.record_refusal(left, THROTTLING_TIME, now);
    }

    /// A refusal has come after its command's deadline, so the link to the leader is already full.
    pub(crate) fn forward_refused_late(&mut self, now: Instant) {
        self.forwarding_bytes = 0;
        self.throttling.record_refusal(self.last_left, THROTTLING_TIME, now);
    }

    pub(crate) const fn forward_succeeded(&mut self, size: usize) {
        self.forwarding_bytes = self.forwarding_bytes.saturating_add(size);
    }
}

/// Whether a command with this time left may join one queue, in which `work` is waiting.
#[inline]
fn is_timely(meter: &Meter, work: u64, left: u64, shed: Option<Shed>, now: Instant) -> bool {
    let current_step = meter.repeated_step(now);
    if current_step > left {
        return false;
    }
    let Some(speed) = meter.speed else { return true };
    // The rest of the time is for the way to the leader and back. But a queue that is shorter than its
    // steps would run empty between them.
    let short_wait = SHORT_WAIT.min(left / 4).max(speed.nanos.min(left / 2));
    // A command waits for the step in progress, and then for its own.
    let outlasts_two_steps = speed.step.max(current_step) >= left / 2;
    let is_behind = meter.oldest_wait(now) >= left / 4;
    let longest = match shed {
        Some(Shed::FreesSpace) => (short_wait * 2).min(left / 4 * 3),
        Some(Shed::Ordinary) => short_wait,
        None if outlasts_two_steps || (speed.is_saturated && is_behind) => left,
        // The speed is only a lower bound, or is too recent to predict the wait.
        None => return true,
    };
    speed.time_for(work) <= longest
}

const OVERLOADED: &str = "commands arrive faster than the cluster completes them, so those that \
    would miss their deadlines fail with EBUSY; send fewer, or speed up the links, the disks or the \
    state machine";
