//! Released API that has a successor.

use crate::builder::TcpBuilder;

/// How connections are secured if [`TcpBuilder`] has no TLS credentials. Superseded by
/// `TcpBuilder::tls`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Security {
    /// No encryption or authentication. Anyone on the network path can read and modify messages.
    #[default]
    Plain,
}

impl TcpBuilder {
    /// Has no effect: connections are [`Security::Plain`] unless the builder has TLS credentials.
    /// Use `tls` instead.
    pub const fn security(self, security: Security) -> Self {
        let Security::Plain = security;
        self
    }
}
