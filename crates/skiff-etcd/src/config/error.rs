//! The errors of a configuration.

use std::io;

use skiff::{Address, tls::TlsError};
use thiserror::Error;

/// Why a server cannot start.
#[derive(Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// An option is invalid, or contradicts another.
    #[error("{reason}")]
    #[non_exhaustive]
    Invalid {
        /// The problem and its remedy.
        reason: String,
    },
    /// Other hosts could connect without TLS.
    #[error(
        "cannot serve etcd clients at {address}: it is not a loopback address, and connections \
         are neither encrypted nor authenticated; use `--tls DIR`, or `--cert-file` and \
         `--key-file` with `--trusted-ca-file` or users; listen on 127.0.0.1; or accept the risk with `--insecure`"
    )]
    #[non_exhaustive]
    Exposed {
        /// The listen address.
        address: Address,
    },
    /// The address cannot be resolved or bound.
    #[error(
        "cannot serve etcd clients at {address}: {source}; choose a free port on an address of this host"
    )]
    #[non_exhaustive]
    Listen {
        /// The listen address.
        address: Address,
        /// The operating system's error.
        source: io::Error,
    },
    /// A certificate or key cannot be read.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// Other hosts could connect to an `http://` listener. Internal: it is not part of the API.
    #[doc(hidden)]
    #[error(
        "cannot serve etcd clients at http://{address}: it is not a loopback address, and \
         connections are neither encrypted nor authenticated; use https://, listen on 127.0.0.1, \
         or accept the risk with `--insecure`"
    )]
    #[non_exhaustive]
    ExposedUrl {
        /// The listen address.
        address: Address,
    },
    /// The operating system has refused a thread, or its file descriptors.
    #[error(
        "cannot start {count} threads for etcd clients: {source}; lower SKIFF_ETCD_THREADS, or \
         raise the limits on threads and open files"
    )]
    #[non_exhaustive]
    Threads {
        /// The configured number of threads.
        count: usize,
        /// The operating system's error.
        source: io::Error,
    },
}

impl ConfigError {
    pub(crate) fn invalid(reason: impl ToString) -> Self {
        Self::Invalid { reason: reason.to_string() }
    }
}

skiff::internal::debug_as_display!(ConfigError);
