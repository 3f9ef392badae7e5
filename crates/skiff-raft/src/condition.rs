//! Conditions: the problems that affect requests, in the form that probes, alerts and JSON use.
//!
//! `Problem::all` decides which problems a node's status shows. This module turns most of them into
//! a condition, with a stable code, an impact and a remedy. The messages use these terms:
//!
//! - An *instance* is one lifetime of a cluster. A restore or a recovery creates a new one, with
//!   separate data, which *supersedes* the old one.
//! - The *quota* limits the size of the state. At the limit, a leader accepts only commands that
//!   free space.
//! - The *feed* delivers the applied commands to a consumer. A *hold* makes every member keep the
//!   log after that consumer's position, up to a limit in bytes. A member whose log starts later
//!   copies the missing commands from its peers.
//! - A *group* is one of many clusters whose nodes share processes and disks.

use std::{
    fmt,
    ops::RangeInclusive,
    time::{Duration, UNIX_EPOCH},
};

use humantime::format_rfc3339_seconds;
use serde::{Deserialize, Serialize};
use skiff_replica::{
    Comparison, MigrationOutcome, RefusalCause, RescueStatus, ShortTimeouts, TimeoutEvidence,
    USUAL_CAUSES, transport::CertificateStatus,
};

use crate::{
    FeedHoldStatus, Status,
    clock::unix_time,
    problem::{self, CertificateRole, Problem, UnreadyCause},
};

/// A reason why a node refuses some requests, or soon will. See [`Status::conditions`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Condition {
    /// A stable identifier, such as `certificate-expired`.
    pub code: String,
    /// The effect on requests.
    pub impact: Impact,
    /// The problem, with its values.
    pub problem: String,
    /// The operator's next step.
    pub remedy: String,
}

/// The effect of a [`Condition`] on requests, from the least to the most severe.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum Impact {
    /// No request is refused yet.
    #[default]
    Warning,
    /// Some writes are refused. The node stays ready, so that clients can read and free space.
    Degraded,
    /// The node should receive no traffic. An impact that a later release adds is read as this one.
    #[serde(other)]
    Unready,
}

impl Impact {
    /// The name in JSON and in metrics.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Warning => "warning",
            Self::Degraded => "degraded",
            Self::Unready => "unready",
        }
    }
}

impl Condition {
    /// A condition for [`Node::report`](crate::Node::report). The code becomes a metric's label.
    pub fn new(
        code: &'static str,
        impact: Impact,
        problem: impl Into<String>,
        remedy: impl Into<String>,
    ) -> Self {
        Self { code: code.to_owned(), impact, problem: problem.into(), remedy: remedy.into() }
    }

    /// Describes a certificate that has expired or is in the last fifth of its validity. `codes`
    /// are for those two cases.
    #[must_use]
    pub fn of_certificate(
        certificate: &CertificateStatus,
        [expired, expiring]: [&'static str; 2],
        remedy: &str,
    ) -> Option<Self> {
        let has_expired = problem::has_expired(certificate, unix_seconds())?;
        let code = if has_expired { expired } else { expiring };
        let impact = if has_expired { Impact::Unready } else { Impact::Warning };
        Some(Self::new(code, impact, describe_expiry(certificate, has_expired), remedy))
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.problem, self.remedy)
    }
}

/// The conditions that follow from the other fields of a status.
pub(crate) fn derive(status: &Status) -> Vec<Condition> {
    let mut problems = Problem::all(status, unix_seconds());
    // Whatever makes a node unready is also the reason why it refuses writes, and has the remedy.
    if status.unready.is_some() {
        problems.retain(|problem| !matches!(problem, Problem::WritesRefused { .. }));
    }
    problems.into_iter().filter_map(Problem::condition).collect()
}

