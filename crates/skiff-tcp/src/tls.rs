//! Mutual TLS: identities, roles and reloadable credentials. `docs/tls.md` is the guide.
//!
//! # The problem
//!
//! Raft trusts every message: a host that can reach a node's port could vote, join the cluster or
//! download its data. Each side of a connection must therefore prove who it is. Certificates also
//! expire and are revoked while the cluster runs. Restarting a node to replace them, or even
//! closing its connections, would fail requests and could start an election.
//!
//! # The design
//!
//! A certificate names an [`Identity`], `skiff://CLUSTER/ROLE/NAME`, and no address, so a node can
//! move without a new certificate. The transport checks the remote party at three points:
//!
//! 1. The TLS 1.3 handshake of each socket verifies both chains, and that both certificates belong
//!    to one cluster. Only a certificate with the peer role can act as the server.
//! 2. Each received envelope is checked against the sender's role. A request outside the role is
//!    answered with `EDENIED`. Any other violation, such as a client that claims to be a node,
//!    closes the connection.
//! 3. A background task, the *supervisor*, checks the open connections against the current
//!    credentials four times a second. It ends those whose certificate is no longer trusted. Expiry
//!    ends only a client's connections, so that a late renewal does not become an outage.
//!
//! `Tls` holds one validated set of credentials. A reload replaces the whole set or nothing, so a
//! key that does not fit its certificate never takes effect. TLS 1.3 cannot change the certificate
//! of an open session. The transport instead replaces the sockets under the connection, and the
//! node on top sees no interruption. The same mechanism moves a plaintext cluster to TLS, one
//! `Mode` at a time.
//!
//! The implementation is rustls with ring, without session resumption, early data or post-quantum
//! key exchange.
//!
//! For etcd's deployments, the certificates can name hosts instead of identities; see `hosts`.
//!
//! # An example
//!
//! An operator replaces `tls.crt` and `tls.key` in the directory of node `a`, which has dialled
//! node `b`:
//!
//! 1. Within about two seconds, the supervisor of `a` has read the files and installed the
//!    new credentials. It finds that the connection to `b` still uses the old certificate.
//! 2. `a` opens new sockets to `b` under the ID of the open connection. `b` confirms them, because
//!    they prove the same identity.
//! 3. `a` ends its output on each old socket with a *switch* marker, and continues on the new
//!    socket. `b` does the same when it reads the marker, so no message is lost or reordered.
//! 4. Only a dialler can open sockets. On the connection that `b` has dialled, `a` therefore sends
//!    a *renew* marker, and `b` starts the same replacement.

mod algorithms;
mod authorize;
mod budget;
mod certificate;
mod common_name;
mod credentials;
mod der;
mod endpoint;
mod error;
#[doc(hidden)]
pub mod handshake;
mod hosts;
mod identity;
mod peer_rules;
mod pem;
mod proof;
mod rejection;
mod reverse_lookup;
mod session;
mod source;
mod supervisor;
mod trust;

use std::{
    fmt,
    path::Path,
    sync::{Arc, Mutex},
};

use skiff_transport::TlsStatus;
use tokio::sync::watch;

