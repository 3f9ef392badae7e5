//! The class of every flag of etcd 3.4 to 3.6.
//!
//! The parsers, `--help` and the tables in `docs/etcd-command-line.md` all come from [`TABLE`].
//! A flag that restricts access must be translated or refused, and never ignored.

/// Flags that are treated alike.
pub(super) struct Row {
    pub(super) class: Class,
    /// Separated by spaces. A final `?` marks a boolean, which never takes the next argument. A
    /// leading `!` marks a restriction.
    names: &'static str,
    /// By the class: the result, the alternative, or the reason.
    pub(super) text: &'static str,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Class {
    Translated,
    Refused(Harmless),
    Ignored,
}

/// The values with which a refused flag asks for nothing that Skiff lacks. An empty value is always
/// one of them.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Harmless {
    Empty,
    Boolean(bool),
    Text(&'static str),
    AtMost(u64),
    /// `false`, or any value beside this other flag, which etcd prefers.
    Superseded(&'static str),
}

#[derive(Clone, Copy)]
pub(super) struct Flag {
    pub(super) name: &'static str,
    pub(super) is_boolean: bool,
    /// Whether setting the flag limits who may connect, or asks for TLS.
    pub(super) is_restriction: bool,
}

impl Class {
    pub(super) const fn heading(self) -> &'static str {
        match self {
            Self::Translated => "Translated flags",
            Self::Refused(_) => "Refused flags",
            Self::Ignored => "Ignored flags",
        }
    }
}

impl Row {
    pub(super) fn flags(&self) -> impl Iterator<Item = Flag> {
        let names = self.names.split(' ');
        names.map(|name| Flag {
            name: name.trim_matches(['!', '?']),
            is_boolean: name.ends_with('?'),
            is_restriction: name.starts_with('!'),
        })
    }
}

pub(super) fn flags() -> impl Iterator<Item = Flag> {
    TABLE.iter().flat_map(Row::flags)
}

pub(super) fn find(name: &str) -> Option<Flag> {
    flags().find(|flag| flag.name == name)
}

