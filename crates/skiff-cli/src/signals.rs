//! Handling of Ctrl-C, SIGTERM and SIGHUP.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    thread,
};

use tokio::runtime::{Builder, Runtime};

use crate::{error::Failure, platform};

/// SIGHUP, which asks `skiff serve` to reload its configuration.
pub(crate) struct ReloadRequests {
    /// In an `Option` so that it can be shut down without blocking, even inside another runtime.
    runtime: Option<Runtime>,
    signal: platform::ReloadSignal,
}

impl ReloadRequests {
    /// Keeps SIGHUP from ending the process. A signal stays pending until [`Self::handle`].
    pub(crate) fn catch() -> Result<Self, Failure> {
        let runtime = Builder::new_current_thread().enable_io().build()?;
        let signal = runtime.block_on(async { platform::ReloadSignal::catch() })?;
        Ok(Self { runtime: Some(runtime), signal })
    }

    /// Calls `reload` after each signal, on a thread of its own so that it may block.
    pub(crate) fn handle(mut self, reload: impl Fn() + Send + 'static) -> Result<(), Failure> {
        thread::Builder::new().name("reload".to_owned()).spawn(move || {
            let Some(runtime) = self.runtime.take() else { return };
            while runtime.block_on(self.signal.next()).is_some() {
                reload();
            }
        })?;
        Ok(())
    }
}

impl Drop for ReloadRequests {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

/// Installs handlers for Ctrl-C and SIGTERM. The future completes when either arrives.
pub(crate) fn shutdown_requested() -> Result<impl Future<Output = ()>, Failure> {
    Ok(skiff::internal::shutdown_signal()?)
}

/// Like [`shutdown_requested`], for a command that also cleans up when its terminal is closed.
pub(crate) fn terminated() -> Result<impl Future<Output = ()>, Failure> {
    let shutdown = shutdown_requested()?;
    let hangup = platform::hangup_signal()?;
    Ok(async {
        tokio::select! {
            () = shutdown => {}
            () = hangup => {}
        }
    })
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
    // Install the handlers before returning, so that no signal can end the process before the
    // thread runs.
    let signal = runtime.block_on(async { terminated() })?;
    thread::Builder::new().name("signals".to_owned()).spawn(move || {
        runtime.block_on(signal);
        raised.store(true, Ordering::Relaxed);
    })?;
    Ok(move || flag.load(Ordering::Relaxed))
}
