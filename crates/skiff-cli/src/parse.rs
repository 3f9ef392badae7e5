//! Parsers for option values.

pub(crate) mod duration;
pub(crate) mod size;
