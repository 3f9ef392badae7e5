//! A certificate authority other than `skiff cert`.

use std::{fs, ops::Range, path::Path};

use rcgen::{
    BasicConstraints, CertificateParams, CertificateRevocationListParams, DnType, IsCa, Issuer,
    KeyIdMethod, KeyPair, RevokedCertParams, SanType,
};
use skiff::tls::PEER_DNS_NAME;
use time::{Duration, OffsetDateTime};

pub(crate) struct Authority {
    pub(crate) pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// `valid` is in seconds from now.
fn params(name: &str, valid: Range<i64>) -> (CertificateParams, KeyPair) {
    let mut params = CertificateParams::new([PEER_DNS_NAME.to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, name);
    [params.not_before, params.not_after] =
        [valid.start, valid.end].map(|at| OffsetDateTime::now_utc() + Duration::seconds(at));
    (params, KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap())
}

impl Authority {
    pub(crate) fn new(parent: Option<&Self>, name: &str, valid: Range<i64>) -> Self {
        let (mut params, key) = params(name, valid);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let signed = match parent {
            Some(parent) => params.signed_by(&key, &parent.issuer),
            None => params.self_signed(&key),
        };
        Self { pem: signed.unwrap().pem(), issuer: Issuer::new(params, key) }
    }

    /// Writes a holder's key, and its certificate followed by this CA's. Returns the serial number.
    pub(crate) fn issue(&self, dir: &Path, uri: Option<&str>, valid: Range<i64>) -> u64 {
        self.issue_named(dir, uri.map(|uri| SanType::URI(uri.try_into().unwrap())), valid)
    }

    /// Like `issue`, with any kind of alternative name.
    pub(crate) fn issue_named(&self, dir: &Path, name: Option<SanType>, valid: Range<i64>) -> u64 {
        let (mut params, key) = params("holder", valid);
        let serial = fastrand::u64(1..);
        params.subject_alt_names.extend(name);
        params.serial_number = Some(serial.into());
        let own = params.signed_by(&key, &self.issuer).unwrap().pem();
        fs::create_dir_all(dir).unwrap();
        fs::write(dir.join("tls.crt"), own + &self.pem).unwrap();
        fs::write(dir.join("tls.key"), key.serialize_pem()).unwrap();
        serial
    }

    pub(crate) fn list(&self, revoked: u64) -> String {
        let now = OffsetDateTime::now_utc();
        let params = CertificateRevocationListParams {
            this_update: now,
            next_update: now + Duration::hours(1),
            crl_number: 1.into(),
            issuing_distribution_point: None,
            revoked_certs: vec![RevokedCertParams {
                serial_number: revoked.into(),
                revocation_time: now,
                reason_code: None,
                invalidity_date: None,
            }],
            key_identifier_method: KeyIdMethod::Sha256,
        };
        params.signed_by(&self.issuer).unwrap().pem().unwrap()
    }
}
