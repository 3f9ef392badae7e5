//! One validated set of credentials, and the rustls configuration made from it.
//!
//! A set consists of the trusted CAs (`ca.crt`), the certificate chain (`tls.crt`) and key
//! (`tls.key`) of its *holder*, and optional revocation lists (`crl.pem`). The holder is a node
//! (`Role::Peer`) or a client. Its certificate names it in a URI, `skiff://CLUSTER/ROLE/NAME`. Both
//! sides of a handshake present a certificate, and a node both dials and accepts, so one set serves
//! as a TLS client and as a TLS server.
//!
//! A reload builds a new set. If that fails, the previous set stays in use.

use std::{fmt, sync::Arc};

use rustls::{
    ClientConfig, ServerConfig,
    client::{Resumption, WebPkiServerVerifier, danger::ServerCertVerifier},
    pki_types::{
        CertificateDer, CertificateRevocationListDer, PrivateKeyDer, ServerName, UnixTime,
    },
    server::danger::ClientCertVerifier,
    sign::{CertifiedKey, SingleCertAndKey},
    version::TLS13,
};
use skiff_transport::{Cause, TlsStatus};
use x509_parser::parse_x509_crl;

use super::{
    Der, Identity, PEER_DNS_NAME, Pem, Role, TlsError, Trust,
    algorithms::{has_compressed_key, load_key, provider},
    certificate::{self, Chain, date},
    der::to_vecs,
    handshake::{client_verifier, root_store, server_config},
    hosts,
    pem::{CA, CERT, CRL, KEY, sections},
    rejection::rejection,
    source::{PeerFiles, Source},
    trust::{expired_issuer, has_signed_list, parse_lists},
};

/// Completes the sentence "the certificate ...".
const COMPRESSED: &str = "has a compressed EC public key, which is not supported; convert its key \
                          with `openssl ec -in KEY -conv_form uncompressed -out NEW_KEY`, and \
                          issue the certificate again for the new key";

pub(super) struct Credentials {
    pub(super) pem: Pem,
    pub(super) der: Der,
    /// Counts the reloads. An open socket verifies its remote chain again when this has grown.
    pub(super) generation: u64,
    pub(super) identity: Identity,
    /// Whether the certificates of both sides name hosts instead of identities.
    pub(super) names_hosts: bool,
    pub(super) rules: super::PeerRules,
    pub(super) chain: Chain,
    pub(super) status: TlsStatus,
    pub(super) trust: Trust,
    pub(super) client: Arc<ClientConfig>,
    pub(super) server: Arc<ServerConfig>,
    /// The verifiers inside `server` and `client`, kept to check a chain outside a handshake. Each
    /// is named after the remote party whose chain it checks.
    clients: Arc<dyn ClientCertVerifier>,
    servers: Arc<WebPkiServerVerifier>,
}

fn invalid<E: ToString>(file: &'static str) -> impl Fn(E) -> TlsError {
    move |reason| TlsError::invalid(file, reason)
}

impl Credentials {
    /// Validates `pem`. If it was read from `source`, an error gives the path of the file.
    pub(super) fn load(
        pem: Pem,
        source: Option<&Source>,
        generation: u64,
    ) -> Result<Self, TlsError> {
        let files = match source {
            Some(Source::PeerFiles(files)) => Some(&**files),
            _ => None,
        };
        Self::build(pem, files, generation).map_err(|mut error| {
            if let (TlsError::Invalid { path, .. }, Some(source)) = (&mut error, source) {
                *path = source.path(path);
            }
            error
        })
    }

