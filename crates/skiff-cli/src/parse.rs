//! Parsers for option values.

pub(crate) mod duration;
mod name;
pub(crate) mod size;

pub(crate) use self::name::name;
