//! One entry for each problem that a node can find in itself.
//!
//! A problem is described in three places: in the node's condition, by `skiff doctor`, and in
//! `docs/diagnosis.md`. All three take the code and the remedy from the problem's entry, so they
//! cannot disagree. Each crate has the entries of the problems that it detects, and the doctor's
//! table lists them all.
//!
//! For example, a node whose state fills its quota reports `QUOTA_REACHED.condition(problem)`. The
//! doctor prints that remedy with a command that deletes a key, and a test of the doctor writes the
//! entry into the page.
//!
//! A remedy must hold for every program that runs a node: the server, a Rust program and a Node.js
//! program. Only the doctor adds the server's flags and commands.

#![expect(missing_docs, reason = "the meaning of each entry describes it")]

use super::{Condition, Impact};

/// The description of one problem.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CatalogEntry {
    /// A stable identifier, such as `certificate-expired`.
    pub code: &'static str,
    /// The impact of the condition; `None` if only the doctor reports the problem.
    pub impact: Option<Impact>,
    /// When the problem is reported, in full sentences.
    pub meaning: &'static str,
    /// What to do. It continues a message, so it starts in lower case and has no final full stop.
    pub remedy: &'static str,
    /// The problem's own rule in `deploy/alerts.yml`. Two general rules cover the other conditions.
    pub alert: Option<&'static str>,
    /// The heading in `docs/diagnosis.md` under which the entry appears.
    pub heading: &'static str,
}

impl CatalogEntry {
    /// The condition for one occurrence. `problem` states it with its values.
    pub fn condition(&self, problem: impl Into<String>) -> Condition {
        Condition::new(self.code, self.impact.unwrap_or_default(), problem, self.remedy)
    }

    /// Like [`condition`](Self::condition), with a sentence that applies the remedy to this case.
    pub fn condition_with(&self, problem: impl Into<String>, detail: &str) -> Condition {
        Condition { remedy: format!("{}. {detail}", self.remedy), ..self.condition(problem) }
    }
}

/// Only a warning, because the cluster serves between its elections.
pub const TIMEOUTS_TOO_SHORT: CatalogEntry = CatalogEntry {
    code: "timeouts-too-short",
    impact: Some(Impact::Warning),
    meaning: "The leader's round trip to a voter has exceeded half of the minimum election timeout \
              for 10 s. Or three elections in ten minutes have replaced a leader that was silent \
              but stayed connected.",
    remedy: "look for a slow disk, packet loss, swapping or CPU limits. If they are unavoidable, \
             or the members are far apart, raise the timeouts",
    alert: None,
    heading: "Elections are frequent",
};

pub const TWO_INSTANCES: CatalogEntry = CatalogEntry {
    code: "two-instances",
    impact: Some(Impact::Unready),
    meaning: "Another instance claims the place of this node, or of another member. In the second \
              case, the condition is only a warning.",
    remedy: "choose the instance that the clients should use, and stop the other nodes. Keep their \
             data directories, which may hold the only copy of some writes",
    alert: None,
    heading: "Two instances",
};

pub const SUPERSEDED: CatalogEntry = CatalogEntry {
    code: "superseded",
    impact: Some(Impact::Unready),
    meaning: "A recovered or restored instance has replaced the node's instance.",
    remedy: "stop the node and keep its data directory. To keep its instance instead, see \
             --clear-superseded-mark in `skiff recover --help`",
    alert: None,
    heading: "Two instances",
};

pub const MEMBER_LAGGING: CatalogEntry = CatalogEntry {
    code: "member-lagging",
    impact: Some(Impact::Warning),
    meaning: "A connected voter lacks an entry older than ten maximum election timeouts (at least \
              3 s), and is not receiving a snapshot. The finding also covers learners and snapshot \
              transfers.",
    remedy: "stop no other voter, and wait if the lag shrinks. Otherwise check the member's disk \
             and bandwidth, and the network's MTU",
    alert: None,
    heading: "A member lags",
};

pub const CANNOT_COMMIT: CatalogEntry = CatalogEntry {
    code: "cannot-commit",
    impact: Some(Impact::Unready),
    meaning: "The leader has entries waiting, but has committed none for that same time. A full \
              disk is reported as `disk-full` instead.",
    remedy: "start the stopped voters, and check the disks and the network's MTU of those that lag",
    alert: None,
    heading: "A member lags",
};

pub const DISK_LOW: CatalogEntry = CatalogEntry {
    code: "disk-low",
    impact: None,
    meaning: "Less than 10% and less than 1 GiB are free, not counting preallocated space.",
    remedy: DISK_FULL.remedy,
    alert: Some("SkiffDiskAlmostFull"),
    heading: "A disk is full",
};

pub const DISK_FULL: CatalogEntry = CatalogEntry {
    code: "disk-full",
    impact: Some(Impact::Degraded),
    meaning: "The node, or a majority, has no space for the log, so writes fail with `ENOSPC`. The \
              finding also appears below 1 MiB of free space.",
    remedy: "enlarge the volume, remove other files from it, or delete data; no restart is needed",
    alert: None,
    heading: "A disk is full",
};

