//! Log options.

use clap::Args;

pub(crate) const DEFAULT_LOG: &str = "warn";

#[derive(Args, Debug)]
pub(crate) struct Logging {
    /// Log level for stderr: error, warn, info, debug, trace, or a filter such as skiff_tcp=debug
    #[arg(long, global = true, env = "SKIFF_LOG", default_value = DEFAULT_LOG, value_name = "LEVEL")]
    pub(crate) log: String,
}
