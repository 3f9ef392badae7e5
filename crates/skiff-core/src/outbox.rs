//! Output queues, and the persist-before-send rule.
//!
//! A node persists its term and vote before it sends a message that depends on them (dissertation
//! 3.8). Otherwise it could restart in an older term, or vote twice in one term.

use alloc::{collections::VecDeque, sync::Arc};
use core::mem::discriminant;

use crate::{
    error::Reject,
    local::Local,
    message::Message,
    output::{Event, Output},
    types::{NodeId, Token},
};

/// A message with fixed content. It is dropped if the term or role changes before it is sent.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Queued {
    pub(crate) to: NodeId,
    message: Message,
}

/// Whether the message depends on the sender's vote, for itself or for another candidate.
pub(crate) const fn carries_vote(message: &Message) -> bool {
    matches!(message, Message::Vote { .. } | Message::VoteReply { granted: true })
}

/// Whether the message grants something, so that a later one cannot replace it.
const fn is_granted(message: &Message) -> bool {
    carries_vote(message) || matches!(message, Message::ReadIndexReply { index: Some(_), .. })
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) messages: VecDeque<Queued>,
    /// Outputs that do not wait for the disk.
    pub(crate) ready: VecDeque<Output>,
}

impl Outbox {
    pub(crate) fn event(&mut self, event: Event) {
        self.ready.push_back(Output::Event(event));
    }

    pub(crate) fn emit(&mut self, output: Output) {
        self.ready.push_back(output);
    }
}

impl Local {
    pub(crate) fn send(&mut self, to: NodeId, message: Message) {
        // Unless granted, a message replaces the peer's previous one of the same kind. This bounds
        // the queue while the disk is stalled.
        let kind = discriminant(&message);
        self.outbox.messages.retain(|one| {
            one.to != to || is_granted(&one.message) || discriminant(&one.message) != kind
        });
        self.outbox.messages.push_back(Queued { to, message });
    }

    pub(crate) fn broadcast(&mut self, message: &Message) {
        let me = self.id();
        let membership = Arc::clone(self.membership());
        for id in membership.members().filter(|id| *id != me) {
            self.send(id, message.clone());
        }
    }

    /// Removes and returns the first message whose term and vote are durable.
    pub(crate) fn next_message(&mut self) -> Option<(NodeId, Message)> {
        let may_send = |queued: &Queued| {
            if carries_vote(&queued.message) {
                self.is_vote_durable()
            } else {
                self.is_term_durable()
            }
        };
        let next = self.outbox.messages.iter().position(may_send)?;
        self.outbox.messages.remove(next).map(|queued| (queued.to, queued.message))
    }

    pub(crate) fn reject(&mut self, token: Token, reason: Reject) {
        self.outbox.emit(Output::Rejected { token, reason });
    }

    /// Completes a transfer or membership request. Token zero is internal and gets no response.
    pub(crate) fn respond(&mut self, token: Token, outcome: Result<(), Reject>) {
        match outcome {
            _ if token == Token::ZERO => {}
            Ok(()) => self.outbox.emit(Output::Done { token }),
            Err(reason) => self.reject(token, reason),
        }
    }
}
