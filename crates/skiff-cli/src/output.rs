//! The shared output functions, and the formats that only this crate needs.

mod next_steps;
mod progress;
pub(crate) mod text;

use std::time::Duration;

use serde::Serialize;
pub(crate) use skiff_console::output::{
    BackgroundPrinter, LogWriter, check_written, error_text, escaped, line, note, quoted, raw,
    table, value,
};

pub(crate) use self::{
    next_steps::NextSteps,
    progress::{Progress, style},
};
use crate::error::Failure;

/// Prints a value to stdout as one line of JSON.
pub(crate) fn json(object: &impl Serialize) -> Result<(), Failure> {
    Ok(skiff_console::output::json(object)?)
}

/// Formats seconds since the Unix epoch as in RFC 3339, which ends with the year 9999.
pub(crate) fn timestamp(seconds: i64) -> String {
    let since_epoch = Duration::from_secs(seconds.clamp(0, 253_402_300_799).unsigned_abs());
    humantime::format_rfc3339_seconds(std::time::UNIX_EPOCH + since_epoch).to_string()
}

/// Converts to milliseconds, rounded to tenths.
pub(crate) fn millis(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 1e4).round() / 10.0
}
