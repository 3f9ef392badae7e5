//! The configuration of a server.

use std::{io, net::SocketAddr, path::PathBuf, time::Duration};

use hyper::Uri;
use skiff::{
    Address, Tls,
    tls::{Role, TlsError},
};
use thiserror::Error;
use tokio::net::lookup_host;

use crate::{
    server::Security,
    service::DEFAULT_REQUEST_BYTES,
    store::{DEFAULT_QUOTA, RESTORE_BUMP_MAX, validate::DEFAULT_OPERATIONS},
};

const DAY: Duration = Duration::from_secs(24 * 3600);
/// A larger request would not fit into a message between nodes.
const REQUEST_BYTES_MAX: usize = 29 << 20;
const THREADS_MAX: usize = 64;

/// The options of a [`Server`](crate::Server).
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Config {
    /// The address to listen on. One that is not a loopback address needs TLS or
    /// [`insecure`](Self::insecure).
    pub listen: Address,
    /// Further addresses to listen on.
    pub also_listen: Vec<Address>,
    /// The URLs at which clients reach this node, for the member list. Default: a listen address,
    /// outside loopback if possible, with the node's own host in place of a wildcard.
    pub advertise: Vec<String>,
    /// Allows plaintext connections on an address that is not a loopback address.
    pub insecure: bool,
    /// The node's credentials. Clients then need a certificate of the cluster, and have its role.
    pub tls: Option<Tls>,
    /// A PEM certificate chain to present instead of the node's. Needs
    /// [`key_file`](Self::key_file).
    pub cert_file: Option<PathBuf>,
    /// The private key of [`cert_file`](Self::cert_file).
    pub key_file: Option<PathBuf>,
    /// The CAs of client certificates, instead of the node's. A certificate without a Skiff
    /// identity has the admin role.
    pub trusted_ca_file: Option<PathBuf>,
    /// Revocation lists for [`trusted_ca_file`](Self::trusted_ca_file), besides the node's.
    pub client_crl_file: Option<PathBuf>,
    /// Whether the common name of a client's certificate identifies a user. As in etcd, `true` also
    /// requires a certificate from every client, and `false` does not lift that requirement.
    /// Default: `false` for a store [imported](crate::Import) from etcd; in any other store,
    /// common names identify users.
    pub client_cert_auth: Option<bool>,
    /// The role of a client without a certificate. Default: such a client is refused if there is a
    /// CA, and has the admin role otherwise.
    pub anonymous: Option<Role>,
    /// The most [bytes](crate::Store::used_bytes) in the store. The leader's value applies.
    /// Default: 2 GiB.
    pub quota: u64,
    /// The history that automatic compaction keeps. The leader's value applies. Default: all.
    pub retention: Option<Retention>,
    /// The interval of progress notifications on idle watches. Default: 10 minutes.
    pub progress_interval: Duration,
    /// Once after each restore or recovery, adds this to the revision and compacts to it, so that
    /// clients discard their caches. Default: 0, which does neither.
    pub restore_bump: u64,
    /// The largest request, up to 29 MiB. From 8 MiB on, all nodes need a higher
    /// [command size limit](Self::MAX_COMMAND_BYTES). Default: 1.5 MiB.
    pub max_request_bytes: usize,
    /// The most comparisons, or operations in one branch, of a transaction. Default: 128.
    pub max_txn_ops: usize,
    /// A token expires on a node after this long without use there. Default: 5 minutes.
    pub token_ttl: Duration,
    /// The format of the Snapshot call. Default: Skiff's.
    pub snapshot_format: SnapshotFormat,
    /// The number of threads that serve connections, up to 64. Default: 1, which starts no thread
    /// and uses the runtime that calls [`Server::serve`](crate::Server::serve).
    pub threads: usize,
    /// Renders the process's metrics in the Prometheus text format, for `/metrics`. Default: none.
    pub metrics: Option<fn() -> String>,
    #[doc(hidden)]
    pub limits: Limits,
}

/// The format of the file that `etcdctl snapshot save` writes. `skiff restore` reads both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum SnapshotFormat {
    /// A backup, for [`SnapshotFile`](crate::SnapshotFile).
    Skiff,
    /// An [`Export`](crate::Export), which `etcdutl` reads too.
    Etcd,
}

