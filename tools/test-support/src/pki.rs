//! A certificate authority for tests.
//!
//! It returns PEM text instead of the types of `skiff-tcp`. A dependency on those would enable the
//! `tls` feature in the tests of a build that is meant to have no TLS.

use std::{fs, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SanType,
};
use time::{Duration, OffsetDateTime};

/// Must equal `skiff_tcp::tls::PEER_DNS_NAME`, or every handshake fails.
const PEER_DNS_NAME: &str = "peer.skiff.invalid";

/// A root or intermediate certificate authority.
#[derive(Debug)]
pub struct Ca {
    /// The CA's certificate.
    pub pem: String,
    issuer: Issuer<'static, KeyPair>,
    serial: u64,
}

/// An issued certificate and its key.
#[derive(Clone, Debug)]
pub struct Holder {
    /// The certificate, as PEM.
    pub cert: String,
    /// The private key, as PEM.
    pub key: String,
    serial: u64,
}

impl Ca {
    /// A root CA that is valid for a day.
    pub fn new(name: &str) -> Self {
        Self::below(None, name, 24 * 3600)
    }

    /// An intermediate CA, or a root without a `parent`.
    pub fn below(parent: Option<&Self>, name: &str, seconds_left: i64) -> Self {
        Self::with_key(parent, name, seconds_left, new_key())
    }

    /// Like [`below`](Self::below), with the given key.
    pub fn with_key(parent: Option<&Self>, name: &str, seconds_left: i64, key: KeyPair) -> Self {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params.not_before = OffsetDateTime::now_utc() - Duration::hours(1);
        params.not_after = OffsetDateTime::now_utc() + Duration::seconds(seconds_left);
        let serial = getrandom::u64().unwrap();
        params.serial_number = Some(serial.into());
        let signed = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Self { pem: signed.unwrap().pem(), issuer: Issuer::new(params, key), serial }
    }

    /// The CA's own certificate, for its parent's list.
    pub fn holder(&self) -> Holder {
        Holder { cert: self.pem.clone(), key: String::new(), serial: self.serial }
    }

    /// Issues a certificate of cluster `orders`. `path` is `ROLE/NAME`.
    pub fn issue(&self, path: &str) -> Holder {
        self.issue_with(&[&format!("skiff://orders/{path}")], 3600)
    }

    /// Whatever its role, the certificate has the usages and the DNS name of a server.
    pub fn issue_with(&self, uris: &[&str], seconds_left: i64) -> Holder {
        let mut params = CertificateParams::new([PEER_DNS_NAME.to_owned()]).unwrap();
        let names = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap()));
        params.subject_alt_names.extend(names);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        self.sign(params, seconds_left)
    }

    /// Issues a certificate without a Skiff identity, for DNS names and IP addresses.
    pub fn issue_for_hosts(
        &self,
        hosts: &[&str],
        usages: &[ExtendedKeyUsagePurpose],
        seconds_left: i64,
    ) -> Holder {
        let hosts: Vec<_> = hosts.iter().map(ToString::to_string).collect();
        let mut params = CertificateParams::new(hosts).unwrap();
        params.extended_key_usages = usages.to_vec();
        self.sign(params, seconds_left)
    }

    fn sign(&self, mut params: CertificateParams, seconds_left: i64) -> Holder {
        params.not_before = OffsetDateTime::now_utc() - Duration::hours(1);
        params.not_after = OffsetDateTime::now_utc() + Duration::seconds(seconds_left);
        let key = new_key();
        let serial = getrandom::u64().unwrap();
        params.serial_number = Some(serial.into());
        let cert = params.signed_by(&key, &self.issuer).unwrap().pem();
        Holder { cert, key: key.serialize_pem(), serial }
    }

    /// A revocation list that this CA has signed, as PEM.
    pub fn crl(&self, revoked: &[&Holder]) -> String {
        let now = OffsetDateTime::now_utc();
        let entry = |holder: &&Holder| RevokedCertParams {
            serial_number: holder.serial.into(),
            revocation_time: now,
            reason_code: None,
            invalidity_date: None,
        };
        let params = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::hours(1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: revoked.iter().map(entry).collect(),
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}

/// The certificates of these CAs, as one PEM file.
pub fn bundle(trusted: &[&Ca]) -> String {
    trusted.iter().map(|ca| &*ca.pem).collect()
}

impl Holder {
    /// Writes `ca.crt`, `tls.crt` and `tls.key` to `dir`.
    pub fn write(&self, dir: &Path, trusted: &[&Ca]) {
        fs::write(dir.join("ca.crt"), bundle(trusted)).unwrap();
        fs::write(dir.join("tls.crt"), &self.cert).unwrap();
        fs::write(dir.join("tls.key"), &self.key).unwrap();
    }
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}
