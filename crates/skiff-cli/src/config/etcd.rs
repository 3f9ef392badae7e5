//! The options of `skiff serve` for etcd's clients.

use std::{path::PathBuf, thread, time::Duration};

use clap::{Args, ValueEnum, ValueHint};
use skiff::{Address, AddressError, Tls, tls::Role};
use skiff_etcd::{Config, ConfigError, Endpoint, Retention, Scheme, SnapshotFormat, TlsVersion};

use crate::{
    error::{Exit, Failure},
    parse::{duration, size},
};

/// The heading in the help for the options of TLS and authentication.
const SECURITY: &str = "Security of etcd clients";
/// The default for `--etcd-threads` stops here, because one thread still applies all writes.
const DEFAULT_THREADS_MAX: usize = 8;

#[derive(Args, Debug)]
#[command(next_help_heading = "etcd clients")]
pub(crate) struct EtcdArgs {
    /// Serve the etcd v3 API on comma-separated addresses or URLs.
    ///
    /// The node serves gRPC and JSON, instead of the key-value store. Set it on every node; a data
    /// directory holds one store or the other. An https:// URL accepts only TLS, and an http:// URL
    /// only plaintext. Without a scheme, TLS is on with --tls or --cert-file.
    ///
    /// An address outside loopback needs --tls, --cert-file or --insecure, and an http:// URL there
    /// needs --insecure. If the list has `[::]` without a scheme, and also an IPv4 address with the
    /// same port, `[::]` accepts only IPv6. The log shows each URL with its scheme.
    #[arg(long, value_delimiter = ',', value_parser = parse_listen, value_name = "ADDRESS")]
    pub(crate) etcd: Option<Vec<Endpoint>>,
    /// Comma-separated URLs at which etcd clients reach this node.
    ///
    /// Default: from --etcd.
    #[arg(long, value_delimiter = ',', value_name = "URLS")]
    etcd_advertise: Vec<String>,
    /// Show the peer URLs in etcd's member list with http or https, instead of skiff.
    ///
    /// The URL's address is the member's --advertise address. The peer port is unaffected.
    #[arg(long, value_parser = parse_scheme, value_name = "SCHEME", hide_short_help = true)]
    etcd_peer_scheme: Option<Scheme>,
    /// Limit on the keys and their history, which are held in memory.
    ///
    /// The leader's setting applies. A node warns at its start if the quota exceeds its memory
    /// limit. Default: 2GiB.
    #[arg(long, value_parser = size::parse, value_name = "SIZE")]
    etcd_quota: Option<u64>,
    /// Compact automatically, keeping this many revisions.
    ///
    /// Default: only clients compact.
    #[arg(long, conflicts_with = "etcd_keep_history", value_parser = parse_revisions, value_name = "COUNT")]
    etcd_keep_revisions: Option<u64>,
    /// Compact automatically, keeping this much history, as in 1h
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    etcd_keep_history: Option<Duration>,
    /// Interval of automatic compaction. Default: 1s, or a hundredth of --etcd-keep-history
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    #[arg(hide_short_help = true)]
    etcd_compaction_interval: Option<Duration>,
    /// Interval of progress notifications on idle watches. Default: 10m
    #[arg(long, value_parser = parse_duration, value_name = "DURATION")]
    #[arg(hide_short_help = true)]
    etcd_progress_interval: Option<Duration>,
    /// Raise the revision by at least this after a move from etcd too, and compact to it. Use
    /// 1000000000 if etcd took writes after its snapshot
    #[arg(long, value_name = "COUNT", hide_short_help = true)]
    etcd_restore_bump: Option<u64>,
    /// Largest request, up to 29MiB. Default: 1.5MiB
    #[arg(long, visible_alias = "max-request-bytes", value_parser = parse_bytes, value_name = "SIZE")]
    #[arg(hide_short_help = true)]
    etcd_max_request_bytes: Option<usize>,
    /// Most comparisons, or operations in one branch, of a transaction. Default: 128
    #[arg(long, visible_alias = "max-txn-ops", value_name = "COUNT")]
    #[arg(hide_short_help = true)]
    etcd_max_txn_ops: Option<usize>,
    /// Threads that serve etcd connections, up to 64. With 1, the node's own thread serves them.
    /// The CPU affinity and a container's CPU limit bound the available cores. Default: one less
    /// than the available cores, from 1 to 8
    #[arg(long, value_name = "COUNT", hide_short_help = true)]
    etcd_threads: Option<usize>,
    /// A login expires after this long without use. Default: 5m
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    etcd_token_ttl: Option<Duration>,
    /// A login expires after this long, even while it is in use. Default: no limit
    #[arg(long, value_parser = duration::parse, value_name = "DURATION")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    etcd_token_lifetime: Option<Duration>,
    /// Format of the file from `etcdctl snapshot save`. Default: skiff
    #[arg(long, value_enum, value_name = "FORMAT", hide_short_help = true)]
    etcd_snapshot_format: Option<Format>,
    /// Role of etcd clients without a certificate. Default: they are refused with --tls or
    /// --trusted-ca-file. Otherwise admin, but for other hosts only with users or --insecure
    #[arg(long, value_enum, value_name = "ROLE")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    etcd_anonymous: Option<AnonymousRole>,
    /// PEM certificate for the etcd port.
    ///
    /// Default: the node's, with --tls.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = SECURITY)]
    cert_file: Option<PathBuf>,
    /// Private key of --cert-file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = SECURITY)]
    key_file: Option<PathBuf>,
    /// Require etcd clients to present a certificate of these CAs.
    ///
    /// Default: the node's, with --tls.
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = SECURITY)]
    trusted_ca_file: Option<PathBuf>,
    /// PEM revocation lists for --trusted-ca-file
    #[arg(long, value_name = "FILE", value_hint = ValueHint::FilePath)]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    client_crl_file: Option<PathBuf>,
    /// Require a certificate from every etcd client, and take its common name as a user. With
    /// =false, a common name is never a user. Without this flag, a common name is a user unless
    /// --trusted-ca-file is set, or the store was imported from etcd
    #[arg(long, num_args = 0..=1, require_equals = true, default_missing_value = "true", value_name = "BOOL")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    client_cert_auth: Option<bool>,
    /// Accept only client certificates that are valid for one of these comma-separated hosts
    #[arg(long, value_delimiter = ',', value_name = "HOSTS")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    client_cert_allowed_hostname: Vec<String>,
    /// Oldest TLS version on the etcd port: TLS1.2 or TLS1.3. Default: TLS1.2
    #[arg(long, value_parser = parse_tls_version, value_name = "VERSION")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    tls_min_version: Option<TlsVersion>,
    /// Newest TLS version on the etcd port: TLS1.2 or TLS1.3. Default: TLS1.3
    #[arg(long, value_parser = parse_tls_version, value_name = "VERSION")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    tls_max_version: Option<TlsVersion>,
    /// Comma-separated cipher suites for TLS 1.2 on the etcd port. The names are etcd's. Default:
    /// all that are supported
    #[arg(long, value_delimiter = ',', value_name = "SUITES")]
    #[arg(help_heading = SECURITY, hide_short_help = true)]
    cipher_suites: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum AnonymousRole {
    /// Ranges, watches and status
    Read,
    /// Also writes, leases, locks and compaction
    Write,
    /// Also snapshots, alarms and membership
    Admin,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Format {
    /// For `skiff restore`
    Skiff,
    /// For `etcdutl` and `skiff restore`
    Etcd,
}

/// etcd's flags, and the options that take their place.
const COUNTERPARTS: &[(&str, &str)] = &[
    ("advertise-client-urls", "etcd-advertise"),
    ("auth-token-ttl", "etcd-token-ttl"),
    ("auto-compaction-mode", "etcd-keep-revisions"),
    ("auto-compaction-retention", "etcd-keep-history"),
    ("election-timeout", "min-election-timeout-ms"),
    ("experimental-watch-progress-notify-interval", "etcd-progress-interval"),
    ("heartbeat-interval", "heartbeat-ms"),
    ("initial-advertise-peer-urls", "advertise"),
    ("initial-cluster", "peers"),
    ("initial-cluster-token", "cluster"),
    ("listen-client-urls", "etcd"),
    ("listen-metrics-urls", "metrics"),
    ("listen-peer-urls", "listen"),
    ("log-level", "log"),
    ("name", "id"),
    ("quota-backend-bytes", "etcd-quota"),
    ("snapshot-count", "snapshot-after"),
];

/// Accompanies the suggestion of a counterpart.
pub(super) const COMMAND_HINT: &str = "to use etcd's own settings unchanged, run `skiff etcd`";

/// The option that replaces one of etcd's. Both are without the leading dashes.
pub(crate) fn counterpart(flag: &str) -> Option<&'static str> {
    COUNTERPARTS.iter().find(|(etcd, _)| *etcd == flag).map(|(_, own)| *own)
}

