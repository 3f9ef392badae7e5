//! `skiff log`: a look into the log of a node, without opening it and without changing anything.

mod args;
mod describe;
mod diagnosis;
mod dump;
mod export;
mod repair_plan;
mod verify;

use std::path::Path;

pub(crate) use self::args::Log;
use self::{args::LogAction, diagnosis::Outlook};
use crate::{error::Failure, output};

pub(crate) fn run(args: &Log) -> Result<(), Failure> {
    match &args.action {
        LogAction::Dump { dir, json } => {
            let outlook = Outlook::of(dir)?;
            warn_of_holder(outlook.holder, dir);
            dump::run(&outlook, *json)
        }
        LogAction::Verify { dir, json } => verify::run(&Outlook::of(dir)?, *json),
        LogAction::RepairPlan { dir, json } => repair_plan::run(&Outlook::of(dir)?, *json),
        LogAction::Export { dir, json } => {
            let outlook = Outlook::of(dir)?;
            warn_of_holder(outlook.holder, dir);
            export::run(&outlook, *json)
        }
    }
}

/// What is read while it is written may seem to be damaged.
fn warn_of_holder(holder: Option<u32>, dir: &Path) {
    if let Some(pid) = holder {
        output::aside(format_args!(
            "process {pid} uses {}: what it writes meanwhile may be missing or seem damaged; stop it \
             to be sure",
            dir.display()
        ));
    }
}
