//! The rustls settings that a node's own port shares with the etcd port. Internal: it is not part
//! of the API, and it exposes rustls's types.
//!
//! Both ports trust only CAs that are not revoked, use one provider, and never resume a session.
//! A port calls [`root_store`], passes the result to [`client_verifier`], and passes the finished
//! verifier to [`server_config`]. Each port decides the rest, and words its own errors:
//!
//! | | Node's port | etcd port |
//! |---|---|---|
//! | TLS versions | 1.3 | 1.2, 1.3 or both |
//! | ALPN | none | `h2`, `http/1.1` |
//! | Client certificate | required | required, optional or not requested |
//! | Lists in the verifier | the node's | the node's; none with `--trusted-ca-file` |

use std::sync::Arc;

use rustls::{
    RootCertStore, ServerConfig, SupportedCipherSuite, SupportedProtocolVersion,
    server::{
        ClientCertVerifierBuilder, NoServerSessionStorage, WebPkiClientVerifier,
        danger::ClientCertVerifier,
    },
    sign::SingleCertAndKey,
};

use super::Trust;
pub use super::algorithms::provider;

/// The anchors of `trust`. rustls never checks a root against the revocation lists, so it gets only
/// the CAs that [`Trust`] has not found to be revoked.
///
/// # Errors
///
/// If rustls cannot use a CA's certificate as a root.
pub fn root_store(trust: &Trust) -> Result<Arc<RootCertStore>, rustls::Error> {
    let mut roots = RootCertStore::empty();
    for anchor in trust.anchors() {
        roots.add(anchor.into())?;
    }
    Ok(Arc::new(roots))
}

/// Starts a verifier that requires a client certificate, and does not send the names of the CAs to
/// the client. Unless `crls` is empty, it rejects every certificate of a CA without a list.
#[must_use]
pub fn client_verifier(roots: Arc<RootCertStore>, crls: &[Vec<u8>]) -> ClientCertVerifierBuilder {
    WebPkiClientVerifier::builder_with_provider(roots, Arc::new(provider()))
        .clear_root_hint_subjects()
        .with_crls(crls.iter().cloned().map(Into::into))
}

/// A server configuration without session resumption, and without ALPN protocols.
///
/// # Errors
///
/// If the provider supports none of the `versions`.
pub fn server_config(
    versions: &[&'static SupportedProtocolVersion],
    verifier: Arc<dyn ClientCertVerifier>,
    key: Arc<SingleCertAndKey>,
) -> Result<ServerConfig, rustls::Error> {
    server_config_with_suites(versions, provider().cipher_suites, verifier, key)
}

/// Like [`server_config`], with only some of the provider's cipher suites.
///
/// # Errors
///
/// If none of the `suites` belongs to one of the `versions`.
pub fn server_config_with_suites(
    versions: &[&'static SupportedProtocolVersion],
    suites: Vec<SupportedCipherSuite>,
    verifier: Arc<dyn ClientCertVerifier>,
    key: Arc<SingleCertAndKey>,
) -> Result<ServerConfig, rustls::Error> {
    let mut provider = provider();
    provider.cipher_suites = suites;
    let mut server = ServerConfig::builder_with_provider(Arc::new(provider))
        .with_protocol_versions(versions)?
        .with_client_cert_verifier(verifier)
        .with_cert_resolver(key);
    // A resumed session would skip the check against changed trust.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    Ok(server)
}
