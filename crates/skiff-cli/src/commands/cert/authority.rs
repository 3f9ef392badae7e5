//! Creates CAs and signs certificates and revocation lists.
//!
//! Every certificate has a new P-256 key. rcgen derives the serial number from a hash of that key,
//! so serial numbers are random.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DistinguishedName,
    DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    PKCS_ECDSA_P256_SHA256, PublicKeyData, RevokedCertParams, SanType,
};
use skiff::tls::{Identity, PEER_DNS_NAME, Role};
use time::OffsetDateTime;
use x509_parser::{parse_x509_certificate, pem::parse_x509_pem};

use super::record::{Ca, Holder, Issued, Record, hex};
use crate::clock::now;

/// Validity starts this many seconds in the past, to allow for clocks that are behind.
const BACKDATE: i64 = 3600;
/// RFC 5280's limit for a common name, in characters.
const MAX_COMMON_NAME: usize = 64;

/// A CA and its private key.
pub(super) struct Authority {
    pub(super) ca: Ca,
    issuer: Issuer<'static, KeyPair>,
}

/// A new certificate and its private key, in PEM.
pub(super) struct Credentials {
    pub(super) issued: Issued,
    pub(super) cert: String,
    pub(super) key: String,
}

impl Authority {
    pub(super) fn generate(cluster: &str, lifetime: Duration) -> Result<Self> {
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        // Verifiers find a CA and its revocation list by subject, so each CA needs its own.
        let id = hex(key.public_key_raw().last_chunk::<4>().context("the public key is empty")?);
        let subject = subject(cluster, &id);
        let not_after = expiry(lifetime);
        let mut params = params(&subject, not_after)?;
        // The CA may sign holders' certificates, but no further CAs.
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        let pem = params.self_signed(&key)?.pem();
        Ok(Self { ca: Ca { id, subject, not_after, pem }, issuer: Issuer::new(params, key) })
    }

    pub(super) fn load(ca: &Ca, key: &str) -> Result<Self> {
        // The parser's error may quote the key.
        let key = KeyPair::from_pem(key).ok().context("it is not a PKCS #8 key in PEM format")?;
        let (_, pem) = parse_x509_pem(ca.pem.as_bytes())?;
        let is_match = pem.parse_x509()?.public_key().raw == key.subject_public_key_info();
        ensure!(is_match, "it is not the key of {:?}", ca.subject);
        Ok(Self { ca: ca.clone(), issuer: Issuer::from_ca_cert_pem(&ca.pem, key)? })
    }

    pub(super) fn key_pem(&self) -> String {
        self.issuer.key().serialize_pem()
    }

    /// Issues a certificate that expires no later than the CA.
    pub(super) fn issue(&self, cluster: &str, holder: Holder) -> Result<Credentials> {
        let identity = Identity::new(cluster, holder.role, &holder.name)?;
        let not_after = expiry(holder.lifetime).min(self.ca.not_after);
        let mut params = params(&holder.name, not_after)?;
        params.is_ca = IsCa::ExplicitNoCa;
        params.use_authority_key_identifier_extension = true;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        params.subject_alt_names = vec![SanType::URI(identity.to_string().try_into()?)];
        // Only a node accepts connections. Every dialler asks for `PEER_DNS_NAME`, so the
        // certificate works at any address.
        if holder.role == Role::Peer {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
            let hosts = [&[PEER_DNS_NAME.to_owned()], &holder.hosts[..]].concat();
            params.subject_alt_names.extend(CertificateParams::new(hosts)?.subject_alt_names);
        }
        let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)?;
        let cert = params.signed_by(&key, &self.issuer)?;
        let serial = parse_x509_certificate(cert.der())?.1.serial.to_bytes_be();
        let ca = self.ca.id.clone();
        let not_before = params.not_before.unix_timestamp();
        let issued = Issued { holder, serial, ca, not_before, not_after, revoked_at: None };
        Ok(Credentials { issued, cert: cert.pem(), key: key.serialize_pem() })
    }

    /// Signs the list of this CA's revoked certificates. The list is valid as long as the CA.
    pub(super) fn revocation_list(&self, record: &Record) -> Result<String> {
        let mut revoked_certs = Vec::new();
        for issued in record.issued.iter().filter(|issued| issued.ca == self.ca.id) {
            let Some(revoked_at) = issued.revoked_at else { continue };
            revoked_certs.push(RevokedCertParams {
                serial_number: issued.serial.clone().into(),
                revocation_time: date(revoked_at)?,
                reason_code: None,
                invalidity_date: None,
            });
        }
        let params = CertificateRevocationListParams {
            this_update: date(now() - BACKDATE)?,
            // The list of an expired CA must still end after it starts, or it cannot be signed.
            next_update: date(self.ca.not_after.max(now()))?,
            crl_number: record.crl_number.into(),
            issuing_distribution_point: None,
            revoked_certs,
            key_identifier_method: KeyIdMethod::Sha256,
        };
        Ok(params.signed_by(&self.issuer)?.pem()?)
    }
}

/// The common name of a CA.
pub(super) fn subject(cluster: &str, id: &str) -> String {
    // Shorten the cluster's name, so that `MAX_COMMON_NAME` never truncates the ID.
    format!("Skiff CA {} {id}", cluster.chars().take(40).collect::<String>())
}

/// The end of a lifetime that starts now.
pub(super) fn expiry(lifetime: Duration) -> i64 {
    now().saturating_add_unsigned(lifetime.as_secs())
}

fn date(seconds: i64) -> Result<OffsetDateTime> {
    // ASN.1 has no negative years.
    Ok(OffsetDateTime::from_unix_timestamp(seconds.max(0))?)
}

fn params(common_name: &str, not_after: i64) -> Result<CertificateParams> {
    let mut params = CertificateParams::default();
    params.not_before = date(now() - BACKDATE)?;
    params.not_after = date(not_after)?;
    params.distinguished_name = DistinguishedName::new();
    let common_name: String = common_name.chars().take(MAX_COMMON_NAME).collect();
    params.distinguished_name.push(DnType::CommonName, common_name);
    Ok(params)
}
