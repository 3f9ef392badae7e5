//! A node that is put together and not started.

use std::fmt;

use skiff_replica::{Encoded, Event, Policy, Snapshots, State};
use tokio::sync::broadcast;

use crate::{
    builder::Builder,
    error::StartError,
    events::{BACKLOG, Events},
    node::Node,
    options::Options,
    startup::Startup,
};

/// A node that is put together and not started (the original's state `idle`). Whatever is
/// subscribed to here hears the node's story from its first word.
pub struct Idle<M: Snapshots> {
    builder: Builder<M>,
    events: broadcast::Sender<Event>,
    joined: Vec<String>,
}

impl<M: Snapshots> fmt::Debug for Idle<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Idle").field("builder", &self.builder).finish_non_exhaustive()
    }
}

impl<M: Snapshots> Idle<M> {
    pub(crate) fn new(builder: Builder<M>) -> Self {
        Self { builder, events: broadcast::channel(BACKLOG).0, joined: Vec::new() }
    }

    /// The settings.
    pub const fn options(&self) -> &Options {
        &self.builder.options
    }

    /// The state: idle.
    #[must_use]
    pub const fn state(&self) -> State {
        State::Idle
    }

    /// Everything the node will tell from now on.
    #[must_use]
    pub fn events(&self) -> Events {
        Events::new(self.events.subscribe())
    }

    /// Names a peer to form a cluster with, as [`Node::join`] does.
    pub fn join(&mut self, peer: impl Into<String>) -> &mut Self {
        self.joined.push(peer.into());
        self
    }

    /// Opens the data, begins to listen, and sets the node going. Returns as soon as it runs;
    /// whether it is a member of a cluster is another matter: [`Node::ready`].
    ///
    /// # Errors
    ///
    /// If the data cannot be opened or is somebody else's, if the address cannot be listened on, or
    /// outside of a tokio runtime.
    pub async fn start(self) -> Result<Node<M>, StartError> {
        self.into_startup().start().await.map(Node::new)
    }

    pub(crate) fn into_startup(self) -> Startup {
        let Self { builder, events, joined } = self;
        let Builder { options, machine, transport, persistence, query, .. } = builder;
        let mut policy = Policy::new::<M>();
        policy.local_commands_checked = M::Command::ENCODE_CHECKS;
        Startup {
            options,
            machine,
            transport,
            persistence,
            query,
            events,
            joined,
            policy,
            is_init: false,
        }
    }
}
