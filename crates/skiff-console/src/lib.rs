#![doc = include_str!("../README.md")]

pub mod duration;
pub mod exit;
pub mod log_filter;
pub mod output;
#[cfg(feature = "sim")]
pub mod sim;

/// The Git commit of this build, or `unknown`.
pub const COMMIT: &str = env!("SKIFF_COMMIT");

/// Whether this build is optimised. `debug_assertions` cannot tell, because the
/// workspace's debug profile disables them.
pub const IS_OPTIMISED: bool = !matches!(env!("SKIFF_OPT_LEVEL").as_bytes(), b"0");
