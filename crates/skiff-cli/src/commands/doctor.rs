//! `skiff doctor`.

#[derive(clap::Args, Debug)]
pub(crate) struct Doctor {}

pub(crate) async fn run(_: Doctor) -> Result<(), crate::error::Failure> {
    Err(crate::error::Failure::failed("not implemented"))
}
