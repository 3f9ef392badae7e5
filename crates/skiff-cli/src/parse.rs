//! Parsers for option values.

mod fraction;
mod name;
pub(crate) mod size;

pub(crate) use skiff_console::duration;

pub(crate) use self::{fraction::fraction, name::name};

/// Parses the value of `--group`.
pub(crate) fn group(text: &str) -> Result<u64, &'static str> {
    text.parse().map(std::num::NonZeroU64::get).map_err(|_| "expected a group's number, from 1 up")
}
