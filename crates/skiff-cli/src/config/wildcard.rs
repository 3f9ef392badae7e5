//! Lets one configuration listen on `[::]` on hosts with and without IPv6.
//!
//! A socket on `[::]` also accepts IPv4, even if no interface has an IPv6 address. But a kernel
//! without IPv6 cannot create that socket, so the node then listens on `0.0.0.0`.

use std::net::Ipv6Addr;

use skiff::Address;
use tokio::net::TcpSocket;

use super::options::Settings;
use crate::platform;

/// The options whose values are addresses to listen on.
const LISTENERS: [&str; 3] = ["listen", "metrics", "etcd"];

/// Replaces `[::]` with `0.0.0.0` if the host has no IPv6.
pub(super) fn fall_back_to_ipv4(settings: &mut Settings) {
    let mut replaced = Vec::new();
    for key in LISTENERS {
        let given = settings.get(key).and_then(|setting| setting.value.to_str());
        if let Some(value) = given.and_then(with_ipv4_wildcards) {
            replaced.push((key, value));
        }
    }
    if replaced.is_empty() || has_ipv6() {
        return;
    }
    for (key, value) in replaced {
        settings.entry(key.to_owned()).and_modify(|setting| setting.value = value.into());
    }
}

/// The list with `0.0.0.0` in place of `[::]`; `None` if it has no such address.
fn with_ipv4_wildcards(list: &str) -> Option<String> {
    let mut has_changed = false;
    let mut items = Vec::new();
    for item in list.split(',') {
        // An item of `--etcd` may be a URL.
        let (scheme, address) = item.split_at(item.find("://").map_or(0, |at| at + "://".len()));
        match Address::listen(address.trim_end_matches('/')) {
            Ok(address) if address.ip() == Some(Ipv6Addr::UNSPECIFIED.into()) => {
                has_changed = true;
                items.push(format!("{scheme}0.0.0.0:{}", address.port()));
            }
            _ => items.push(item.to_owned()),
        }
    }
    has_changed.then(|| items.join(","))
}

/// Another failure, such as a lack of descriptors, is left for the listener to report.
fn has_ipv6() -> bool {
    !TcpSocket::new_v6().is_err_and(|error| platform::is_family_unsupported(&error))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_keeps_its_scheme() {
        let replaced = with_ipv4_wildcards("https://[::]:1/,[::]:2,http://[::1]:3");
        assert_eq!(replaced.as_deref(), Some("https://0.0.0.0:1,0.0.0.0:2,http://[::1]:3"));
    }
}
