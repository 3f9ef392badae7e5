//! The transport's counters.

use std::sync::atomic::{AtomicU64, Ordering};

macro_rules! counters {
    ($($(#[$doc:meta])* $name:ident),* $(,)?) => {
        /// Cumulative counters of a [`TcpTransport`](crate::TcpTransport).
        #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
        #[non_exhaustive]
        pub struct TcpCounters {
            $($(#[$doc])* pub $name: u64,)*
        }

        /// The live values.
        #[derive(Debug, Default)]
        pub(crate) struct Tally {
            $(pub(crate) $name: AtomicU64,)*
        }

        impl TcpCounters {
            /// The name and value of each counter.
            pub(crate) fn named(&self) -> Vec<(&'static str, u64)> {
                vec![$((stringify!($name), self.$name),)*]
            }
        }

        impl Tally {
            pub(crate) fn read(&self) -> TcpCounters {
                TcpCounters { $($name: self.$name.load(Ordering::Relaxed),)* }
            }
        }
    };
}

counters! {
    /// Incoming connections established.
    accepted,
    /// Outgoing connections established.
    dialled,
    /// Sockets refused because a connection limit was reached.
    refused_over_limit,
    /// Sockets refused because the handshake was corrupt or not Skiff's.
    refused_garbage,
    /// Connections refused, by either side, for lack of a common protocol version.
    refused_version,
    /// Connection attempts that timed out.
    connect_timeouts,
    /// Sockets closed because the handshake timed out.
    handshake_timeouts,
    /// Connections closed because of a corrupt, oversized or undecodable frame.
    bad_frames,
    /// Envelopes dropped because this version does not know their type.
    unknown_envelopes,
    /// Connections closed because nothing was received within the idle timeout.
    silent,
    /// Connections closed because the peer read no pending data within the idle timeout, or sent a
    /// large frame too slowly while others waited for memory, or one that found no memory in time.
    stalled,
    /// Sockets refused and connections closed, by either side, because of a certificate, a role or
    /// the TLS mode.
    refused_tls,
    /// Requests denied because the certificate's role does not allow them.
    denied,
    /// Outgoing connections that moved to new sockets after a change of TLS credentials.
    renewed,
    /// Bytes written to sockets, before any encryption.
    sent_bytes,
    /// Bytes read from sockets.
    received_bytes,
}

/// Increments a counter.
pub(crate) fn count(counter: &AtomicU64) {
    counter.fetch_add(1, Ordering::Relaxed);
}

/// Adds the size of a read or a write to a counter.
pub(crate) fn count_bytes(counter: &AtomicU64, bytes: usize) {
    counter.fetch_add(bytes as u64, Ordering::Relaxed);
}
