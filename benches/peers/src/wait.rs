//! Polling with a deadline.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::time::{Instant, sleep};

const TIMEOUT: Duration = Duration::from_secs(60);
const INTERVAL: Duration = Duration::from_millis(10);

/// Repeats `attempt` until it succeeds. Returns its last error on timeout.
pub(crate) async fn until<T>(
    condition: &str,
    mut attempt: impl AsyncFnMut() -> Result<T>,
) -> Result<T> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        let result = attempt().await;
        if result.is_ok() || Instant::now() >= deadline {
            return result.with_context(|| format!("timed out waiting for {condition}"));
        }
        sleep(INTERVAL).await;
    }
}
