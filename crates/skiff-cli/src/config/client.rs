//! Lets a client command reach the node on its own host, with the file of `skiff serve`.

use std::{
    ffi::OsString,
    net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket},
};

use clap::{Arg, Command};
use skiff::Address;

use super::{node_file::NodeFile, options};
use crate::peer_files::PeerFileArgs;

/// Makes the node's address, cluster and certificate the defaults of a client command.
pub(super) fn with_defaults(command: Command, file: &NodeFile) -> Command {
    command.mut_args(|arg: Arg| {
        let value = match options::key(&arg) {
            // A peer certificate must name the dialled host, and may name only the advertised one.
            "nodes" if file.value("peer-cert-file").is_some() => {
                file.value("advertise").or_else(|| local_address(file))
            }
            "nodes" => local_address(file),
            key @ ("cluster" | "tls") => file.value(key),
            key if PeerFileArgs::KEYS.contains(&key) => file.value(key),
            _ => return arg,
        };
        match value {
            Some(value) => arg.env(None).default_value(value),
            None => arg.env(None),
        }
    })
}

/// The address at which this host reaches the node; `None` for the default address. It is not
/// `advertise`, which depends on DNS and proxies, and may lead to another node if those are wrong.
fn local_address(file: &NodeFile) -> Option<OsString> {
    let listen = Address::listen(file.value("listen")?.to_str()?).ok()?;
    let Some(wildcard) = listen.ip().filter(IpAddr::is_unspecified) else {
        return Some(listen.as_str().into());
    };
    // Where IPv6 is turned off, `[::]` accepts only IPv4.
    let uses_ipv6 = wildcard.is_ipv6() && UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_ok();
    let loopback: IpAddr =
        if uses_ipv6 { Ipv6Addr::LOCALHOST.into() } else { Ipv4Addr::LOCALHOST.into() };
    Some(SocketAddr::new(loopback, listen.port()).to_string().into())
}