/// The fixed limits of a node. Tests lower them; they are not part of the API.
#[doc(hidden)]
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Limits {
    /// The most requests and open streams.
    pub calls: usize,
    /// The most streams of gRPC's health service, which do not count as calls.
    pub health_watches: usize,
    /// The memory for requests that are being received or served.
    pub request_bytes: usize,
    /// The same for streams of requests.
    pub stream_bytes: usize,
    /// The memory for HTTP/2 request data that no call has read yet.
    pub unread_bytes: usize,
}

/// The history that automatic compaction keeps.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Retention {
    /// This many revisions.
    Revisions(u64),
    /// The revisions of this much time.
    Age(Duration),
}

/// Why a server cannot start.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum ConfigError {
    /// An option is invalid, or contradicts another.
    #[error("{reason}")]
    #[non_exhaustive]
    Invalid {
        /// The problem and its remedy.
        reason: String,
    },
    /// Other hosts could connect without TLS.
    #[error(
        "cannot serve etcd clients at {address}: it is not a loopback address, and connections \
         are neither encrypted nor authenticated; use `--tls DIR` or `--cert-file` and \
         `--key-file`, listen on 127.0.0.1, or accept the risk with `--insecure`"
    )]
    #[non_exhaustive]
    Exposed {
        /// The listen address.
        address: Address,
    },
    /// The address cannot be resolved or bound.
    #[error(
        "cannot serve etcd clients at {address}: {source}; choose a free port on an address of this host"
    )]
    #[non_exhaustive]
    Listen {
        /// The listen address.
        address: Address,
        /// The operating system's error.
        source: io::Error,
    },
    /// A certificate or key cannot be read.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The operating system has refused a thread, or its file descriptors.
    #[error(
        "cannot start {count} threads for etcd clients: {source}; lower `--etcd-threads`, or \
         raise the limits on threads and open files"
    )]
    #[non_exhaustive]
    Threads {
        /// The configured number of threads.
        count: usize,
        /// The operating system's error.
        source: io::Error,
    },
}

impl ConfigError {
    pub(crate) fn invalid(reason: impl ToString) -> Self {
        Self::Invalid { reason: reason.to_string() }
    }
}

impl Config {
    /// The [command size limit](skiff::Builder::max_command_bytes) that suits every request limit.
    pub const MAX_COMMAND_BYTES: usize = REQUEST_BYTES_MAX + (64 << 10);

    /// The defaults for this address.
    #[must_use]
    pub const fn new(listen: Address) -> Self {
        Self {
            listen,
            also_listen: Vec::new(),
            advertise: Vec::new(),
            insecure: false,
            tls: None,
            cert_file: None,
            key_file: None,
            trusted_ca_file: None,
            client_crl_file: None,
            client_cert_auth: None,
            anonymous: None,
            quota: DEFAULT_QUOTA,
            retention: None,
            progress_interval: Duration::from_secs(600),
            restore_bump: 0,
            threads: 1,
            metrics: None,
            max_request_bytes: DEFAULT_REQUEST_BYTES,
            max_txn_ops: DEFAULT_OPERATIONS,
            token_ttl: Duration::from_secs(300),
            snapshot_format: SnapshotFormat::Skiff,
            limits: Limits {
                calls: 65_536,
                health_watches: 16_384,
                request_bytes: 256 << 20,
                stream_bytes: 128 << 20,
                unread_bytes: 256 << 20,
            },
        }
    }

    /// Checks the options and reads the TLS files, without listening.
    ///
    /// # Errors
    ///
    /// As [`Server::bind`](crate::Server::bind), except that the address may be in use.
    pub async fn check(&self) -> Result<(), ConfigError> {
        self.resolve().await.map(drop)
    }

    /// Whether the operator has asked for a certificate from every client.
    pub(crate) fn demands_certificates(&self) -> bool {
        self.client_cert_auth == Some(true)
    }

    pub(crate) fn addresses(&self) -> impl Iterator<Item = &Address> {
        [&self.listen].into_iter().chain(&self.also_listen)
    }

