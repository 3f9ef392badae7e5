//! Conditions: the problems that affect requests, in the form that probes, alerts and JSON use.
//!
//! `Problem::all` decides which problems a node's status shows. This module turns most of them into
//! a condition, whose code, impact and remedy come from the `catalog`. The messages use these
//! terms:
//!
//! - An *instance* is one lifetime of a cluster. A restore or a recovery creates a new one, with
//!   separate data, which *supersedes* the old one.
//! - The *quota* limits the size of the state. At the limit, a leader accepts only commands that
//!   free space.
//! - The *feed* delivers the applied commands to a consumer. A *hold* makes every member keep the
//!   log after that consumer's position, up to a limit in bytes. A member whose log starts later
//!   copies the missing commands from its peers.
//! - A *group* is one of many clusters whose nodes share processes and disks.

pub mod catalog;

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
        Some(match self {
            Self::Unready { cause, reason } => of_unready(cause, reason),
            // If this node has lost its own files, it is unready, and `derive` removes this problem.
            Self::WritesRefused { cause, reason } => of_refused_writes(cause, reason),
            // Only a warning, because this node stays ready. A conflict that makes it unready
            // arrives as `Unready`, and may have the same code.
            Self::OtherInstance { conflict } => {
                Condition { impact: Impact::Warning, ..catalog::TWO_INSTANCES.condition(conflict) }
            }
            Self::Diverged(found) => of_divergence(found),
            Self::ReplicaMissing { name, is_own } => of_missing_replica(name, is_own),
            Self::MachineStuck { ms, entries } => of_stuck_machine(ms, entries),
            Self::QuotaLow { used, limit } => catalog::QUOTA_LOW.condition(format!(
                "the quota is nearly reached: {used} of {limit} bytes are used"
            )),
            Self::QuotaReached { used, limit } => catalog::QUOTA_REACHED.condition(format!(
                "the quota is reached, so writes are refused: {used} of {limit} bytes are used"
            )),
            Self::CannotCommit { ms } => catalog::CANNOT_COMMIT.condition(format!(
                "the leader has committed nothing for {} s, because no majority stores its entries",
                ms / 1000
            )),
            Self::VoterLagging { name } => catalog::MEMBER_LAGGING.condition(format!(
                "the voter `{name}` lags, and does not count as fault tolerance"
            )),
            Self::HoldCopying(FeedHoldStatus { name, index, .. }) => {
                let problem = format!(
                    "this node is copying the feed after the hold `{name}` at index {index}"
                );
                catalog::FEED_HOLD_COPYING.condition(problem)
            }
            Self::HoldLost(FeedHoldStatus { name, index, .. }) => {
                let problem = format!(
                    "this node lacks the log after the feed hold `{name}` at index {index}"
                );
                catalog::FEED_HOLD_LOST.condition(problem)
            }
            // At the limit, either the hold is lost or the disk is full.
            Self::HoldLagging(FeedHoldStatus { name, bytes, limit_bytes, .. }) => {
                let problem =
                    format!("the feed hold `{name}` keeps {bytes} of at most {limit_bytes} bytes");
                catalog::FEED_HOLD_LAGGING.condition(problem)
            }
            Self::Certificate { role, certificate, has_expired } => {
                of_expiry(role, certificate, has_expired)
            }
            Self::CaRevoked(CertificateStatus { subject, .. }) => {
                let problem =
                    format!("the CA `{subject}` is revoked, so its certificates are refused");
                catalog::CA_REVOKED.condition(problem)
            }
            Self::TlsReloadFailed { reason } => {
                let problem = format!("the changed TLS files were rejected: {reason}");
                catalog::TLS_RELOAD_FAILED.condition(problem)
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
    let entry = match cause {
        // The volume may also be another member's.
        RefusalCause::NoSpace => catalog::DISK_FULL,
        RefusalCause::NoDescriptors => catalog::DESCRIPTORS_EXHAUSTED,
        RefusalCause::FilesGone | RefusalCause::StoreBusy | RefusalCause::OtherMember => {
            catalog::WRITES_REFUSED
        }
    };
    entry.condition(reason)
}

/// The condition of a node that has found its stored data corrupt or *displaced*: deleted or
/// replaced while open. Such a node *rescues* its state by saving it in a full snapshot.
pub(crate) fn of_rescue(status: RescueStatus<'_>) -> Vec<Condition> {
    if let Some(cause) = status.unsaved {
        let problem = format!("a restart could lose data, because {cause}");
        return vec![catalog::DATA_UNSAVED.condition(problem)];
    }
    // A restart is safe only once the state is saved, so this advice must wait until then.
    let Some(cause) = status.displaced else { return Vec::new() };
    let problem = format!("{cause}; the state is saved in a full snapshot");
    vec![catalog::ENGINE_FILES_DISPLACED.condition(problem)]
}

pub(crate) fn of_migration(migration: &MigrationOutcome) -> Option<Condition> {
    let problem = format!("{}, at index {}", migration.failure.as_ref()?, migration.index);
    Some(catalog::MIGRATION_FAILED.condition(problem))
}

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
    let detail = format!(
        "For that, restart one node after another with a heartbeat interval of {heartbeat} ms, and \
         election timeouts of at least {min} ms and at most {max} ms"
    );
    catalog::TIMEOUTS_TOO_SHORT.condition_with(problem, &detail)
}

fn of_divergence(found: &Comparison) -> Condition {
    let step = if found.equal.is_empty() {
        "Members that differ from the leader refuse reads. Stop writing, and start any stopped \
         members"
    } else {
        "Then rejoin or replace the diverged members"
    };
    let detail = format!("In a program, {USUAL_CAUSES}. {step}");
    catalog::REPLICA_DIVERGED.condition_with(found.to_string(), &detail)
}

pub(crate) fn divergence_remedy(found: &Comparison) -> String {
    of_divergence(found).remedy
}

fn of_unready(cause: UnreadyCause, reason: &str) -> Condition {
    let entry = match cause {
        UnreadyCause::Superseded => catalog::SUPERSEDED,
        UnreadyCause::TwoInstances => catalog::TWO_INSTANCES,
        UnreadyCause::DiskHung => catalog::DISK_HUNG,
        UnreadyCause::FilesLost => catalog::DATA_MISSING,
    };
    entry.condition(reason)
}

fn of_missing_replica(name: &str, is_own: bool) -> Condition {
    if is_own {
        let problem = format!("the replica on `{name}` has not joined its group");
        let detail = "If this replica replaces none, invite it with `add_voter`, or delete it";
        return catalog::REPLICA_MISSING.condition_with(problem, detail);
    }
    catalog::REPLICA_MISSING.condition(format!("the group's member `{name}` is not connected"))
}

fn of_stuck_machine(ms: u64, entries: Option<&RangeInclusive<u64>>) -> Condition {
    let work = match entries {
        Some(entries) if entries.start() == entries.end() => format!("entry {}", entries.start()),
        Some(entries) => format!("entries {} to {}", entries.start(), entries.end()),
        None => "its work".to_owned(),
    };
    let problem = format!("the state machine has not finished {work} after {} s", ms / 1000);
    catalog::STATE_MACHINE_STUCK.condition(problem)
}

fn of_expiry(
    role: CertificateRole,
    certificate: &CertificateStatus,
    has_expired: bool,
) -> Condition {
    use CertificateRole::{Issuer, Own, Trusted};
    const RENEW: &str = "If the CA is Skiff's own, use `skiff cert renew`";
    const ROTATE: &str = "If the CA is Skiff's own, use `skiff cert rotate-ca`";
    let (entry, detail) = match role {
        Own if has_expired => (catalog::CERTIFICATE_EXPIRED, RENEW),
        Own => (catalog::CERTIFICATE_EXPIRING, RENEW),
        Issuer if has_expired => (catalog::CA_EXPIRED, ROTATE),
        // The node does not depend on a CA that it only trusts, so even an expired one is a
        // warning.
        Issuer | Trusted => (catalog::CA_EXPIRING, ROTATE),
    };
    entry.condition_with(describe_expiry(certificate, has_expired), detail)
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
