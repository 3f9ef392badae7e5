//! The configuration of a server.

mod endpoint;
mod error;
mod tls_policy;

use std::{path::PathBuf, time::Duration};

use skiff::{Address, Tls, tls::Role};

pub use self::{
    endpoint::{Endpoint, Scheme},
    error::ConfigError,
    tls_policy::{TlsPolicy, TlsVersion},
};
use crate::{
    server,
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
    /// An address without a scheme takes the scheme of the matching listener.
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
    /// Default: common names identify users unless there is a
    /// [`trusted_ca_file`](Self::trusted_ca_file), or the store was [imported](crate::Import) from etcd.
    ///
    /// A store still counts as imported in its backups and on new members.
    ///
    /// `true` needs a CA, excludes [`anonymous`](Self::anonymous), and refuses plaintext during a
    /// migration to TLS. A certificate without a common name then counts over gRPC as a user
    /// without roles, like one with an unknown name. Its reads fail with `permission denied`, which
    /// `etcdctl endpoint health` accepts as healthy. Over JSON, or without `true`, such a
    /// certificate names no user.
    pub client_cert_auth: Option<bool>,
    /// The role of a client without a certificate. Default: such a client is refused if there is a
    /// CA. Otherwise it has the admin role, but a client on another host is refused until
    /// authentication is enabled, unless [`insecure`](Self::insecure) is set.
    pub anonymous: Option<Role>,
    /// The most [bytes](crate::Store::used_bytes) in the store. The leader's value applies.
    /// Default: 2 GiB.
    ///
    /// About 3 s after a compaction, the memory is free for new data, although the process may not
    /// return it to the operating system.
    pub quota: u64,
    /// The history that automatic compaction keeps. The leader's value applies. Default: all.
    pub retention: Option<Retention>,
    /// The interval of progress notifications on idle watches. Default: 10 minutes.
    pub progress_interval: Duration,
    /// The least distance by which the revision jumps in a new instance. After a restore or a
    /// recovery it jumps anyway, but after a move from etcd only if this is set. Default: 0.
    pub restore_bump: u64,
    /// The largest request, up to 29 MiB. From 8 MiB on, all nodes need a higher
    /// [command size limit](Self::MAX_COMMAND_BYTES). Default: 1.5 MiB.
    pub max_request_bytes: usize,
    /// The most comparisons, or operations in one branch, of a transaction. Default: 128.
    pub max_txn_ops: usize,
    /// A token expires on a node after this long without use there. Default: 5 minutes.
    ///
    /// The login and each call count as a use, and so does each request on a Watch or KeepAlive
    /// stream. A stream stays open after its token has expired, but its requests no longer renew
    /// that token.
    ///
    /// A node forgets the uses when it restarts. With the default, a token from a login 3 minutes
    /// ago survives a restart. A token from an hour ago does not, even if it was in constant use.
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
    /// Internal: unless it is empty, this replaces `listen` and `also_listen`.
    #[doc(hidden)]
    pub endpoints: Vec<Endpoint>,
    /// Internal: the restrictions on TLS connections.
    #[doc(hidden)]
    pub tls_policy: TlsPolicy,
    /// Internal: the scheme of the peer URLs in the member list, instead of `skiff`.
    #[doc(hidden)]
    pub peer_scheme: Option<Scheme>,
    /// Internal: a token ends this long after its login, even while it is in use.
    #[doc(hidden)]
    pub token_lifetime: Option<Duration>,
    /// Internal: the interval of automatic compaction, instead of one that follows from the retention.
    #[doc(hidden)]
    pub compaction_interval: Option<Duration>,
    /// Internal: the peer port admits every peer certificate of an outside CA.
    #[doc(hidden)]
    pub trusts_whole_peer_ca: bool,
    /// Internal: as in etcd, a port with only a server certificate serves every host.
    #[doc(hidden)]
    pub serves_unidentified_clients: bool,
    /// Internal: the names under which the operator sets options.
    #[doc(hidden)]
    pub option_names: OptionNames,
}

/// The names of the options that a remedy mentions. Internal: it is not part of the API.
#[derive(Clone, Copy, Debug)]
pub struct OptionNames {
    /// Sets [`Config::quota`].
    pub quota: &'static str,
    /// Sets [`Config::retention`].
    pub retention: &'static str,
}

