//! The files that credentials are read from, at the start and at each reload.

use std::path::{Path, PathBuf};

use super::{
    PeerRules, Pem, TlsError,
    pem::{CA, CRL, KEY, read_required},
};
use crate::address::Address;

/// The files of a certificate that names hosts, and the facts that such a certificate leaves open.
/// Internal: it is not part of the API.
#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct PeerFiles {
    /// The trusted CAs.
    pub ca: PathBuf,
    /// The holder's certificate, followed by any intermediate CAs.
    pub cert: PathBuf,
    /// The holder's private key.
    pub key: PathBuf,
    /// The revocation lists.
    pub crl: Option<PathBuf>,
    /// The cluster's name.
    pub cluster: String,
    /// The address whose host the certificate must name; `None` for a client.
    pub advertised: Option<Address>,
    /// The restrictions on the remote side's certificate.
    pub rules: PeerRules,
}

#[derive(Clone, Debug)]
pub(super) enum Source {
    Directory(PathBuf),
    PeerFiles(Box<PeerFiles>),
}

impl Source {
    pub(super) fn read(&self) -> Result<Pem, TlsError> {
        let files = match self {
            Self::Directory(dir) => return Pem::read(dir),
            Self::PeerFiles(files) => files,
        };
        let ca = read_required(&files.ca)?;
        let cert = read_required(&files.cert)?;
        let key = read_required(&files.key)?;
        // No file sets the mode, so it is always `require`.
        let mut pem = Pem::new(ca, cert, key);
        pem.crl = files.crl.as_deref().map(read_required).transpose()?;
        Ok(pem)
    }

    /// The path of the part that has this `name` in a directory.
    pub(super) fn path(&self, name: &Path) -> PathBuf {
        match self {
            Self::Directory(dir) => dir.join(name),
            Self::PeerFiles(files) => match (name.to_str(), &files.crl) {
                (Some(CA), _) => files.ca.clone(),
                (Some(KEY), _) => files.key.clone(),
                (Some(CRL), Some(crl)) => crl.clone(),
                _ => files.cert.clone(),
            },
        }
    }
}