impl Problem<'_> {
    /// The condition that a node reports for this problem, if it reports one.
    #[must_use]
    pub fn condition(self) -> Option<Condition> {
        use Impact::{Degraded, Warning};
        const RAISE_QUOTA: &str =
            "delete data, or raise the quota and the memory limit of every node";
        Some(match self {
            Self::Unready { cause, reason } => of_unready(cause, reason),
            // If this node has lost its own files, it is unready, and `derive` removes this problem.
            Self::WritesRefused { cause, reason } => of_refused_writes(cause, reason),
            // Only a warning, because this node stays ready. A conflict that makes it unready
            // arrives as `Unready`, and may have the same code.
            Self::OtherInstance { conflict } => {
                let remedy = "find out which instance the clients should use, and stop the other";
                Condition::new("two-instances", Warning, conflict, remedy)
            }
            // Only a warning, because this node serves. A node that must not serve has stopped.
            Self::Diverged(found) => Condition::new(
                "replica-diverged",
                Warning,
                found.to_string(),
                divergence_remedy(found),
            ),
            Self::ReplicaMissing { name, is_own } => of_missing_replica(name, is_own),
            Self::MachineStuck { ms, entries } => of_stuck_machine(ms, entries),
            Self::QuotaLow { used, limit } => {
                let problem =
                    format!("the quota is nearly reached: {used} of {limit} bytes are used");
                Condition::new("quota-low", Warning, problem, RAISE_QUOTA)
            }
            Self::QuotaReached { used, limit } => {
                let problem = format!(
                    "the quota is reached, so writes are refused: {used} of {limit} bytes are used"
                );
                Condition::new("quota-reached", Degraded, problem, RAISE_QUOTA)
            }
            Self::CannotCommit { ms } => {
                let problem = format!(
                    "the leader has committed nothing for {} s, because no majority stores its \
                     entries",
                    ms / 1000
                );
                let remedy = "start the stopped voters, and check the disks and the network's MTU \
                              of those that lag";
                Condition::new("cannot-commit", Impact::Unready, problem, remedy)
            }
            Self::VoterLagging { name } => {
                let problem =
                    format!("the voter `{name}` lags, and does not count as fault tolerance");
                let remedy = "stop no other voter; unless the lag shrinks, check that voter's disk \
                              and the network's MTU";
                Condition::new("member-lagging", Warning, problem, remedy)
            }
            // The problems of a hold are only warnings, because reads and writes continue.
            Self::HoldCopying(FeedHoldStatus { name, index, .. }) => {
                let problem = format!(
                    "this node is copying the feed after the hold `{name}` at index {index}"
                );
                let remedy = "keep the other members running until it has finished; if that lasts, \
                              free some space on this node's disk, or advance the hold";
                Condition::new("feed-hold-copying", Warning, problem, remedy)
            }
            Self::HoldLost(FeedHoldStatus { name, index, .. }) => {
                let problem = format!(
                    "this node lacks the log after the feed hold `{name}` at index {index}"
                );
                let remedy = "a relay needs nothing unless it reports `relay-stuck`; run any other \
                              consumer on another node or rebuild it from the state, or release \
                              the hold";
                Condition::new("feed-hold-lost", Warning, problem, remedy)
            }
            // At the limit, either the hold is lost or the disk is full.
            Self::HoldLagging(FeedHoldStatus { name, bytes, limit_bytes, .. }) => {
                let problem =
                    format!("the feed hold `{name}` keeps {bytes} of at most {limit_bytes} bytes");
                let remedy = "check that its consumer runs, or release the hold";
                Condition::new("feed-hold-lagging", Warning, problem, remedy)
            }
            Self::Certificate { role, certificate, has_expired } => {
                of_expiry(role, certificate, has_expired)
            }
            Self::CaRevoked(CertificateStatus { subject, .. }) => {
                let problem =
                    format!("the CA `{subject}` is revoked, so its certificates are refused");
                Condition::new("ca-revoked", Warning, problem, "remove it from ca.crt")
            }
            // The node still uses the previous files, but a restart would have only the new ones.
            Self::TlsReloadFailed { reason } => {
                let problem = format!("the changed TLS files were rejected: {reason}");
                let remedy = "correct them before a restart";
                Condition::new("tls-reload-failed", Warning, problem, remedy)
            }
            // The writes that a full disk refuses are already reported, as `WritesRefused`.
            Self::DiskFull { .. } => return None,
            // These problems have fields of their own in the status.
            Self::Waiting { .. }
            | Self::OnlyPreallocatedSpace { .. }
            | Self::DiskLow { .. }
            | Self::DiskSlow { .. }
            | Self::Replaying => return None,
        })
    }
}

