//! Resolves and binds the listen addresses.
//!
//! A listener is given either as an address or as a URL. All plain addresses share one scheme,
//! which follows the TLS options and changes at the end of a migration to TLS. A URL has its own
//! scheme, and is bound as etcd would bind it, so that the same clients reach it: a host name means
//! its IPv4 address if it has one, and either wildcard means both IPv4 and IPv6.
//! A repeated URL counts once.
//!
//! For example, `https://0.0.0.0:2379,http://localhost:2378` serves TLS on every address of both
//! families, and plaintext on 127.0.0.1.

use std::{
    io,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
};

use skiff::tcp::bind::{self, Families};
use tokio::net::{TcpListener, lookup_host};

use super::tls::Security;
use crate::{Config, ConfigError, Endpoint, LOG_TARGET, Scheme};

/// An endpoint with its IP address.
pub(super) struct Resolved {
    endpoint: Endpoint,
    address: SocketAddr,
    families: Families,
}

#[derive(Debug)]
pub(super) struct Listener {
    pub(super) socket: TcpListener,
    pub(super) endpoint: Endpoint,
    /// The resolved address, with the port that the system has chosen in place of 0.
    pub(super) address: SocketAddr,
}

/// Resolves the endpoints in order, and loads the TLS files. Fails if an address outside loopback
/// would be served without TLS or `insecure`.
pub(super) async fn resolve(config: &Config) -> Result<(Vec<Resolved>, Security), ConfigError> {
    let mut resolved: Vec<Resolved> = Vec::new();
    let mut exposed = None;
    for endpoint in config.all_endpoints() {
        let address = look_up(&endpoint).await.map_err(|error| cannot_listen(&endpoint, error))?;
        match resolved.iter().find(|earlier| earlier.address == address && address.port() != 0) {
            // etcd accepts a repeated URL, which results if a template adds 127.0.0.1 to the
            // host's own address.
            Some(earlier) if endpoint.scheme.is_some() && earlier.endpoint == endpoint => continue,
            Some(_) => {
                return Err(ConfigError::invalid(format_args!(
                    "the etcd address {address} is listed twice; list it once, or give each \
                     scheme its own port"
                )));
            }
            None => {}
        }
        if !address.ip().is_loopback() && !config.insecure {
            let address = endpoint.address.clone();
            match endpoint.scheme {
                Some(Scheme::Http) => return Err(ConfigError::ExposedUrl { address }),
                Some(Scheme::Https) => {}
                None => exposed = exposed.or(Some(address)),
            }
        }
        resolved.push(Resolved { endpoint, address, families: Families::Both });
    }
    leave_listed_ipv4_ports(&mut resolved);
    Ok((resolved, Security::load(config, exposed.as_ref())?))
}

/// Lets a list have both `0.0.0.0:2379` and `[::]:2379`, which would otherwise compete for IPv4.
fn leave_listed_ipv4_ports(resolved: &mut [Resolved]) {
    let ipv4 = resolved.iter().map(|it| it.address).filter(SocketAddr::is_ipv4);
    let ports: Vec<u16> = ipv4.map(|address| address.port()).filter(|port| *port != 0).collect();
    for item in resolved {
        if ports.contains(&item.address.port()) {
            item.families = Families::Ipv6Only;
        }
    }
}

async fn look_up(endpoint: &Endpoint) -> io::Result<SocketAddr> {
    let found = lookup_host(endpoint.address.as_str()).await?;
    choose(found, endpoint.scheme).ok_or_else(|| io::Error::other("the host name has no address"))
}

/// Many systems list `::1` first for `localhost`, but etcd's clients expect 127.0.0.1.
fn choose(
    mut found: impl Iterator<Item = SocketAddr>,
    scheme: Option<Scheme>,
) -> Option<SocketAddr> {
    if scheme.is_some() { found.min_by_key(SocketAddr::is_ipv6) } else { found.next() }
}

fn cannot_listen(endpoint: &Endpoint, source: io::Error) -> ConfigError {
    ConfigError::Listen { address: endpoint.address.clone(), source }
}

impl Resolved {
    pub(super) fn bind(self) -> Result<Listener, ConfigError> {
        let Self { endpoint, mut address, families } = self;
        let bound = if endpoint.scheme.is_some() && address.ip().is_unspecified() {
            bind_both_families(address.port())
        } else {
            bind::listen(address, families)
        };
        let failed = |error| cannot_listen(&endpoint, error);
        let socket = bound.map_err(failed)?;
        address.set_port(socket.local_addr().map_err(failed)?.port());
        Ok(Listener { socket, endpoint, address })
    }
}

/// Listens on all addresses. A system that has no socket for both families gets only IPv4.
fn bind_both_families(port: u16) -> io::Result<TcpListener> {
    let address = if bind::is_dual_stack() {
        SocketAddr::from((Ipv6Addr::UNSPECIFIED, port))
    } else {
        SocketAddr::from((Ipv4Addr::UNSPECIFIED, port))
    };
    bind::listen(address, Families::Both)
}

impl Listener {
    /// The scheme for clients to use, where `shared` is that of the plain addresses.
    pub(super) fn scheme(&self, shared: Scheme) -> Scheme {
        self.endpoint.scheme.unwrap_or(shared)
    }

    pub(super) fn url(&self, shared: Scheme) -> String {
        format!("{}://{}", self.scheme(shared), self.address)
    }

    /// Warns if the TLS options protect this listener otherwise than an operator may assume.
    pub(super) fn warn_if_open(&self, security: &Security) {
        let address = self.address;
        if self.endpoint.scheme == Some(Scheme::Http) {
            if security.has_certificate() {
                tracing::warn!(target: LOG_TARGET, %address,
                    "an http:// listener bypasses TLS, so its etcd clients need no certificate; use https:// unless that is intended");
            }
        } else if security.needs_login() && !address.ip().is_loopback() {
            tracing::warn!(target: LOG_TARGET, %address,
                "etcd clients on other hosts are served only while authentication is enabled; to serve them without it, set `--trusted-ca-file` or `--etcd-anonymous`");
        } else if security.identifies_no_client() && !address.ip().is_loopback() {
            tracing::warn!(target: LOG_TARGET, %address,
                "etcd clients need no certificate, so anyone who connects has full access unless authentication is enabled; set `--trusted-ca-file`, or run `etcdctl auth enable`");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_url_prefers_ipv4() {
        let found = ["[::1]:1", "127.0.0.1:1", "127.0.0.2:1"].map(|text| text.parse().unwrap());
        assert_eq!(choose(found.into_iter(), None), Some(found[0]));
        assert_eq!(choose(found.into_iter(), Some(Scheme::Http)), Some(found[1]));
        assert_eq!(choose(found.into_iter().take(1), Some(Scheme::Http)), Some(found[0]));
    }
}
