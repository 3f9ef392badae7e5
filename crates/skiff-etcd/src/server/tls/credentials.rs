//! Reads the certificates and lists of the client port, and builds the rustls configuration.

use std::{error::Error, sync::Arc};

use rustls::{
    RootCertStore, ServerConfig,
    crypto::CryptoProvider,
    pki_types::PrivateKeyDer,
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use skiff::{
    Tls,
    tls::{Der, Mode},
};

use crate::{Config, ConfigError};

type Verifier = Arc<dyn ClientCertVerifier>;

/// The contents of all files.
#[derive(Debug, PartialEq)]
pub(super) struct Sources {
    /// The server's certificate and key.
    pub(super) server: Der,
    /// The CAs and revocation lists from the options.
    pub(super) trust: Der,
    /// The node's credentials.
    node: Der,
    /// Whether the cluster is still migrating to TLS.
    pub(super) is_optional: bool,
}

#[derive(Debug)]
pub(super) struct Credentials {
    pub(super) sources: Sources,
    pub(super) server: Arc<ServerConfig>,
    /// A client's certificate must pass all of these. Empty without a CA.
    pub(super) verifiers: Vec<Verifier>,
}

/// The server's certificate and key; `None` if TLS is off.
pub(super) fn read_server(config: &Config) -> Result<Option<Der>, ConfigError> {
    let has_trust = config.trusted_ca_file.is_some() || config.client_crl_file.is_some();
    match (&config.cert_file, &config.key_file, &config.tls) {
        (Some(certificate), Some(key), _) => Ok(Some(Der::read_certificate(certificate, key)?)),
        (None, None, Some(tls)) => Ok(Some(tls.der())),
        (None, None, None) if !has_trust => Ok(None),
        _ => Err(ConfigError::invalid(
            "TLS for etcd clients needs both `--cert-file` and `--key-file`, or `--tls`",
        )),
    }
}

pub(super) fn read_trust(config: &Config) -> Result<Der, ConfigError> {
    match (&config.trusted_ca_file, &config.client_crl_file) {
        (None, None) => Ok(Der::default()),
        (Some(authorities), None) => Ok(Der::read_authorities(authorities)?),
        (Some(authorities), Some(crls)) => {
            let mut trust = Der::read_authorities(authorities)?;
            trust.crls = Der::read_crls(crls)?.crls;
            Ok(trust)
        }
        (None, Some(_)) => Err(ConfigError::invalid(
            "`--client-crl-file` needs `--trusted-ca-file`; the node's own list is crl.pem in its \
             TLS directory",
        )),
    }
}

impl Sources {
    /// Adds the node's current credentials.
    pub(super) fn new(config: &Config, server: Der, trust: Der) -> Self {
        let node = config.tls.as_ref().map(Tls::der).unwrap_or_default();
        let is_migrating = config.tls.as_ref().is_some_and(|tls| tls.mode() != Mode::Require);
        let has_files = config.cert_file.is_some() || config.trusted_ca_file.is_some();
        Self { server, trust, node, is_optional: is_migrating && !has_files }
    }

    pub(super) fn load(self, config: &Config) -> Result<Arc<Credentials>, ConfigError> {
        // rustls's process-wide default provider panics in a program that links two.
        #[allow(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but builds without CMake"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifiers = self.verifiers(config, &provider).map_err(|reason| {
            ConfigError::invalid(format_args!(
                "cannot use the CAs or revocation lists for etcd clients: {reason}; a CA needs an \
                 X.509 version 3 certificate, and a list needs version 2 with a CRL number"
            ))
        })?;
        let server = self.server(verifiers.first().cloned(), provider).map_err(|reason| {
            ConfigError::invalid(format_args!(
                "cannot use the certificate and key for etcd clients: {reason}; check that the key \
                 belongs to the first certificate in the file"
            ))
        })?;
        Ok(Arc::new(Credentials { sources: self, server: Arc::new(server), verifiers }))
    }

    /// The options may name the node's CA too, so the node's lists always apply. A verifier
    /// consults only one list per CA, so each further list gets a verifier of its own.
    fn verifiers(
        &self,
        config: &Config,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Vec<Verifier>, Box<dyn Error>> {
        let has_own_cas = config.trusted_ca_file.is_some();
        let mut roots = RootCertStore::empty();
        for authority in &(if has_own_cas { &self.trust } else { &self.node }).authorities {
            roots.add(authority.clone().into())?;
        }
        if roots.is_empty() {
            return Ok(Vec::new());
        }
        let roots = Arc::new(roots);
        let build = |crls: &[Vec<u8>]| {
            let mut verifier = WebPkiClientVerifier::builder_with_provider(
                Arc::clone(&roots),
                Arc::clone(provider),
            )
            .clear_root_hint_subjects()
            .with_crls(crls.iter().cloned().map(Into::into));
            if has_own_cas {
                verifier = verifier.allow_unknown_revocation_status();
            }
            if config.anonymous.is_some() {
                verifier = verifier.allow_unauthenticated();
            }
            Ok(verifier.build()?)
        };
        [&self.node.crls[..]].into_iter().chain(self.trust.crls.chunks(1)).map(build).collect()
    }

    fn server(
        &self,
        verifier: Option<Verifier>,
        provider: Arc<CryptoProvider>,
    ) -> Result<ServerConfig, Box<dyn Error>> {
        let chain = self.server.chain.iter().cloned().map(Into::into).collect();
        let verifier = verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth);
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(verifier)
            .with_single_cert(chain, PrivateKeyDer::try_from(self.server.key.clone())?)?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        // A resumed session would skip the check against changed trust.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(server)
    }
}
