//! Keeps a bootstrap from counting one node for two entries of the peer list.
//!
//! A bootstrap waits for every listed node, because the missing one may have the data of an
//! existing cluster. Outdated DNS can defeat that. Suppose that the list is `a:1,b:1,c:1`, that `c`
//! is down, and that its name leads to `a`. Every address answers, so `a` and `b` would create an
//! empty cluster of two.
//!
//! A connection to such an address is therefore rejected. The address stays unresolved, which
//! blocks the bootstrap, and the next connection looks the name up again.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::Bootstrap;
use crate::{
    context::Context,
    peers::{Dial, Peer},
};

/// Another entry of the peer list that stands for the new node that answered at `dialled`.
pub(crate) fn other_entry<'a>(dialled: &str, peer: &Peer, cx: &'a Context) -> Option<&'a Dial> {
    let links = cx.links();
    let advertised = &peer.hello.address;
    // Any number of addresses may lead to a member, through which this node only joins.
    let is_bootstrap = Bootstrap::is_allowed(&cx.local) && peer.is_new();
    let is_listed = links.listed().any(|dial| dial.address == dialled);
    if !is_bootstrap || !is_listed || dialled == advertised {
        return None;
    }
    if let Some(entry) = links.listed().find(|dial| dial.address == *advertised) {
        return Some(entry).filter(|_| !is_alias(dialled, advertised));
    }
    let leads_to_peer = |dial: &&Dial| match dial.link.and_then(|link| links.peer(link)) {
        Some(other) => other.node == peer.node,
        None => dial.is_own && peer.node == cx.local.id(),
    };
    let mut entries = links.listed().filter(leads_to_peer);
    entries.find(|dial| !is_alias(dialled, &dial.address) && !is_alias(&dial.address, dialled))
}

/// Whether `alias` can be meant as another spelling of `address`: as `localhost`, or as the IP
/// address of a host name. Neither spelling depends on DNS.
fn is_alias(alias: &str, address: &str) -> bool {
    let (alias_host, alias_port) = split(alias);
    let (host, port) = split(address);
    if alias_port.zip(port).is_some_and(|(one, other)| one != other) {
        return false;
    }
    let Ok(ip) = alias_host.parse::<IpAddr>() else {
        return alias_host.eq_ignore_ascii_case("localhost") || alias.eq_ignore_ascii_case(address);
    };
    let is_localhost = ip == Ipv4Addr::LOCALHOST || ip == Ipv6Addr::LOCALHOST;
    is_localhost || host.parse::<IpAddr>().ok().is_none_or(|other| other == ip)
}

/// The host and the port. The address of a transport other than TCP may have no port.
fn split(address: &str) -> (&str, Option<u16>) {
    let (host, port) = address.rsplit_once(':').unwrap_or((address, ""));
    (host.trim_matches(['[', ']']), port.parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_spellings_that_need_no_dns_are_aliases() {
        for alias in ["a:1", "A:1", "localhost:1", "127.0.0.1:1", "[::1]:1", "10.0.0.1:1"] {
            assert!(is_alias(alias, "a:1"), "{alias}");
        }
        for other in ["c:1", "localhost:2", "127.0.0.1:2", "10.0.0.3:1", "127.0.0.3:1"] {
            assert!(!is_alias(other, "10.0.0.1:1"), "{other}");
        }
        assert!(!is_alias("unix:/c", "unix:/a"));
    }
}
