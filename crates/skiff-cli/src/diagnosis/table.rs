//! Every problem that the doctor can report, and how the doctor treats it.
//!
//! A row refers to the problem's entry, which has the code and the remedy. The library and the etcd
//! service own the entries of their conditions. The entries in this file are for the problems that
//! this program detects. A test generates the entries of `docs/diagnosis.md` from [`TABLE`], in the
//! table's order.
//!
//! For example, the row of `quota-reached` says that the doctor repeats the node's condition, and
//! adds the command `skiff delete KEY`.

use skiff::{
    Impact,
    internal::catalog::{self as library, CatalogEntry},
};
use skiff_etcd::catalog as etcd;

use self::Course::{DependsOnTimeouts, Evident};
use super::remedy::Command::{self, Complete, KeyValue, SameNodes, Serve, ServerOnly};

/// A kind of finding.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Kind {
    pub(super) entry: CatalogEntry,
    /// The finding's code. It is the entry's, except where scripts already rely on another.
    pub(super) code: &'static str,
    pub(super) source: Source,
    pub(super) course: Course,
    /// Replaces a step that assumes Skiff's own CA, if the nodes have the files of another CA.
    pub(super) outside_ca: Option<OutsideCa>,
}

/// Where a finding comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Source {
    /// A check derives it from the statuses. The check replaces a node's condition with this code,
    /// if the node's status shows the problem.
    Check,
    /// A check derives it with this program's clock. The node's clock may lead to another code, so
    /// the check always replaces the node's condition.
    CheckWithClock,
    /// It repeats a node's condition, and adds this command.
    Condition(Command<'static>),
}

/// Whether a finding can pass by itself, which decides how long the doctor watches it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Course {
    /// It is reported at once.
    Lasting,
    /// A restart or a burst of load can cause it for a moment. It rests on direct evidence, so no
    /// node's timeout changes it.
    Evident,
    /// It can also change through an election, or as a silent link times out.
    DependsOnTimeouts,
}

/// What follows a remedy if the certificates come from an outside CA.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct OutsideCa {
    pub(super) advice: &'static str,
    pub(super) command: &'static str,
}

impl Kind {
    const fn checked(entry: CatalogEntry) -> Self {
        Self {
            entry,
            code: entry.code,
            source: Source::Check,
            course: Course::Lasting,
            outside_ca: None,
        }
    }

    const fn repeated(entry: CatalogEntry, command: Command<'static>) -> Self {
        Self { source: Source::Condition(command), ..Self::checked(entry) }
    }

    const fn of_hold(entry: CatalogEntry) -> Self {
        Self { code: CONDITION.code, ..Self::repeated(entry, STATUS) }
    }

    const fn of_expiry(entry: CatalogEntry, outside_ca: OutsideCa) -> Self {
        Self {
            source: Source::CheckWithClock,
            outside_ca: Some(outside_ca),
            ..Self::checked(entry)
        }
    }

    /// The row for a condition's code; `None` for a code of the application or of a later release.
    pub(super) fn of_condition(code: &str) -> Option<&'static Self> {
        TABLE.iter().find(|kind| kind.entry.code == code)
    }
}

pub(super) const STATUS: Command<'_> = SameNodes("skiff status");
pub(super) const SHOW_CERTIFICATE: Command<'_> = Complete("skiff cert show TLS_DIR");
pub(super) const DELETE_KEY: Command<'_> = KeyValue("skiff delete KEY");
const COMPACT: Command<'_> = Complete("etcdctl compact REVISION");
const DISARM: Command<'_> = Complete("etcdctl alarm disarm");
const COPY_CERTIFICATE: Command<'_> = Complete("cp NEW_FILE CERT_FILE");
const COPY_CAS: Command<'_> = Complete("cp NEW_FILE TRUSTED_CA_FILE");
const SET_TIMEOUTS: Command<'_> =
    Serve("--heartbeat-ms MS --min-election-timeout-ms MS --max-election-timeout-ms MS");