pub const DISK_SLOW: CatalogEntry = CatalogEntry {
    code: "disk-slow",
    impact: None,
    meaning: "The median of a member's last three log writes exceeds 150 ms, or a write has been \
              pending for 1 s. Both limits are higher for large writes.",
    remedy: "check the device, and stop other programs that use it",
    alert: Some("SkiffSlowDisk"),
    heading: "A disk is slow",
};

pub const DISK_HUNG: CatalogEntry = CatalogEntry {
    code: "disk-hung",
    impact: Some(Impact::Unready),
    meaning: "The disk of a group's host does not complete writes.",
    remedy: "check the device and whether the volume is frozen; the group recovers with the disk",
    alert: None,
    heading: "A disk is slow",
};

pub const DATA_UNSAVED: CatalogEntry = CatalogEntry {
    code: "data-unsaved",
    impact: Some(Impact::Warning),
    meaning: "The node has found its data corrupt, and has not yet saved its state.",
    remedy: "keep the node running until it has saved its state in a snapshot; if this lasts, \
             check its disk and free space, and take a backup",
    alert: Some("SkiffDataUnsaved"),
    heading: "Data is corrupt or missing",
};

pub const DATA_MISSING: CatalogEntry = CatalogEntry {
    code: "data-missing",
    impact: Some(Impact::Unready),
    meaning: "The node's files are gone.",
    remedy: "if the files were moved, move them back. Otherwise take a backup before you stop the \
             node, which may hold the only copy",
    alert: None,
    heading: "Data is corrupt or missing",
};

pub const ENGINE_FILES_DISPLACED: CatalogEntry = CatalogEntry {
    code: "engine-files-displaced",
    impact: Some(Impact::Warning),
    meaning: "The state machine's file was deleted or replaced. The state is saved.",
    remedy: "restart the node, which rebuilds the file from its snapshot and its log",
    alert: None,
    heading: "Data is corrupt or missing",
};

pub const DESCRIPTORS_EXHAUSTED: CatalogEntry = CatalogEntry {
    code: "descriptors-exhausted",
    impact: Some(Impact::Degraded),
    meaning: "The log needs a file, but the process has no file descriptor left. Writes fail with \
              `EUNWRITABLE`.",
    remedy: "raise the process's limit of open files, or close some of its files and connections",
    alert: None,
    heading: "The log cannot be written",
};

pub const WRITES_REFUSED: CatalogEntry = CatalogEntry {
    code: "writes-refused",
    impact: Some(Impact::Degraded),
    meaning: "The log cannot be written for another reason, as when another program has a file \
              open, or a quorum needs a member that cannot write.",
    remedy: "fix the reported cause, and the node resumes by itself",
    alert: None,
    heading: "The log cannot be written",
};

pub const QUOTA_LOW: CatalogEntry = CatalogEntry {
    code: "quota-low",
    impact: Some(Impact::Warning),
    meaning: "The state uses 80% of its quota.",
    remedy: QUOTA_REACHED.remedy,
    alert: None,
    heading: "The quota is reached",
};

pub const QUOTA_REACHED: CatalogEntry = CatalogEntry {
    code: "quota-reached",
    impact: Some(Impact::Degraded),
    meaning: "The state uses all of its quota.",
    remedy: "delete data, or raise the quota and the memory limit of every node",
    alert: None,
    heading: "The quota is reached",
};

/// Only a warning, because a slow entry is slow on every node, and local reads may still work.
pub const STATE_MACHINE_STUCK: CatalogEntry = CatalogEntry {
    code: "state-machine-stuck",
    impact: Some(Impact::Warning),
    meaning: "The state machine has finished no batch for 5 s, or for a shorter stall timeout.",
    remedy: "let a long command, a migration or the loading of a snapshot finish. Otherwise check \
             the disk and its free space, and restart the node only if a thread is blocked. If a \
             command can never finish, see `--skip` in `skiff recover --help`",
    alert: Some("SkiffStateMachineStuck"),
    heading: "The state machine is stuck",
};

/// Only a warning, because the reporting node serves. A node that must not serve has stopped.
pub const REPLICA_DIVERGED: CatalogEntry = CatalogEntry {
    code: "replica-diverged",
    impact: Some(Impact::Warning),
    meaning: "The named members have diverged, and have not rejoined. The finding is critical.",
    remedy: "take a backup, and keep the diverged data, which may have acknowledged writes. Find \
             the cause, such as a nondeterministic command, a different program or faulty memory",
    alert: Some("SkiffDiverged"),
    heading: "Members have diverged",
};

pub const MIGRATION_FAILED: CatalogEntry = CatalogEntry {
    code: "migration-failed",
    impact: Some(Impact::Warning),
    meaning: "A migration has failed, and the old schema keeps serving.",
    remedy: "correct the data in a command that retries the migration, or release a version with a \
             step that bypasses it",
    alert: Some("SkiffMigrationFailed"),
    heading: "A migration has failed",
};

