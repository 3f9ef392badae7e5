//! The one list of conditions from which the probes, the tools and the alerts derive.

use std::{
    fmt,
    time::{Duration, SystemTime, UNIX_EPOCH},
};

use humantime::format_rfc3339_seconds;
use serde::{Deserialize, Serialize};
use skiff_replica::{
    RescueStatus,
    transport::{CertificateStatus, TlsStatus},
};

use crate::{FeedHoldStatus, Status};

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
        const END_OF_9999: i64 = 253_402_300_799;
        let since_epoch = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let now = i64::try_from(since_epoch.as_secs()).unwrap_or(i64::MAX);
        let (code, impact, verb) = match certificate {
            one if one.not_after < now => (expired, Impact::Unready, "expired"),
            one if one.is_expiring(now) => (expiring, Impact::Warning, "expires"),
            _ => return None,
        };
        let end = Duration::from_secs(certificate.not_after.clamp(0, END_OF_9999).unsigned_abs());
        let subject = &certificate.subject;
        let end = format_rfc3339_seconds(UNIX_EPOCH + end);
        let problem = format!("the certificate `{subject}` {verb} at {end}");
        Some(Self::new(code, impact, problem, remedy))
    }
}

impl fmt::Display for Condition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}; {}", self.problem, self.remedy)
    }
}

/// The conditions that follow from the other fields of a status.
pub(crate) fn derive(status: &Status) -> Vec<Condition> {
    let mut conditions = Vec::new();
    if let Some(reason) = &status.unready {
        let (code, remedy) = match status.conflicts.contains(reason) {
            true if status.superseded_by.is_some() => (
                "superseded",
                "stop this node and keep its data directory. To keep this instance instead, see \
                 --clear-superseded-mark in `skiff recover --help`",
            ),
            true => ("two-instances", "stop the nodes of the wrong instance, and keep their data"),
            false if status.disk_hung => (
                "disk-hung",
                "check the device and whether the volume is frozen; the group recovers with the disk",
            ),
            false => ("data-missing", "take a backup before you restart or replace the node"),
        };
        conditions.push(Condition::new(code, Impact::Unready, reason, remedy));
    } else if let Some(reason) = &status.writes_refused {
        let remedy = "enlarge the volume, remove other files from it, or delete data";
        conditions.push(Condition::new("disk-full", Impact::Degraded, reason, remedy));
    }
    if let (None, Some(conflict)) = (&status.unready, status.conflicts.first()) {
        let remedy = "find out which instance the clients should use, and stop the other";
        conditions.push(Condition::new("two-instances", Impact::Warning, conflict, remedy));
    }
    conditions.extend(status.quota_bytes.and_then(|limit| quota(status.quota_used_bytes, limit)));
    conditions.extend(status.feed_holds.iter().filter_map(feed_hold));
    status.tls.iter().for_each(|tls| certificates(tls, &mut conditions));
    conditions
}

/// The condition of a node that has found its stored data corrupt or displaced.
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

fn feed_hold(hold: &FeedHoldStatus) -> Option<Condition> {
    let FeedHoldStatus { name, index, bytes, limit_bytes, available, copying } = hold;
    let (code, problem, remedy) = match available {
        false if *copying => (
            "feed-hold-copying",
            format!("this node is copying the feed after the hold `{name}` at index {index}"),
            "keep the other members running until it has finished",
        ),
        false => (
            "feed-hold-lost",
            format!("this node lacks the log after the feed hold `{name}` at index {index}"),
            "run its consumer on another node or rebuild it from the state, or release the hold",
        ),
        true if *bytes > limit_bytes / 2 => (
            "feed-hold-lagging",
            format!("the feed hold `{name}` keeps {bytes} of at most {limit_bytes} bytes of log"),
            "check that its consumer runs, or release the hold",
        ),
        true => return None,
    };
    Some(Condition::new(code, Impact::Warning, problem, remedy))
}

fn quota(used: u64, limit: u64) -> Option<Condition> {
    let (code, impact, state) = match used {
        _ if used >= limit => ("quota-reached", Impact::Degraded, "reached, so writes are refused"),
        _ if used >= limit - limit / 5 => ("quota-low", Impact::Warning, "nearly reached"),
        _ => return None,
    };
    let problem = format!("the quota is {state}: {used} of {limit} bytes are used");
    let remedy = "delete data, or raise the quota and the memory limit of every node";
    Some(Condition::new(code, impact, problem, remedy))
}

fn certificates(tls: &TlsStatus, conditions: &mut Vec<Condition>) {
    const RENEW: &str = "renew it, as with `skiff cert renew`, and copy the files into the node's \
                         TLS directory";
    const REPLACE: &str = "replace that CA's certificate in tls.crt or ca.crt, as with `skiff cert \
                           rotate-ca`";
    const CA_CODES: [&str; 2] = ["ca-expired", "ca-expiring"];
    let own = ["certificate-expired", "certificate-expiring"];
    conditions.extend(Condition::of_certificate(&tls.certificate, own, RENEW));
    let issuers = tls.issuers.iter();
    conditions.extend(issuers.filter_map(|ca| Condition::of_certificate(ca, CA_CODES, REPLACE)));
    // The node itself does not depend on these.
    let others = tls.authorities.iter().filter(|ca| !tls.issuers.contains(ca));
    let others = others.filter_map(|ca| Condition::of_certificate(ca, [CA_CODES[1]; 2], REPLACE));
    conditions.extend(others.map(|one| Condition { impact: Impact::Warning, ..one }));
    conditions.extend(tls.revoked_authorities.iter().map(|ca| {
        let problem =
            format!("the CA `{}` is revoked, so its certificates are refused", ca.subject);
        Condition::new("ca-revoked", Impact::Warning, problem, "remove it from ca.crt")
    }));
    conditions.extend(tls.reload_error.iter().map(|reason| {
        let problem = format!("the changed TLS files were rejected: {reason}");
        Condition::new(
            "tls-reload-failed",
            Impact::Warning,
            problem,
            "correct them before a restart",
        )
    }));
}
