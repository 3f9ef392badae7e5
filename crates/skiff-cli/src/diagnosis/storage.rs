//! Disks that are full, slow or gone.
//!
//! `Problem::all` has the thresholds. `disk-slow` clears 15 s after the last write, when the status
//! no longer reports a recent write.

use indicatif::HumanBytes;
use skiff::{
    Status,
    internal::{Problem, UnreadyCause},
};

use super::{
    Finding,
    cluster::Cluster,
    remedy::{Command, Setting},
};
use crate::output::text::HumanDuration;

pub(super) fn check(cluster: &Cluster<'_>, findings: &mut Vec<Finding>) {
    for status in cluster.statuses() {
        let problems = cluster.survey.problems(status);
        // Lost files come first, and make the free space irrelevant.
        let space = problems.iter().find_map(|problem| space(cluster, &status.id, *problem));
        let speed = problems.iter().find_map(|problem| speed(cluster, status, *problem));
        findings.extend(space.into_iter().chain(speed).map(|finding| finding.on(&status.id)));
    }
    // The members whose disks are full may not have responded.
    let refusal = cluster.survey.leader().and_then(|leader| leader.writes_refused.as_ref());
    let is_cause = |finding: &&mut Finding| matches!(finding.code, "disk-full" | "data-missing");
    match (refusal, findings.iter_mut().find(is_cause)) {
        (Some(_), Some(cause)) => {
            *cause = cause.clone().critical_if(true);
            cause.problem += "; the cluster refuses writes";
        }
        // Any other cause is a condition of the leader, which has a finding of its own.
        (Some(reason), None) if cluster.survey.leader().is_some_and(lacks_space) => {
            findings.push(
                full(cluster, format!("the leader refuses writes: {reason}")).critical_if(true),
            );
        }
        _ => {}
    }
}

/// Whether a node refuses writes for a lack of space.
fn lacks_space(status: &Status) -> bool {
    status.writes_refused_cause.as_deref() == Some("no-space")
}

fn space(cluster: &Cluster<'_>, name: &str, problem: Problem<'_>) -> Option<Finding> {
    Some(match problem {
        Problem::Unready { cause: UnreadyCause::FilesLost, reason } => Finding::critical(
            "data-missing",
            format!("`{name}` has lost its files: {reason}"),
            cluster.survey.remedy(
                "do not restart the node before you have a backup, because its memory may hold the \
                 only copy. Then replace the node, or restore the backup if it is the only one",
                cluster.command("backup FILE"),
            ),
        ),
        Problem::DiskFull { reason } => {
            let reason = reason.unwrap_or("no space left");
            full(cluster, format!("the disk of `{name}` is full: {reason}"))
        }
        Problem::OnlyPreallocatedSpace { bytes } => {
            let left = HumanBytes(bytes);
            let problem = format!(
                "the disk of `{name}` is full: writes fail once the {left} that are preallocated \
                 for the log are used"
            );
            full(cluster, problem)
        }
        Problem::DiskLow { free, total } => {
            let free = HumanBytes(free);
            let total = HumanBytes(total);
            let problem =
                format!("the disk of `{name}` is nearly full: {free} of {total} are free");
            Finding { code: "disk-low", ..full(cluster, problem) }
        }
        _ => return None,
    })
}

fn full(cluster: &Cluster<'_>, problem: String) -> Finding {
    let remedy = "enlarge the volume or remove other files from it; no restart is needed. If the \
                  stored data fills it, delete large values";
    Finding::warning(
        "disk-full",
        problem,
        cluster.survey.remedy(remedy, Command::ServerOnly(cluster.command("delete KEY"))),
    )
}

fn speed(cluster: &Cluster<'_>, status: &Status, problem: Problem<'_>) -> Option<Finding> {
    let Problem::DiskSlow { ms, is_pending } = problem else { return None };
    let time = HumanDuration(ms);
    let evidence = if is_pending {
        format!("a log write has been pending for {time}")
    } else {
        format!("recent log writes took {time}")
    };
    let name = &status.id;
    let is_alone = cluster.voters().count() == 1;
    let remedy = "check the device, and stop other programs that use it";
    let (remedy, command) = if is_alone {
        (
            format!("{remedy}. To move to a faster disk, restore a backup there"),
            cluster.command("backup FILE").into(),
        )
    } else if cluster.leads(name) && status.priority > 0 {
        let remedy = format!("{remedy}. Meanwhile, restart the node with a lower priority");
        (remedy, Command::Serve("--priority 0"))
    } else if cluster.leads(name) {
        (format!("{remedy}. Meanwhile, let another voter lead"), cluster.command("transfer").into())
    } else {
        let wait = cluster.survey.setting(Setting::Wait);
        let remedy = format!("{remedy}. To move to a faster disk, start a node there with {wait}");
        (remedy, cluster.replace_command(name).into())
    };
    let problem = format!("the disk of `{name}` is slow: {evidence}");
    Some(Finding::warning("disk-slow", problem, cluster.survey.remedy(remedy, command)))
}
