//! etcd's URLs, which are a scheme and an address.

use std::fmt;

use skiff::Address;

use super::value::{Value, quoted};
use crate::error::Failure;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Url {
    pub(super) is_https: bool,
    pub(super) address: Address,
}

impl Url {
    /// Parses `text`, which is a part of `value`.
    pub(super) fn parse(text: &str, value: &Value) -> Result<Self, Failure> {
        let invalid =
            |reason: &str| value.error(format_args!("cannot use {}: {reason}", quoted(text)));
        let malformed = || invalid("expected http://HOST:PORT or https://HOST:PORT");
        let (scheme, rest) = text.split_once(':').ok_or_else(malformed)?;
        let is_https = match scheme.to_ascii_lowercase().as_str() {
            "http" => false,
            "https" => true,
            "unix" | "unixs" => {
                return Err(invalid("Skiff has no Unix sockets; use a port on 127.0.0.1"));
            }
            _ => return Err(malformed()),
        };
        let address = rest.strip_prefix("//").ok_or_else(malformed)?;
        let address = Address::listen(address.trim_end_matches('/')).map_err(|_| malformed())?;
        Ok(Self { is_https, address })
    }

    pub(super) fn list(value: &Value) -> Result<Vec<Self>, Failure> {
        value.items().map(|text| Self::parse(text, value)).collect()
    }

    pub(super) const fn scheme(&self) -> &'static str {
        if self.is_https { "https" } else { "http" }
    }

    pub(super) fn is_loopback(&self) -> bool {
        self.is_localhost() || self.address.ip().is_some_and(|ip| ip.is_loopback())
    }

    pub(super) fn is_wildcard(&self) -> bool {
        self.address.ip().is_some_and(|ip| ip.is_unspecified())
    }

    /// The address to listen on. For `localhost`, Go prefers IPv4, where the resolver may not.
    pub(super) fn to_bind(&self) -> String {
        if self.is_localhost() { self.on_loopback() } else { self.address.to_string() }
    }

    /// As [`to_bind`](Self::to_bind), for an option that takes a plain address. Go listens on both
    /// families for `0.0.0.0`, which `skiff serve` does only for the URLs of `--etcd`.
    pub(super) fn to_bind_plain(&self, is_dual_stack: bool) -> String {
        if self.is_wildcard() && is_dual_stack {
            format!("[::]:{}", self.address.port())
        } else {
            self.to_bind()
        }
    }

    /// The address to connect to. Go takes a wildcard for the local host.
    pub(super) fn to_dial(&self) -> String {
        if self.is_wildcard() { self.on_loopback() } else { self.address.to_string() }
    }

    fn is_localhost(&self) -> bool {
        self.address.host().eq_ignore_ascii_case("localhost")
    }

    fn on_loopback(&self) -> String {
        format!("127.0.0.1:{}", self.address.port())
    }
}

impl fmt::Display for Url {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme(), self.address)
    }
}