/// Requires a unit: etcd reads a plain number as hours, and other options read it as seconds.
fn parse_duration(text: &str) -> Result<Duration, String> {
    match text.trim() {
        number if number.parse::<f64>().is_ok() => {
            Err(format!("the unit is missing, as in {number}h or {number}m"))
        }
        text => duration::parse(text),
    }
}

/// As in etcd, any plain number is bytes.
fn parse_bytes(text: &str) -> Result<usize, String> {
    text.trim().parse().or_else(|_| Ok(size::parse(text)?.try_into().unwrap_or(usize::MAX)))
}

fn parse_revisions(text: &str) -> Result<u64, &'static str> {
    text.trim()
        .parse()
        .map_err(|_| "expected a whole number; for a duration, use --etcd-keep-history")
}

fn parse_listen(text: &str) -> Result<Endpoint, String> {
    let (scheme, address) = match text.trim().split_once("://") {
        Some((name, rest)) => (Some(parse_scheme(name)?), rest.strip_suffix('/').unwrap_or(rest)),
        None => (None, text),
    };
    let address = Address::listen(address).map_err(with_etcd_port)?;
    Ok(Endpoint { scheme, address })
}

fn parse_scheme(text: &str) -> Result<Scheme, &'static str> {
    Scheme::from_name(text.trim()).ok_or("the scheme must be http or https")
}

