//! Limits the unanswered requests that a follower has forwarded on one connection.
//!
//! Forwarded requests share a socket with the replies to heartbeats. An unlimited burst would delay
//! those replies, and occupy the leader, for longer than an election timeout.

use std::collections::{BTreeMap, VecDeque};

use skiff_replica::{LinkId, Token, transport::Envelope};

/// The most unanswered requests on one connection.
const WINDOW: usize = 2048;

#[derive(Default)]
pub(super) struct Forwarding(BTreeMap<LinkId, Window>);

#[derive(Default)]
struct Window {
    /// The requests that were sent. Answered ones stay until space is needed.
    sent: Vec<Token>,
    /// The requests that wait for space in the window. The replica limits their total size, and
    /// ends them at their deadlines.
    waiting: VecDeque<WaitingRequest>,
}

/// A request that waits for space in its window.
struct WaitingRequest {
    /// Identifies the request in the replica, which knows whether it is still pending.
    token: Token,
    /// The message to send.
    request: Envelope,
}

impl Forwarding {
    /// Returns the request if it can be sent now, and otherwise queues it.
    pub(super) fn admit(
        &mut self,
        link: LinkId,
        token: Token,
        request: Envelope,
    ) -> Option<Envelope> {
        let window = self.0.entry(link).or_default();
        if window.waiting.is_empty() && window.sent.len() < WINDOW {
            window.sent.push(token);
            return Some(request);
        }
        window.waiting.push_back(WaitingRequest { token, request });
        None
    }

    /// Takes the queued requests that fit now, in order. Drops those that are no longer pending.
    pub(super) fn release(
        &mut self,
        is_pending: impl Fn(Token) -> bool,
    ) -> Vec<(LinkId, Envelope)> {
        let mut released = Vec::new();
        for (link, window) in self.0.iter_mut().filter(|(_, window)| !window.waiting.is_empty()) {
            window.sent.retain(|token| is_pending(*token));
            while window.sent.len() < WINDOW
                && let Some(WaitingRequest { token, request }) = window.waiting.pop_front()
            {
                if is_pending(token) {
                    window.sent.push(token);
                    released.push((*link, request));
                }
            }
            window.waiting.shrink_to(WINDOW.max(2 * window.waiting.len()));
        }
        released
    }

    pub(super) fn forget(&mut self, link: LinkId) {
        self.0.remove(&link);
    }
}