const VERIFY_CHAIN: OutsideCa = OutsideCa {
    advice: "To check the chain",
    command: "openssl verify -CAfile PEER_TRUSTED_CA_FILE -untrusted PEER_CERT_FILE PEER_CERT_FILE",
};
const RENEW_CHAIN: OutsideCa =
    OutsideCa { advice: "Also renew any expired issuer. To check the chain", ..VERIFY_CHAIN };
const READ_CERTIFICATE: OutsideCa = OutsideCa {
    advice: "Use the peer port, and give each side a certificate that names its host, from a CA \
             that the other side trusts. To read a certificate",
    command: "openssl x509 -noout -text -in PEER_CERT_FILE",
};
const COPY_REVOCATIONS: OutsideCa =
    OutsideCa { advice: "On each node, run", command: "cp NEW_FILE PEER_CRL_FILE" };

pub(super) const TABLE: &[Kind] = &[
    MEMBER_DOWN,
    QUORUM_LOST,
    NO_LEADER,
    NO_FAULT_TOLERANCE,
    Kind::repeated(library::TIMEOUTS_TOO_SHORT, SET_TIMEOUTS),
    NOT_FORMED,
    NO_MEMBER,
    MEMBER_WAITING,
    MEMBER_NOT_READY,
    Kind::repeated(ETCD_MOVE_WAITING, STATUS),
    TWO_INSTANCES,
    SUPERSEDED,
    PARTITION,
    ONE_WAY_PARTITION,
    ADDRESS_UNREACHABLE,
    ADDRESS_OUTDATED,
    MEMBER_LAGGING,
    Kind::repeated(library::CANNOT_COMMIT, STATUS),
    NO_RESPONSE,
    WRONG_CLUSTER,
    MEMBER_UNCHECKED,
    DISK_LOW,
    DISK_FULL,
    DISK_SLOW,
    Kind::repeated(library::DISK_HUNG, Complete("dmesg --level=err,warn")),
    Kind::repeated(library::DATA_UNSAVED, SameNodes("skiff backup FILE")),
    DATA_MISSING,
    Kind::repeated(library::ENGINE_FILES_DISPLACED, ServerOnly("systemctl restart skiff")),
    Kind::repeated(library::DESCRIPTORS_EXHAUSTED, Complete("prlimit --pid PID --nofile=LIMIT")),
    Kind::repeated(library::WRITES_REFUSED, STATUS),
    Kind::repeated(library::QUOTA_LOW, DELETE_KEY),
    Kind::repeated(library::QUOTA_REACHED, DELETE_KEY),
    Kind::repeated(etcd::QUOTA_LOW, COMPACT),
    Kind::repeated(etcd::QUOTA_REACHED, COMPACT),
    Kind::repeated(MEMORY_LOW, ServerOnly("systemctl set-property skiff MemoryMax=SIZE")),
    STATE_MACHINE_STUCK,
    REPLICA_DIVERGED,
    Kind::repeated(library::MIGRATION_FAILED, STATUS),
    MIXED_VERSIONS,
    OLD_RELEASE,
    Kind::repeated(library::LEADER_TASK_STUCK, STATUS),
    Kind::of_hold(library::FEED_HOLD_LAGGING),
    Kind::of_hold(library::FEED_HOLD_COPYING),
    Kind::of_hold(library::FEED_HOLD_LOST),
    Kind::repeated(library::RELAY_STUCK, SameNodes("skiff hold move NAME INDEX")),
    CERTIFICATE_EXPIRING,
    CERTIFICATE_EXPIRED,
    CA_EXPIRING,
    CA_EXPIRED,
    Kind::repeated(etcd::CERTIFICATE_EXPIRING, COPY_CERTIFICATE),
    Kind::repeated(etcd::CERTIFICATE_EXPIRED, COPY_CERTIFICATE),
    Kind::repeated(etcd::CA_EXPIRING, COPY_CAS),
    TLS_RELOAD_FAILED,
    Kind::repeated(etcd::TLS_RELOAD_FAILED, ServerOnly("skiff serve --config FILE --check-config")),
    Kind {
        outside_ca: Some(VERIFY_CHAIN),
        ..Kind::repeated(library::CA_REVOKED, SHOW_CERTIFICATE)
    },
    Kind::repeated(etcd::CA_REVOKED, COPY_CAS),
    TLS_REFUSED,
    TLS_NOT_REQUIRED,
    TLS_REVOCATIONS_DIFFER,
    Kind::repeated(etcd::PEER_PORT_OPEN, STATUS),
    REPLICA_MISSING,
    REPLICA_FAILED,
    Kind::repeated(etcd::ALARM_NOSPACE, DISARM),
    Kind::repeated(etcd::ALARM_CORRUPT, DISARM),
    CONDITION,
];

