//! TLS on the client port, and the role of each client.

mod credentials;

use std::{convert::Infallible, sync::Arc, time::Duration};

use rustls::pki_types::CertificateDer;
use skiff::{
    Address, Node,
    tls::{Der, Identity, Role, explain_unsupported},
};
use tokio::{
    net::TcpStream,
    sync::watch,
    task::spawn_blocking,
    time::{sleep, timeout},
};
use tokio_rustls::{TlsAcceptor, server::TlsStream};

use self::credentials::{Credentials, Sources, read_server, read_trust};
use crate::{Config, ConfigError, Scheme, Store, catalog};

const RELOAD_INTERVAL: Duration = Duration::from_secs(2);
/// The interval at which the certificate of an open connection is checked for expiry.
const EXPIRY_INTERVAL: Duration = Duration::from_secs(60);

/// Why a connection was closed.
pub(super) struct Refusal(pub(super) String);

/// What a client has proved.
pub(super) enum Credential {
    Plaintext {
        /// The listener's own scheme, if it has one.
        listener: Option<Scheme>,
    },
    Anonymous,
    Certificate(Vec<CertificateDer<'static>>),
}

impl Credential {
    pub(super) fn common_name(&self) -> Option<String> {
        let Self::Certificate(chain) = self else { return None };
        skiff::tls::common_name(chain.first()?)
    }
}

/// The credentials of the client port, which follow their files.
#[derive(Debug)]
pub(super) struct Security {
    config: Config,
    /// Whether the listeners without their own scheme may be served without TLS.
    may_be_plaintext: bool,
    /// `None` without TLS.
    current: watch::Sender<Option<Arc<Credentials>>>,
}

impl Security {
    /// `exposed` is a listen address that must not be served without TLS.
    pub(super) fn load(config: &Config, exposed: Option<&Address>) -> Result<Self, ConfigError> {
        let load = |server| Sources::new(config, server, read_trust(config)?).load(config);
        let loaded = read_server(config)?.map(load).transpose()?;
        if let Some(address) = exposed.filter(|_| loaded.is_none()) {
            return Err(ConfigError::Exposed { address: address.clone() });
        }
        let https = config.endpoints.iter().find(|one| one.scheme == Some(Scheme::Https));
        if let Some(endpoint) = https.filter(|_| loaded.is_none()) {
            return Err(ConfigError::invalid(format_args!(
                "cannot serve etcd clients at https://{} without a certificate; add `--cert-file` \
                 and `--key-file`, or `--tls`",
                endpoint.address
            )));
        }
        let may_be_plaintext = exposed.is_none();
        Ok(Self { config: config.clone(), may_be_plaintext, current: watch::Sender::new(loaded) })
    }

    pub(super) fn has_certificate(&self) -> bool {
        self.current.borrow().is_some()
    }

    /// Whether the port has a certificate, but no option says who may use it.
    pub(super) fn identifies_no_client(&self) -> bool {
        let current = self.current.borrow();
        self.config.anonymous.is_none()
            && current.as_ref().is_some_and(|loaded| loaded.verifier.is_none())
    }

    /// Whether clients on other hosts are served only while they must log in.
    pub(super) fn needs_login(&self) -> bool {
        let is_accepted = self.config.insecure || self.config.serves_unidentified_clients;
        self.identifies_no_client() && !is_accepted
    }

    /// Whether some listener refuses a client without a certificate, or gives it less than the
    /// admin role.
    pub(super) fn is_restricted(&self) -> bool {
        if let Some(role) = self.config.anonymous {
            return role < Role::Admin;
        }
        let has_ca = self.loaded().is_some_and(|loaded| loaded.verifier.is_some());
        has_ca && self.config.all_endpoints().iter().any(|one| !self.accepts_plaintext(one.scheme))
    }

    /// The scheme of the listeners that have none of their own.
    pub(super) fn scheme(&self) -> Scheme {
        if self.accepts_plaintext(None) { Scheme::Http } else { Scheme::Https }
    }

    /// Completes when the scheme is no longer `scheme`.
    pub(super) async fn scheme_changed(&self, scheme: Scheme) {
        let mut current = self.current.subscribe();
        while self.scheme() == scheme && current.changed().await.is_ok() {}
    }

