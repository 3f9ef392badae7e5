//! The channel that returns a command's response to its local caller, with the type erased.

use std::{
    any::Any,
    panic::catch_unwind,
    task::{Context, Poll},
};

use bytes::Bytes;
use skiff_replica::{CommandError, Encoded, Outcome};
use tokio::sync::oneshot;

pub(crate) type CommandReply = Box<dyn Reply>;

type Sender<R> = oneshot::Sender<Result<R, CommandError>>;

/// A one-shot sender of any response type.
pub(crate) trait Reply: Any + Send {
    fn is_closed(&self) -> bool;
    fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<()>;
    fn refuse(self: Box<Self>, error: CommandError);
    /// Decodes and sends the response of another node's state machine.
    fn send_encoded(self: Box<Self>, response: &Bytes);
}

impl dyn Reply {
    /// Sends the response of the local state machine.
    pub(crate) fn send<R: Encoded>(self: Box<Self>, response: R) {
        let sender = (self as Box<dyn Any>).downcast::<Sender<R>>();
        let sender = sender.expect("a `Node<M>` only waits for responses of `M`");
        let _gone = sender.send(Ok(response));
    }
}

impl<R: Encoded> Reply for Sender<R> {
    fn is_closed(&self) -> bool {
        self.is_closed()
    }

    fn poll_closed(&mut self, context: &mut Context<'_>) -> Poll<()> {
        self.poll_closed(context)
    }

    fn refuse(self: Box<Self>, error: CommandError) {
        let _gone = self.send(Err(error));
    }

    fn send_encoded(self: Box<Self>, response: &Bytes) {
        // Decoding runs the application's code on the node's task.
        let decoded = catch_unwind(|| R::decode(response).map_err(|error| error.reason));
        let decoded = decoded.unwrap_or_else(|_| Err("decoding the response panicked".to_owned()));
        let outcome = Outcome::AppliedResponseLost;
        let _gone =
            self.send(decoded.map_err(|reason| CommandError::Undecodable { reason, outcome }));
    }
}
