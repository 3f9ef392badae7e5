//! The state of a leadership transfer, which can outlive the leader role.

use crate::types::{Instant, NodeId, Token};

#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    /// The request; zero if the leader started the transfer itself or the request was cancelled.
    pub(crate) token: Token,
    pub(crate) to: NodeId,
    /// The end of the current step: first the target's catch-up, then its election.
    pub(crate) deadline: Instant,
    pub(crate) has_caught_up: bool,
    /// Reset on each heartbeat, so that a lost `TimeoutNow` is sent again.
    pub(crate) timeout_now_sent: bool,
}

impl Transfer {
    pub(crate) fn cancel(&mut self, token: Token) {
        if self.token == token {
            self.token = Token::ZERO;
        }
    }
}