    /// Checks all options, resolves the listen addresses in the order of `addresses`, and loads the
    /// TLS files. Fails if an address outside loopback would be served without TLS or `insecure`.
    pub(crate) async fn resolve(&self) -> Result<(Vec<SocketAddr>, Security), ConfigError> {
        self.check_values()?;
        let mut resolved = Vec::new();
        let mut exposed = None;
        for address in self.addresses() {
            let found = lookup_host(address.as_str()).await.and_then(|mut all| {
                all.next().ok_or_else(|| io::Error::other("the host name has no address"))
            });
            let found =
                found.map_err(|source| ConfigError::Listen { address: address.clone(), source })?;
            if found.port() != 0 && resolved.contains(&found) {
                let reason = format!("the etcd address {found} is listed twice; list it once");
                return Err(ConfigError::invalid(reason));
            }
            if !found.ip().is_loopback() && !self.insecure {
                exposed.get_or_insert(address);
            }
            resolved.push(found);
        }
        let security = Security::load(self, exposed)?;
        self.advertised_urls(security.scheme())?;
        Ok((resolved, security))
    }

    /// Checks the ranges and combinations of options, without I/O.
    fn check_values(&self) -> Result<(), ConfigError> {
        let reason = if self.quota == 0 {
            "the etcd quota is 0; give a size, such as 2GiB".to_owned()
        } else if !(Duration::from_millis(100)..=DAY).contains(&self.progress_interval) {
            let interval = self.progress_interval;
            format!("the etcd progress interval is {interval:?}; it must be from 100 ms to a day")
        } else if !(1..=REQUEST_BYTES_MAX).contains(&self.max_request_bytes) {
            let bytes = self.max_request_bytes;
            format!(
                "max-request-bytes is {bytes}; it must be from 1 to {REQUEST_BYTES_MAX} (29 MiB)"
            )
        } else if !(1..=THREADS_MAX).contains(&self.threads) {
            format!("etcd-threads is {}; it must be from 1 to {THREADS_MAX}", self.threads)
        } else if self.max_txn_ops == 0 {
            "max-txn-ops is 0; give a positive number, such as 128".to_owned()
        } else if self.token_ttl < Duration::from_secs(1) {
            format!("the etcd token TTL is {:?}; it must be at least 1 s", self.token_ttl)
        } else if self.restore_bump > RESTORE_BUMP_MAX {
            format!(
                "the etcd restore bump is {}; the limit is {RESTORE_BUMP_MAX}",
                self.restore_bump
            )
        } else if matches!(
            self.retention,
            Some(Retention::Revisions(0) | Retention::Age(Duration::ZERO))
        ) {
            "the etcd history to keep is 0; give a positive amount, or omit it to keep all"
                .to_owned()
        } else if self.demands_certificates()
            && self.trusted_ca_file.is_none()
            && self.tls.is_none()
        {
            "`--client-cert-auth` needs the CAs of the clients; add `--trusted-ca-file` or `--tls`"
                .to_owned()
        } else if self.demands_certificates() && self.anonymous.is_some() {
            "`--client-cert-auth` requires a certificate from every client, but \
             `--etcd-anonymous` admits clients without one; remove one of them"
                .to_owned()
        } else {
            return Ok(());
        };
        Err(ConfigError::invalid(reason))
    }

    /// The [`advertise`](Self::advertise) URLs. One without a scheme gets `scheme`.
    pub(crate) fn advertised_urls(&self, scheme: &str) -> Result<Vec<String>, ConfigError> {
        let normalize = |text: &str| {
            let uri: Uri = text.parse().ok()?;
            let scheme = uri.scheme_str().unwrap_or(scheme);
            let is_plain = matches!(uri.path(), "" | "/") && uri.query().is_none();
            let address = uri.authority()?.as_str().parse::<Address>().ok()?;
            (is_plain && ["http", "https"].contains(&scheme))
                .then(|| format!("{scheme}://{address}"))
        };
        let given = self.advertise.iter().map(|text| text.trim()).filter(|text| !text.is_empty());
        given
            .map(|text| {
                normalize(text).ok_or_else(|| {
                    ConfigError::invalid(format_args!(
                        "cannot advertise {text:?} to etcd clients; expected a URL with a host and \
                         a port that clients can reach, such as {scheme}://a.example.com:2379"
                    ))
                })
            })
            .collect()
    }
}