    /// Parses all parts, checks that they fit together, and builds the rustls configurations for
    /// both sides of a handshake. An error names the file that is at fault.
    fn build(pem: Pem, files: Option<&PeerFiles>, generation: u64) -> Result<Self, TlsError> {
        let names_hosts = files.is_some();
        let provider = Arc::new(provider());
        let authorities: Vec<CertificateDer<'_>> =
            sections(&pem.ca, "certificate").map_err(invalid(CA))?;
        let chain: Vec<CertificateDer<'_>> =
            sections(&pem.cert, "certificate").map_err(invalid(CERT))?;
        // `sections` fails unless it finds at least one section. Further keys are ignored.
        let key: PrivateKeyDer<'_> =
            sections(&pem.key, "private key").map_err(invalid(KEY))?.swap_remove(0);
        let crls = pem.crl.as_ref().map(|crl| {
            // etcd also reads a list in DER.
            if names_hosts && matches!(parse_x509_crl(crl), Ok(([], _))) {
                return Ok(vec![crl.clone().into()]);
            }
            sections(crl, "revocation list")
        });
        let crls: Vec<CertificateRevocationListDer<'_>> =
            crls.transpose().map_err(invalid(CRL))?.unwrap_or_default();

        // `Trust` and the status are derived from this plain copy, which needs no rustls types.
        let der = Der {
            chain: to_vecs(&chain),
            key: key.secret_der().to_vec(),
            authorities: to_vecs(&authorities),
            crls: to_vecs(&crls),
        };

        let holder = match files {
            Some(files) => hosts::describe_holder(&chain, &files.cluster),
            None => certificate::describe_holder(&chain),
        };
        let (identity, own) = holder.map_err(invalid(CERT))?;
        // A compressed key would be reported as one that does not match.
        if chain.first().is_some_and(|own| has_compressed_key(own)) {
            return Err(TlsError::invalid(CERT, format!("the certificate {COMPRESSED}")));
        }
        let key = CertifiedKey::new(chain.clone(), load_key(&key).map_err(invalid(KEY))?);
        let cert_file = files.map_or_else(|| CERT.into(), |files| files.cert.to_string_lossy());
        let mismatch = format!("the key does not belong to the certificate in {cert_file}");
        key.keys_match().map_err(|_| TlsError::invalid(KEY, mismatch))?;
        let key = Arc::new(SingleCertAndKey::from(key));

        // rustls never checks a root for revocation. `Trust` drops the revoked CAs, and only the
        // others, its anchors, become roots.
        let trust = Trust::new(&der)?;
        let roots = root_store(&trust).map_err(invalid(CA))?;
        // The status describes the credentials to operators.
        let mut status = TlsStatus::default();
        for anchor in trust.anchors() {
            let parsed = certificate::parse(anchor).map_err(invalid(CA))?;
            status.authorities.push(certificate::summarize(&parsed));
        }
        // This also rejects a set of lists that the verifiers would misapply.
        status.revoked = count_revoked(&der.crls, &trust, names_hosts).map_err(invalid(CRL))?;
        status.revoked_authorities.clone_from(&trust.revoked);
        // The path describes the certificates from the holder's own, which is no issuer, up to the
        // root. It takes the CAs from both `tls.crt` and `ca.crt`.
        status.issuers = der.path().into_iter().skip(1).collect();
        // The mode says whether the node also accepts or dials plaintext connections, as it does
        // while a cluster migrates to TLS. It has no effect on the configurations below.
        status.mode = pem.mode.to_string();
        status.certificate = own;

        // The roots are already validated, so an error of a verifier is attributed to the lists.
        let clients = client_verifier(roots.clone(), &der.crls).build().map_err(invalid(CRL))?;
        let servers = WebPkiServerVerifier::builder_with_provider(roots, provider.clone());
        let servers = servers.with_crls(crls).build().map_err(invalid(CRL))?;

        // A resumed session would skip the check of the remote chain, although the CAs or lists may
        // have changed. `server_config` disables resumption too.
        //
        // The wire format specifies TLS 1.3. The default versions of rustls would include TLS 1.2
        // whenever another crate, such as `skiff-etcd`, enables that feature.
        //
        // Both configurations fail only if the provider lacks TLS 1.3, and the fixed provider has
        // it. No file can cause that; the errors name `tls.crt` only because they need a path.
        let mut client = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(invalid(CERT))?
            .with_webpki_verifier(servers.clone())
            .with_client_cert_resolver(key.clone());
        client.resumption = Resumption::disabled();
        let server = server_config(&[&TLS13], clients.clone(), key).map_err(invalid(CERT))?;

        let chain = chain.into();
        let client = Arc::new(client);
        let server = Arc::new(server);
        let new = Self {
            pem,
            der,
            generation,
            identity,
            names_hosts,
            rules: files.map(|files| files.rules.clone()).unwrap_or_default(),
            chain,
            status,
            trust,
            client,
            server,
            clients,
            servers,
        };
        // A chain that peers would reject must not replace credentials that work.
        new.verify_own()?;
        if let Some(address) = files.and_then(|files| files.advertised.as_ref()) {
            hosts::check_address(&new.chain, address.as_str())
                .map_err(|reason| TlsError::invalid(CERT, format!("the certificate {reason}")))?;
        }
        Ok(new)
    }

