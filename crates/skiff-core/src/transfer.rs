//! The state of a leadership transfer, which can outlive the leader role.

use crate::types::{Instant, NodeId, Token};

/// Leadership on its way to another. It ends with the term of office; who asked for it is told once it is
/// known who leads.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Transfer {
    /// Who asked for it; zero if this node did so of its own accord.
    pub(crate) token: Token,
    pub(crate) to: NodeId,
    /// Until then it must have come about.
    pub(crate) deadline: Instant,
    /// Whether the successor was told to campaign since the last sign of life.
    pub(crate) timeout_now_sent: bool,
}

impl Transfer {
    /// The caller is gone, if it was this one.
    pub(crate) fn cancel(&mut self, token: Token) {
        if self.token == token {
            self.token = Token::ZERO;
        }
    }
}
