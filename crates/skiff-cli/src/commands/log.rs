//! `skiff log`: read-only inspection of a node's data directory.

mod args;
mod describe;
mod diagnosis;
mod dump;
mod export;
mod repair_plan;
mod verify;

use std::path::Path;

pub(crate) use self::args::Log;
use self::{args::LogAction, diagnosis::Diagnosis};
use crate::{error::Failure, output};

pub(crate) fn run(args: &Log) -> Result<(), Failure> {
    use LogAction::{Dump, Export, RepairPlan, Verify};
    let (Dump(target) | Verify(target) | RepairPlan(target) | Export(target)) = &args.action;
    let diagnosis = Diagnosis::of(&target.dir)?;
    if matches!(args.action, Dump(_) | Export(_)) {
        warn_if_locked(diagnosis.holder, &target.dir);
    }
    match args.action {
        Dump(_) => dump::run(&diagnosis, target.json),
        Verify(_) => verify::run(&diagnosis, target.json),
        RepairPlan(_) => repair_plan::run(&diagnosis, target.json),
        Export(_) => export::run(&diagnosis, target.json),
    }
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
