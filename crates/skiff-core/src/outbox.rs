//! What waits to leave: promises that are held back until they are durable, and what can be told
//! at once.

use alloc::{collections::VecDeque, sync::Arc};
use core::mem::discriminant;

use crate::{
    error::Reject,
    local::Local,
    message::Message,
    mutants::{Mutant, planted},
    output::{Event, Output},
    types::{NodeId, Token},
};

/// A message whose content was fixed when it was decided. It is dropped when the term or the role
/// that made it is gone.
#[derive(Clone, Debug, Hash)]
pub(crate) struct Queued {
    pub(crate) to: NodeId,
    message: Message,
}

/// Whether a vote stands in it, the own or another's. It must be durable before the message leaves.
pub(crate) const fn carries_vote(message: &Message) -> bool {
    matches!(message, Message::Vote { .. } | Message::VoteReply { granted: true })
}

/// Whether somebody waits for this very message, and no later one will do.
const fn is_granted(message: &Message) -> bool {
    carries_vote(message) || matches!(message, Message::ReadIndexReply { index: Some(_), .. })
}

#[derive(Clone, Debug, Default)]
pub(crate) struct Outbox {
    pub(crate) messages: VecDeque<Queued>,
    /// Events and refusals, which wait for nothing.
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
        // While the disk is stuck refusals would pile up: only the newest of a kind is kept for
        // each peer. What was granted stays as it is.
        let kind = discriminant(&message);
        self.outbox.messages.retain(|one| {
            one.to != to || is_granted(&one.message) || discriminant(&one.message) != kind
        });
        self.outbox.messages.push_back(Queued { to, message });
    }

    /// Promises the same to every other member.
    pub(crate) fn broadcast(&mut self, message: &Message) {
        let (me, membership) = (self.id(), Arc::clone(self.membership()));
        for id in membership.members().filter(|id| *id != me) {
            self.send(id, message.clone());
        }
    }

    /// The next promise that may leave.
    pub(crate) fn next_message(&mut self) -> Option<(NodeId, Message)> {
        let may_send = |queued: &Queued| {
            let votes = carries_vote(&queued.message) && !planted(Mutant::VoteReplyUngated);
            if votes { self.is_vote_durable() } else { self.is_term_durable() }
        };
        let next = self.outbox.messages.iter().position(may_send)?;
        self.outbox.messages.remove(next).map(|queued| (queued.to, queued.message))
    }

    pub(crate) fn reject(&mut self, token: Token, reason: Reject) {
        self.outbox.emit(Output::Rejected { token, reason });
    }

    /// Says what became of what was asked of the node itself. Zero is nobody: it did so of its own accord.
    pub(crate) fn respond(&mut self, token: Token, outcome: Result<(), Reject>) {
        match outcome {
            _ if token == Token::ZERO => {}
            Ok(()) => self.outbox.emit(Output::Done { token }),
            Err(reason) => self.reject(token, reason),
        }
    }
}
