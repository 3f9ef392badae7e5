//! Lets a language binding examine each request of a client before the replica receives it.
//!
//! The replica calls [`required_version`](crate::StateMachine::required_version) on the driver's
//! task. A binding cannot call its program there, because heartbeats would wait for that program.
//! Its *screen* therefore receives the request ahead of the mailbox, and may keep it for a while.
//! A held request still counts against the [intake](super::intake), which bounds its memory.
//!
//! Requests that other members forward are not screened, because their order must not change. Each
//! member is responsible for the requests of its own clients.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use skiff_replica::{
    Refused,
    transport::{Answer, Ask, Body},
};

use super::ClientMessage;
use crate::driver::mailbox::{Mailbox, Message};

/// Runs on the transport's task, so it must not block.
pub(crate) type Screen = Arc<dyn Fn(HeldRequest) + Send + Sync>;

/// A client's request that awaits a screen's decision. Dropping it leaves the client without an
/// answer.
pub struct HeldRequest {
    /// The ID of the request in `message`.
    id: u64,
    message: Box<ClientMessage>,
    mailbox: Mailbox,
}

impl fmt::Debug for HeldRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HeldRequest").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Gives a client's request to the screen, and any other message to the driver.
pub(super) fn deliver(message: Message, screen: &Screen, mailbox: &Mailbox) {
    let Message::FromClient(message) = message else { return mailbox.put(message) };
    let Body::Request(request) = &message.envelope.body else {
        return mailbox.put(Message::FromClient(message));
    };
    screen(HeldRequest { id: request.id, message, mailbox: mailbox.clone() });
}

impl HeldRequest {
    /// The operation, without an [`Ask::Forward`] around it. The screen may change it.
    pub fn operation(&mut self) -> &mut Ask {
        let Body::Request(request) = &mut self.message.envelope.body else {
            unreachable!("`deliver` holds only requests");
        };
        match &mut request.ask {
            Ask::Forward(inner) => inner,
            ask => ask,
        }
    }

    /// Passes the request on to the replica.
    pub fn admit(self) {
        self.mailbox.put(Message::FromClient(self.message));
    }

    /// Answers the client. The replica never sees the request.
    pub fn answer(self, result: Result<Bytes, Refused>) {
        let answer = Box::new(Answer { id: self.id, result: result.map_err(Into::into) });
        self.mailbox.put(Message::Screened(self.message, answer));
    }
}
