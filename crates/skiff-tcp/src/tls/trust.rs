//! Applies revocation and expiry to the trusted CAs. A TLS library applies them only to the
//! certificates below a trust anchor, and every CA in the file is one.
//!
//! A *listed* CA is one in that file, `ca.crt`, and a *list* is a revocation list. For example, the
//! file may hold a root and one of its intermediate CAs. If the root's list revokes the
//! intermediate, rustls would still accept the intermediate's certificates, because their path ends
//! at an anchor. `Trust::new` therefore leaves that CA out of the anchors. Expiry depends on the
//! time, so it is checked for each chain.

use std::{cell::Cell, collections::BTreeSet};

use rustls::pki_types::{CertificateDer, UnixTime};
use skiff_transport::{Cause, CertificateStatus};
use webpki::{
    EndEntityCert, KeyUsage, OwnedCertRevocationList, VerifiedPath, anchor_from_trusted_cert,
};
use x509_parser::{
    certificate::X509Certificate, error::X509Error, prelude::FromDer,
    revocation_list::CertificateRevocationList, x509::AlgorithmIdentifier,
};

use super::{
    Der, TlsError,
    algorithms::provider,
    certificate::{date, parse, seconds, summarize},
    pem::{CA, CRL},
    rejection::path_rejection,
};

/// The OID 1.2.840.10045 in DER, the prefix of ECDSA's key and signature algorithms.
const ANSI_X9_62: &[u8] = &[0x2a, 0x86, 0x48, 0xce, 0x3d];

/// The CAs and revocation lists of a [`Der`], for an application that serves its own protocol. Give
/// the [anchors](Self::anchors) to the TLS library, and [check](Self::check_client) each chain that
/// it accepts.
#[derive(Clone, Debug, Default)]
pub struct Trust {
    anchors: Vec<Anchor>,
    lists: Vec<List>,
    pub(super) revoked: Vec<CertificateStatus>,
}

/// A listed CA that is not revoked.
#[derive(Clone, Debug)]
struct Anchor {
    der: CertificateDer<'static>,
    /// The CA itself, or the listed issuer that expires before it.
    first_to_expire: CertificateStatus,
}

/// A revocation list, reduced to the fields that `is_revoked` compares.
#[derive(Clone, Debug)]
struct List {
    issuer: Vec<u8>,
    /// The public key of the listed CA that has signed it.
    signer: Option<Vec<u8>>,
    serials: BTreeSet<Vec<u8>>,
}

impl Trust {
    /// Drops each CA that a list revokes, and each listed CA below such a one.
    ///
    /// # Errors
    ///
    /// If a certificate or list is malformed or unsupported, or all CAs are revoked.
    pub fn new(der: &Der) -> Result<Self, TlsError> {
        let listed = der.authorities.iter().map(|der| parse(der)).collect::<Result<Vec<_>, _>>();
        let listed = listed.map_err(|reason| TlsError::invalid(CA, reason))?;
        let lists = parse_lists(&der.crls).map_err(|reason| TlsError::invalid(CRL, reason))?;
        // webpki's parser is stricter. It refuses, for example, an indirect list, whose entries for
        // other issuers `is_revoked` would miss.
        for list in &der.crls {
            OwnedCertRevocationList::from_der(list).map_err(|error| {
                let need = "it must be complete and direct, and of version 2 with a CRL number";
                TlsError::invalid(CRL, format!("a revocation list is unusable ({error}); {need}"))
            })?;
        }
        let signer = |list| listed.iter().find(|ca| has_signed_list(ca, list));
        let lists = lists.iter().map(|list| List {
            issuer: list.issuer().as_raw().to_vec(),
            signer: signer(list).map(|ca| ca.public_key().raw.to_vec()),
            serials: list
                .iter_revoked_certificates()
                .map(|one| one.serial().to_bytes_be())
                .collect(),
        });
        let mut trust = Self { lists: lists.collect(), ..Self::default() };
        for (der, ca) in der.authorities.iter().zip(&listed) {
            let path = path(ca, &listed);
            if trust.is_revoked(&path, path.len()) {
                trust.revoked.push(summarize(ca));
                continue;
            }
            let first = path.into_iter().min_by_key(|one| one.validity().not_after).unwrap_or(ca);
            trust
                .anchors
                .push(Anchor { der: der.clone().into(), first_to_expire: summarize(first) });
        }
        if trust.anchors.is_empty() && !listed.is_empty() {
            return Err(TlsError::invalid(CA, "every CA in it is revoked; add a current one"));
        }
        Ok(trust)
    }

