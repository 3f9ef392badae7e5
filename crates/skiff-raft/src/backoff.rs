//! The pauses between the attempts of a request that an overloaded cluster refuses.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::random::random_u64;

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const LONGEST_PAUSE: Duration = Duration::from_millis(500);

/// Each pause is up to twice as long as the last. At a fixed interval, the retries would multiply the
/// load that has caused them.
pub(crate) struct Backoff {
    pause: Duration,
}

impl Backoff {
    pub(crate) const fn new() -> Self {
        Self { pause: FIRST_PAUSE }
    }

    /// Waits for the next attempt. Returns `false` at once if too little time would be left for it,
    /// because a timeout would replace the refusal with an unknown outcome.
    pub(crate) async fn wait(&mut self, deadline: Instant) -> bool {
        // Callers that were refused together must not return together.
        let percent = 50 + random_u64().unwrap_or(0) % 51;
        let resume_at = Instant::now() + self.pause * u32::try_from(percent).unwrap_or(100) / 100;
        if resume_at + self.pause >= deadline {
            return false;
        }
        self.pause = LONGEST_PAUSE.min(2 * self.pause);
        sleep_until(resume_at).await;
        true
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn few_attempts_fit_into_a_timeout_and_each_has_time_left() {
        let deadline = Instant::now() + Duration::from_secs(3);
        let mut backoff = Backoff::new();
        let mut retries = 0;
        while backoff.wait(deadline).await {
            retries += 1;
        }
        assert!((8..=14).contains(&retries), "{retries} retries");
        assert!(Instant::now() + LONGEST_PAUSE / 2 < deadline);
    }
}
