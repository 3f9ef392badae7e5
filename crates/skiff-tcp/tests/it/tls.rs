//! Mutual TLS over real sockets.

mod chains;
mod conformance;
mod files;
mod hosts;
mod refusals;
mod roles;
mod rotation;

use std::{net::TcpStream, sync::Arc};

use rustls::{
    ClientConfig, ClientConnection, RootCertStore, StreamOwned,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, pem::PemObject},
};
use skiff_tcp::{
    TcpTransport,
    tls::{PEER_DNS_NAME, Role, Tls},
};
use skiff_test_support::{
    eventually,
    pki::{Ca, Holder},
    such_that,
};
use skiff_transport::{Body, Envelope, Hello, Standing, Transport};

use crate::support::{DEADLINE, Node, heartbeat, raw};

/// A node or a client, according to the certificate's role.
fn party(tls: &Tls) -> Node {
    let builder = TcpTransport::builder().tls(tls.clone()).idle_timeout(DEADLINE);
    let identity = tls.identity();
    match identity.role {
        Role::Peer => Node::named(builder, &identity.cluster, &identity.name),
        _ => Node::client(builder),
    }
}

fn envelope(body: Body) -> Envelope {
    Envelope { body, from: Default::default(), ..heartbeat(0) }
}

fn hello(cluster: &str, name: &str, standing: Standing) -> Envelope {
    let hello = Hello { cluster: cluster.into(), name: name.into(), standing, ..Hello::default() };
    envelope(Body::Hello(Box::new(hello)))
}

/// Waits until the transport reports a TLS failure that contains `reason`.
#[track_caller]
fn reports(node: &Node, reason: &str) {
    eventually(reason, || {
        such_that(node.transport.connection_errors(), |errors| {
            errors.iter().any(|error| error.tls && error.reason.contains(reason))
        })
    });
}

#[allow(deprecated, reason = "the provider that the transport uses")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

fn der(holder: &Holder) -> (Vec<CertificateDer<'static>>, PrivateKeyDer<'static>) {
    let cert = CertificateDer::from_pem_slice(holder.cert.as_bytes()).unwrap();
    (vec![cert], PrivateKeyDer::from_pem_slice(holder.key.as_bytes()).unwrap())
}

/// A TLS socket that presents any certificate, or none.
fn raw_tls(
    address: &str,
    ca: &Ca,
    holder: Option<&Holder>,
) -> StreamOwned<ClientConnection, TcpStream> {
    let mut roots = RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.pem.as_bytes()).unwrap()).unwrap();
    let config =
        ClientConfig::builder_with_provider(provider()).with_safe_default_protocol_versions();
    let config = config.unwrap().with_root_certificates(roots);
    let config = match holder.map(der) {
        Some((chain, key)) => config.with_client_auth_cert(chain, key).unwrap(),
        None => config.with_no_client_auth(),
    };
    let connection = ClientConnection::new(Arc::new(config), PEER_DNS_NAME.try_into().unwrap());
    StreamOwned::new(connection.unwrap(), raw(address))
}

const SINGLE: u8 = 1;
const RENEWAL: u8 = 2;

/// The preamble of connection 1.
fn flagged_preamble(flags: u8) -> Vec<u8> {
    let mut bytes = crate::support::preamble((1, 1), 0, 1);
    bytes[13] = flags;
    let checksum = crc32c::crc32c(&bytes[..32]);
    bytes[32..].copy_from_slice(&checksum.to_le_bytes());
    bytes
}