    fn loaded(&self) -> Option<Arc<Credentials>> {
        self.current.borrow().clone()
    }

    /// A listener's own scheme holds whatever the credentials, even during a migration to TLS.
    fn accepts_plaintext(&self, listener: Option<Scheme>) -> bool {
        if let Some(scheme) = listener {
            return scheme == Scheme::Http;
        }
        let current = self.current.borrow();
        self.may_be_plaintext && current.as_ref().is_none_or(|loaded| loaded.sources.is_optional)
    }

    /// Reads the files periodically. Unusable ones leave the previous credentials in effect.
    pub(super) async fn reload(self: &Arc<Self>, node: &Node<Store>) -> Infallible {
        let mut rejected = None;
        while let Some(current) = self.loaded() {
            let conditions = current.conditions(&self.config).chain(rejected.take());
            node.report("etcd TLS", conditions.collect());
            sleep(RELOAD_INTERVAL).await;
            let security = Arc::clone(self);
            let Ok(Err(error)) = spawn_blocking(move || security.reload_once()).await else {
                continue;
            };
            let problem =
                format!("new etcd TLS files rejected; keeping the previous ones: {error}");
            rejected = Some(catalog::TLS_RELOAD_FAILED.condition(problem));
        }
        std::future::pending().await
    }

    /// An unusable file holds up no other, so a revocation or a renewal always takes effect. The
    /// node's own reload differs: it replaces all files or none, and only after they have settled.
    fn reload_once(&self) -> Result<(), ConfigError> {
        let Some(current) = self.loaded() else { return Ok(()) };
        let old = &current.sources;
        let install = |server: &Der, trust: &Der| {
            let sources = Sources::new(&self.config, server.clone(), trust.clone());
            if sources != *old {
                self.current.send_replace(Some(sources.load(&self.config)?));
            }
            Ok(())
        };
        let server = read_server(&self.config);
        let trust = read_trust(&self.config);
        let new_server = server.as_ref().ok().and_then(Option::as_ref).unwrap_or(&old.server);
        let new_trust = trust.as_ref().unwrap_or(&old.trust);
        // If the new files are unusable together, the attempts are: only the new CAs and revocation
        // lists, only the new server certificate, and neither. Each attempt takes over the node's
        // current credentials. The first error is still reported.
        install(new_server, new_trust).or_else(|error: ConfigError| {
            install(&old.server, new_trust)
                .or_else(|_| install(new_server, &old.trust))
                .or_else(|_| install(&old.server, &old.trust))
                .and(Err(error))
        })?;
        server.and(trust).map(drop)
    }

    /// Unless the node `is_serving`, a client that offers HTTP/1 gets it, and so gets a response.
    pub(super) async fn accept(
        &self,
        socket: TcpStream,
        is_serving: bool,
    ) -> Result<(TlsStream<TcpStream>, Credential), Refusal> {
        let loaded = self
            .loaded()
            .ok_or_else(|| Refusal("it uses TLS, which is off; use http://".into()))?;
        let mut server = Arc::clone(&loaded.server);
        if !is_serving {
            Arc::make_mut(&mut server).alpn_protocols.reverse();
        }
        let stream = TlsAcceptor::from(server).accept(socket).await.map_err(|error| {
            Refusal(match error.get_ref().and_then(|cause| explain_unsupported(cause)) {
                Some(reason) => format!("its certificate {reason}"),
                None => format!(
                    "the TLS handshake failed: {error}; check the CAs, TLS versions and cipher \
                     suites of both sides, and that the server's certificate names the host that \
                     the client dials"
                ),
            })
        })?;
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
            Credential::Plaintext { listener } if !self.accepts_plaintext(*listener) => {
                return Err(Refusal("it does not use TLS; use https://".into()));
            }
            // If a certificate is required, the handshake has failed without one.
            Credential::Plaintext { .. } | Credential::Anonymous => {
                return Ok((self.config.anonymous.unwrap_or(Role::Admin), "anonymous".into()));
            }
            Credential::Certificate(chain) => chain,
        };
        let (Some(current), Some(own)) = (self.loaded(), chain.first()) else {
            return Err(refused("no CA is trusted".into()));
        };
        current.verify(chain).map_err(refused)?;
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
