//! Parsers for option values.

pub(crate) mod duration;
mod fraction;
mod name;
pub(crate) mod size;

pub(crate) use self::{fraction::fraction, name::name};