// The library's problems that have a check.

pub(super) const TWO_INSTANCES: Kind = Kind::checked(library::TWO_INSTANCES);
pub(super) const SUPERSEDED: Kind =
    Kind { code: TWO_INSTANCES.code, ..Kind::checked(library::SUPERSEDED) };
pub(super) const MEMBER_LAGGING: Kind =
    Kind { course: DependsOnTimeouts, ..Kind::checked(library::MEMBER_LAGGING) };
pub(super) const DISK_LOW: Kind = Kind::checked(library::DISK_LOW);
pub(super) const DISK_FULL: Kind = Kind::checked(library::DISK_FULL);
pub(super) const DISK_SLOW: Kind = Kind { course: Evident, ..Kind::checked(library::DISK_SLOW) };
pub(super) const DATA_MISSING: Kind = Kind::checked(library::DATA_MISSING);
pub(super) const STATE_MACHINE_STUCK: Kind = Kind::checked(library::STATE_MACHINE_STUCK);
pub(super) const REPLICA_DIVERGED: Kind = Kind::checked(library::REPLICA_DIVERGED);
pub(super) const REPLICA_MISSING: Kind = Kind::checked(library::REPLICA_MISSING);
pub(super) const CERTIFICATE_EXPIRING: Kind =
    Kind::of_expiry(library::CERTIFICATE_EXPIRING, RENEW_CHAIN);
pub(super) const CERTIFICATE_EXPIRED: Kind =
    Kind::of_expiry(library::CERTIFICATE_EXPIRED, RENEW_CHAIN);
pub(super) const CA_EXPIRING: Kind = Kind::of_expiry(library::CA_EXPIRING, VERIFY_CHAIN);
pub(super) const CA_EXPIRED: Kind = Kind::of_expiry(library::CA_EXPIRED, VERIFY_CHAIN);
pub(super) const TLS_RELOAD_FAILED: Kind =
    Kind { outside_ca: Some(VERIFY_CHAIN), ..Kind::checked(library::TLS_RELOAD_FAILED) };

// The problems that this program detects.

/// The server reports this condition.
pub(crate) const MEMORY_LOW: CatalogEntry = CatalogEntry {
    code: "memory-low",
    impact: Some(Impact::Warning),
    meaning: "The server uses over half of its memory limit, and installing a snapshot can double \
              that use. Linux only.",
    remedy: "raise the limit, delete data, or restart a key-value store with `--engine redb`",
    alert: None,
    heading: "Memory is low",
};

/// The server reports this condition under etcd's command line.
pub(crate) const ETCD_MOVE_WAITING: CatalogEntry = CatalogEntry {
    code: "etcd-move-waiting",
    impact: Some(Impact::Unready),
    meaning: "A node of `skiff etcd` waits for the other members of its import, or finds etcd at a \
              member's address.",
    remedy: "move all members to Skiff, or start etcd here again",
    alert: None,
    heading: "A node waits or is not ready",
};

pub(super) const MEMBER_DOWN: Kind = Kind {
    course: Evident,
    ..Kind::checked(CatalogEntry {
        code: "member-down",
        impact: None,
        meaning: "A member does not respond, and no member hears from it. The member is a learner, \
                  or the cluster still tolerates another failure.",
        remedy: "start or reconnect the member, or wait if it is rejoining",
        alert: None,
        heading: "A node is down",
    })
};

