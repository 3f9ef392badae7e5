//! A node's TLS credentials. JavaScript holds them to reload or replace them.

use std::{error::Error as StdError, fmt};

use napi::bindgen_prelude::{Error, Result};
use napi_derive::napi;
use skiff::{Tls, tls::Pem};

/// The contents of a TLS directory.
#[napi(object)]
pub struct PemTexts {
    /// The trusted CAs.
    pub ca: String,
    /// The certificate and its intermediates.
    pub cert: String,
    /// The private key.
    pub key: String,
    /// The revocation lists.
    pub crl: Option<String>,
    /// `accept`, `dial` or `require`.
    pub mode: Option<String>,
}

/// The identity in a certificate.
#[napi(object)]
#[derive(Debug)]
pub struct Holder {
    /// The cluster's name.
    pub cluster: String,
    /// The holder's role.
    pub role: String,
    /// The node's ID.
    pub name: String,
}

/// Validated credentials.
#[napi]
#[derive(Debug)]
pub struct Credentials {
    pub(super) tls: Tls,
}

#[napi]
impl Credentials {
    /// Loads a directory.
    ///
    /// # Errors
    ///
    /// If its files are unreadable or do not form a valid set.
    #[napi(factory)]
    pub fn from_dir(dir: String) -> Result<Self> {
        Ok(Self { tls: Tls::from_dir(dir).map_err(to_js)? })
    }

    /// Loads PEM texts.
    ///
    /// # Errors
    ///
    /// If they do not form a valid set.
    #[napi(factory)]
    pub fn from_pem(texts: PemTexts) -> Result<Self> {
        Ok(Self { tls: Tls::from_pem(texts.into_pem()?).map_err(to_js)? })
    }

    /// Returns the certificate's identity.
    #[napi]
    #[must_use]
    pub fn holder(&self) -> Holder {
        let identity = self.tls.identity();
        let role = identity.role.to_string();
        Holder { cluster: identity.cluster.clone(), role, name: identity.name.clone() }
    }

    /// Reads the directory again.
    ///
    /// # Errors
    ///
    /// If the new set is invalid. The previous one stays in effect.
    #[napi]
    pub fn reload(&self) -> Result<()> {
        self.tls.reload().map(drop).map_err(to_js)
    }

    /// Replaces the credentials.
    ///
    /// # Errors
    ///
    /// If the new set is invalid. The previous one stays in effect.
    #[napi]
    pub fn replace(&self, texts: PemTexts) -> Result<()> {
        self.tls.replace(texts.into_pem()?).map(drop).map_err(to_js)
    }
}

impl PemTexts {
    fn into_pem(self) -> Result<Pem> {
        let mut pem = Pem::new(self.ca, self.cert, self.key);
        if let Some(crl) = self.crl {
            pem = pem.crl(crl);
        }
        if let Some(mode) = self.mode {
            pem = pem.mode(mode.parse().map_err(to_js)?);
        }
        Ok(pem)
    }
}

impl fmt::Debug for PemTexts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PemTexts").finish_non_exhaustive()
    }
}

fn to_js(error: impl StdError) -> Error {
    let message = error.to_string();
    match error.source().map(ToString::to_string) {
        Some(cause) if !message.contains(&cause) => {
            Error::from_reason(format!("{message}: {cause}"))
        }
        _ => Error::from_reason(message),
    }
}
