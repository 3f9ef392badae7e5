//! Disks that are full, slow or gone.

use indicatif::HumanBytes;
use skiff::{LogWrite, Status};

use super::{Finding, cluster::Cluster};
use crate::output::text::HumanDuration;

/// The most that a typical write may take, and the most that any write may.
const TYPICAL_WRITE_MS: u64 = 150;
const PENDING_WRITE_MS: u64 = 1_000;
/// A large write may take longer: one millisecond for this many bytes, or 20 MB per second.
const BYTES_PER_MS: u64 = 20_000;
/// A disk is full below this size, even while the log has preallocated space.
const FULL_BYTES: u64 = 1 << 20;
/// A disk is nearly full below both this size and this fraction of its capacity.
const LOW_BYTES: u64 = 1 << 30;
const LOW_DIVISOR: u64 = 10;

pub(super) fn check(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    for status in cluster.statuses() {
        let found = space(cluster, status).into_iter().chain(speed(cluster, status));
        findings.extend(found.map(|finding| finding.on(&status.id)));
    }
    // The members whose disks are full may not have responded.
    let refusal = cluster.survey.leader().and_then(|leader| leader.writes_refused.as_ref());
    let is_cause = |finding: &&mut Finding| matches!(finding.code, "disk-full" | "data-missing");
    match (refusal, findings.iter_mut().find(is_cause)) {
        (Some(_), Some(cause)) => {
            *cause = cause.clone().critical_if(true);
            cause.problem += "; the cluster refuses writes";
        }
        (Some(reason), None) => {
            findings.push(
                full(cluster, format!("the leader refuses writes: {reason}")).critical_if(true),
            );
        }
        (None, _) => {}
    }
}

fn space(cluster: &Cluster<'_>, status: &Status) -> Option<Finding> {
    let name = &status.id;
    // The node's own condition describes that.
    if status.disk_hung {
        return None;
    }
    if let Some(reason) = &status.unready {
        return Some(Finding::critical(
            "data-missing",
            format!("`{name}` has lost its files: {reason}"),
            "do not restart the node before you have a backup, because its memory may hold the \
             only copy. Then replace the node, or restore the backup if it is the only one",
            cluster.command("backup FILE"),
        ));
    }
    if status.disk_full {
        let reason = status.writes_refused.as_deref().unwrap_or("no space left");
        return Some(full(cluster, format!("the disk of `{name}` is full: {reason}")));
    }
    let (free, total) = status.disk_free_bytes.zip(status.disk_total_bytes)?;
    let preallocated = status.disk_preallocated_bytes.unwrap_or(0);
    let free = free.saturating_sub(preallocated);
    if free < FULL_BYTES {
        let left = HumanBytes(preallocated);
        let problem = format!(
            "the disk of `{name}` is full: writes fail once the {left} that are preallocated for \
             the log are used"
        );
        return Some(full(cluster, problem));
    }
    (free < LOW_BYTES.min(total / LOW_DIVISOR)).then(|| {
        let free = HumanBytes(free);
        let total = HumanBytes(total);
        let problem = format!("the disk of `{name}` is nearly full: {free} of {total} are free");
        Finding { code: "disk-low", ..full(cluster, problem) }
    })
}

fn full(cluster: &Cluster<'_>, problem: String) -> Finding {
    let remedy = "enlarge the volume or remove other files from it; no restart is needed. If the \
                  stored data fills it, delete large values";
    Finding::warning("disk-full", problem, remedy, cluster.command("delete KEY"))
}

fn speed(cluster: &Cluster<'_>, status: &Status) -> Option<Finding> {
    let exceeds = |write: Option<LogWrite>, limit: u64| {
        let write = write.filter(|write| write.ms > limit + write.bytes / BYTES_PER_MS)?;
        Some(HumanDuration(write.ms))
    };
    let typical = exceeds(status.recent_write, TYPICAL_WRITE_MS);
    let pending = exceeds(status.pending_write, PENDING_WRITE_MS);
    let evidence = pending
        .map(|time| format!("a log write has been pending for {time}"))
        .or_else(|| typical.map(|time| format!("recent log writes took {time}")))?;
    let name = &status.id;
    let is_alone = cluster.voters().count() == 1;
    let remedy = "check the device, and stop other programs that use it";
    let (remedy, command) = if is_alone {
        (
            format!("{remedy}. To move to a faster disk, restore a backup there"),
            cluster.command("backup FILE"),
        )
    } else if cluster.leads(name) && status.priority > 0 {
        let remedy = format!("{remedy}. Meanwhile, restart the node with a lower priority");
        (remedy, "skiff serve --data-dir DATA_DIR --priority 0".to_owned())
    } else if cluster.leads(name) {
        (format!("{remedy}. Meanwhile, let another voter lead"), cluster.command("transfer"))
    } else {
        let remedy = format!("{remedy}. To move to a faster disk, start a node there with --wait");
        (remedy, cluster.replace_command(name))
    };
    let problem = format!("the disk of `{name}` is slow: {evidence}");
    Some(Finding::warning("disk-slow", problem, remedy, command))
}
