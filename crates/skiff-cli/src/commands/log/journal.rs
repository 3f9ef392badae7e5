//! `skiff log verify` on a host's directory: names the groups that corruption affects.

use std::{collections::BTreeMap, path::Path, time::SystemTime};

use serde_json::json;
use skiff::{
    disk::journal::Inspection,
    storage::{Recovered, Standing},
};
use skiff_wal::inspect::inspect;

use super::files::{self, Findings, Problem};
use crate::{
    commands::hosts::list,
    error::Failure,
    group_copy::group_dir,
    output::{self, escaped, text::count},
};

/// The groups of a host, by what is wrong with them.
#[derive(Default)]
struct Report {
    groups: Vec<u64>,
    /// Their logs have gaps.
    repair: Vec<u64>,
    /// They have lost more than a repair can restore.
    rejoin: Vec<u64>,
    /// The files in their directories are unusable. Their logs may have gaps too.
    corrupt: BTreeMap<u64, Problem>,
    /// What could not be checked, and for which groups.
    unchecked: BTreeMap<String, Vec<u64>>,
}

pub(super) fn verify(
    host: &Inspection,
    dir: &Path,
    is_in_use: bool,
    began: SystemTime,
    json: bool,
) -> Result<(), Failure> {
    let report = Report::of(host, dir, is_in_use, began)?;
    let mut remarks: Vec<_> = host.remarks().iter().map(ToString::to_string).collect();
    for (remark, groups) in &report.unchecked {
        let groups = list(groups.iter().copied()).unwrap_or_default();
        remarks.push(format!("{remark}; groups: {groups}"));
    }
    if json {
        report.print_json(&remarks)?;
    } else {
        report.print_text(dir, &remarks);
    }
    report.result()
}

impl Report {
    fn of(
        host: &Inspection,
        dir: &Path,
        is_in_use: bool,
        began: SystemTime,
    ) -> Result<Self, Failure> {
        let mut report = Self::default();
        for stored in host.groups() {
            let group = stored.group;
            report.groups.push(group);
            if stored.standing == Standing::Lost {
                report.rejoin.push(group);
                continue;
            }
            let log = host.log(group).map_err(Failure::store)?;
            if !log.holes.is_empty() {
                report.repair.push(group);
            }
            // Only a member starts from its files.
            if stored.standing != Standing::Member {
                continue;
            }
            let findings = check_files(&group_dir(dir, group), &log, is_in_use, began);
            if let Some(problem) = findings.problem {
                report.corrupt.insert(group, problem);
            }
            for remark in findings.remarks {
                report.unchecked.entry(remark).or_default().push(group);
            }
        }
        Ok(report)
    }

    /// The number of groups with a problem. A group with both gaps and unusable files counts once.
    fn affected(&self) -> usize {
        let only_gaps = self.repair.iter().filter(|group| !self.corrupt.contains_key(group));
        only_gaps.count() + self.rejoin.len() + self.corrupt.len()
    }

    fn print_json(&self, remarks: &[String]) -> Result<(), Failure> {
        let mut corrupt = Vec::new();
        for (group, problem) in &self.corrupt {
            corrupt.push(json!({ "group": group, "reason": problem.reason }));
        }
        output::json(&json!({
            "sound": self.affected() == 0, "groups": self.groups, "repair": self.repair,
            "rejoin": self.rejoin, "corrupt": corrupt, "remarks": remarks,
        }))?;
        Ok(())
    }

    fn print_text(&self, dir: &Path, remarks: &[String]) {
        let intact = self.groups.len() - self.affected();
        let all = count(self.groups.len(), "group");
        output::line(format_args!("{}: {intact} of {all} are intact", dir.display()));
        if let Some(groups) = list(self.repair.iter().copied()) {
            output::line(format_args!(
                "  these groups will fetch entries from other members: {groups}"
            ));
        }
        if let Some(groups) = list(self.rejoin.iter().copied()) {
            output::line(format_args!("  these groups will rejoin as new nodes: {groups}"));
        }
        for (group, problem) in &self.corrupt {
            output::line(format_args!("  group {group}: {}", escaped(&problem.reason)));
        }
        for remark in remarks {
            output::line(format_args!("  {}", escaped(remark)));
        }
    }

    fn result(&self) -> Result<(), Failure> {
        if self.affected() == 0 {
            return Ok(());
        }
        let affected = count(self.affected(), "group");
        let has_corrupt_log = !self.repair.is_empty() || !self.rejoin.is_empty();
        if !has_corrupt_log && self.corrupt.values().all(|problem| !problem.is_corruption) {
            return Err(Failure::failed(format!("the files of {affected} cannot be read")));
        }
        Err(Failure::corrupt(format!(
            "corruption affects {affected}; save those that have no other replica, then start the \
             host to repair the rest. `skiff log repair-plan DIR --group NUMBER` advises on one"
        )))
    }
}

/// Checks the directory of a group that is a member.
fn check_files(dir: &Path, log: &Recovered, is_in_use: bool, began: SystemTime) -> Findings {
    let failed = |problem| Findings { problem: Some(problem), remarks: Vec::new() };
    let inspection = match inspect(dir) {
        Ok(inspection) => inspection,
        Err(error) => {
            // A member's missing directory is lost data. Any other error may be a matter of
            // permissions.
            let is_corruption = matches!(dir.try_exists(), Ok(false));
            return failed(Problem { is_corruption, ..Problem::of_store(&error) });
        }
    };
    let snapshots = inspection.snapshots();
    if let Err(error) = files::check_newest_snapshot(dir, &snapshots, true, log.base) {
        return failed(Problem::of_store(&error));
    }
    let member = files::Member {
        dir,
        inspection: &inspection,
        snapshots: &snapshots,
        log,
        node: None,
        is_in_use,
        began,
    };
    member.check()
}
