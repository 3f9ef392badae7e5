//! A transport's settings, and the limits derived from them.
//!
//! Incoming connections may use three quarters of the process's file descriptors, and each counts
//! as three sockets. Clients get at most three quarters of those connections, so members can always
//! connect. For example, a limit of 1,024 descriptors allows 256 connections, of which 192 may be
//! clients.

use std::time::Duration;

use tokio::sync::Semaphore;

use crate::{platform, preamble::LaneKind, tls::Tls};

#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) max_frame: usize,
    pub(crate) queue: usize,
    pub(crate) connections: usize,
    pub(crate) connections_per_address: usize,
    pub(crate) handshake_timeout: Duration,
    pub(crate) connect_timeout: Duration,
    pub(crate) idle_timeout: Duration,
    /// The initial delay before reconnecting.
    pub(crate) first_backoff: Duration,
    /// The maximum delay before reconnecting.
    pub(crate) max_backoff: Duration,
    pub(crate) tls: Option<Tls>,
    pub(crate) client_commands: bool,
    pub(crate) insecure: bool,
    pub(crate) advertise: Option<String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_frame: 32 << 20,
            queue: 16 << 20,
            connections: 4096,
            connections_per_address: 1024,
            handshake_timeout: Duration::from_secs(3),
            connect_timeout: Duration::from_millis(700),
            idle_timeout: Duration::from_secs(2),
            first_backoff: Duration::from_millis(20),
            max_backoff: Duration::from_millis(250),
            tls: None,
            client_commands: true,
            insecure: false,
            advertise: None,
        }
    }
}

/// The limit of incoming connections. It leaves file descriptors for outgoing connections and for
/// the log, which refuses writes if it cannot create a file.
pub(crate) fn connections_max(settings: &Settings) -> usize {
    let files = platform::open_files_max();
    let files = files.map_or(usize::MAX, |files| usize::try_from(files).unwrap_or(usize::MAX));
    // Each takes a socket for each lane.
    settings.connections.min(files / 4 * 3 / LaneKind::ALL.len()).max(1)
}

/// The limit of client connections, which leaves some for the members.
pub(crate) fn clients_max(settings: &Settings) -> usize {
    let connections = connections_max(settings);
    (connections - connections / 4).min(Semaphore::MAX_PERMITS)
}

/// The limit of accepted sockets.
pub(crate) fn sockets_max(settings: &Settings) -> usize {
    connections_max(settings).saturating_mul(LaneKind::ALL.len())
}
