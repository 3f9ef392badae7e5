//! Decoded credentials, for an application that serves its own protocol with TLS.

use std::{fmt, path::Path};

use rustls::pki_types::{
    CertificateDer, CertificateRevocationListDer, PrivateKeyDer, pem::PemObject,
};

use super::{
    TlsError,
    algorithms::load_key,
    pem::{read_required, sections},
};

/// Certificates, a key and revocation lists in DER, as any TLS library takes them. They come from
/// [`Tls::der`](super::Tls::der), or from files that are read as leniently as a node's.
#[derive(Clone, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Der {
    /// The holder's certificate, followed by any intermediate CAs.
    pub chain: Vec<Vec<u8>>,
    /// The holder's private key, in PKCS #8, PKCS #1 or SEC 1.
    pub key: Vec<u8>,
    /// The trusted CA certificates.
    pub authorities: Vec<Vec<u8>>,
    /// The revocation lists.
    pub crls: Vec<Vec<u8>>,
}

impl Der {
    /// Reads a [`chain`](Self::chain) and a [`key`](Self::key) from PEM files. Blocks on file I/O.
    ///
    /// # Errors
    ///
    /// If a file is missing or malformed, or the key is unsupported. The chain is not verified.
    pub fn read_certificate(certificate: &Path, key: &Path) -> Result<Self, TlsError> {
        let chain = to_vecs(&read::<CertificateDer<'_>>(certificate, "certificate")?);
        let parsed = read::<PrivateKeyDer<'_>>(key, "private key")?.swap_remove(0);
        load_key(&parsed).map_err(|reason| TlsError::invalid(key, reason))?;
        Ok(Self { chain, key: parsed.secret_der().to_vec(), ..Self::default() })
    }

    /// Reads [`authorities`](Self::authorities) from a PEM file. Blocks on file I/O.
    ///
    /// # Errors
    ///
    /// If the file is missing or malformed.
    pub fn read_authorities(path: &Path) -> Result<Self, TlsError> {
        let authorities = to_vecs(&read::<CertificateDer<'_>>(path, "certificate")?);
        Ok(Self { authorities, ..Self::default() })
    }

    /// Reads [`crls`](Self::crls) from a PEM file. Blocks on file I/O.
    ///
    /// # Errors
    ///
    /// If the file is missing or malformed.
    pub fn read_crls(path: &Path) -> Result<Self, TlsError> {
        let crls = to_vecs(&read::<CertificateRevocationListDer<'_>>(path, "revocation list")?);
        Ok(Self { crls, ..Self::default() })
    }
}

impl fmt::Debug for Der {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Der").finish_non_exhaustive()
    }
}

pub(super) fn to_vecs(items: &[impl AsRef<[u8]>]) -> Vec<Vec<u8>> {
    items.iter().map(|item| item.as_ref().to_vec()).collect()
}

/// Returns at least one section.
fn read<T: PemObject>(path: &Path, kind: &str) -> Result<Vec<T>, TlsError> {
    sections(&read_required(path)?, kind).map_err(|reason| TlsError::invalid(path, reason))
}
