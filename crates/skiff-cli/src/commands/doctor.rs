//! `skiff doctor`.

mod diagnosis;
mod finding;
mod survey;
pub(crate) mod text;

pub(crate) use self::{
    diagnosis::diagnose,
    finding::{Finding, Severity},
    survey::{Survey, SurveyedNode, survey},
};

#[derive(clap::Args, Debug)]
pub(crate) struct Doctor {}

pub(crate) async fn run(_: Doctor) -> Result<(), crate::error::Failure> {
    Err(crate::error::Failure::failed("not implemented"))
}
