//! What is wrong with one node, as far as its status shows.
//!
//! The node's conditions, `skiff status` and `skiff doctor` all describe the same problems.
//! [`Problem::all`] is the only place that decides whether a problem exists. It reads nothing but
//! the status, so the tools run it on the statuses that they fetch. The codes and the remedies are
//! in `condition/catalog.rs`.
//!
//! For example, a status whose certificate ends tomorrow yields `Problem::Certificate`. The node
//! reports that as the condition `certificate-expiring`, and the doctor prints the command that
//! renews the certificate.
//!
//! Problems that need the statuses of several nodes, such as a partition, are found by the doctor.

use std::ops::RangeInclusive;

use skiff_replica::{
    RefusalCause,
    transport::{CertificateStatus, TlsStatus},
};

use crate::{Comparison, FeedHoldStatus, LogWrite, NodeStanding, Status};

/// A disk is full below this size, even while the log has preallocated space.
const FULL_BYTES: u64 = 1 << 20;
/// A disk is nearly full below both this size and this fraction of its capacity.
const LOW_BYTES: u64 = 1 << 30;
const LOW_DIVISOR: u64 = 10;
/// The most that a typical write may take, and the most that any write may.
const TYPICAL_WRITE_MS: u64 = 150;
const PENDING_WRITE_MS: u64 = 1_000;
/// A large write may take longer: one millisecond for this many bytes, or 20 MB per second.
const BYTES_PER_MS: u64 = 20_000;
/// A state machine is stuck after this long without progress, whatever its stall timeout.
const STUCK_MS: u64 = 5_000;

