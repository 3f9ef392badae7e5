//! `skiff sim`, which is implemented in `skiff-console`.

#[cfg(feature = "sim")]
pub(crate) use skiff_console::sim::Sim;

use crate::error::Failure;

/// Simulate clusters (not included in this build)
#[cfg(not(feature = "sim"))]
#[derive(clap::Args, Debug)]
#[command(after_help = "Example:\n  cargo run --release --features sim -- sim")]
pub(crate) struct Sim {
    #[arg(hide = true, allow_hyphen_values = true)]
    ignored: Vec<std::ffi::OsString>,
}

#[cfg(feature = "sim")]
pub(crate) fn run(args: &Sim) -> Result<(), Failure> {
    skiff_console::sim::run(args).map_err(|failure| Failure::new(failure.exit, failure.message))
}

#[cfg(not(feature = "sim"))]
pub(crate) fn run(_: &Sim) -> Result<(), Failure> {
    Err(Failure::usage("this build has no simulator; build skiff-cli with `--features sim`"))
}