fn of_refused_writes(cause: RefusalCause, reason: &str) -> Condition {
    let (code, remedy) = match cause {
        // The volume may also be another member's.
        RefusalCause::NoSpace => {
            ("disk-full", "enlarge the volume, remove other files from it, or delete data")
        }
        RefusalCause::NoDescriptors => (
            "descriptors-exhausted",
            "raise the process's limit of open files, or close some of its files and connections",
        ),
        RefusalCause::FilesGone | RefusalCause::StoreBusy | RefusalCause::OtherMember => {
            ("writes-refused", "fix that cause, and the node resumes by itself")
        }
    };
    Condition::new(code, Impact::Degraded, reason, remedy)
}

/// The condition of a node that has found its stored data corrupt or *displaced*: deleted or
/// replaced while open. Such a node *rescues* its state by saving it in a full snapshot.
pub(crate) fn of_rescue(status: RescueStatus<'_>) -> Vec<Condition> {
    if let Some(cause) = status.unsaved {
        let problem = format!("a restart could lose data, because {cause}");
        let remedy = "keep the node running until it has saved its state in a snapshot; if this \
                      lasts, check its disk and free space, and take a backup";
        return vec![Condition::new("data-unsaved", Impact::Warning, problem, remedy)];
    }
    // A restart is safe only once the state is saved, so this advice must wait until then.
    let Some(cause) = status.displaced else { return Vec::new() };
    let problem = format!("{cause}; the state is saved in a full snapshot");
    let remedy = "restart the node, which rebuilds the file from that snapshot and the log";
    vec![Condition::new("engine-files-displaced", Impact::Warning, problem, remedy)]
}

/// Only a warning, because the old schema keeps serving.
pub(crate) fn of_migration(migration: &MigrationOutcome) -> Option<Condition> {
    let problem = format!("{}, at index {}", migration.failure.as_ref()?, migration.index);
    let remedy = "correct the data in a command that retries the migration, or release a version \
                  with a step that bypasses it";
    Some(Condition::new("migration-failed", Impact::Warning, problem, remedy))
}

/// Only a warning, because the cluster serves between its elections.
pub(crate) fn of_short_timeouts(found: ShortTimeouts) -> Condition {
    let ms = |nanos| Duration::from_nanos(nanos).as_millis();
    let evidence = match found.evidence {
        TimeoutEvidence::RoundTrip { nanos } => {
            format!("a round trip to a voter takes {} ms, and an election needs two", ms(nanos))
        }
        TimeoutEvidence::Elections { count, within } => {
            let minutes = Duration::from_nanos(within).as_secs() / 60;
            format!("at least {count} elections in {minutes} minutes replaced a delayed leader")
        }
    };
    let problem = format!(
        "the minimum election timeout of {} ms is too short: {evidence}",
        ms(found.current)
    );
    let min = ms(found.advised);
    let heartbeat = min / 10;
    let max = min * 2;
    let remedy = format!(
        "restart one node after another with a heartbeat interval of {heartbeat} ms, and election \
         timeouts of at least {min} ms and at most {max} ms"
    );
    Condition::new("timeouts-too-short", Impact::Warning, problem, remedy)
}

pub(crate) fn divergence_remedy(found: &Comparison) -> String {
    if found.equal.is_empty() {
        format!(
            "members that differ from the leader refuse reads. Stop writing, start any stopped \
             members, and find the cause; {USUAL_CAUSES}"
        )
    } else {
        format!(
            "find the cause; {USUAL_CAUSES}. Keep the diverged data, which may have acknowledged \
             writes, and then rejoin or replace those members"
        )
    }
}

fn of_unready(cause: UnreadyCause, reason: &str) -> Condition {
    let (code, remedy) = match cause {
        UnreadyCause::Superseded => (
            "superseded",
            "stop this node and keep its data directory. To keep this instance instead, see \
             --clear-superseded-mark in `skiff recover --help`",
        ),
        UnreadyCause::TwoInstances => {
            ("two-instances", "choose one instance, stop the other nodes, and keep their data")
        }
        UnreadyCause::DiskHung => (
            "disk-hung",
            "check the device and whether the volume is frozen; the group recovers with the disk",
        ),
        UnreadyCause::FilesLost => {
            ("data-missing", "take a backup before you restart or replace the node")
        }
    };
    Condition::new(code, Impact::Unready, reason, remedy)
}