    /// The certificates of the CAs, in DER.
    pub fn anchors(&self) -> impl Iterator<Item = &[u8]> {
        self.anchors.iter().map(|anchor| &*anchor.der)
    }

    /// The listed CAs that are revoked.
    #[must_use]
    pub fn revoked(&self) -> &[CertificateStatus] {
        &self.revoked
    }

    /// Checks that a client's chain leads to a CA without an expired or revoked certificate. An
    /// issuer need not have a list.
    ///
    /// # Errors
    ///
    /// The end of the sentence "the certificate ...".
    pub fn check_client(&self, chain: &[impl AsRef<[u8]>]) -> Result<(), String> {
        let chain: Vec<_> = chain.iter().map(|der| der.as_ref().into()).collect();
        self.verify(&chain, false, UnixTime::now())
    }

    /// The number of anchors that have expired at `now`, or whose listed issuer has.
    pub(super) fn expired_count(&self, now: i64) -> usize {
        self.anchors.iter().filter(|one| one.first_to_expire.not_after < now).count()
    }

    /// Completes the check of a chain that rustls has verified with the anchors and the lists. Only
    /// the expiry of the anchors remains, so the chain is verified again only if one has expired.
    pub(super) fn check(
        &self,
        chain: &[CertificateDer<'_>],
        is_server: bool,
        at: UnixTime,
    ) -> Result<(), String> {
        if self.expired_count(seconds(at)) == 0 {
            Ok(())
        } else {
            self.verify(chain, is_server, at)
        }
    }

    /// Checks that a chain leads to an anchor without a revoked certificate or an expired CA. A
    /// chain can have several paths, and one of them must pass all checks. `is_server` tells
    /// whether the chain's owner, not this side, is the TLS server. The error completes the
    /// sentence "the certificate ...".
    pub(super) fn verify(
        &self,
        chain: &[CertificateDer<'_>],
        is_server: bool,
        at: UnixTime,
    ) -> Result<(), String> {
        let unusable = |error| path_rejection(&error);
        let (own, intermediates) = chain.split_first().ok_or("is missing")?;
        let anchors = self.anchors.iter().map(|one| anchor_from_trusted_cert(&one.der));
        let anchors = anchors.collect::<Result<Vec<_>, _>>().map_err(unusable)?;
        // webpki calls `check_path` for each path that it has verified, and tries the next path
        // after an error. Its errors cannot carry a text, so the reason is kept here.
        let reason = Cell::new(None);
        let check_path = |path: &VerifiedPath<'_>| {
            // A renewed CA can be listed twice with one name and key. The later expiry counts.
            let used = anchors.iter().zip(&self.anchors).filter(|(one, _)| *one == path.anchor());
            let used = used.map(|(_, one)| one).max_by_key(|one| one.first_to_expire.not_after);
            let anchor = used.ok_or(webpki::Error::UnknownIssuer)?;
            // The path from the leaf up. It includes the anchor, whose key `is_revoked` needs for
            // the certificate below it.
            let mut all = vec![own.clone()];
            all.extend(path.intermediate_certificates().map(|one| one.der()));
            let all = all.iter().chain([&anchor.der]).map(|der| parse(der));
            let all = all.collect::<Result<Vec<_>, _>>().map_err(|_| webpki::Error::BadDer)?;
            // The count leaves out the anchor, because `new` has checked it against its own issuer.
            reason.set(Some(if self.is_revoked(&all.iter().collect::<Vec<_>>(), all.len() - 1) {
                "is revoked".to_owned()
            } else if anchor.first_to_expire.not_after < seconds(at) {
                expired_issuer(&anchor.first_to_expire)
            } else {
                return Ok(());
            }));
            // A placeholder that makes webpki try the next path. `reason` has the real cause.
            Err(webpki::Error::UnknownIssuer)
        };
        let usage = if is_server { KeyUsage::server_auth() } else { KeyUsage::client_auth() };
        let algorithms = provider().signature_verification_algorithms.all;
        let leaf = EndEntityCert::try_from(own).map_err(unusable)?;
        // webpki checks signatures, validity and usage. It gets no lists (`None`), because
        // `check_path` applies them with `is_revoked`, as `new` does for the anchors. That accepts
        // an issuer without a list.
        let path = leaf.verify_for_usage(
            algorithms,
            &anchors,
            intermediates,
            at,
            usage,
            None,
            Some(&check_path),
        );
        // If `check_path` has set a reason, the last one is reported, because webpki's error may be
        // only the placeholder.
        path.map(drop).map_err(|error| reason.take().unwrap_or_else(|| unusable(error)))
    }

    /// Whether a list names one of the first `count` certificates of the path, other than a root. A
    /// list with the issuer's name counts unless it is provably from another CA.
    fn is_revoked(&self, path: &[&X509Certificate<'_>], count: usize) -> bool {
        path.iter().take(count).enumerate().any(|(at, own)| {
            let issuer = path.get(at + 1).map(|issuer| issuer.public_key());
            let key = || issuer.filter(|key| own.verify_signature(Some(key)).is_ok());
            let names_it = |list: &List| {
                list.issuer == own.issuer().as_raw()
                    && list.serials.contains(&own.serial.to_bytes_be())
                    && list
                        .signer
                        .as_deref()
                        .zip(key())
                        .is_none_or(|(signer, key)| signer == key.raw)
            };
            (issuer.is_some() || !is_root(own)) && self.lists.iter().any(names_it)
        })
    }
}

fn is_root(certificate: &X509Certificate<'_>) -> bool {
    may_have_issued(certificate, certificate)
}

/// A signature whose algorithm is unsupported counts as valid if the key's type suits it.
fn may_have_issued(ca: &X509Certificate<'_>, certificate: &X509Certificate<'_>) -> bool {
    let is_ecdsa = |of: &AlgorithmIdentifier<'_>| of.algorithm.as_bytes().starts_with(ANSI_X9_62);
    let key = ca.public_key();
    ca.subject().as_raw() == certificate.issuer().as_raw()
        && is_ecdsa(&key.algorithm) == is_ecdsa(&certificate.signature_algorithm)
        && certificate.verify_signature(Some(key)) != Err(X509Error::SignatureVerificationError)
}

impl Der {
    /// Describes the holder's certificate, and then the CAs on the path to its root, from the
    /// [chain](Self::chain) and the [authorities](Self::authorities).
    #[must_use]
    pub fn path(&self) -> Vec<CertificateStatus> {
        let [chain, listed] = [&self.chain, &self.authorities]
            .map(|all| all.iter().filter_map(|der| parse(der).ok()).collect::<Vec<_>>());
        let all = [&chain[..], &listed].concat();
        let mut found = chain.first().map(|own| path(own, &all)).unwrap_or_default();
        // Above a listed CA, the rest of the chain is not used.
        if let Some(at) = found.iter().position(|one| listed.contains(one)) {
            found.splice(at.., path(found[at], &listed));
        }
        found.into_iter().map(summarize).collect()
    }
}

/// Completes the sentence "the certificate ...".
pub(super) fn expired_issuer(ca: &CertificateStatus) -> String {
    format!(
        "depends on the CA {:?}, which {} {}; replace that CA's certificate",
        ca.subject,
        Cause::Expiry,
        date(ca.not_after)
    )
}

pub(super) fn parse_lists(crls: &[Vec<u8>]) -> Result<Vec<CertificateRevocationList<'_>>, String> {
    let lists = crls.iter().map(|der| CertificateRevocationList::from_der(der).map(|(_, it)| it));
    let lists = lists.collect::<Result<_, _>>();
    lists.map_err(|error| format!("a revocation list is malformed ({error})"))
}

/// Whether `ca` issued `list`. Two CAs can have one name, so the signature must match too.
pub(super) fn has_signed_list(
    ca: &X509Certificate<'_>,
    list: &CertificateRevocationList<'_>,
) -> bool {
    ca.subject().as_raw() == list.issuer().as_raw()
        && list.verify_signature(ca.public_key()).is_ok()
}

/// `first` and its issuers among `others`, up to a root. Of two certificates for one CA, the path
/// has the self-signed one, or else the one that expires later.
fn path<'a, 'd>(
    first: &'a X509Certificate<'d>,
    others: &'a [X509Certificate<'d>],
) -> Vec<&'a X509Certificate<'d>> {
    let mut path = vec![first];
    let mut last = first;
    // A holder's certificate can have its issuer's name.
    while !(is_root(last) && last.is_ca()) {
        // No key may appear twice, so that CAs that have signed each other cannot cause a loop.
        let is_issuer = |other: &&X509Certificate<'_>| {
            path.iter().all(|known| known.public_key().raw != other.public_key().raw)
                && may_have_issued(other, last)
        };
        let issuer = others
            .iter()
            .filter(is_issuer)
            .max_by_key(|one| (is_root(one), one.validity().not_after));
        let Some(issuer) = issuer else { break };
        path.push(issuer);
        last = issuer;
    }
    path
}
