//! Mutual TLS: identities, roles and reloadable credentials. `docs/tls.md` is the guide.

mod algorithms;
mod authorize;
mod budget;
mod certificate;
mod credentials;
mod der;
mod endpoint;
mod error;
mod identity;
mod pem;
mod proof;
mod session;
mod supervisor;
mod trust;

use std::{
    fmt,
    path::{Path, PathBuf},
    sync::{Arc, Mutex},
};

use skiff_transport::TlsStatus;
use tokio::sync::watch;

use self::credentials::Credentials;
pub use self::{
    certificate::explain_unsupported,
    der::Der,
    error::TlsError,
    identity::{Identity, IdentityError, PEER_DNS_NAME, Role},
    pem::{Mode, Pem},
    trust::Trust,
};
pub(crate) use self::{endpoint::Endpoint, proof::Proof, session::Session, supervisor::supervise};
use crate::lock::lock;

/// The TLS credentials of a node or client: its certificate and key, and the CAs that it trusts.
///
/// Clones share their state. New credentials take effect without a restart, and only as a whole:
/// the key must fit, the chain must verify, and the [`Identity`] must be unchanged.
#[derive(Clone)]
pub struct Tls(Arc<Inner>);

struct Inner {
    identity: Identity,
    dir: Option<PathBuf>,
    current: watch::Sender<Arc<Credentials>>,
    /// Held during an update, so that an older read cannot overwrite a newer one.
    updating: Mutex<()>,
    /// Why the latest update was rejected.
    rejected: Mutex<Option<String>>,
}

impl Tls {
    /// Reads `ca.crt`, `tls.crt`, `tls.key` and, if present, `crl.pem` and `mode` from a directory.
    /// A transport that uses these credentials reads the directory again every two seconds.
    ///
    /// # Errors
    ///
    /// If a file is missing or invalid, or the certificate is not valid now.
    pub fn from_dir(dir: impl AsRef<Path>) -> Result<Self, TlsError> {
        let dir = dir.as_ref();
        let absolute = std::path::absolute(dir).unwrap_or_else(|_| dir.to_owned());
        Self::new(Pem::read(dir)?, Some(absolute))
    }

    /// Takes credentials from memory. [`replace`](Self::replace) renews them.
    ///
    /// # Errors
    ///
    /// If a part is invalid, or the certificate is not valid now.
    pub fn from_pem(pem: Pem) -> Result<Self, TlsError> {
        Self::new(pem, None)
    }

    fn new(pem: Pem, dir: Option<PathBuf>) -> Result<Self, TlsError> {
        let credentials = Credentials::load(pem, dir.as_deref(), 0)?;
        let identity = credentials.identity.clone();
        let current = watch::Sender::new(Arc::new(credentials));
        let updating = Mutex::default();
        let rejected = Mutex::default();
        Ok(Self(Arc::new(Inner { identity, dir, current, updating, rejected })))
    }

    /// The identity in the certificate.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.0.identity
    }

    /// The mode in effect.
    #[must_use]
    pub fn mode(&self) -> Mode {
        self.credentials().pem.mode
    }

    /// The directory of [`from_dir`](Self::from_dir), as an absolute path.
    #[must_use]
    pub fn dir(&self) -> Option<&Path> {
        self.0.dir.as_deref()
    }

    /// The credentials in effect, for serving another protocol with them. Call it again to follow
    /// reloads, and check clients with [`Identity::of_certificate`].
    #[must_use]
    pub fn der(&self) -> Der {
        self.credentials().der.clone()
    }

    /// Reads the directory now, and returns whether the credentials changed. Blocks on file I/O.
    /// Does nothing for credentials from memory.
    ///
    /// # Errors
    ///
    /// If the new files are unusable. The previous credentials then stay in effect.
    pub fn reload(&self) -> Result<bool, TlsError> {
        self.dir().map_or(Ok(false), |dir| self.update(|| Pem::read(dir)))
    }

    /// Replaces credentials that came [from memory](Self::from_pem), and returns whether they
    /// changed.
    ///
    /// # Errors
    ///
    /// If the new credentials are unusable, or the current ones come from a directory. The previous
    /// credentials then stay in effect.
    pub fn replace(&self, pem: Pem) -> Result<bool, TlsError> {
        match self.dir() {
            Some(dir) => Err(TlsError::FromDirectory { dir: dir.to_owned() }),
            None => self.update(|| Ok(pem)),
        }
    }

    /// Describes the credentials in effect. It lists no connections; a node's status does.
    #[must_use]
    pub fn status(&self) -> TlsStatus {
        let mut status = self.credentials().status.clone();
        status.reload_error.clone_from(&lock(&self.0.rejected));
        status
    }

    /// Checks that a node with this cluster, name and `insecure` setting can use the credentials.
    ///
    /// # Errors
    ///
    /// If the certificate is a client's or another node's, or `insecure` contradicts the mode.
    pub fn check_node(&self, cluster: &str, name: &str, insecure: bool) -> Result<(), TlsError> {
        let identity = self.identity();
        let reason = if identity.role != Role::Peer {
            format!("it has the {} role, and a node needs the peer role", identity.role)
        } else if identity.cluster != cluster {
            format!(
                "the node belongs to cluster {cluster:?}; omit the cluster's name, or use a certificate of that cluster"
            )
        } else if identity.name != name {
            format!("the node is named {name:?}; omit the name, or use that node's certificate")
        } else if insecure && self.mode() == Mode::Require {
            "`insecure` is set although TLS is required; remove `--insecure` or `.insecure(true)`"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(TlsError::Mismatch { identity: identity.to_string(), reason })
    }

    fn credentials(&self) -> Arc<Credentials> {
        Arc::clone(&self.0.current.borrow())
    }

    fn update(&self, read: impl FnOnce() -> Result<Pem, TlsError>) -> Result<bool, TlsError> {
        let _updating = lock(&self.0.updating);
        let result = read().and_then(|pem| self.install(pem));
        let reason = result.as_ref().err().map(ToString::to_string);
        let previous = std::mem::replace(&mut *lock(&self.0.rejected), reason.clone());
        if let Some(reason) = reason.filter(|reason| previous.as_ref() != Some(reason)) {
            let identity = self.identity();
            tracing::warn!(%identity, reason, "new TLS credentials rejected; keeping the previous ones");
        }
        result
    }

    fn install(&self, pem: Pem) -> Result<bool, TlsError> {
        let current = self.credentials();
        if current.pem == pem {
            return Ok(false);
        }
        let new = Credentials::load(pem, self.dir(), current.generation + 1)?;
        if new.identity != current.identity {
            let old = current.identity.to_string();
            let new = new.identity.to_string();
            return Err(TlsError::IdentityChanged { old, new });
        }
        let identity = self.identity();
        let TlsStatus { mode, certificate, .. } = &new.status;
        let expires = certificate::date(new.status.first_to_expire().not_after);
        tracing::info!(
            target: crate::audit::TARGET, %identity, mode, issuer = certificate.issuer,
            expires, "TLS credentials reloaded"
        );
        self.0.current.send_replace(Arc::new(new));
        Ok(true)
    }
}

impl fmt::Debug for Tls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Inner { identity, dir, .. } = &*self.0;
        f.debug_struct("Tls").field("identity", identity).field("dir", dir).finish_non_exhaustive()
    }
}
