//! A certificate authority for tests.

#![allow(dead_code, reason = "each test binary uses a part of it")]

use std::{fs, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType,
    ExtendedKeyUsagePurpose, IsCa, Issuer, KeyIdMethod, KeyPair, KeyUsagePurpose,
    RevokedCertParams, SanType,
};
use skiff_tcp::tls::{PEER_DNS_NAME, Pem, Tls};
use time::{Duration, OffsetDateTime};

pub(crate) struct Ca {
    pub(crate) pem: String,
    issuer: Issuer<'static, KeyPair>,
    serial: u64,
}

#[derive(Clone)]
pub(crate) struct Holder {
    pub(crate) cert: String,
    pub(crate) key: String,
    serial: u64,
}

impl Ca {
    pub(crate) fn new(name: &str) -> Self {
        Self::below(None, name, 24 * 3600)
    }

    /// An intermediate CA, or a root without a `parent`.
    pub(crate) fn below(parent: Option<&Self>, name: &str, seconds_left: i64) -> Self {
        Self::with_key(parent, name, seconds_left, new_key())
    }

    pub(crate) fn with_key(
        parent: Option<&Self>,
        name: &str,
        seconds_left: i64,
        key: KeyPair,
    ) -> Self {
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
    pub(crate) fn holder(&self) -> Holder {
        Holder { cert: self.pem.clone(), key: String::new(), serial: self.serial }
    }

    /// Issues a certificate of cluster `orders`. `path` is `ROLE/NAME`.
    pub(crate) fn issue(&self, path: &str) -> Holder {
        self.issue_with(&[&format!("skiff://orders/{path}")], 3600)
    }

    /// Whatever its role, the certificate has the usages and the DNS name of a server.
    pub(crate) fn issue_with(&self, uris: &[&str], seconds_left: i64) -> Holder {
        let mut params = CertificateParams::new([PEER_DNS_NAME.to_owned()]).unwrap();
        let names = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap()));
        params.subject_alt_names.extend(names);
        params.extended_key_usages =
            vec![ExtendedKeyUsagePurpose::ClientAuth, ExtendedKeyUsagePurpose::ServerAuth];
        params.not_before = OffsetDateTime::now_utc() - Duration::hours(1);
        params.not_after = OffsetDateTime::now_utc() + Duration::seconds(seconds_left);
        let key = new_key();
        let serial = getrandom::u64().unwrap();
        params.serial_number = Some(serial.into());
        let cert = params.signed_by(&key, &self.issuer).unwrap().pem();
        Holder { cert, key: key.serialize_pem(), serial }
    }

    pub(crate) fn crl(&self, revoked: &[&Holder]) -> String {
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

    /// Credentials that trust only this CA.
    pub(crate) fn tls(&self, path: &str) -> Tls {
        Tls::from_pem(self.issue(path).pem(&[self])).unwrap()
    }
}

pub(crate) fn bundle(trusted: &[&Ca]) -> String {
    trusted.iter().map(|ca| &*ca.pem).collect()
}

impl Holder {
    pub(crate) fn pem(&self, trusted: &[&Ca]) -> Pem {
        Pem::new(bundle(trusted), &*self.cert, &*self.key)
    }

    pub(crate) fn write(&self, dir: &Path, trusted: &[&Ca]) {
        fs::write(dir.join("ca.crt"), bundle(trusted)).unwrap();
        fs::write(dir.join("tls.crt"), &self.cert).unwrap();
        fs::write(dir.join("tls.key"), &self.key).unwrap();
    }
}

fn new_key() -> KeyPair {
    KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap()
}
