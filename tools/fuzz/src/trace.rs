//! Optional tracing for debugging a failure.

use std::{env, fmt::Debug, sync::OnceLock};

/// Prints `value` to stderr if `SKIFF_FUZZ_TRACE` is set.
pub(crate) fn trace(value: &impl Debug) {
    static ENABLED: OnceLock<bool> = OnceLock::new();
    if *ENABLED.get_or_init(|| env::var_os("SKIFF_FUZZ_TRACE").is_some()) {
        eprintln!("{value:?}");
    }
}