/// A problem of one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the comment of each variant describes its fields")]
pub enum Problem<'a> {
    /// The node waits for these conditions, for example before it becomes a member.
    Waiting { reasons: &'a [String] },
    /// The node should receive no traffic.
    Unready { cause: UnreadyCause, reason: &'a str },
    /// The node would refuse writes as a leader. The cause may be another member's disk.
    WritesRefused { cause: RefusalCause, reason: &'a str },
    /// Another instance has used a member's name or address, but this node stays ready.
    OtherInstance { conflict: &'a str },
    /// The states of some members have diverged.
    Diverged(&'a Comparison),
    /// A group on a host lacks the replica with this name.
    ReplicaMissing { name: &'a str, is_own: bool },
    /// The node's own disk is too full for writes.
    DiskFull { reason: Option<&'a str> },
    /// The disk is full, except for these bytes that are preallocated for the log.
    OnlyPreallocatedSpace { bytes: u64 },
    /// The disk is nearly full.
    DiskLow { free: u64, total: u64 },
    /// A write in flight, or else the typical recent write, takes this long.
    DiskSlow { ms: u64, is_pending: bool },
    /// The state machine has made no progress for this long, although it has entries to apply.
    MachineStuck { ms: u64, entries: Option<&'a RangeInclusive<u64>> },
    /// The leader has committed none of its waiting entries for this long.
    CannotCommit { ms: u64 },
    /// The leader is connected to this voter, but cannot count on it for a quorum.
    VoterLagging { name: &'a str },
    /// A member has not applied the log that it started with.
    Replaying,
    /// Four fifths of the quota are used.
    QuotaLow { used: u64, limit: u64 },
    /// The whole quota is used.
    QuotaReached { used: u64, limit: u64 },
    /// The node is copying the feed after this hold from another member.
    HoldCopying(&'a FeedHoldStatus),
    /// The node lacks the log after this hold.
    HoldLost(&'a FeedHoldStatus),
    /// This hold keeps over half of the log that it may.
    HoldLagging(&'a FeedHoldStatus),
    /// A certificate has expired, or is in the last fifth of its validity.
    Certificate { role: CertificateRole, certificate: &'a CertificateStatus, has_expired: bool },
    /// A CA that the node trusts is revoked.
    CaRevoked(&'a CertificateStatus),
    /// The node has rejected its changed TLS files, and uses the previous ones.
    TlsReloadFailed { reason: &'a str },
}

/// Why a node is unready.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnreadyCause {
    /// A recovered or restored instance has replaced this node's.
    Superseded,
    /// The node may belong to the wrong one of two instances.
    TwoInstances,
    /// The disk of the group's host has stopped completing writes.
    DiskHung,
    /// The node's files were deleted or replaced.
    FilesLost,
}

/// What a node uses a certificate for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateRole {
    /// The node's own certificate.
    Own,
    /// A CA in the chain of the node's own certificate.
    Issuer,
    /// Any other CA that the node trusts. The node itself does not depend on it.
    Trusted,
}

impl<'a> Problem<'a> {
    /// The problems that a status shows. `now` is in seconds since the Unix epoch.
    #[must_use]
    pub fn all(status: &'a Status, now: i64) -> Vec<Self> {
        let mut problems = Vec::new();
        if !status.waiting_for.is_empty() {
            problems.push(Self::Waiting { reasons: &status.waiting_for });
        }
        problems.extend(unready(status));
        if let Some(reason) = &status.writes_refused {
            problems.push(Self::WritesRefused { cause: refusal_cause(status), reason });
        }
        if let Some(conflict) = status.conflicts.first().filter(|_| status.unready.is_none()) {
            problems.push(Self::OtherInstance { conflict });
        }
        problems.extend(status.divergence.as_ref().map(Self::Diverged));
        problems.extend(missing_replicas(status));
        problems.extend(disk_space(status));
        problems.extend(disk_speed(status));
        let pending_ms = status.pending_apply_ms.filter(|ms| *ms > STUCK_MS);
        if let Some(ms) = status.stalled_ms.or(pending_ms) {
            problems.push(Self::MachineStuck { ms, entries: status.applying.as_ref() });
        }
        if status.replaying && status.standing() == NodeStanding::Member {
            problems.push(Self::Replaying);
        }
        problems.extend(cannot_commit(status));
        // A voter that receives a snapshot is expected to lag.
        for peer in status.peers.iter().filter(|peer| peer.lagging && peer.transfer.is_none()) {
            problems.push(Self::VoterLagging { name: peer.id.as_ref().unwrap_or(&peer.address) });
        }
        problems.extend(quota(status));
        problems.extend(status.feed_holds.iter().filter_map(feed_hold));
        if let Some(tls) = &status.tls {
            add_tls_problems(tls, now, &mut problems);
        }
        problems
    }
}

fn refusal_cause(status: &Status) -> RefusalCause {
    use RefusalCause::{FilesGone, NoDescriptors, NoSpace, OtherMember, StoreBusy};
    let name = status.writes_refused_cause.as_deref();
    let known = [NoSpace, NoDescriptors, FilesGone, OtherMember];
    known.into_iter().find(|cause| Some(cause.as_str()) == name).unwrap_or(StoreBusy)
}

fn unready(status: &Status) -> Option<Problem<'_>> {
    let reason = status.unready.as_ref()?;
    // A conflict that makes the node unready is reported in both fields.
    let is_conflict = status.conflicts.contains(reason);
    let cause = if is_conflict && status.superseded_by.is_some() {
        UnreadyCause::Superseded
    } else if is_conflict {
        UnreadyCause::TwoInstances
    } else if status.disk_hung {
        UnreadyCause::DiskHung
    } else {
        UnreadyCause::FilesLost
    };
    Some(Problem::Unready { cause, reason })
}

/// The replicas that a group lacks. A standalone node has metrics for each of its peers instead.
///
/// Only connections count, and not the time since the last message, because a sleeping group sends
/// none.
pub(crate) fn missing_replicas(status: &Status) -> Vec<Problem<'_>> {
    if status.group.is_none() {
        return Vec::new();
    }
    match status.standing() {
        NodeStanding::Fresh | NodeStanding::Lost => {
            vec![Problem::ReplicaMissing { name: &status.id, is_own: true }]
        }
        // A disconnected peer has a name only if it is a member. An empty replica with a member's
        // name and address has another node ID, so it is a separate peer and hides nothing.
        NodeStanding::Member => {
            let disconnected = status.peers.iter().filter(|peer| !peer.connected);
            let names = disconnected.filter_map(|peer| peer.id.as_deref());
            names.map(|name| Problem::ReplicaMissing { name, is_own: false }).collect()
        }
        _ => Vec::new(),
    }
}

fn disk_space(status: &Status) -> Option<Problem<'_>> {
    // The measurements of a disk that hangs are outdated.
    if status.disk_hung {
        return None;
    }
    if status.disk_full {
        return Some(Problem::DiskFull { reason: status.writes_refused.as_deref() });
    }
    let total = status.disk_total_bytes?;
    let preallocated = status.disk_preallocated_bytes.unwrap_or(0);
    let free = status.disk_free_bytes?.saturating_sub(preallocated);
    if free < FULL_BYTES {
        return Some(Problem::OnlyPreallocatedSpace { bytes: preallocated });
    }
    (free < LOW_BYTES.min(total / LOW_DIVISOR)).then_some(Problem::DiskLow { free, total })
}

fn disk_speed(status: &Status) -> Option<Problem<'_>> {
    let is_slow =
        |write: &LogWrite, limit_ms: u64| write.ms > limit_ms + write.bytes / BYTES_PER_MS;
    if let Some(write) = status.pending_write.filter(|write| is_slow(write, PENDING_WRITE_MS)) {
        return Some(Problem::DiskSlow { ms: write.ms, is_pending: true });
    }
    let write = status.recent_write.filter(|write| is_slow(write, TYPICAL_WRITE_MS))?;
    Some(Problem::DiskSlow { ms: write.ms, is_pending: false })
}

pub(crate) fn cannot_commit(status: &Status) -> Option<Problem<'_>> {
    let ms = status.commit_stalled_ms?;
    // A leader without space stays ready, so that clients can read and free space.
    let is_explained = status.unready.is_some() || status.writes_refused.is_some();
    (!is_explained).then_some(Problem::CannotCommit { ms })
}

fn quota(status: &Status) -> Option<Problem<'_>> {
    let limit = status.quota_bytes?;
    let used = status.quota_used_bytes;
    if used >= limit {
        return Some(Problem::QuotaReached { used, limit });
    }
    (used >= limit - limit / 5).then_some(Problem::QuotaLow { used, limit })
}

fn feed_hold(hold: &FeedHoldStatus) -> Option<Problem<'_>> {
    if hold.available {
        (hold.bytes > hold.limit_bytes / 2).then_some(Problem::HoldLagging(hold))
    } else if hold.copying {
        Some(Problem::HoldCopying(hold))
    } else {
        Some(Problem::HoldLost(hold))
    }
}

fn add_tls_problems<'a>(tls: &'a TlsStatus, now: i64, problems: &mut Vec<Problem<'a>>) {
    let check = |role, certificate| {
        let has_expired = has_expired(certificate, now)?;
        Some(Problem::Certificate { role, certificate, has_expired })
    };
    problems.extend(check(CertificateRole::Own, &tls.certificate));
    for ca in &tls.issuers {
        problems.extend(check(CertificateRole::Issuer, ca));
    }
    for ca in tls.authorities.iter().filter(|ca| !tls.issuers.contains(ca)) {
        problems.extend(check(CertificateRole::Trusted, ca));
    }
    problems.extend(tls.revoked_authorities.iter().map(Problem::CaRevoked));
    if let Some(reason) = &tls.reload_error {
        problems.push(Problem::TlsReloadFailed { reason });
    }
}

/// Whether a certificate has expired, or only will soon. `None` if it needs no attention.
pub(crate) fn has_expired(certificate: &CertificateStatus, now: i64) -> Option<bool> {
    let has_expired = certificate.not_after < now;
    (has_expired || certificate.is_expiring(now)).then_some(has_expired)
}
