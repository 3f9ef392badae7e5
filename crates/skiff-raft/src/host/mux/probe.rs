//! A client's handshake with a host itself, on the trunk that its groups use anyway.

use std::sync::Arc;

use skiff_replica::transport::{Hello, Standing};

use super::trunk::{HostReply, Trunk};
use crate::threads::lock;

/// Keeps the trunk to a host open, and fetches that host's hello.
pub(crate) struct HostProbe(Arc<Trunk>);

impl HostProbe {
    pub(super) fn new(trunk: Arc<Trunk>, cluster: &str) -> Self {
        let cluster = cluster.to_owned();
        let hello = Hello { cluster, standing: Standing::Client, ..Hello::default() };
        trunk.own_hello.get_or_init(|| hello);
        trunk.send_hello();
        Self(trunk)
    }

    /// Returns the hello that has arrived since the last call, and requests another.
    pub(crate) fn poll(&self) -> Option<HostReply> {
        let hello = lock(&self.0.host_hello).take();
        self.0.send_hello();
        hello
    }
}