pub const LEADER_TASK_STUCK: CatalogEntry = CatalogEntry {
    code: "leader-task-stuck",
    impact: Some(Impact::Warning),
    meaning: "A run of a leader task has not ended in time, so the node avoids leadership.",
    remedy: "restart the process. Then find what the task waited for, and make that wait end with \
             the leadership",
    alert: Some("SkiffLeaderTaskStuck"),
    heading: "A leader task is stuck",
};

pub const FEED_HOLD_LAGGING: CatalogEntry = CatalogEntry {
    code: "feed-hold-lagging",
    impact: Some(Impact::Warning),
    meaning: "A hold has taken over half of the space that it can have, or of \
              `max_feed_hold_bytes`.",
    remedy: "check that its consumer runs, or release the hold",
    alert: None,
    heading: "A feed hold is at risk",
};

pub const FEED_HOLD_COPYING: CatalogEntry = CatalogEntry {
    code: "feed-hold-copying",
    impact: Some(Impact::Warning),
    meaning: "The node is still copying the feed after a hold.",
    remedy: "keep the other members running until the node has finished; if that lasts, free some \
             space on its disk, or advance the hold",
    alert: None,
    heading: "A feed hold is at risk",
};

pub const FEED_HOLD_LOST: CatalogEntry = CatalogEntry {
    code: "feed-hold-lost",
    impact: Some(Impact::Warning),
    meaning: "The node lacks the feed after a hold.",
    remedy: "a relay needs nothing unless it reports `relay-stuck`; run any other consumer on \
             another node or rebuild it from the state, or release the hold",
    alert: None,
    heading: "A feed hold is at risk",
};

pub const RELAY_STUCK: CatalogEntry = CatalogEntry {
    code: "relay-stuck",
    impact: Some(Impact::Warning),
    meaning: "A relay has delivered nothing for a minute, or its items were lost in a restore.",
    remedy: "remove the cause, or skip the items",
    alert: None,
    heading: "A feed hold is at risk",
};

pub const CERTIFICATE_EXPIRING: CatalogEntry = CatalogEntry {
    code: "certificate-expiring",
    impact: Some(Impact::Warning),
    meaning: "The node's certificate is in the last fifth of its validity.",
    remedy: CERTIFICATE_EXPIRED.remedy,
    alert: Some("SkiffCertificateExpiring"),
    heading: "A certificate expires",
};

pub const CERTIFICATE_EXPIRED: CatalogEntry = CatalogEntry {
    code: "certificate-expired",
    impact: Some(Impact::Unready),
    meaning: "The node's certificate has expired.",
    remedy: "renew the certificate, and replace the node's TLS files; no restart is needed",
    alert: None,
    heading: "A certificate expires",
};

pub const CA_EXPIRING: CatalogEntry = CatalogEntry {
    code: "ca-expiring",
    impact: Some(Impact::Warning),
    meaning: "A trusted or intermediate CA is in the last fifth of its validity, or an unused CA \
              has expired.",
    remedy: CA_EXPIRED.remedy,
    alert: Some("SkiffCaExpiring"),
    heading: "A certificate expires",
};

pub const CA_EXPIRED: CatalogEntry = CatalogEntry {
    code: "ca-expired",
    impact: Some(Impact::Unready),
    meaning: "A CA of the node's chain has expired.",
    remedy: "replace that CA's certificate in the TLS files of every node; no restart is needed",
    alert: None,
    heading: "A certificate expires",
};

pub const TLS_RELOAD_FAILED: CatalogEntry = CatalogEntry {
    code: "tls-reload-failed",
    impact: Some(Impact::Warning),
    meaning: "The node rejected its changed files and uses the previous ones, so a restart would \
              fail.",
    remedy: "correct the files before a restart; the node reloads them by itself",
    alert: Some("SkiffTlsReloadFailed"),
    heading: "TLS files are rejected",
};

pub const CA_REVOKED: CatalogEntry = CatalogEntry {
    code: "ca-revoked",
    impact: Some(Impact::Warning),
    meaning: "A trusted CA is revoked, so its certificates are refused.",
    remedy: "remove the CA from the file of trusted CAs, such as `ca.crt`",
    alert: None,
    heading: "TLS files are rejected",
};

/// Only a warning, because the other replicas serve as long as they have a quorum.
pub const REPLICA_MISSING: CatalogEntry = CatalogEntry {
    code: "replica-missing",
    impact: Some(Impact::Warning),
    meaning: "A group lacks a replica on some host. The finding is `member-down` or \
              `no-fault-tolerance`.",
    remedy: "start the group on all its hosts, and check the network. If a replica's data is gone, \
             start an empty replica and `replace` the member",
    alert: Some("SkiffGroupsUnderreplicated"),
    heading: "A group lacks a replica",
};