pub use self::{
    common_name::common_name,
    der::Der,
    error::TlsError,
    identity::{Identity, IdentityError, PEER_DNS_NAME, Role},
    peer_rules::PeerRules,
    pem::{Mode, Pem},
    rejection::explain_unsupported,
    source::PeerFiles,
    trust::Trust,
};
use self::{credentials::Credentials, source::Source};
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
    /// `None` for credentials from memory.
    source: Option<Source>,
    /// The credentials in effect. A change wakes the supervisor of each transport that uses them.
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
        Self::new(Pem::read(dir)?, Some(Source::Directory(absolute)))
    }

    /// Reads a certificate that names hosts instead of an identity. The files are reloaded like a
    /// directory. Internal: it is not part of the API.
    ///
    /// # Errors
    ///
    /// If a file is missing or invalid, or peers would refuse the certificate.
    #[doc(hidden)]
    pub fn from_peer_files(files: PeerFiles) -> Result<Self, TlsError> {
        let source = Source::PeerFiles(Box::new(files));
        Self::new(source.read()?, Some(source))
    }

    /// Whether the certificate names hosts, and so neither a node nor a cluster. Internal: it is
    /// not part of the API.
    #[doc(hidden)]
    #[must_use]
    pub fn names_hosts(&self) -> bool {
        matches!(self.0.source, Some(Source::PeerFiles(_)))
    }

    /// Takes credentials from memory. [`replace`](Self::replace) renews them.
    ///
    /// # Errors
    ///
    /// If a part is invalid, or the certificate is not valid now.
    pub fn from_pem(pem: Pem) -> Result<Self, TlsError> {
        Self::new(pem, None)
    }

    fn new(pem: Pem, source: Option<Source>) -> Result<Self, TlsError> {
        let credentials = Credentials::load(pem, source.as_ref(), 0)?;
        let identity = credentials.identity.clone();
        let current = watch::Sender::new(Arc::new(credentials));
        let updating = Mutex::default();
        let rejected = Mutex::default();
        Ok(Self(Arc::new(Inner { identity, source, current, updating, rejected })))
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
        match &self.0.source {
            Some(Source::Directory(dir)) => Some(dir),
            _ => None,
        }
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
        self.0.source.as_ref().map_or(Ok(false), |source| self.update(|| source.read()))
    }

    /// Replaces credentials that came [from memory](Self::from_pem), and returns whether they
    /// changed.
    ///
    /// # Errors
    ///
    /// If the new credentials are unusable, or the current ones come from a directory. The previous
    /// credentials then stay in effect.
    pub fn replace(&self, pem: Pem) -> Result<bool, TlsError> {
        match &self.0.source {
            Some(Source::Directory(dir)) => Err(TlsError::FromDirectory { dir: dir.clone() }),
            Some(Source::PeerFiles(files)) => {
                Err(TlsError::FromDirectory { dir: files.cert.clone() })
            }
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
        // The host was checked with the files. `insecure` may be set for another port of the
        // process, and allows no plaintext on this one.
        if self.names_hosts() {
            return Ok(());
        }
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

    /// Installs the credentials from `read`, and records a failure for the status. Returns whether
    /// the credentials changed.
    fn update(&self, read: impl FnOnce() -> Result<Pem, TlsError>) -> Result<bool, TlsError> {
        let _updating = lock(&self.0.updating);
        let result = read().and_then(|pem| self.install(pem));
        let reason = result.as_ref().err().map(ToString::to_string);
        let previous = std::mem::replace(&mut *lock(&self.0.rejected), reason.clone());
        // The directory is read every two seconds, so the same failure is logged only once.
        if let Some(reason) = reason.filter(|reason| previous.as_ref() != Some(reason)) {
            let identity = self.credentials().status.certificate.subject.clone();
            tracing::warn!(%identity, reason, "new TLS credentials rejected; keeping the previous ones");
        }
        result
    }

    /// Validates `pem` and puts it into effect. Returns `false` if it is in effect already.
    fn install(&self, pem: Pem) -> Result<bool, TlsError> {
        let current = self.credentials();
        if current.pem == pem {
            return Ok(false);
        }
        let new = Credentials::load(pem, self.0.source.as_ref(), current.generation + 1)?;
        // The node's name was checked against the identity only at its start, and peers accept
        // replacement sockets only from the same identity.
        if new.identity != current.identity {
            let old = current.status.certificate.subject.clone();
            let new = new.status.certificate.subject;
            return Err(TlsError::IdentityChanged { old, new });
        }
        let TlsStatus { mode, certificate, .. } = &new.status;
        let identity = &certificate.subject;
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
        let Inner { identity, source, .. } = &*self.0;
        f.debug_struct("Tls")
            .field("identity", identity)
            .field("source", source)
            .finish_non_exhaustive()
    }
}
