//! Failures reported by checkers.

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// A violated property, as reported by a checker.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize, Error)]
#[error("{judge}: {text} (at {at} ns)")]
pub struct Failure {
    /// The name of the checker.
    #[doc(alias = "checker")]
    pub judge: String,
    /// A description of the violation.
    pub text: String,
    /// The simulated time of the violation, in nanoseconds.
    pub at: u64,
}

/// The result of a check: `Err` describes the violation.
pub(crate) type Verdict = Result<(), String>;

/// Returns `Err` with the message from `message` unless `holds` is true.
pub(crate) fn must(holds: bool, message: impl FnOnce() -> String) -> Verdict {
    if holds { Ok(()) } else { Err(message()) }
}

/// Extracts the message from a panic payload.
pub(crate) fn panic_message(panic: &(dyn std::any::Any + Send)) -> String {
    let message = panic.downcast_ref::<&str>().map(ToString::to_string);
    let message = message.or_else(|| panic.downcast_ref::<String>().cloned());
    message.unwrap_or_else(|| "panic without a message".to_owned())
}

skiff_replica::core::debug_as_display!(Failure);