    /// Verifies the holder's own chain as a peer with the same CAs would: as a client's, and for a
    /// node also as a server's.
    fn verify_own(&self) -> Result<(), TlsError> {
        let at = UnixTime::now();
        let own = &self.status.certificate;
        let verified =
            self.verify(&self.chain, false, at).and_then(|()| match self.identity.role {
                Role::Peer => self.verify(&self.chain, true, at),
                _ => Ok(()),
            });
        let Err(mut reason) = verified else { return Ok(()) };
        // The verifier does not report which certificate of the chain has expired, and the remedy
        // depends on that.
        let now = certificate::seconds(at);
        let first = self.status.first_to_expire();
        if own.not_after < now {
            let tool = if self.names_hosts { "its CA" } else { "`skiff cert renew`" };
            reason = format!("{} {}; renew it with {tool}", Cause::Expiry, date(own.not_after));
        } else if first.not_after < now {
            reason = expired_issuer(first);
        } else if self
            .der
            .chain
            .iter()
            .chain(&self.der.authorities)
            .any(|ca| has_compressed_key(ca))
        {
            // The verifier reports such a CA as unknown. It need not be the one in use, so the
            // verifier's reason stays.
            reason = format!("{reason}. The certificate of a CA {COMPRESSED}");
        }
        let is_early = self.status.issuers.iter().chain([own]).any(|one| now < one.not_before);
        Err(TlsError::Invalid {
            path: CERT.into(),
            reason: format!("the certificate {} {reason}", own.subject),
            depends_on_clock: is_early || first.not_after < now,
        })
    }

    /// Verifies a server's or a client's chain as a handshake at time `at` would. The error
    /// completes the sentence "the certificate ...".
    pub(super) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        is_server: bool,
        at: UnixTime,
    ) -> Result<(), String> {
        let (leaf, intermediates) = chain.split_first().ok_or("is missing")?;
        if self.names_hosts {
            // Both usages are needed, whichever side has dialled.
            let verified = self.clients.verify_client_cert(leaf, intermediates, at);
            verified.map_err(|error| hosts::rejection(&error))?;
            self.trust.check(chain, false, at)?;
            // The chain has passed as a client's, so only its usage can fail here.
            self.trust.verify(chain, true, at).map_err(|_| hosts::WRONG_USAGE)?;
            // A client's certificate without any extended key usage has passed both checks.
            if hosts::named_by(leaf).is_empty() {
                return Err(hosts::NO_HOST.to_owned());
            }
            return Ok(());
        }
        let verified = if is_server {
            self.servers.verify_server_cert(leaf, intermediates, &peer_name(), &[], at).map(drop)
        } else {
            self.clients.verify_client_cert(leaf, intermediates, at).map(drop)
        };
        verified.map_err(|error| rejection(&error))?;
        self.trust.check(chain, is_server, at)
    }
}

impl fmt::Debug for Credentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Credentials").field("status", &self.status).finish_non_exhaustive()
    }
}

/// The DNS name that every node's certificate carries. A dialler verifies this name instead of the
/// address that it dialled.
pub(super) fn peer_name() -> ServerName<'static> {
    ServerName::try_from(PEER_DNS_NAME).expect("the constant is a DNS name")
}

/// Counts the revoked certificates. Unless there is no list at all, each CA needs exactly one: the
/// verifier rejects every certificate of a CA without a list, and consults only the first of two.
fn count_revoked(crls: &[Vec<u8>], trust: &Trust, names_hosts: bool) -> Result<usize, String> {
    let lists = parse_lists(crls)?;
    for (at, list) in lists.iter().enumerate() {
        if lists[..at].iter().any(|other| other.issuer().as_raw() == list.issuer().as_raw()) {
            let issuer = list.issuer().to_string();
            return Err(format!(
                "it has two lists from {issuer:?}; keep only the newer one, and give each CA its \
                 own name"
            ));
        }
    }
    for authority in trust.anchors().filter(|_| !crls.is_empty()) {
        let authority = certificate::parse(authority)?;
        if !lists.iter().any(|list| has_signed_list(&authority, list)) {
            let name = authority.subject().to_string();
            let list = if names_hosts { "list of that CA" } else { "ca/crl.pem of `skiff cert`" };
            return Err(format!(
                "it has no list from the trusted CA {name:?}; copy the current {list}, or add an empty list"
            ));
        }
    }
    Ok(lists.iter().map(|list| list.iter_revoked_certificates().count()).sum())
}
