//! The results of crash testing a script.

use serde::{Serialize, Serializer};

use super::case::Case;
use crate::failure::Failure;

/// The results of one script.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct ScriptReport {
    /// The name of the script.
    pub script: &'static str,
    /// The number of crash points between replica jobs, over all nodes.
    pub positions: u64,
    /// The number of crash points between disk operations, over all nodes.
    pub operations: u64,
    /// The number of crash points tried.
    pub tried: u64,
    /// The number of [`Choice`](super::Choice)s considered.
    pub choices: u64,
    /// The number of runs. Choices that leave the same disk content share one run.
    pub cases: u64,
    /// The number of failed runs.
    pub failed: u64,
    /// The first failures.
    pub failures: Vec<FailedCase>,
    /// Whether the caller stopped the script early.
    pub stopped: bool,
}

/// A run that failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct FailedCase {
    /// The power cut, or `None` if the script fails without one.
    #[serde(serialize_with = "serialize_case")]
    pub case: Option<Case>,
    /// The failure that a checker reported.
    pub failure: Failure,
}

/// The progress over all scripts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    /// The current script.
    pub script: &'static str,
    /// The number of crash points tried.
    pub done: u64,
    /// The total number of crash points.
    pub places: u64,
    /// The number of runs so far.
    pub cases: u64,
    /// The number of failed runs.
    pub failed: u64,
}

/// The maximum number of failures reported per script.
const REPORTED_MAX: usize = 20;

impl ScriptReport {
    pub(super) fn new(script: &'static str) -> Self {
        Self {
            script,
            positions: 0,
            operations: 0,
            tried: 0,
            choices: 0,
            cases: 0,
            failed: 0,
            failures: Vec::new(),
            stopped: false,
        }
    }

    pub(super) fn fail(&mut self, failed: FailedCase) {
        self.failed += 1;
        if self.failures.len() < REPORTED_MAX {
            self.failures.push(failed);
        }
    }
}

fn serialize_case<S: Serializer>(case: &Option<Case>, serializer: S) -> Result<S::Ok, S::Error> {
    match case {
        Some(case) => serializer.collect_str(case),
        None => serializer.serialize_none(),
    }
}
