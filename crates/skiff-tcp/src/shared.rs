//! The state that all connections of a transport share.

use std::sync::{Arc, OnceLock};

use tokio::{runtime::Handle, sync::Semaphore};
use tokio_util::sync::CancellationToken;

use crate::{
    complaints::Complaints,
    counters::Tally,
    memory::Pool,
    registry::Registry,
    settings::{Settings, clients_max, sockets_max},
    tls::Endpoint,
};

#[derive(Debug)]
pub(crate) struct Shared {
    pub(crate) settings: Arc<Settings>,
    /// The runtime that was set, or else the one that was current in `open`.
    runtime: OnceLock<Handle>,
    /// The runtime that was current in `build`.
    fallback: Handle,
    pub(crate) tally: Arc<Tally>,
    pub(crate) complaints: Complaints,
    pub(crate) connections: Registry,
    pub(crate) tls: Option<Endpoint>,
    pub(crate) stop: CancellationToken,
    /// The client quota.
    pub(crate) clients: Arc<Semaphore>,
    /// The memory for the frames of nodes, and for those of all other senders.
    pub(crate) node_frames: Pool,
    pub(crate) client_frames: Pool,
    /// The node's name, for the log.
    node: OnceLock<String>,
}

impl Shared {
    pub(crate) fn new(settings: Settings, runtime: Option<Handle>, fallback: Handle) -> Self {
        Self {
            runtime: runtime.map(OnceLock::from).unwrap_or_default(),
            fallback,
            tally: Arc::default(),
            complaints: Complaints::default(),
            connections: Registry::default(),
            tls: settings.tls.clone().map(|tls| Endpoint::new(tls, sockets_max(&settings))),
            stop: CancellationToken::new(),
            clients: Arc::new(Semaphore::new(clients_max(&settings))),
            node_frames: Pool::new(settings.idle_timeout),
            client_frames: Pool::new(settings.idle_timeout),
            node: OnceLock::new(),
            settings: Arc::new(settings),
        }
    }

    /// Records the node that opens the transport, and its runtime. Only the first call counts.
    pub(crate) fn set_node(&self, name: String) {
        self.node.get_or_init(|| name);
        if let Ok(current) = Handle::try_current() {
            self.runtime.get_or_init(|| current);
        }
    }

    pub(crate) fn runtime(&self) -> &Handle {
        self.runtime.get().unwrap_or(&self.fallback)
    }

    /// Whether a node has opened the transport. Otherwise it is a client's.
    pub(crate) fn is_node(&self) -> bool {
        self.node.get().is_some()
    }

    /// The name of the node; empty if it has none.
    pub(crate) fn node(&self) -> &str {
        self.node.get().map_or("", String::as_str)
    }
}
