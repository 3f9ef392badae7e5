//! `skiff completions`.

#[derive(clap::Args, Debug)]
pub(crate) struct Completions {}

pub(crate) fn run(_: &Completions) -> Result<(), crate::error::Failure> {
    Err(crate::error::Failure::failed("not implemented"))
}
