//! Reads a holder's directory, whichever tool created it, and checks whether it is usable.

use std::path::Path;

use anyhow::{Context, Result};
use serde::Serialize;
use skiff::{
    Tls,
    tls::{Der, Identity, PEER_DNS_NAME, Trust},
    transport::CertificateStatus,
};
use x509_parser::{
    certificate::X509Certificate, extensions::GeneralName, parse_x509_certificate, parse_x509_crl,
    pem::Pem, x509::X509Name,
};

use super::{
    files::{CA, CERT, CRL},
    record::hex,
};
use crate::{clock, output::timestamp};

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    #[default]
    Valid,
    /// In the last fifth of its validity period.
    Expiring,
    Expired,
    Revoked,
    /// The directory cannot be loaded.
    Invalid,
    /// The tree has no directory for this holder.
    Absent,
}

/// The contents of a holder's directory, as far as they are readable.
#[derive(Debug, Default, Serialize)]
pub(super) struct Summary {
    pub(super) directory: String,
    pub(super) cluster: Option<String>,
    pub(super) role: Option<&'static str>,
    pub(super) name: Option<String>,
    pub(super) hosts: Vec<String>,
    pub(super) certificate: Option<CertificateStatus>,
    /// The CAs on the path from the certificate to its root.
    pub(super) issuers: Vec<CertificateStatus>,
    pub(super) authorities: Vec<CertificateStatus>,
    /// The CAs in `ca.crt` that are not trusted, because they are revoked.
    pub(super) revoked_authorities: Vec<CertificateStatus>,
    /// The number of certificates that `crl.pem` lists.
    pub(super) revoked: usize,
    pub(super) mode: Option<String>,
    pub(super) state: State,
    pub(super) problem: Option<String>,
}

impl State {
    pub(super) const fn as_str(self) -> &'static str {
        match self {
            Self::Valid => "valid",
            Self::Expiring => "expiring",
            Self::Expired => "expired",
            Self::Revoked => "revoked",
            Self::Invalid => "invalid",
            Self::Absent => "absent",
        }
    }
}

impl Summary {
    pub(super) fn read(dir: &Path) -> Self {
        let mut summary = Self { directory: dir.display().to_string(), ..Self::default() };
        // The library's verdict counts, and its message explains any file that is unreadable here.
        let _partial = summary.describe(dir);
        match Tls::from_dir(dir) {
            Ok(tls) => summary.mode = Some(tls.mode().to_string()),
            Err(error) => summary.reject(State::Invalid, format!("{:#}", anyhow::anyhow!(error))),
        }
        // Each later verdict replaces the earlier one: revoked is more specific than expired, and
        // expired more than invalid.
        let now = clock::now();
        let is_expiring = summary.chain().any(|one| one.is_expiring(now));
        let expired = summary.chain().find(|one| one.not_after < now).cloned();
        match &expired {
            Some(one) if summary.certificate.as_ref() == Some(one) => {
                let expiry = timestamp(one.not_after);
                let problem = format!("the certificate expired at {expiry}; renew it");
                summary.reject(State::Expired, problem);
            }
            Some(CertificateStatus { subject, not_after, .. }) => {
                let expiry = timestamp(*not_after);
                let problem = format!("the CA `{subject}` expired at {expiry}; replace it");
                summary.reject(State::Expired, problem);
            }
            None if is_expiring && summary.state == State::Valid => summary.state = State::Expiring,
            None => {}
        }
        let _unreadable = summary.check_revocation(dir, &dir.join(CRL));
        summary
    }

    /// The certificate and its issuers.
    pub(super) fn chain(&self) -> impl Iterator<Item = &CertificateStatus> {
        self.certificate.iter().chain(&self.issuers)
    }

    /// Marks the certificate in `dir` as revoked if the lists in the file `crl` name it.
    pub(super) fn check_revocation(&mut self, dir: &Path, crl: &Path) -> Result<()> {
        let chain = Der::read_authorities(&dir.join(CERT))?.authorities;
        let (_, own) = parse_x509_certificate(&chain[0])?;
        for list in &Der::read_crls(crl)?.crls {
            let (_, list) = parse_x509_crl(list)?;
            let is_listed = list.iter_revoked_certificates().any(|old| *old.serial() == own.serial);
            // A serial number is unique only within its CA.
            if is_listed && list.issuer() == own.issuer() {
                let problem = format!("the certificate is revoked by {}", crl.display());
                self.reject(State::Revoked, problem);
            }
        }
        Ok(())
    }

    pub(super) fn reject(&mut self, state: State, problem: String) {
        self.state = state;
        self.problem = Some(problem);
    }

    /// Fills in the fields from the files. After an error, the fields read so far are kept.
    fn describe(&mut self, dir: &Path) -> Result<()> {
        let chain = Der::read_authorities(&dir.join(CERT))?.authorities;
        let (_, own) = parse_x509_certificate(&chain[0])?;
        let certificate = self.certificate.insert(status(&own));
        for name in own.subject_alternative_name()?.iter().flat_map(|all| &all.value.general_names)
        {
            match *name {
                GeneralName::URI(uri) => {
                    let Ok(identity) = uri.parse::<Identity>() else { continue };
                    certificate.subject = identity.to_string();
                    self.role = Some(identity.role.as_str());
                    self.cluster = Some(identity.cluster);
                    self.name = Some(identity.name);
                }
                GeneralName::DNSName(host) if host != PEER_DNS_NAME => self.hosts.push(host.into()),
                GeneralName::IPAddress(bytes) => self.hosts.extend(ip_address(bytes)),
                _ => {}
            }
        }
        let mut der = Der::read_authorities(&dir.join(CA))?;
        der.chain.clone_from(&chain);
        der.crls = Der::read_crls(&dir.join(CRL)).unwrap_or_default().crls;
        self.issuers = der.path().into_iter().skip(1).collect();
        let trust = Trust::new(&der).ok();
        for ca in &der.authorities {
            let is_trusted = trust.as_ref().is_none_or(|it| it.anchors().any(|one| one == ca));
            let list =
                if is_trusted { &mut self.authorities } else { &mut self.revoked_authorities };
            list.push(status(&parse_x509_certificate(ca)?.1));
        }
        for list in &der.crls {
            self.revoked += parse_x509_crl(list)?.1.iter_revoked_certificates().count();
        }
        Ok(())
    }
}

/// Describes the certificates in a PEM bundle.
pub(super) fn authorities(bundle: &str) -> Result<Vec<CertificateStatus>> {
    let blocks = Pem::iter_from_buffer(bundle.as_bytes());
    blocks.map(|block| Ok(status(&block.context("invalid PEM")?.parse_x509()?))).collect()
}

fn status(certificate: &X509Certificate<'_>) -> CertificateStatus {
    let mut status = CertificateStatus::default();
    status.subject = common_name(certificate.subject());
    status.issuer = common_name(certificate.issuer());
    status.serial = hex(&certificate.serial.to_bytes_be());
    status.not_before = certificate.validity().not_before.timestamp();
    status.not_after = certificate.validity().not_after.timestamp();
    status
}

fn common_name(name: &X509Name<'_>) -> String {
    let common = name.iter_common_name().find_map(|common| common.as_str().ok());
    common.map_or_else(|| name.to_string(), str::to_owned)
}

fn ip_address(bytes: &[u8]) -> Option<String> {
    let v4 = <[u8; 4]>::try_from(bytes).map(std::net::IpAddr::from);
    let ip = v4.or_else(|_| <[u8; 16]>::try_from(bytes).map(std::net::IpAddr::from));
    ip.ok().map(|ip| ip.to_string())
}
