//! Holds commands back after a pause of this process, until the node knows the current leader.
//!
//! # The problem
//!
//! A process can be stopped for seconds, for example while its virtual machine migrates. Meanwhile
//! its peers close their connections to it, and may elect another leader. The node then finds its
//! clients' queued commands before it finds that out. A follower would forward them on a closed
//! connection, and a former leader would append them in an old term. Either way their outcome would
//! be unknown, so they could not be retried.
//!
//! # The design
//!
//! After a pause, commands are deferred until a linearizable read of the node's own has completed.
//! On a follower, that read travels to the leader on the connection that commands take. On a leader,
//! it needs replies from a quorum. A read that meets a closed connection or a new leader is simply
//! repeated.
//!
//! The wait is limited, because the read also waits for the local disk and state machine, which a
//! command does not need. A sleeping group has no timers, and so does not notice a pause.

use skiff_core::Instant;

use crate::{
    context::Context,
    local::{Local, MILLISECOND, SECOND},
    requests::{Operation, Stage},
};

/// The shortest silence after which a peer's TCP transport closes a connection by default.
const CLOSING_SILENCE: u64 = 1_500 * MILLISECOND;
/// The longest that commands wait. It allows for two intercontinental round trips.
const WAIT_MAX: u64 = SECOND;

#[derive(Debug, Default)]
pub(crate) struct Pause {
    /// When the last pause ended, until commands may proceed.
    resumed_at: Option<Instant>,
    /// The end of the pause that first held a command back. Further pauses must not prolong its wait.
    held_since: Option<Instant>,
}

impl Pause {
    /// Whether a time without any step is long enough for a peer to have reacted to it.
    #[inline]
    pub(crate) const fn may_matter(gap: u64, local: &Local) -> bool {
        gap > local.settings.core.min_election_timeout || gap > CLOSING_SILENCE
    }

    /// Examines such a gap, which ends `now`. The node had asked for a step at `deadline`.
    pub(crate) fn examine(&mut self, deadline: Option<Instant>, now: Instant, cx: &Context) {
        let local = &cx.local;
        // A punctual node was only waiting, usually for a leader that has failed. A read would delay
        // the first commands after that failover.
        let heartbeat = local.settings.core.heartbeat_interval;
        let is_late = deadline.is_some_and(|at| now.since(at) > heartbeat);
        // With long timeouts, the peers may close their connections before any deadline has passed.
        let is_long = now.since(local.now) > CLOSING_SILENCE.max(heartbeat.saturating_mul(2));
        if is_late || is_long {
            // The commands of an earlier wait may have expired, or been cancelled.
            let is_command =
                |stage: &Stage| matches!(stage, Stage::Deferred(Operation::Command(_)));
            self.held_since.take_if(|_| cx.requests.find(is_command).is_empty());
            self.resumed_at = Some(now);
        }
    }

    /// Whether commands must wait. `current_at` is when the node's last completed read began.
    #[inline]
    pub(crate) fn holds_commands(&mut self, current_at: Option<Instant>, now: Instant) -> bool {
        let Some(resumed_at) = self.resumed_at else { return false };
        let began_at = *self.held_since.get_or_insert(resumed_at);
        if current_at >= Some(resumed_at) || now.since(began_at) >= WAIT_MAX {
            *self = Self::default();
        }
        self.is_recent()
    }

    /// Whether commands may be waiting.
    pub(crate) const fn is_recent(&self) -> bool {
        self.resumed_at.is_some()
    }
}

#[cfg(test)]
mod tests {
    use skiff_core::Token;

    use super::*;
    use crate::{sessions::Proposal, testing::context};

    /// Returns whether commands wait after each of four pauses.
    fn holds_after_pauses(cx: &mut Context) -> [bool; 4] {
        let mut pause = Pause::default();
        [(); 4].map(|()| {
            let now = cx.local.now.after(400 * MILLISECOND);
            pause.examine(Some(cx.local.now), now, cx);
            cx.local.now = now;
            pause.holds_commands(None, now)
        })
    }

    #[test]
    fn repeated_pauses_hold_a_command_for_a_limited_time() {
        let mut cx = context();
        cx.requests.open(Token(1), Instant(u64::MAX), false);
        cx.defer(Token(1), Operation::Command(Proposal::Digest));
        assert_eq!(holds_after_pauses(&mut cx), [true, true, true, false]);
    }

    #[test]
    fn a_command_that_has_expired_does_not_shorten_the_next_wait() {
        assert_eq!(holds_after_pauses(&mut context()), [true; 4]);
    }

    #[test]
    fn a_punctual_timeout_is_no_pause() {
        let cx = context();
        let mut pause = Pause::default();
        let now = cx.local.now.after(SECOND);
        pause.examine(Some(now), now, &cx);
        assert!(!pause.holds_commands(None, now));
    }
}