fn parse_tls_version(text: &str) -> Result<TlsVersion, &'static str> {
    match text.trim() {
        "TLS1.2" => Ok(TlsVersion::V1_2),
        "TLS1.3" => Ok(TlsVersion::V1_3),
        _ => Err("expected TLS1.2 or TLS1.3"),
    }
}

/// The error's message, with etcd's port in its example instead of the port of `--listen`.
///
/// `AddressError` has no field for the example. A test checks that the replacement still applies.
fn with_etcd_port(mut error: AddressError) -> String {
    // Only the reason is changed, because the address must appear as the user gave it.
    error.reason = error.reason.replace(":7001", ":2379");
    error.to_string()
}

/// Leaves one core to the node's own thread.
fn default_threads(cores: usize) -> usize {
    cores.saturating_sub(1).clamp(1, DEFAULT_THREADS_MAX)
}

impl EtcdArgs {
    /// The server's configuration; `None` without `--etcd`.
    pub(crate) fn config(
        &self,
        tls: Option<&Tls>,
        insecure: bool,
    ) -> Result<Option<Config>, Failure> {
        let Some(endpoints @ [first, ..]) = self.etcd.as_deref() else {
            return match self.first_dependent() {
                Some(flag) => Err(Failure::usage(format!("--{flag} requires --etcd"))),
                None => Ok(None),
            };
        };
        let mut config = Config::new(first.address.clone());
        config.endpoints = endpoints.to_vec();
        config.peer_scheme = self.etcd_peer_scheme;
        config.tls = tls.cloned();
        config.insecure = insecure;
        config.advertise.clone_from(&self.etcd_advertise);
        config.cert_file.clone_from(&self.cert_file);
        config.key_file.clone_from(&self.key_file);
        config.trusted_ca_file.clone_from(&self.trusted_ca_file);
        config.client_crl_file.clone_from(&self.client_crl_file);
        config.client_cert_auth = self.client_cert_auth;
        let policy = &mut config.tls_policy;
        policy.min_version = self.tls_min_version.unwrap_or(policy.min_version);
        policy.max_version = self.tls_max_version.unwrap_or(policy.max_version);
        policy.cipher_suites.clone_from(&self.cipher_suites);
        policy.allowed_hostnames.clone_from(&self.client_cert_allowed_hostname);
        config.quota = self.quota();
        config.progress_interval = self.etcd_progress_interval.unwrap_or(config.progress_interval);
        config.restore_bump = self.etcd_restore_bump.unwrap_or(config.restore_bump);
        config.max_request_bytes = self.etcd_max_request_bytes.unwrap_or(config.max_request_bytes);
        config.max_txn_ops = self.etcd_max_txn_ops.unwrap_or(config.max_txn_ops);
        // This respects the process's affinity and the CPU quota of its cgroup.
        let cores = thread::available_parallelism().map_or(1, usize::from);
        config.threads = self.etcd_threads.unwrap_or_else(|| default_threads(cores));
        config.token_ttl = self.etcd_token_ttl.unwrap_or(config.token_ttl);
        config.token_lifetime = self.etcd_token_lifetime;
        config.compaction_interval = self.etcd_compaction_interval;
        if self.etcd_snapshot_format == Some(Format::Etcd) {
            config.snapshot_format = SnapshotFormat::Etcd;
        }
        let age = self.etcd_keep_history.map(Retention::Age);
        config.retention = self.etcd_keep_revisions.map(Retention::Revisions).or(age);
        config.anonymous = self.etcd_anonymous.map(|role| match role {
            AnonymousRole::Read => Role::Read,
            AnonymousRole::Write => Role::Write,
            AnonymousRole::Admin => Role::Admin,
        });
        Ok(Some(config))
    }

