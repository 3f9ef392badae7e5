//! `skiff cert`.

#[derive(clap::Args, Debug)]
pub(crate) struct Cert {}

pub(crate) fn run(_: &Cert) -> Result<(), crate::error::Failure> {
    Err(crate::error::Failure::failed("not implemented"))
}
