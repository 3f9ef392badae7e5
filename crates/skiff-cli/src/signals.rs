//! Handling of Ctrl-C and SIGTERM.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use tokio::runtime::Builder;

use crate::{error::Failure, platform};

/// Installs handlers for Ctrl-C and SIGTERM. The future completes when either arrives.
pub(crate) fn shutdown_requested() -> Result<impl Future<Output = ()>, Failure> {
    Ok(platform::shutdown_signal()?)
}

/// Runs `work`, but drops it and fails if Ctrl-C or SIGTERM arrives first.
pub(crate) async fn unless_interrupted<T>(
    work: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let signal = shutdown_requested()?;
    tokio::select! {
        result = work => result,
        () = signal => Err(Failure::interrupted()),
    }
}

/// Installs the handlers for synchronous code. The closure returns `true` once a signal has
/// arrived.
pub(crate) fn interrupted() -> Result<impl Fn() -> bool + Sync, Failure> {
    let flag = Arc::new(AtomicBool::new(false));
    let raised = Arc::clone(&flag);
    let runtime = Builder::new_current_thread().enable_all().build()?;
    let signal = runtime.block_on(async { shutdown_requested() })?;
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        runtime.block_on(signal);
        raised.store(true, Ordering::Relaxed);
    })?;
    Ok(move || flag.load(Ordering::Relaxed))
}
