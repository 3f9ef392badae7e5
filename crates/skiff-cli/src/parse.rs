//! Parsers for option values.

mod fraction;
mod name;
pub(crate) mod size;

pub(crate) use skiff_console::duration;

pub(crate) use self::{fraction::fraction, name::name};
