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
    match &args.action {
        LogAction::Dump { dir, json } => {
            let diagnosis = Diagnosis::of(dir)?;
            warn_if_locked(diagnosis.holder, dir);
            dump::run(&diagnosis, *json)
        }
        LogAction::Verify { dir, json } => verify::run(&Diagnosis::of(dir)?, *json),
        LogAction::RepairPlan { dir, json } => repair_plan::run(&Diagnosis::of(dir)?, *json),
        LogAction::Export { dir, json } => {
            let diagnosis = Diagnosis::of(dir)?;
            warn_if_locked(diagnosis.holder, dir);
            export::run(&diagnosis, *json)
        }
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