    pub(crate) fn quota(&self) -> u64 {
        self.etcd_quota.unwrap_or(Config::DEFAULT_QUOTA)
    }

    /// Whether a listener serves plaintext whatever the TLS options.
    pub(crate) fn has_http_url(&self) -> bool {
        self.etcd.iter().flatten().any(|one| one.scheme == Some(Scheme::Http))
    }

    /// An option that is set and has no effect without `--etcd`.
    fn first_dependent(&self) -> Option<&'static str> {
        let options = [
            ("etcd-advertise", !self.etcd_advertise.is_empty()),
            ("etcd-peer-scheme", self.etcd_peer_scheme.is_some()),
            ("etcd-quota", self.etcd_quota.is_some()),
            ("etcd-keep-revisions", self.etcd_keep_revisions.is_some()),
            ("etcd-keep-history", self.etcd_keep_history.is_some()),
            ("etcd-progress-interval", self.etcd_progress_interval.is_some()),
            ("etcd-restore-bump", self.etcd_restore_bump.is_some()),
            ("etcd-max-request-bytes", self.etcd_max_request_bytes.is_some()),
            ("etcd-max-txn-ops", self.etcd_max_txn_ops.is_some()),
            ("etcd-threads", self.etcd_threads.is_some()),
            ("etcd-token-ttl", self.etcd_token_ttl.is_some()),
            ("etcd-token-lifetime", self.etcd_token_lifetime.is_some()),
            ("etcd-compaction-interval", self.etcd_compaction_interval.is_some()),
            ("etcd-snapshot-format", self.etcd_snapshot_format.is_some()),
            ("etcd-anonymous", self.etcd_anonymous.is_some()),
            ("cert-file", self.cert_file.is_some()),
            ("key-file", self.key_file.is_some()),
            ("trusted-ca-file", self.trusted_ca_file.is_some()),
            ("client-crl-file", self.client_crl_file.is_some()),
            ("client-cert-auth", self.client_cert_auth == Some(true)),
            ("client-cert-allowed-hostname", !self.client_cert_allowed_hostname.is_empty()),
            ("tls-min-version", self.tls_min_version.is_some()),
            ("tls-max-version", self.tls_max_version.is_some()),
            ("cipher-suites", !self.cipher_suites.is_empty()),
        ];
        options.into_iter().find_map(|(flag, is_set)| is_set.then_some(flag))
    }
}

impl From<ConfigError> for Failure {
    fn from(error: ConfigError) -> Self {
        match error {
            ConfigError::Exposed { .. }
            | ConfigError::ExposedUrl { .. }
            | ConfigError::Listen { .. } => Self::new(Exit::Listen, error),
            ConfigError::Threads { .. } => Self::failed(error),
            error => Self::usage(error),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn two_cores_share_the_thread_of_the_node_and_more_get_their_own() {
        assert_eq!([1, 2, 3, 8, 96].map(default_threads), [1, 1, 2, 7, 8]);
    }

    #[test]
    fn each_example_of_an_address_has_the_etcd_port() {
        for text in ["", "80", "host", ":80", "[host]:80", "::1:80"] {
            let message = parse_listen(text).unwrap_err();
            assert!(message.contains(":2379") && !message.contains("7001"), "{message}");
        }
    }

    #[test]
    fn an_invalid_address_is_quoted_as_given() {
        let message = parse_listen("[host]:7001").unwrap_err();
        assert!(message.contains("[host]:7001"), "{message}");
    }
}
