//! Hands the calls that have reached this leader to the application.

use std::{fmt, mem};

use bytes::Bytes;
use skiff_replica::{Input, Refused, Term, Token};
use tokio::sync::mpsc;

use super::{Driver, mailbox::Mailbox};

/// The replica's budget for requests bounds this queue.
pub(crate) type LeaderCallSender = mpsc::UnboundedSender<LeaderCall>;

/// A member's [call](crate::Node::call_leader) to the application on this leader. Dropping it refuses
/// the call as unsupported.
pub struct LeaderCall {
    /// A quorum has confirmed that this node was the leader of this term after the call was made.
    pub term: Term,
    /// The request, in the application's encoding.
    pub request: Bytes,
    response: Option<Bytes>,
    token: Token,
    mailbox: Mailbox,
}

impl LeaderCall {
    /// Sends the response to the caller.
    pub fn respond(mut self, response: Bytes) {
        self.response = Some(response);
    }
}

/// The replica counts a call against its budget until it has a result, so every call gets one.
impl Drop for LeaderCall {
    fn drop(&mut self) {
        let unserved = || Refused::Unsupported { what: "calls to this leader".to_owned() };
        let result = mem::take(&mut self.response).ok_or_else(unserved);
        self.mailbox.input(Input::Responded { token: self.token, result });
    }
}

impl fmt::Debug for LeaderCall {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("LeaderCall").field("term", &self.term).finish_non_exhaustive()
    }
}

impl Driver {
    pub(super) fn serve_leader_call(&self, token: Token, term: Term, request: Bytes) {
        let mailbox = self.mailbox.clone();
        let call = LeaderCall { term, request, response: None, token, mailbox };
        if let Some(application) = &self.leader_calls {
            let _unserved = application.send(call);
        }
    }
}
