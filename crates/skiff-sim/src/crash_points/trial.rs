//! Tries every power cut at one crash point of one script.

use std::collections::BTreeSet;

use skiff_wal::disk::{Disk, sim::SimDisk};

use super::{
    case::Case, outcome::Outcome, report::FailedCase, script::Script, settings::CrashPoints,
};
use crate::{
    hash::Running,
    power_cut::{Choice, PowerCut, Spot},
};

/// The results for one crash point.
#[derive(Debug, Default)]
pub(super) struct Trial {
    pub(super) choices: u64,
    pub(super) cases: u64,
    pub(super) failed: Vec<FailedCase>,
}

impl Trial {
    /// Tries the crash point with each downtime and each outcome of the unsynced operations.
    pub(super) fn of(script: &Script, spot: Spot, settings: &CrashPoints) -> Self {
        let mut trial = Self::default();
        for down in script.downtime_choices().iter().take(settings.downs_max) {
            let operations = trial.try_choices(script, spot, *down, settings);
            // The disk runs concurrently, so its job may have reached any operation by then.
            if let Spot::AfterJob { node, job, .. } = spot {
                for operations in 1..=operations {
                    let spot = Spot::AfterJob { node, job, operations };
                    trial.try_choices(script, spot, *down, settings);
                }
            }
        }
        trial
    }

    /// Cuts the power with up to `choices_max` subsets of the unsynced operations surviving.
    /// Returns the number of operations in the disk job that was in flight.
    fn try_choices(
        &mut self,
        script: &Script,
        spot: Spot,
        down: u64,
        settings: &CrashPoints,
    ) -> u64 {
        // The first run drops every unsynced operation, and reveals which ones there are.
        self.choices += 1;
        let first = self.run_case(script, PowerCut { spot, choice: Choice::nothing(), down });
        let Some(at_cut) = first.at_cut else { return 0 };
        let mut seen = BTreeSet::from([surviving_hash(&Choice::nothing(), &at_cut.disk)]);
        let all = Choice::all(&at_cut.disk.unsynced());
        let step = all.len().div_ceil(settings.choices_max).max(1);
        for choice in all.into_iter().step_by(step) {
            self.choices += 1;
            // Choices that leave the same bytes on the disk lead to the same run.
            if seen.insert(surviving_hash(&choice, &at_cut.disk)) {
                self.run_case(script, PowerCut { spot, choice, down });
            }
        }
        at_cut.operations
    }

    fn run_case(&mut self, script: &Script, cut: PowerCut) -> Outcome {
        self.cases += 1;
        let outcome = script.run(Some(&cut), None);
        if let Some(failure) = outcome.failure.clone() {
            let case = Some(Case { script: script.name.to_owned(), cut });
            self.failed.push(FailedCase { case, failure });
        }
        outcome
    }
}

/// Hashes the disk contents that survive `choice`.
fn surviving_hash(choice: &Choice, disk: &SimDisk) -> u64 {
    let disk = disk.fork();
    choice.cut(&disk);
    let mut hash = Running::default();
    for name in disk.list().unwrap_or_default() {
        hash.bytes(name.as_bytes());
        hash.bytes(&disk.content(&name).unwrap_or_default());
    }
    hash.value()
}
