//! The address and the scheme of a listener.

use std::fmt;

use skiff::Address;

/// The scheme of a URL. Internal: it is not part of the API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scheme {
    /// Plaintext.
    Http,
    /// TLS.
    Https,
}

impl Scheme {
    /// Parses `http` or `https`, in either case.
    #[must_use]
    pub fn from_name(name: &str) -> Option<Self> {
        [Self::Http, Self::Https].into_iter().find(|one| one.name().eq_ignore_ascii_case(name))
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::Http => "http",
            Self::Https => "https",
        }
    }
}

impl fmt::Display for Scheme {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An address or a URL to listen on. Internal: it is not part of the API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The only scheme that the listener accepts. With `None`, the TLS options decide.
    pub scheme: Option<Scheme>,
    /// The host and the port.
    pub address: Address,
}
