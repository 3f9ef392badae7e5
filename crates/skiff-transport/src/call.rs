//! Request/response connections, as in the 2014 `skiff` library: each call gets one reply.

use std::{fmt, sync::Arc};

use crate::{envelope::Envelope, transport::TransportError};

/// A request/response connection, as in the 2014 `skiff` library. Each call gets one reply.
pub trait CallConnection: Send + Sync {
    /// Sends `call` to the peer and passes the result to `reply`, once. Must not block.
    fn invoke(&self, call: Call, reply: Reply);

    /// Registers `to` as the handler for the peer's calls. Called once.
    fn listen(&self, to: Calls);

    /// Closes the connection permanently. Idempotent.
    fn close(&self);
}

/// A request on a [`CallConnection`].
#[derive(Clone, Debug, PartialEq)]
pub struct Call {
    /// The message to deliver.
    pub envelope: Envelope,
}

/// The result of a [`Call`]: the peer's response, `None` for a bare acknowledgement, or an error.
pub type CallReply = Result<Option<Envelope>, TransportError>;

/// A callback that receives the result of one call.
pub struct Reply(Box<dyn FnOnce(CallReply) + Send>);

impl Reply {
    /// Creates a callback that passes the result to `handler`.
    pub fn new(handler: impl FnOnce(CallReply) + Send + 'static) -> Self {
        Self(Box::new(handler))
    }

    /// Delivers the result.
    #[doc(alias = "send")]
    pub fn tell(self, reply: CallReply) {
        (self.0)(reply);
    }
}

impl fmt::Debug for Reply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Reply")
    }
}

/// A handler for incoming calls. Cheap to clone.
#[derive(Clone)]
pub struct Calls(Arc<dyn Fn(Call, Reply) + Send + Sync>);

impl Calls {
    /// Creates a handler that runs `handler` for each call. `handler` must not block.
    pub fn new(handler: impl Fn(Call, Reply) + Send + Sync + 'static) -> Self {
        Self(Arc::new(handler))
    }

    /// Delivers an incoming call, with the callback for its result.
    #[doc(alias = "deliver")]
    pub fn tell(&self, call: Call, reply: Reply) {
        (self.0)(call, reply);
    }
}

impl fmt::Debug for Calls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Calls")
    }
}
