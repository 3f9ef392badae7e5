//! One validated set of credentials, and the rustls configuration made from it.

use std::{fmt, path::Path, sync::Arc};

use rustls::{
    ClientConfig, Error, RootCertStore, ServerConfig,
    client::{Resumption, WebPkiServerVerifier, danger::ServerCertVerifier},
    pki_types::{
        CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime,
    },
    server::{NoServerSessionStorage, WebPkiClientVerifier, danger::ClientCertVerifier},
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use skiff_transport::TlsStatus;
use x509_parser::{prelude::FromDer, revocation_list::CertificateRevocationList};

use super::{
    Der, Identity, PEER_DNS_NAME, Pem, Role, TlsError,
    certificate::{self, Chain},
    der::to_vecs,
    pem::{CA, CERT, CRL, KEY, sections},
};

pub(super) struct Credentials {
    pub(super) pem: Pem,
    pub(super) der: Der,
    /// Counts the reloads.
    pub(super) generation: u64,
    pub(super) identity: Identity,
    pub(super) chain: Chain,
    pub(super) status: TlsStatus,
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
}

/// The file at fault, and the reason.
type Invalid = (&'static str, String);

fn invalid<E: ToString>(file: &'static str) -> impl Fn(E) -> Invalid {
    move |reason| (file, reason.to_string())
}

impl Credentials {
    pub(super) fn load(pem: Pem, dir: Option<&Path>, generation: u64) -> Result<Self, TlsError> {
        Self::build(pem, generation).map_err(|(file, reason)| TlsError::Invalid {
            path: dir.map_or_else(|| file.into(), |dir| dir.join(file)),
            reason,
        })
    }

    fn build(pem: Pem, generation: u64) -> Result<Self, Invalid> {
        // rustls's process-wide default provider panics in a program that links two.
        #[allow(
            deprecated,
            reason = "ring lacks post-quantum key exchange, but builds without CMake"
        )]
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let authorities: Vec<CertificateDer<'_>> =
            sections(&pem.ca, "certificate").map_err(invalid(CA))?;
        let chain: Vec<CertificateDer<'_>> =
            sections(&pem.cert, "certificate").map_err(invalid(CERT))?;
        let key: PrivateKeyDer<'_> =
            sections(&pem.key, "private key").map_err(invalid(KEY))?.swap_remove(0);
        let crls = pem.crl.as_ref().map(|crl| sections(crl, "revocation list"));
        let crls: Vec<CertificateRevocationListDer<'_>> =
            crls.transpose().map_err(invalid(CRL))?.unwrap_or_default();

        let der = Der {
            chain: to_vecs(&chain),
            key: key.secret_der().to_vec(),
            authorities: to_vecs(&authorities),
            crls: to_vecs(&crls),
        };

        let (identity, own) = certificate::describe_holder(&chain).map_err(invalid(CERT))?;
        let key = CertifiedKey::from_der(chain.clone(), key, &provider).map_err(|error| {
            let reason = match error {
                Error::InconsistentKeys(_) => "the key does not belong to the certificate in tls.crt",
                _ => "the key is malformed, or not ECDSA P-256 or P-384, Ed25519, or RSA of 2048 to 4096 bits",
            };
            (KEY, reason.to_owned())
        })?;
        let key = Arc::new(SingleCertAndKey::from(key));

        let (mut roots, mut status) = (RootCertStore::empty(), TlsStatus::default());
        for authority in &authorities {
            status.authorities.push(certificate::summarize(authority).map_err(invalid(CA))?);
            roots.add(authority.clone()).map_err(invalid(CA))?;
        }
        status.revoked = count_revoked(&crls, &authorities).map_err(invalid(CRL))?;
        (status.mode, status.certificate) = (pem.mode.to_string(), own);

        let roots = Arc::new(roots);
        let clients = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone());
        let clients = clients.clear_root_hint_subjects().with_crls(crls.clone()).build();
        let clients = clients.map_err(invalid(CRL))?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
        let servers = servers.with_crls(crls).build().map_err(invalid(CRL))?;

        // A resumed session would skip the check against changed trust.
        let mut client = ClientConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(invalid(CERT))?
            .with_webpki_verifier(servers.clone())
            .with_client_cert_resolver(key.clone());
        client.resumption = Resumption::disabled();
        let mut server = ServerConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(invalid(CERT))?
            .with_client_cert_verifier(clients.clone())
            .with_cert_resolver(key);
        server.session_storage = Arc::new(NoServerSessionStorage {});
        server.send_tls13_tickets = 0;

        let (chain, client, server) = (chain.into(), Arc::new(client), Arc::new(server));
        let new = Self {
            pem,
            der,
            generation,
            identity,
            chain,
            status,
            client,
            server,
            clients,
            servers,
        };
        new.verify_own().map_err(|error| {
            (CERT, format!("the certificate {} {}", new.identity, certificate::rejection(&error)))
        })?;
        Ok(new)
    }

    fn verify_own(&self) -> Result<(), Error> {
        self.verify(&self.chain, false, UnixTime::now())?;
        match self.identity.role {
            Role::Peer => self.verify(&self.chain, true, UnixTime::now()),
            _ => Ok(()),
        }
    }

    /// Verifies a server's or a client's chain as a handshake at time `at` would.
    pub(super) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        is_server: bool,
        at: UnixTime,
    ) -> Result<(), Error> {
        let (leaf, intermediates) = chain.split_first().ok_or(Error::NoCertificatesPresented)?;
        if is_server {
            self.servers.verify_server_cert(leaf, intermediates, &peer_name(), &[], at).map(drop)
        } else {
            self.clients.verify_client_cert(leaf, intermediates, at).map(drop)
        }
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("status", &self.status).finish_non_exhaustive()
    }
}

pub(super) fn peer_name() -> ServerName<'static> {
    ServerName::try_from(PEER_DNS_NAME).expect("the constant is a DNS name")
}

/// Counts the revoked certificates. Unless there is no list at all, each CA needs exactly one: the
/// verifier rejects every certificate of a CA without a list, and consults only the first of two.
fn count_revoked(
    crls: &[CertificateRevocationListDer<'_>],
    authorities: &[CertificateDer<'_>],
) -> Result<usize, String> {
    let mut lists: Vec<CertificateRevocationList<'_>> = Vec::new();
    for crl in crls {
        let (_, list) = CertificateRevocationList::from_der(crl)
            .map_err(|error| format!("a revocation list is malformed ({error})"))?;
        if lists.iter().any(|other| other.issuer().as_raw() == list.issuer().as_raw()) {
            let issuer = list.issuer().to_string();
            return Err(format!(
                "it has two lists from {issuer:?}; keep only the newer one, and give each CA its \
                 own name"
            ));
        }
        lists.push(list);
    }
    for authority in authorities.iter().filter(|_| !crls.is_empty()) {
        let authority = certificate::parse(authority)?;
        if !lists.iter().any(|list| list.issuer().as_raw() == authority.subject().as_raw()) {
            let name = authority.subject().to_string();
            return Err(format!(
                "it has no list from the trusted CA {name:?}; copy the current ca/crl.pem of `skiff cert`, or add an empty list"
            ));
        }
    }
    Ok(lists.iter().map(|list| list.iter_revoked_certificates().count()).sum())
}
