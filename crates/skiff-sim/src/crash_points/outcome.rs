//! The result of one run of a script.

use crate::{
    failure::Failure,
    power_cut::{Counted, Struck},
};

#[derive(Debug)]
pub(crate) struct Outcome {
    /// The failure, if any.
    pub(crate) failure: Option<Failure>,
    /// The jobs and disk operations of each node.
    pub(crate) counted: Vec<Counted>,
    /// The power cut, if there was one.
    pub(crate) struck: Option<Struck>,
}
