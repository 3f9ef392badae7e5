//! Reads JavaScript's answers to the state machine's jobs.

use serde::Deserialize;
use skiff::MachineError;

/// Fails if the answer reports that JavaScript could not do the job.
pub(crate) fn checked(text: &str) -> Result<(), MachineError> {
    match text.strip_prefix("failed: ") {
        Some(reason) => Err(MachineError::new(reason)),
        None => Ok(()),
    }
}

pub(crate) fn read<'a, T: Deserialize<'a>>(text: &'a str) -> Result<T, MachineError> {
    checked(text)?;
    serde_json::from_str(text).map_err(|error| {
        let begin: String = text.chars().take(200).collect();
        MachineError::new(format!(
            "invalid result `{begin}` from the JavaScript state machine: {error}"
        ))
    })
}
