//! Reads the certificates and lists of the client port, and builds the rustls configuration.
//! `skiff::tls::handshake` has the settings that this port shares with the node's own port.

use std::{error::Error, sync::Arc};

use rustls::{
    ServerConfig,
    client::verify_server_name,
    pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime},
    server::{ParsedCertificate, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
};
use skiff::{
    Condition, Tls,
    tls::{
        Der, Mode, TlsError, Trust,
        handshake::{client_verifier, provider, root_store, server_config_with_suites},
    },
};

use crate::{Config, ConfigError, TlsPolicy, catalog};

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
    /// `None` without a CA.
    pub(super) verifier: Option<Verifier>,
    trust: Trust,
    /// Empty if a client's certificate may have any name.
    allowed_hostnames: Vec<ServerName<'static>>,
}

impl Credentials {
    /// Unlike the node's own port, this always asks `trust`, and not only after a CA has expired:
    /// with `--trusted-ca-file`, the verifier has no revocation lists.
    pub(super) fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<(), String> {
        let (verifier, (own, intermediates)) =
            self.verifier.as_ref().zip(chain.split_first()).ok_or("no CA is trusted")?;
        let verified = verifier.verify_client_cert(own, intermediates, UnixTime::now());
        verified.map_err(|error| error.to_string())?;
        self.trust.check_client(chain).map_err(|reason| format!("it {reason}"))?;
        self.check_hostname(own)
    }

    /// As in etcd, only the subject alternative names count, and not the common name.
    fn check_hostname(&self, own: &CertificateDer<'_>) -> Result<(), String> {
        if self.allowed_hostnames.is_empty() {
            return Ok(());
        }
        let own = ParsedCertificate::try_from(own).map_err(|error| error.to_string())?;
        if self.allowed_hostnames.iter().any(|name| verify_server_name(&own, name).is_ok()) {
            return Ok(());
        }
        Err("none of its alternative names matches `--client-cert-allowed-hostname`".into())
    }

    /// The conditions of the files from the options. The node reports those of its own files.
    pub(super) fn conditions(&self, config: &Config) -> impl Iterator<Item = Condition> + use<> {
        let Sources { server, trust, .. } = &self.sources;
        let mut conditions = Vec::new();
        let describe = |certificate: &Vec<u8>| {
            let mut der = Der::default();
            der.chain.push(certificate.clone());
            der.path().pop()
        };
        let (own, issuers) =
            server.chain.split_first().filter(|_| config.cert_file.is_some()).unzip();
        let codes = [catalog::CERTIFICATE_EXPIRED.code, catalog::CERTIFICATE_EXPIRING.code];
        let expiry = |certificate| {
            Condition::of_certificate(&certificate, codes, catalog::CERTIFICATE_EXPIRED.remedy)
        };
        conditions.extend(own.and_then(describe).and_then(expiry));
        for ca in issuers.unwrap_or_default().iter().chain(&trust.authorities).filter_map(describe)
        {
            conditions.extend(expiry(ca).map(|it| catalog::CA_EXPIRING.condition(it.problem)));
        }
        for ca in self.trust.revoked().iter().filter(|_| config.trusted_ca_file.is_some()) {
            let problem = format!("the CA `{}` is revoked, so its clients are refused", ca.subject);
            conditions.push(catalog::CA_REVOKED.condition(problem));
        }
        conditions.into_iter()
    }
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
        let is_optional = is_migrating && !has_files && config.certificate_demand().is_none();
        Self { server, trust, node, is_optional }
    }

    pub(super) fn load(self, config: &Config) -> Result<Arc<Credentials>, ConfigError> {
        let trust = self.trust(config)?;
        let verifier = self.verifier(config, &trust).map_err(|reason| {
            ConfigError::invalid(format_args!(
                "cannot use the CAs for etcd clients: {reason}; a CA needs an X.509 version 3 \
                 certificate"
            ))
        })?;
        let key = self.key().map_err(|reason| {
            ConfigError::invalid(format_args!(
                "cannot use the certificate and key for etcd clients: {reason}; check that the key \
                 belongs to the first certificate in the file"
            ))
        })?;
        let server = Arc::new(server_config(&config.tls_policy, key, verifier.clone())?);
        let allowed_hostnames = config.tls_policy.hostnames()?;
        Ok(Arc::new(Credentials { sources: self, server, verifier, trust, allowed_hostnames }))
    }

    /// The options may name the node's CA too, so the node's lists always apply.
    fn trust(&self, config: &Config) -> Result<Trust, ConfigError> {
        let mut der = self.node.clone();
        if config.trusted_ca_file.is_some() {
            der.authorities.clone_from(&self.trust.authorities);
            der.crls.extend_from_slice(&self.trust.crls);
        }
        Trust::new(&der).map_err(|error| match error {
            TlsError::Invalid { reason, .. } => ConfigError::invalid(format_args!(
                "cannot use `--trusted-ca-file` and `--client-crl-file`: {reason}"
            )),
            error => error.into(),
        })
    }

    /// The verifier cannot tell the lists of two CAs with one name apart, so with the CAs of the
    /// options, only `trust` applies the lists.
    fn verifier(&self, config: &Config, trust: &Trust) -> Result<Option<Verifier>, Box<dyn Error>> {
        let roots = root_store(trust)?;
        if roots.is_empty() {
            return Ok(None);
        }
        let crls: &[Vec<u8>] = if config.trusted_ca_file.is_none() { &self.node.crls } else { &[] };
        let mut verifier = client_verifier(roots, crls);
        if config.anonymous.is_some() {
            verifier = verifier.allow_unauthenticated();
        }
        Ok(Some(verifier.build()?))
    }

    /// Unlike the node's own certificate, that of `--cert-file` needs no Skiff identity and is not
    /// verified: the CAs here are those of the clients, and need not have issued it.
    fn key(&self) -> Result<CertifiedKey, Box<dyn Error>> {
        let chain = self.server.chain.iter().cloned().map(Into::into).collect();
        let key = PrivateKeyDer::try_from(self.server.key.clone())?;
        Ok(CertifiedKey::from_der(chain, key, &provider())?)
    }
}

fn server_config(
    policy: &TlsPolicy,
    key: CertifiedKey,
    verifier: Option<Verifier>,
) -> Result<ServerConfig, ConfigError> {
    let suites = policy.suites()?;
    // Each suite of TLS 1.2 is for one type of key, so without TLS 1.3 every handshake could fail.
    let algorithm = key.key.algorithm();
    if !suites.iter().any(|suite| suite.usable_for_signature_algorithm(algorithm)) {
        return Err(ConfigError::invalid(format_args!(
            "`--cipher-suites` has no supported suite for the server's {algorithm:?} key; add one, \
             or remove `--tls-max-version`"
        )));
    }
    let key = Arc::new(SingleCertAndKey::from(key));
    let verifier = verifier.unwrap_or_else(WebPkiClientVerifier::no_client_auth);
    let server = server_config_with_suites(&policy.versions()?, suites, verifier, key);
    let mut server = server.map_err(ConfigError::invalid)?;
    server.alpn_protocols = vec![b"h2".to_vec(), b"http/1.1".to_vec()];
    Ok(server)
}