pub(super) const QUORUM_LOST: Kind = Kind {
    course: Evident,
    ..Kind::checked(CatalogEntry {
        code: "quorum-lost",
        impact: None,
        meaning: "No majority of the voters can be reached.",
        remedy: "start or reconnect the missing voters; the cluster then continues and loses \
                 nothing",
        alert: None,
        heading: "The cluster has no leader",
    })
};

pub(super) const NO_LEADER: Kind = Kind {
    course: DependsOnTimeouts,
    ..Kind::checked(CatalogEntry {
        code: "no-leader",
        impact: None,
        meaning: "A majority runs without a leader, and the doctor found no cause.",
        remedy: "look for overloaded hosts and for errors in the logs. If the network is slow, \
                 raise the election timeouts",
        alert: None,
        heading: "The cluster has no leader",
    })
};

pub(super) const NO_FAULT_TOLERANCE: Kind = Kind {
    course: Evident,
    ..Kind::checked(CatalogEntry {
        code: "no-fault-tolerance",
        impact: None,
        meaning: "A voter is down and the next failure loses the quorum, or the cluster has two \
                  voters.",
        remedy: "postpone maintenance. Start or reconnect any missing voter, or wait if it is \
                 rejoining",
        alert: Some("SkiffNoFaultTolerance"),
        heading: "The cluster tolerates no failure",
    })
};

pub(super) const NOT_FORMED: Kind = Kind {
    course: Evident,
    ..Kind::checked(CatalogEntry {
        code: "not-formed",
        impact: None,
        meaning: "No node that responded is a member.",
        remedy: "if all nodes have lost their data, create no new cluster: mount their volumes, or \
                 use `skiff restore`. For a new cluster, start the peers that the nodes wait for, \
                 and check their addresses and DNS records. Otherwise give the doctor a member's \
                 address",
        alert: None,
        heading: "A node waits or is not ready",
    })
};

pub(super) const NO_MEMBER: Kind = Kind::checked(CatalogEntry {
    code: "no-member",
    impact: None,
    meaning: "Only removed, lost or repairing nodes respond.",
    remedy: "start the other members. If there are none, use `skiff recover` or `skiff restore`",
    alert: None,
    heading: "A node waits or is not ready",
});

pub(super) const MEMBER_WAITING: Kind = Kind {
    course: DependsOnTimeouts,
    ..Kind::checked(CatalogEntry {
        code: "member-waiting",
        impact: None,
        meaning: "A member waits, for example for the repair of its log.",
        remedy: "resolve the reported reason, or replace the member",
        alert: None,
        heading: "A node waits or is not ready",
    })
};

pub(super) const MEMBER_NOT_READY: Kind = Kind {
    course: DependsOnTimeouts,
    ..Kind::checked(CatalogEntry {
        code: "member-not-ready",
        impact: None,
        meaning: "A member knows no leader, or does not complete a linearizable read within 1 s, \
                  and no other finding gives the cause.",
        remedy: "wait if the member is catching up. Otherwise check its log, its load and its \
                 round trip to the leader",
        alert: None,
        heading: "A node waits or is not ready",
    })
};

pub(super) const PARTITION: Kind = Kind {
    course: DependsOnTimeouts,
    ..Kind::checked(CatalogEntry {
        code: "partition",
        impact: None,
        meaning: "Two running members do not hear from each other.",
        remedy: "check the firewall rules, the routes and the DNS records between these hosts",
        alert: None,
        heading: "Members are disconnected",
    })
};

pub(super) const ONE_WAY_PARTITION: Kind = Kind {
    course: DependsOnTimeouts,
    ..Kind::checked(CatalogEntry {
        code: "one-way-partition",
        impact: None,
        meaning: "Messages or new connections between two members pass in one direction only.",
        remedy: PARTITION.entry.remedy,
        alert: None,
        heading: "Members are disconnected",
    })
};

pub(super) const ADDRESS_UNREACHABLE: Kind = Kind {
    course: DependsOnTimeouts,
    ..Kind::checked(CatalogEntry {
        code: "address-unreachable",
        impact: None,
        meaning: "A member is connected, but no other member can connect to its advertised \
                  address.",
        remedy: "make that address reachable, or let the member advertise another",
        alert: None,
        heading: "Members are disconnected",
    })
};