/// Only a warning, because the other replicas serve as long as they have a quorum.
fn of_missing_replica(name: &str, is_own: bool) -> Condition {
    const CODE: &str = "replica-missing";
    if is_own {
        let problem = format!("the replica on `{name}` has not joined its group");
        let remedy = "start the group on its other hosts; if it runs there, invite this replica \
                      with `replace` or `add_voter`, or delete the replica";
        return Condition::new(CODE, Impact::Warning, problem, remedy);
    }
    let problem = format!("the group's member `{name}` is not connected");
    let remedy = "start that host and its replica, and check the network; if the replica's data \
                  is gone, start an empty replica and `replace` the member";
    Condition::new(CODE, Impact::Warning, problem, remedy)
}

/// Only a warning, because a slow entry is slow on every node, and local reads may still work.
fn of_stuck_machine(ms: u64, entries: Option<&RangeInclusive<u64>>) -> Condition {
    let work = match entries {
        Some(entries) if entries.start() == entries.end() => format!("entry {}", entries.start()),
        Some(entries) => format!("entries {} to {}", entries.start(), entries.end()),
        None => "its work".to_owned(),
    };
    let problem = format!("the state machine has not finished {work} after {} s", ms / 1000);
    let remedy = "let a long command or migration finish, and check the disk and its free space; \
                  if a command can never finish, see `--skip` in `skiff recover --help`";
    Condition::new("state-machine-stuck", Impact::Warning, problem, remedy)
}

fn of_expiry(
    role: CertificateRole,
    certificate: &CertificateStatus,
    has_expired: bool,
) -> Condition {
    use CertificateRole::{Issuer, Own, Trusted};
    const RENEW: &str = "renew it, as with `skiff cert renew`, and copy the files into the node's \
                         TLS directory";
    const REPLACE: &str = "replace that CA's certificate in tls.crt or ca.crt, as with `skiff cert \
                           rotate-ca`";
    let problem = describe_expiry(certificate, has_expired);
    match role {
        Own if has_expired => {
            Condition::new("certificate-expired", Impact::Unready, problem, RENEW)
        }
        Own => Condition::new("certificate-expiring", Impact::Warning, problem, RENEW),
        Issuer if has_expired => Condition::new("ca-expired", Impact::Unready, problem, REPLACE),
        // The node does not depend on a CA that it only trusts, so even an expired one is a
        // warning.
        Issuer | Trusted => Condition::new("ca-expiring", Impact::Warning, problem, REPLACE),
    }
}

fn describe_expiry(certificate: &CertificateStatus, has_expired: bool) -> String {
    // The formatter cannot write a later date.
    const END_OF_9999: i64 = 253_402_300_799;
    let end = Duration::from_secs(certificate.not_after.clamp(0, END_OF_9999).unsigned_abs());
    let end = format_rfc3339_seconds(UNIX_EPOCH + end);
    let verb = if has_expired { "expired" } else { "expires" };
    format!("the certificate `{}` {verb} at {end}", certificate.subject)
}

fn unix_seconds() -> i64 {
    Duration::from_nanos(unix_time()).as_secs().cast_signed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_timeouts_name_the_evidence_and_the_values_to_set() {
        const MS: u64 = 1_000_000;
        let evidence = TimeoutEvidence::RoundTrip { nanos: 300 * MS };
        let found = ShortTimeouts { evidence, current: 150 * MS, advised: 1_500 * MS };
        let Condition { problem, remedy, .. } = of_short_timeouts(found);
        assert!(problem.contains("of 150 ms") && problem.contains("takes 300 ms"), "{problem}");
        assert!(remedy.contains("interval of 150 ms"), "{remedy}");
        assert!(remedy.contains("at least 1500 ms and at most 3000 ms"), "{remedy}");
    }
}
