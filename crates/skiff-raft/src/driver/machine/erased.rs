//! Erases the state machine's type, so that the node's tasks are compiled once in this crate and
//! not once per state machine type in each application.

use std::{any::Any, sync::Arc, vec};

use bytes::Bytes;
use skiff_replica::{
    Answer, Applier, Apply, ApplyError, Encoded, ErasedApplier, Index, MachineError, Outcome,
    Refused, Settings, Snapshots, StartedQuery, Token, core::Config,
};
use tokio::sync::RwLock;

use crate::driver::{reply::CommandReply, wakeups::Wakeup};

/// The state machine, shared by the task that applies entries and by readers.
pub(crate) type SharedMachine = Arc<RwLock<dyn Machine>>;

/// Starts to answer an encoded query from a remote client.
pub(crate) type QueryFn = fn(&dyn Machine, &Bytes) -> Result<StartedQuery, Refused>;

/// Whether an encoded command may take long to apply.
pub(crate) type OffloadFn = Box<dyn Fn(&Bytes) -> bool + Send + Sync>;

/// The typed functions that a builder adds to a state machine.
#[derive(Default)]
pub(crate) struct Hooks {
    pub(crate) query: Option<QueryFn>,
    pub(crate) offload: Option<OffloadFn>,
}

/// The job that [`Snapshots::scrub`] returns.
pub(crate) type Scrub = Box<dyn FnOnce() -> Result<(), MachineError> + Send>;

/// The properties of a state machine type, known before the state machine is opened.
#[derive(Clone, Copy)]
pub(crate) struct MachineType {
    pub(crate) own_thread: bool,
    pub(crate) is_durable: bool,
    pub(crate) emits: bool,
    pub(crate) client_commands: bool,
    /// [`Settings::new`] for this type.
    pub(crate) settings: fn(Config, u64, u128) -> Settings,
}

impl MachineType {
    pub(crate) fn of<M: Snapshots>() -> Self {
        Self {
            own_thread: M::OWN_THREAD,
            is_durable: M::KEEPS_MARKS,
            emits: M::EMITS,
            client_commands: M::CLIENT_COMMANDS,
            settings: Settings::new::<M>,
        }
    }
}

/// The methods of [`Applier`], for any state machine.
pub(crate) trait Machine: ErasedApplier {
    fn apply(&mut self, apply: &Apply) -> Applied;
    fn scrub(&self) -> Option<Scrub>;
}

impl dyn Machine {
    /// Recovers the type. `M` must be the type parameter of the node's builder.
    pub(crate) fn typed<M: Snapshots>(&self) -> &Applier<M> {
        (self as &dyn Any).downcast_ref().expect("a `Builder<M>` only opens machines of type `M`")
    }
}

impl<M: Snapshots> Machine for Applier<M> {
    fn apply(&mut self, apply: &Apply) -> Applied {
        let mut responses = Vec::with_capacity(apply.tokens.len());
        let result = self.apply(apply, &mut responses);
        let responses =
            (!responses.is_empty()).then(|| Box::new(ResponsesOf::<M>(responses.into_iter())) as _);
        Applied { result, responses, answers: self.take_answers() }
    }

    fn scrub(&self) -> Option<Scrub> {
        self.machine().scrub()
    }
}

/// The results of one batch.
pub(crate) struct Applied {
    pub(crate) result: Result<Index, ApplyError>,
    /// Responses to commands outside sessions; `None` if no caller waits for one.
    pub(crate) responses: Option<Box<dyn Responses>>,
    /// Results of session entries.
    pub(crate) answers: Vec<Answer>,
}

/// The responses of one batch, in log order.
pub(crate) trait Responses: Send {
    /// Whether the next response belongs to the request with this token.
    fn is_next(&self, token: Token) -> bool;
    /// Takes the next response and encodes it for a remote caller.
    fn encode_next(&mut self) -> Result<Bytes, Refused>;
    /// Takes the next response and moves it to a local caller, if one still waits.
    fn send_next(&mut self, reply: Option<CommandReply>, index: Index) -> Wakeup;
}

struct ResponsesOf<M: Snapshots>(vec::IntoIter<(Token, M::Response)>);

impl<M: Snapshots> Responses for ResponsesOf<M> {
    fn is_next(&self, token: Token) -> bool {
        self.0.as_slice().first().is_some_and(|(next, _)| *next == token)
    }

    fn encode_next(&mut self) -> Result<Bytes, Refused> {
        let (_, response) = self.0.next().ok_or(Refused::ResponseLost)?;
        response.encode_as_response(M::VERIFY_RESPONSES).map_err(|error| Refused::Undecodable {
            reason: error.reason,
            outcome: Outcome::AppliedResponseLost,
        })
    }

    fn send_next(&mut self, reply: Option<CommandReply>, index: Index) -> Wakeup {
        match (self.0.next(), reply) {
            (Some((_, response)), Some(reply)) => reply.send_local(response, index),
            _ => Wakeup(None),
        }
    }
}