pub(super) const ADDRESS_OUTDATED: Kind = Kind {
    course: DependsOnTimeouts,
    ..Kind::checked(CatalogEntry {
        code: "address-outdated",
        impact: None,
        meaning: "Members have moved at the same time, so that none finds another.",
        remedy: "restart the members with their current addresses in their peer lists",
        alert: None,
        heading: "Members are disconnected",
    })
};

pub(super) const NO_RESPONSE: Kind = Kind::checked(CatalogEntry {
    code: "no-response",
    impact: None,
    meaning: "No given address responds.",
    remedy: "check that the nodes run, and that the addresses are peer ports, not etcd or metrics \
             ports",
    alert: None,
    heading: "The doctor cannot query a node",
});

pub(super) const WRONG_CLUSTER: Kind = Kind::checked(CatalogEntry {
    code: "wrong-cluster",
    impact: None,
    meaning: "The nodes belong to a different cluster than `--cluster` names.",
    remedy: "give the name of the nodes' cluster",
    alert: None,
    heading: "The doctor cannot query a node",
});

pub(super) const MEMBER_UNCHECKED: Kind = Kind {
    course: DependsOnTimeouts,
    ..Kind::checked(CatalogEntry {
        code: "member-unchecked",
        impact: None,
        meaning: "The others hear from a member, but the doctor cannot query it.",
        remedy: "run the doctor on a member's host, or add an address that leads to the member",
        alert: None,
        heading: "The doctor cannot query a node",
    })
};

pub(super) const MIXED_VERSIONS: Kind = Kind::checked(CatalogEntry {
    code: "mixed-versions",
    impact: None,
    meaning: "The members differ in version, feature level or state machine version.",
    remedy: "finish the upgrade",
    alert: None,
    heading: "The versions differ",
});

pub(super) const OLD_RELEASE: Kind = Kind::checked(CatalogEntry {
    code: "old-release",
    impact: None,
    meaning: "A node runs a release before 0.1.3. The finding is critical if no newer node leads, \
              because the doctor cannot tell whether the old nodes serve.",
    remedy: "upgrade the node",
    alert: None,
    heading: "The versions differ",
});

pub(super) const TLS_REFUSED: Kind = Kind {
    outside_ca: Some(READ_CERTIFICATE),
    ..Kind::checked(CatalogEntry {
        code: "tls-refused",
        impact: None,
        meaning: "A TLS handshake between members, or with a client such as the doctor, fails.",
        remedy: "compare the certificates, CAs and modes of both sides, and renew any certificate \
                 that has expired",
        alert: None,
        heading: "TLS refuses a connection or request",
    })
};

pub(super) const TLS_NOT_REQUIRED: Kind = Kind::checked(CatalogEntry {
    code: "tls-not-required",
    impact: None,
    meaning: "Some node has TLS, but not all nodes have the mode `require`.",
    remedy: "finish the migration to TLS",
    alert: Some("SkiffPlaintextAccepted"),
    heading: "Access is too open",
});

pub(super) const TLS_REVOCATIONS_DIFFER: Kind = Kind {
    outside_ca: Some(COPY_REVOCATIONS),
    ..Kind::checked(CatalogEntry {
        code: "tls-revocations-differ",
        impact: None,
        meaning: "Some node lists fewer revoked certificates than another.",
        remedy: "copy the current revocation list to every node",
        alert: None,
        heading: "Access is too open",
    })
};

pub(super) const REPLICA_FAILED: Kind = Kind::checked(CatalogEntry {
    code: "replica-failed",
    impact: None,
    meaning: "A supervised replica has stopped with an error, and has not worked since.",
    remedy: "fix that error. The host keeps restarting the replica, unless its state has diverged",
    alert: None,
    heading: "A group lacks a replica",
});

pub(super) const CONDITION: Kind = Kind::checked(CatalogEntry {
    code: "condition",
    impact: None,
    meaning: "The application has reported a condition of its own, through `Node::report`.",
    remedy: "follow the remedy that the application gives",
    alert: None,
    heading: "The application reports a problem",
});