/// The rows of one class are adjacent.
pub(super) const TABLE: &[Row] = &[
    Row {
        class: Class::Translated,
        names: "config-file",
        text: "the only source of settings, in YAML",
    },
    Row { class: Class::Translated, names: "name", text: "`--id`; the default is `default`" },
    Row {
        class: Class::Translated,
        names: "data-dir",
        text: "`--data-dir`, in its subdirectory `member/skiff`; the default is `NAME.etcd`",
    },
    Row {
        class: Class::Translated,
        names: "listen-client-urls",
        text: "`--etcd`; the default is `http://localhost:2379`",
    },
    Row {
        class: Class::Translated,
        names: "advertise-client-urls",
        text: "`--etcd-advertise`, without wildcard addresses",
    },
    Row {
        class: Class::Translated,
        names: "listen-peer-urls",
        text: "`--listen`; the default is `http://localhost:2380`",
    },
    Row {
        class: Class::Translated,
        names: "initial-advertise-peer-urls",
        text: "`--advertise` and `--etcd-peer-scheme`",
    },
    Row {
        class: Class::Translated,
        names: "initial-cluster initial-cluster-state",
        text: "`--peers`, `--bootstrap` or `--no-bootstrap`",
    },
    Row {
        class: Class::Translated,
        names: "initial-cluster-token",
        text: "`--cluster`; the default is `etcd-cluster`",
    },
    Row {
        class: Class::Translated,
        names: "listen-metrics-urls",
        text: "`--metrics`, for `http://` URLs",
    },
    Row {
        class: Class::Translated,
        names: "heartbeat-interval",
        text: "`--heartbeat-ms`; the default is 100",
    },
    Row {
        class: Class::Translated,
        names: "election-timeout",
        text: "`--min-election-timeout-ms`, and half of the maximum; the default is 1000",
    },
    Row {
        class: Class::Translated,
        names: "quota-backend-bytes",
        text: "`--etcd-quota`; 0 means 2 GiB, and a negative value is refused",
    },
    Row {
        class: Class::Translated,
        names: "max-request-bytes",
        text: "`--etcd-max-request-bytes`, at most 29 MiB",
    },
    Row { class: Class::Translated, names: "max-txn-ops", text: "`--etcd-max-txn-ops`" },
    Row {
        class: Class::Translated,
        names: "auto-compaction-mode auto-compaction-retention",
        text: "`--etcd-keep-history`, in hours without a unit, or `--etcd-keep-revisions` every \
               5 minutes",
    },
    Row {
        class: Class::Translated,
        names: "watch-progress-notify-interval experimental-watch-progress-notify-interval",
        text: "`--etcd-progress-interval`, from 100 ms to a day",
    },
    Row {
        class: Class::Translated,
        names: "auth-token-ttl",
        text: "`--etcd-token-ttl`, in seconds",
    },
    Row {
        class: Class::Translated,
        names: "auth-token",
        text: "`--etcd-token-lifetime`, from its `ttl=`; Skiff issues its own tokens",
    },
    Row {
        class: Class::Translated,
        names: "!cert-file key-file !trusted-ca-file !client-cert-auth? !client-crl-file \
                !client-cert-allowed-hostname !tls-min-version tls-max-version !cipher-suites",
        text: "the option of the same name, for `https://` client URLs",
    },
    Row {
        class: Class::Translated,
        names: "!peer-cert-file peer-key-file !peer-trusted-ca-file !peer-crl-file \
                !peer-cert-allowed-cn !peer-cert-allowed-hostname",
        text: "the option of the same name",
    },
    Row {
        class: Class::Translated,
        names: "!peer-client-cert-auth?",
        text: "TLS on the peer port, which always verifies both sides",
    },
    Row {
        class: Class::Translated,
        names: "peer-skip-client-san-verification? \
                experimental-peer-skip-client-san-verification?",
        text: "no `--peer-check-source`, which is otherwise set",
    },
    Row {
        class: Class::Translated,
        names: "cors",
        text: "a stricter rule: requests with an `Origin` header are always refused",
    },
    Row { class: Class::Translated, names: "log-level", text: "`--log`" },
    Row { class: Class::Translated, names: "log-format", text: "`--log-format`" },
    Row {
        class: Class::Translated,
        names: "force-new-cluster?",
        text: "a recovery of this member as the only one, unless another member has a leader",
    },
    Row {
        class: Class::Refused(Harmless::Empty),
        names: "discovery discovery-srv discovery-token discovery-endpoints",
        text: "list the members in `--initial-cluster`",
    },
    Row {
        class: Class::Refused(Harmless::Text("off")),
        names: "proxy",
        text: "connect the clients to the members",
    },
    Row {
        class: Class::Refused(Harmless::Superseded("cert-file")),
        names: "!auto-tls?",
        text: "give `--cert-file` and `--key-file`",
    },
    Row {
        class: Class::Refused(Harmless::Superseded("peer-cert-file")),
        names: "!peer-auto-tls?",
        text: "give `--peer-cert-file`, `--peer-key-file` and `--peer-trusted-ca-file`",
    },
    Row {
        class: Class::Refused(Harmless::Empty),
        names: "peer-client-cert-file peer-client-key-file",
        text: "put one certificate for both servers and clients in `--peer-cert-file`",
    },
    Row {
        class: Class::Refused(Harmless::Text("*")),
        names: "!host-whitelist",
        text: "restrict the clients with `https://` URLs and `--client-cert-auth`",
    },
    Row {
        class: Class::Refused(Harmless::Empty),
        names: "listen-client-http-urls",
        text: "use `--listen-client-urls`, where each URL serves both gRPC and HTTP",
    },
    Row {
        class: Class::Refused(Harmless::Boolean(true)),
        names: "enable-grpc-gateway?",
        text: "remove it if clients may use JSON, which has the same access rules as gRPC",
    },
    Row {
        class: Class::Refused(Harmless::AtMost(10)),
        names: "bcrypt-cost",
        text: "remove it if a cost of 10 is enough",
    },
    Row {
        class: Class::Ignored,
        names: "wal-dir",
        text: "the log is in the data directory; an import reads etcd's log there",
    },
    Row {
        class: Class::Ignored,
        names: "snapshot-count max-snapshots max-wals snapshot-catchup-entries \
                experimental-snapshot-catchup-entries",
        text: "set `SKIFF_SNAPSHOT_AFTER` and `SKIFF_LOG_KEEP` instead",
    },
    Row { class: Class::Ignored, names: "unsafe-no-fsync?", text: "every write is synced" },
    Row {
        class: Class::Ignored,
        names: "backend-batch-interval backend-batch-limit backend-bbolt-freelist-type \
                experimental-backend-bbolt-freelist-type bootstrap-defrag-threshold-megabytes \
                experimental-bootstrap-defrag-threshold-megabytes compaction-batch-limit \
                experimental-compaction-batch-limit compaction-sleep-interval \
                experimental-compaction-sleep-interval memory-mlock? experimental-memory-mlock? \
                experimental-stop-grpc-service-on-defrag? \
                experimental-txn-mode-write-with-shared-buffer?",
        text: "the store does not use bbolt",
    },
    Row {
        class: Class::Ignored,
        names: "experimental-initial-corrupt-check? experimental-compact-hash-check-enabled? \
                corrupt-check-time experimental-corrupt-check-time compact-hash-check-time \
                experimental-compact-hash-check-time",
        text: "nodes verify their files and compare their states by themselves",
    },
    Row {
        class: Class::Ignored,
        names: "experimental-enable-lease-checkpoint? \
                experimental-enable-lease-checkpoint-persist?",
        text: "elections restart a TTL at most twice",
    },
    Row {
        class: Class::Ignored,
        names: "pre-vote? initial-election-tick-advance? strict-reconfig-check? max-learners \
                experimental-max-learners",
        text: "Skiff's own rules for elections and membership apply",
    },
    Row {
        class: Class::Ignored,
        names: "max-concurrent-streams grpc-keepalive-min-time grpc-keepalive-interval \
                grpc-keepalive-timeout raft-read-timeout raft-write-timeout socket-reuse-port? \
                socket-reuse-address?",
        text: "Skiff's own limits and settings for connections apply",
    },
    Row {
        class: Class::Ignored,
        names: "client-cert-file client-key-file",
        text: "a node does not connect to its own client port",
    },
    Row {
        class: Class::Ignored,
        names: "feature-gates next-cluster-version-compatible? downgrade-check-time \
                experimental-downgrade-check-time",
        text: "Skiff has neither etcd's feature gates nor its downgrades",
    },
    Row {
        class: Class::Ignored,
        names: "enable-v2? experimental-enable-v2v3 v2-deprecation",
        text: "there is no v2 API",
    },
    Row {
        class: Class::Ignored,
        names: "logger log-outputs log-output log-package-levels debug? enable-log-rotation? \
                log-rotation-config-json warning-apply-duration \
                experimental-warning-apply-duration warning-unary-request-duration \
                experimental-warning-unary-request-duration",
        text: "Skiff writes its own log, to stdout and stderr",
    },
    Row {
        class: Class::Ignored,
        names: "metrics enable-pprof? enable-distributed-tracing? \
                experimental-enable-distributed-tracing? distributed-tracing-address \
                experimental-distributed-tracing-address distributed-tracing-service-name \
                experimental-distributed-tracing-service-name distributed-tracing-instance-id \
                experimental-distributed-tracing-instance-id distributed-tracing-sampling-rate \
                experimental-distributed-tracing-sampling-rate",
        text: "the metrics are fixed, and there are no profiles or traces",
    },
    Row {
        class: Class::Ignored,
        names: "self-signed-cert-validity discovery-fallback discovery-proxy discovery-srv-name \
                discovery-dial-timeout discovery-request-timeout discovery-keepalive-time \
                discovery-keepalive-timeout discovery-insecure-transport? \
                discovery-insecure-skip-tls-verify? discovery-cert discovery-key \
                discovery-cacert discovery-user discovery-password proxy-failure-wait \
                proxy-refresh-interval proxy-dial-timeout proxy-write-timeout proxy-read-timeout",
        text: "these only adjust a feature that is refused",
    },
];
