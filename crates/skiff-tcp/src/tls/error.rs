//! Why credentials cannot be used.

use std::path::PathBuf;

use thiserror::Error;

/// Why TLS credentials cannot be loaded. Messages never contain key material.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {}: {reason}", path.display())]
    #[non_exhaustive]
    Read {
        /// The file or directory.
        path: PathBuf,
        /// The cause and the remedy.
        reason: String,
    },
    /// A part is malformed, does not fit the others, or is not valid now.
    #[error("cannot use {}: {reason}", path.display())]
    #[non_exhaustive]
    Invalid {
        /// The file. For credentials from memory, the name that it would have.
        path: PathBuf,
        /// The cause and the remedy.
        reason: String,
        /// Whether the certificate is outside its validity period, which a wrong clock can cause.
        depends_on_clock: bool,
    },
    /// A new certificate has another identity.
    #[error(
        "the new certificate is for {new}, not {old}; restore the holder's own certificate, or \
         restart with the new one"
    )]
    #[non_exhaustive]
    IdentityChanged {
        /// The identity in effect.
        old: String,
        /// The identity in the new certificate.
        new: String,
    },
    /// The credentials contradict the options of the node.
    #[error("cannot use the certificate {identity}: {reason}")]
    #[non_exhaustive]
    Mismatch {
        /// The identity in the certificate.
        identity: String,
        /// The contradiction and the remedy.
        reason: String,
    },
    /// [`replace`](super::Tls::replace) was called on credentials that come from a directory.
    #[error("the credentials come from {}; replace the files there instead", dir.display())]
    #[non_exhaustive]
    FromDirectory {
        /// The directory.
        dir: PathBuf,
    },
}

impl TlsError {
    pub(super) fn invalid(path: impl Into<PathBuf>, reason: impl ToString) -> Self {
        Self::Invalid { path: path.into(), reason: reason.to_string(), depends_on_clock: false }
    }
}

skiff_transport::debug_as_display!(TlsError);