impl OptionNames {
    /// Those of `skiff serve`.
    pub const SKIFF: Self = Self { quota: "--etcd-quota", retention: "--etcd-keep-history" };
    /// Those of etcd.
    pub const ETCD: Self =
        Self { quota: "--quota-backend-bytes", retention: "--auto-compaction-retention" };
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

impl Config {
    /// The [command size limit](skiff::Builder::max_command_bytes) that suits every request limit.
    pub const MAX_COMMAND_BYTES: usize = REQUEST_BYTES_MAX + (64 << 10);

    /// The default of [`quota`](Self::quota).
    pub const DEFAULT_QUOTA: u64 = DEFAULT_QUOTA;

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
            endpoints: Vec::new(),
            tls_policy: TlsPolicy::UNRESTRICTED,
            peer_scheme: None,
            token_lifetime: None,
            compaction_interval: None,
            trusts_whole_peer_ca: false,
            serves_unidentified_clients: false,
            option_names: OptionNames::SKIFF,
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
        server::check(self).await
    }

    /// The option with which the operator has asked for a certificate from every client, if any.
    pub(crate) fn certificate_demand(&self) -> Option<&'static str> {
        if self.client_cert_auth == Some(true) {
            Some("--client-cert-auth")
        } else if self.tls_policy.allowed_hostnames.is_empty() {
            None
        } else {
            Some("--client-cert-allowed-hostname")
        }
    }

    /// Whether common names identify users. `None` leaves that to the store.
    pub(crate) fn takes_common_names(&self) -> Option<bool> {
        // An outside CA may issue any name, even `root`, to clients that are meant to need a password.
        self.client_cert_auth.or_else(|| self.trusted_ca_file.is_some().then_some(false))
    }

    /// Everything to listen on, which is at least one endpoint.
    pub(crate) fn all_endpoints(&self) -> Vec<Endpoint> {
        if !self.endpoints.is_empty() {
            return self.endpoints.clone();
        }
        let addresses = [&self.listen].into_iter().chain(&self.also_listen);
        addresses.map(|address| Endpoint { scheme: None, address: address.clone() }).collect()
    }

    /// Checks the ranges and combinations of options, without I/O.
    pub(crate) fn check_values(&self) -> Result<(), ConfigError> {
        self.check_ranges()?;
        self.tls_policy.check()?;
        self.check_handshake_limits()?;
        self.check_client_certificates()
    }

    fn has_only_http(&self) -> bool {
        self.all_endpoints().iter().all(|one| one.scheme == Some(Scheme::Http))
    }

    /// Refuses a limit on TLS versions or cipher suites, if no listener has TLS.
    fn check_handshake_limits(&self) -> Result<(), ConfigError> {
        let has_tls = (self.cert_file.is_some() || self.tls.is_some()) && !self.has_only_http();
        if self.tls_policy.limits_handshakes() && !has_tls {
            return Err(ConfigError::invalid(
                "the TLS versions and cipher suites would restrict no client, because no etcd \
                 listener has TLS; use https:// with `--cert-file` and `--key-file`, or remove \
                 those options",
            ));
        }
        Ok(())
    }

    fn check_ranges(&self) -> Result<(), ConfigError> {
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
        } else if self.token_lifetime.is_some_and(|time| time < Duration::from_secs(1)) {
            "the etcd token lifetime must be at least 1 s".to_owned()
        } else if self.compaction_interval.is_some_and(|time| time < Duration::from_secs(1)) {
            "the etcd compaction interval must be at least 1 s".to_owned()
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
        } else {
            return Ok(());
        };
        Err(ConfigError::invalid(reason))
    }

    /// Refuses an option that requires client certificates, if it could not take effect.
    fn check_client_certificates(&self) -> Result<(), ConfigError> {
        let demand = self.certificate_demand();
        let authorities = self.trusted_ca_file.as_ref().map(|_| "--trusted-ca-file");
        let Some(option) = demand.or(authorities) else { return Ok(()) };
        let reason = if self.has_only_http() {
            format!(
                "`{option}` would restrict no client, because every etcd listener is http://; use \
                 https://, or remove the option"
            )
        } else if authorities.is_none() && self.tls.is_none() {
            format!("`{option}` needs the CAs of the clients; add `--trusted-ca-file` or `--tls`")
        } else if demand.is_some() && self.anonymous.is_some() {
            format!(
                "`{option}` requires a certificate from every client, but `--etcd-anonymous` \
                 admits clients without one; remove one of them"
            )
        } else {
            return Ok(());
        };
        Err(ConfigError::invalid(reason))
    }
}
