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
    remedy::{Command, Step},
    table::{DATA_MISSING, DELETE_KEY, DISK_FULL, DISK_LOW, DISK_SLOW},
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
    let is_cause = |finding: &&mut Finding| finding.is_any(&[DISK_FULL, DATA_MISSING]);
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
            &DATA_MISSING,
            format!("`{name}` has lost its files: {reason}"),
            cluster.survey.step(
                "Then replace the node, or restore the backup if the node is the only member. To \
                 take the backup",
                &cluster.command("backup FILE"),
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
            Finding::warning(&DISK_LOW, problem, deletion(cluster))
        }
        _ => return None,
    })
}

fn full(cluster: &Cluster<'_>, problem: String) -> Finding {
    Finding::warning(&DISK_FULL, problem, deletion(cluster))
}

fn deletion(cluster: &Cluster<'_>) -> Step {
    cluster.survey.step("If the stored data fills the volume, delete large values", DELETE_KEY)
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
    let survey = cluster.survey;
    let step = if is_alone {
        let advice = "To move to a faster disk, restore a backup there";
        survey.step(advice, &cluster.command("backup FILE"))
    } else if cluster.leads(name) && status.priority > 0 {
        let advice = "Meanwhile, restart the node with a lower priority";
        survey.step_for(survey.program_of(&[name]), advice, Command::Serve("--priority 0"))
    } else if cluster.leads(name) {
        survey.step("Meanwhile, let another voter lead", &cluster.command("transfer"))
    } else {
        let advice =
            format!("To move to a faster disk, start a node there with {}", survey.no_bootstrap());
        survey.step(advice, &cluster.replace_command(name))
    };
    let problem = format!("the disk of `{name}` is slow: {evidence}");
    Some(Finding::warning(&DISK_SLOW, problem, step))
}
