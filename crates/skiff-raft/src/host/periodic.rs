//! Repeats blocking work for as long as a host runs.

use std::{sync::Arc, time::Duration};

use tokio::{task::spawn_blocking, time::sleep};

use super::hosting::Hosting;

/// Calls `work` on a blocking thread, and again after each pause that it returns.
pub(super) fn spawn(
    host: &Arc<Hosting>,
    mut work: impl FnMut(&Hosting) -> Duration + Send + 'static,
) {
    // Weak, so that the host ends with its last handle.
    let host = Arc::downgrade(host);
    tokio::spawn(async move {
        while let Some(host) = host.upgrade() {
            let done = spawn_blocking(move || {
                // The work may hold the journal, which a stopping host must be able to close.
                let _delays_stop = host.has_stopped.subscribe();
                let pause = work(&host);
                (work, pause)
            });
            let Ok((same, pause)) = done.await else { return };
            work = same;
            sleep(pause).await;
        }
    });
}
