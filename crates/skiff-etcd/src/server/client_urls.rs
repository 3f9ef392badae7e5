//! The URLs of this node in the member list.

use hyper::Uri;
use skiff::Address;

use super::listeners::Listener;
use crate::{ConfigError, Endpoint, Scheme};

/// The URLs that the operator has chosen, if any.
#[derive(Debug)]
pub(super) struct Advertised(Vec<Endpoint>);

impl Advertised {
    /// Parses [`Config::advertise`](crate::Config::advertise). An error suggests `scheme`.
    pub(super) fn parse(urls: &[String], scheme: Scheme) -> Result<Self, ConfigError> {
        let mut endpoints = Vec::new();
        for text in urls.iter().map(|text| text.trim()).filter(|text| !text.is_empty()) {
            let Some(endpoint) = parse_url(text) else {
                return Err(ConfigError::invalid(format_args!(
                    "cannot advertise {text:?} to etcd clients; expected a URL with a host and a \
                     port that clients can reach, such as {scheme}://a.example.com:2379"
                )));
            };
            endpoints.push(endpoint);
        }
        Ok(Self(endpoints))
    }

    /// The advertised URLs, or else the URL of one listener. `shared` is the scheme of listeners
    /// without their own, and `peer` is the node's peer address.
    pub(super) fn urls(
        &self,
        listeners: &[Listener],
        shared: Scheme,
        peer: Option<&Address>,
    ) -> Vec<String> {
        if self.0.is_empty() {
            // The first address that other hosts can reach.
            let first = listeners.iter().min_by_key(|one| one.address.ip().is_loopback());
            return first.map(|one| default_url(one, shared, peer)).into_iter().collect();
        }
        let url = |Endpoint { scheme, address }: &Endpoint| {
            let scheme = scheme.or_else(|| closest(listeners, address)?.endpoint.scheme);
            format!("{}://{address}", scheme.unwrap_or(shared))
        };
        self.0.iter().map(url).collect()
    }
}

fn parse_url(text: &str) -> Option<Endpoint> {
    let uri: Uri = text.parse().ok()?;
    let scheme = match uri.scheme_str() {
        Some(name) => Some(Scheme::from_name(name)?),
        None => None,
    };
    let address = uri.authority()?.as_str().parse().ok()?;
    let is_plain = matches!(uri.path(), "" | "/") && uri.query().is_none();
    is_plain.then_some(Endpoint { scheme, address })
}

fn default_url(listener: &Listener, shared: Scheme, peer: Option<&Address>) -> String {
    // No client can dial a wildcard, so the host of the node's peer address replaces it.
    let host = if listener.address.ip().is_unspecified() {
        peer.map_or("localhost", Address::host)
    } else {
        listener.endpoint.address.host()
    };
    format!("{}://{host}:{}", listener.scheme(shared), listener.address.port())
}

/// The listener that an advertised address most likely leads to: one with that address, or else
/// with that port, and outside loopback if possible.
fn closest<'a>(listeners: &'a [Listener], advertised: &Address) -> Option<&'a Listener> {
    listeners.iter().min_by_key(|one| {
        let has_other_address = one.endpoint.address != *advertised;
        let has_other_port = one.address.port() != advertised.port();
        (has_other_address, has_other_port, one.address.ip().is_loopback())
    })
}
