//! `skiff log`: read-only inspection of a node's data directory.

mod args;
mod describe;
mod diagnosis;
mod dump;
mod export;
mod files;
mod journal;
mod repair_plan;
mod verify;

use std::{path::Path, time::SystemTime};

pub(crate) use self::args::Log;
use self::{args::LogAction, diagnosis::Diagnosis};
use crate::{error::Failure, group_copy::GroupCopy, output, platform};

pub(crate) fn run(args: &Log) -> Result<(), Failure> {
    use LogAction::{Dump, Export, RepairPlan, Verify};
    let (Dump(target) | Verify(target) | RepairPlan(target) | Export(target)) = &args.action;
    // Taken before the log is read, to detect a database that a running node changes afterwards.
    let began = SystemTime::now();
    if let (Verify(_) | RepairPlan(_), None) = (&args.action, target.group)
        && let Some(host) =
            skiff::disk::journal::Inspection::of(&target.dir).map_err(Failure::store)?
    {
        let holder = platform::lock_holder(&target.dir);
        warn_if_locked(holder, &target.dir);
        return journal::verify(&host, &target.dir, holder.is_some(), began, target.json);
    }
    let copy = target.group.map(|group| GroupCopy::of(&target.dir, group)).transpose()?;
    let mut diagnosis = Diagnosis::of(copy.as_ref().map_or(&target.dir, |copy| copy.dir.path()))?;
    if let Some(group) = target.group {
        diagnosis.label = format!("{} --group {group}", target.dir.display());
        diagnosis.arguments = format!("{} --group {group}", output::quoted(&target.dir));
        diagnosis.host = Some((target.dir.clone(), group));
    }
    // These two print only the log, so they skip the check that reads the whole state machine.
    if matches!(args.action, Dump(_) | Export(_)) {
        warn_if_locked(diagnosis.holder, &target.dir);
    } else {
        diagnosis.check_other_files(began);
    }
    match args.action {
        Dump(_) => dump::run(&diagnosis, target.json),
        Verify(_) => verify::run(&diagnosis, target.json),
        RepairPlan(_) => repair_plan::run(&diagnosis, target.json),
        Export(_) => export::run(&diagnosis, target.json),
    }?;
    if copy.is_some_and(|copy| copy.is_partial) {
        return Err(Failure::corrupt(diagnosis::PARTIAL_GROUP));
    }
    Ok(())
}

/// Warns that a log that is being written may appear corrupt.
fn warn_if_locked(holder: Option<u32>, dir: &Path) {
    if let Some(pid) = holder {
        output::note(format_args!(
            "{} is in use by process {pid}, so recent writes may be missing or look corrupt; stop \
             the process for a reliable result",
            dir.display()
        ));
    }
}
