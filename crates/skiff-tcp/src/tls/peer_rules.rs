//! etcd's further restrictions on certificates that name hosts.
//!
//! A CA that is shared with applications issues many certificates that `hosts` would take for a
//! peer's. etcd narrows them down in two ways, and these rules do the same:
//!
//! - The certificate must have one of a list of common names, or be valid for one of a list of hosts.
//! - An accepted connection must come from an address that its certificate names, directly or through
//!   DNS.
//!
//! For example, an application on `10.0.0.9` has a certificate for `app.example`. The second rule
//! refuses a stolen copy on any other machine. Only the first rule refuses the application itself.

use std::net::{IpAddr, ToSocketAddrs};

use rustls::pki_types::{CertificateDer, ServerName};
use tokio::task::JoinSet;
use webpki::EndEntityCert;

use super::{common_name, hosts::named_by, reverse_lookup};

/// The restrictions on the remote side's certificate. The default has none. Internal: it is not part
/// of the API.
#[doc(hidden)]
#[derive(Clone, Debug, Default)]
pub struct PeerRules {
    /// Unless this is empty, the certificate must have one of these common names.
    pub common_names: Vec<String>,
    /// Unless this is empty, the certificate must be valid for one of these hosts.
    pub hostnames: Vec<String>,
    /// Whether the certificate must name the source address of an accepted connection.
    pub checks_source: bool,
}

// The errors complete the sentence "the certificate ...".
impl PeerRules {
    pub(super) fn check_names(&self, leaf: &CertificateDer<'_>) -> Result<(), String> {
        let name = common_name(leaf).unwrap_or_default();
        if !self.common_names.is_empty() && !self.common_names.contains(&name) {
            return Err(format!(
                "has the common name {name:?}, and only {} may use the peer port; use a member's \
                 certificate",
                self.common_names.join(", ")
            ));
        }
        let is_allowed = |host: &String| is_valid_for(leaf, host);
        if !self.hostnames.is_empty() && !self.hostnames.iter().any(is_allowed) {
            return Err(format!(
                "is not valid for {}, which the peer port requires; use a member's certificate",
                self.hostnames.join(" or ")
            ));
        }
        Ok(())
    }

    pub(super) async fn check_source(
        &self,
        leaf: &CertificateDer<'_>,
        source: IpAddr,
    ) -> Result<(), String> {
        // A listener on `[::]` sees an IPv4 address in its mapped form.
        let source = source.to_canonical();
        if !self.checks_source {
            return Ok(());
        }
        let hosts = named_by(leaf);
        if is_among(source, &hosts).await {
            return Ok(());
        }
        Err(format!(
            "does not name the source address {source}, only {}; connect from one of those hosts. \
             Behind NAT, start the members with --peer-skip-client-san-verification",
            hosts.join(", ")
        ))
    }
}

fn is_valid_for(leaf: &CertificateDer<'_>, host: &str) -> bool {
    let Ok(name) = ServerName::try_from(host) else {
        // As in etcd, a pattern such as `*.etcd.example` matches only itself.
        return named_by(leaf).iter().any(|named| named.eq_ignore_ascii_case(host));
    };
    EndEntityCert::try_from(leaf)
        .is_ok_and(|leaf| leaf.verify_is_valid_for_subject_name(&name).is_ok())
}

/// Whether one of `hosts` is `source`, resolves to it, or matches a name from its reverse lookup.
async fn is_among(source: IpAddr, hosts: &[String]) -> bool {
    if hosts.iter().any(|host| host.parse() == Ok(source)) {
        return true;
    }
    let mut names = hosts.to_vec();
    names.retain(|host| host.parse::<IpAddr>().is_err());
    if names.is_empty() {
        return false;
    }
    // All lookups run at once, because a reverse zone that does not answer would otherwise use up
    // the time for the handshake.
    let mut lookups = JoinSet::new();
    for names_of in reverse_lookup::SOURCES {
        let patterns = names.clone();
        lookups.spawn_blocking(move || {
            let is_named = |found: &String| patterns.iter().any(|pattern| matches(pattern, found));
            names_of(source).iter().any(is_named)
        });
    }
    lookups.spawn_blocking(move || names.iter().any(|name| resolves_to(name, source)));
    while let Some(result) = lookups.join_next().await {
        if result.is_ok_and(|is_found| is_found) {
            return true;
        }
    }
    false
}

/// Whether the result of a reverse lookup fits a certificate's name. etcd lets a wildcard stand for
/// several labels here.
fn matches(pattern: &str, found: &str) -> bool {
    let found = found.strip_suffix('.').unwrap_or(found);
    match pattern.strip_prefix('*') {
        Some(suffix) => found.ends_with(suffix),
        None => found == pattern,
    }
}

fn resolves_to(name: &str, source: IpAddr) -> bool {
    // A zone with a wildcard record would resolve the pattern itself.
    if name.starts_with('*') {
        return false;
    }
    (name, 0).to_socket_addrs().is_ok_and(|mut found| found.any(|one| one.ip() == source))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_reverse_lookup_matches_a_name_or_the_domain_of_a_wildcard() {
        assert!(matches("a.etcd.test", "a.etcd.test."));
        assert!(matches("*.etcd.test", "a.b.etcd.test"));
        assert!(!matches("*.etcd.test", "etcd.test"));
        assert!(!matches("*.etcd.test", "not-etcd.test"));
        assert!(!matches("etcd.test", "a.etcd.test"));
    }
}
