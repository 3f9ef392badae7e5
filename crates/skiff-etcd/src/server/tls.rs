//! TLS on the client port, and the role of each client.

use std::{convert::Infallible, sync::Arc, time::Duration};

use rustls::{
    RootCertStore, ServerConfig,
    crypto::CryptoProvider,
    pki_types::{CertificateDer, PrivateKeyDer, UnixTime},
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
};
use skiff::{
    Tls,
    tls::{Der, Identity, Mode, Role},
};
use tokio::{
    net::TcpStream,
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use crate::{Config, ConfigError, LOG_TARGET};

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which the certificate of an open connection is checked for expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Why a connection was closed.
pub(super) struct Refusal(pub(super) String);

/// What a client has proved.
pub(super) enum Credential {
    Plaintext,
    Anonymous,
    Certificate(Vec<CertificateDer<'static>>),
}

/// The credentials of the client port, which follow their files.
#[derive(Debug)]
pub(crate) struct Security {
    config: Config,
    /// `None` without TLS.
    current: watch::Sender<Option<Arc<Loaded>>>,
}

/// The contents of the files.
#[derive(Debug, PartialEq)]
struct Sources {
    server: Der,
    trust: Trust,
}

/// What a client must present.
#[derive(Clone, Debug, PartialEq)]
struct Trust {
    authorities: Vec<Vec<u8>>,
    crls: Vec<Vec<u8>>,
    /// Whether the cluster is still migrating to TLS.
    is_optional: bool,
}

#[derive(Debug)]
struct Loaded {
    sources: Sources,
    server: Arc<ServerConfig>,
    /// `None` without a CA.
    verifier: Option<Arc<dyn ClientCertVerifier>>,
}

impl Security {
    pub(crate) fn load(config: &Config, may_be_plaintext: bool) -> Result<Self, ConfigError> {
        let load = |server| Sources { server, trust: Trust::read(config)? }.load(config);
        let loaded = read_server(config)?.map(load).transpose()?;
        if loaded.is_none() && !may_be_plaintext {
            return Err(ConfigError::Exposed { address: config.listen.clone() });
        }
        Ok(Self { config: config.clone(), current: watch::Sender::new(loaded) })
    }

    /// Whether clients without a certificate have the admin role, although nobody has asked for it.
    pub(super) fn is_open_by_default(&self) -> bool {
        let current = self.current.borrow();
        self.config.anonymous.is_none()
            && current.as_ref().is_some_and(|loaded| loaded.verifier.is_none())
    }

    pub(crate) fn scheme(&self) -> &'static str {
        if self.accepts_plaintext() { "http" } else { "https" }
    }

    /// Completes when the scheme is no longer `scheme`.
    pub(super) async fn scheme_changed(&self, scheme: &str) {
        let mut current = self.current.subscribe();
        while self.scheme() == scheme && current.changed().await.is_ok() {}
    }

    fn accepts_plaintext(&self) -> bool {
        let current = self.current.borrow();
        current.as_ref().is_none_or(|loaded| loaded.sources.trust.is_optional)
    }

    /// Reads the files periodically. Unusable ones leave the previous credentials in effect.
    pub(super) async fn reload(self: &Arc<Self>) -> Infallible {
        let mut reported = None;
        while self.current.borrow().is_some() {
            sleep(RELOAD_INTERVAL).await;
            let security = Arc::clone(self);
            let Ok(result) = spawn_blocking(move || security.reload_once()).await else { continue };
            let reason = result.err().map(|error| error.to_string());
            if let Some(reason) = reason.as_ref().filter(|_| reason != reported) {
                tracing::warn!(target: LOG_TARGET, reason, "new etcd TLS files rejected; keeping the previous ones");
            }
            reported = reason;
        }
        std::future::pending().await
    }

    fn reload_once(&self) -> Result<(), ConfigError> {
        let Some(current) = self.current.borrow().clone() else { return Ok(()) };
        let install = |sources: Sources| {
            if sources != current.sources {
                self.current.send_replace(Some(sources.load(&self.config)?));
            }
            Ok(())
        };
        let trust = Trust::read(&self.config)?;
        let result = read_server(&self.config).and_then(|server| {
            server.map_or(Ok(()), |server| install(Sources { server, trust: trust.clone() }))
        });
        if result.is_err() {
            // A revocation must not wait for the server's own certificate to be repaired.
            install(Sources { server: current.sources.server.clone(), trust })?;
        }
        result
    }

    pub(super) async fn accept(
        &self,
        socket: TcpStream,
    ) -> Result<(TlsStream<TcpStream>, Credential), Refusal> {
        let loaded = self.current.borrow().clone();
        let loaded =
            loaded.ok_or_else(|| Refusal("it uses TLS, which is off; use http://".into()))?;
        let stream = TlsAcceptor::from(Arc::clone(&loaded.server)).accept(socket).await;
        let stream =
            stream.map_err(|error| Refusal(format!("the TLS handshake failed: {error}; the server's certificate must name the host that the client dials, and a client's must be X.509 version 3")))?;
        let chain = stream.get_ref().1.peer_certificates().map(<[_]>::to_vec);
        Ok((stream, chain.map_or(Credential::Anonymous, Credential::Certificate)))
    }

    /// The client's role and name under the current credentials.
    pub(super) fn authorize(
        &self,
        credential: &Credential,
        cluster: &str,
    ) -> Result<(Role, String), Refusal> {
        let refused = |reason: String| Refusal(format!("its certificate is refused: {reason}"));
        let chain = match credential {
            Credential::Plaintext if !self.accepts_plaintext() => {
                return Err(Refusal("it does not use TLS; use https://".into()));
            }
            // If a certificate is required, the handshake has failed without one.
            Credential::Plaintext | Credential::Anonymous => {
                return Ok((self.config.anonymous.unwrap_or(Role::Admin), "anonymous".into()));
            }
            Credential::Certificate(chain) => chain,
        };
        let verifier = self.current.borrow().as_ref().and_then(|loaded| loaded.verifier.clone());
        let (Some(verifier), Some((own, intermediates))) = (verifier, chain.split_first()) else {
            return Err(refused("no CA is trusted".into()));
        };
        let verified = verifier.verify_client_cert(own, intermediates, UnixTime::now());
        verified.map_err(|error| refused(error.to_string()))?;
        match Identity::of_certificate(own).map_err(|error| refused(error.to_string()))? {
            Some(identity) if identity.cluster == cluster => {
                Ok((identity.role, identity.to_string()))
            }
            Some(identity) => Err(refused(format!("{identity} belongs to another cluster"))),
            None if self.config.trusted_ca_file.is_some() => Ok((Role::Admin, describe(own))),
            None => {
                Err(refused("it has no skiff:// identity; issue one with `skiff cert add`".into()))
            }
        }
    }

    /// Completes when the client would no longer be accepted.
    pub(super) async fn revoked(&self, credential: &Credential, cluster: &str) -> Refusal {
        let mut current = self.current.subscribe();
        loop {
            if let Err(refusal) = self.authorize(credential, cluster) {
                return refusal;
            }
            let _unchanged = timeout(EXPIRY_INTERVAL, current.changed()).await;
        }
    }
}

/// Names a certificate without a Skiff identity by its SHA-256 fingerprint.
fn describe(certificate: &[u8]) -> String {
    let hash = ring::digest::digest(&ring::digest::SHA256, certificate);
    let digits: Vec<String> =
        hash.as_ref().iter().take(8).map(|byte| format!("{byte:02X}")).collect();
    format!("the certificate with the fingerprint {}", digits.join(":"))
}

/// The server's certificate and key; `None` if TLS is off.
fn read_server(config: &Config) -> Result<Option<Der>, ConfigError> {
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

impl Trust {
    fn read(config: &Config) -> Result<Self, ConfigError> {
        let Der { mut authorities, mut crls, .. } =
            config.tls.as_ref().map(Tls::der).unwrap_or_default();
        if let Some(file) = &config.trusted_ca_file {
            authorities = Der::read_authorities(file)?.authorities;
        }
        if let Some(file) = &config.client_crl_file {
            if config.trusted_ca_file.is_none() {
                return Err(ConfigError::invalid(
                    "`--client-crl-file` needs `--trusted-ca-file`; the node's own list is crl.pem in its TLS directory",
                ));
            }
            // The node's lists stay, because the file may name the node's CA too.
            crls.extend(Der::read_crls(file)?.crls);
        }
        let is_migrating = config.tls.as_ref().is_some_and(|tls| tls.mode() != Mode::Require);
        let has_files = config.cert_file.is_some() || config.trusted_ca_file.is_some();
        Ok(Self { authorities, crls, is_optional: is_migrating && !has_files })
    }
}

impl Sources {
    fn load(self, config: &Config) -> Result<Arc<Loaded>, ConfigError> {
        // rustls's process-wide default provider panics in a program that links two.
        #[allow(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but builds without CMake"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let verifier = self.verifier(config, &provider).map_err(|reason| {
            ConfigError::invalid(format_args!("cannot use the CAs or revocation lists for etcd clients: {reason}; a CA needs an X.509 \
 version 3 certificate, and a list needs version 2 with a CRL number"))
        })?;
        let server = self.server(verifier.clone(), provider).map_err(|reason| {
            ConfigError::invalid(format_args!(
                "cannot use the certificate and key for etcd clients: {reason}; check that the key \
                 belongs to the first certificate in the file"
            ))
        })?;
        Ok(Arc::new(Loaded { sources: self, server: Arc::new(server), verifier }))
    }

    fn verifier(
        &self,
        config: &Config,
        provider: &Arc<CryptoProvider>,
    ) -> Result<Option<Arc<dyn ClientCertVerifier>>, Box<dyn std::error::Error>> {
        if self.trust.authorities.is_empty() {
            return Ok(None);
        }
        let mut roots = RootCertStore::empty();
        for authority in &self.trust.authorities {
            roots.add(authority.clone().into())?;
        }
        let verifier =
            WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(provider))
                .clear_root_hint_subjects()
                .with_crls(self.trust.crls.iter().cloned().map(Into::into));
        // A CA from the file need not have a revocation list.
        let verifier = match config.trusted_ca_file {
            Some(_) => verifier.allow_unknown_revocation_status(),
            None => verifier,
        };
        let is_optional = config.anonymous.is_some();
        Ok(Some(if is_optional { verifier.allow_unauthenticated() } else { verifier }.build()?))
    }

    fn server(
        &self,
        verifier: Option<Arc<dyn ClientCertVerifier>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<ServerConfig, Box<dyn std::error::Error>> {
        let chain = self.server.chain.iter().cloned().map(Into::into).collect();
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_client_cert_verifier(
                verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth),
            )
            .with_single_cert(chain, PrivateKeyDer::try_from(self.server.key.clone())?)?;
        server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
        // A resumed session would skip the check against changed trust.
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;
        Ok(server)
    }
}
