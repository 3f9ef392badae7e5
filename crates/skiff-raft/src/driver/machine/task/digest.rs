//! Computes the digest by which the nodes compare their states.
//!
//! Commands wait while the state machine hashes itself, or captures a view of its state. That
//! *pause* must not make them time out, unless a caller has requested the comparison. A state
//! machine that cannot keep the pause short therefore takes part only in requested comparisons.
//!
//! Only a capture shows how long the pause is. A node whose state took long to restore therefore
//! *rehearses* one as a part of that restore, so that no command waits for the measurement.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use skiff_replica::{Index, Input, MachineError, StartedDigest};
use tokio::task::JoinHandle;

use super::MachineTask;
use crate::Options;

/// A pause may take this share of the command timeout.
const TIMEOUT_DIVISOR: u32 = 3;
/// Nor may it take longer than this, because the renewals of locks and leases wait too.
const PAUSE_MAX: Duration = Duration::from_secs(1);

pub(crate) struct DigestJobs {
    /// Whether this node takes part in the comparisons that are on by default.
    is_automatic: bool,
    max_pause: Duration,
    /// The sum of the pauses of at least `max_pause` since the last shorter one.
    long_pauses: Duration,
    /// The last job that was started in the background. The next one waits for it.
    latest: Option<JoinHandle<()>>,
}

impl DigestJobs {
    pub(crate) fn new(options: &Options) -> Self {
        Self {
            is_automatic: options.compare_after_entries.is_some(),
            max_pause: PAUSE_MAX.min(options.command_timeout / TIMEOUT_DIVISOR),
            long_pauses: Duration::ZERO,
            latest: None,
        }
    }

    fn record_pause(&mut self, pause: Duration) {
        let is_long = pause >= self.max_pause;
        self.long_pauses = if is_long { self.long_pauses + pause } else { Duration::ZERO };
    }

    /// A single pause that is barely too long may be a stall of the host.
    fn is_too_slow(&self) -> bool {
        self.long_pauses >= 2 * self.max_pause
    }

    fn refusal(&self) -> String {
        format!(
            "the digest makes commands wait for over {} ms, so this node takes part only in \
             requested comparisons; give the state machine a quick digest, such as a running \
             checksum, or a deferred one",
            self.max_pause.as_millis()
        )
    }
}

impl MachineTask {
    /// Starts a digest on a blocking thread, while reads continue and commands wait. What the state
    /// machine defers runs in the background, and delays only the result.
    pub(super) async fn digest(&mut self, index: Index, is_requested: bool) {
        if !is_requested && self.digests.is_too_slow() {
            let result = Err(self.digests.refusal());
            return self.mailbox.input(Input::Digested { index, result });
        }
        let job = match self.start_digest(index, is_requested).await {
            Ok(StartedDigest::Deferred(job)) => job,
            Ok(StartedDigest::Computed(digest)) => {
                return self.mailbox.input(Input::Digested { index, result: Ok(digest) });
            }
            Err(reason) => {
                return self.mailbox.input(Input::Digested { index, result: Err(reason) });
            }
        };
        let previous = self.digests.latest.take();
        let mailbox = self.mailbox.clone();
        let interrupt = self.interrupt.clone();
        self.digests.latest = Some(self.workers.spawn(async move {
            if let Some(previous) = previous {
                let _ended = previous.await;
            }
            if mailbox.is_closed() {
                return;
            }
            let result = blocking(move || interrupt.during(job)).await;
            mailbox.input(Input::Digested { index, result: result.map(Some) });
        }));
    }

    /// Measures the pause for the state at `index`, unless its restore was quick. A capture costs
    /// about as much as a restore at most, so the first comparison can measure a quick one.
    pub(super) async fn rehearse_digest(&mut self, index: Index, restore_took: Duration) {
        let digests = &self.digests;
        if digests.is_automatic && restore_took >= digests.max_pause && !digests.is_too_slow() {
            let view = self.start_digest(index, false).await;
            // Freeing a large view would block this thread, which the driver may share.
            let _dropped = tokio::task::spawn_blocking(move || drop(view)).await;
        }
    }

    /// Runs the part of a digest for which commands wait, and records that pause.
    async fn start_digest(
        &mut self,
        index: Index,
        is_requested: bool,
    ) -> Result<StartedDigest, String> {
        let max_pause = (!is_requested).then_some(self.digests.max_pause);
        let machine = Arc::clone(&self.machine).read_owned().await;
        let began = Instant::now();
        let started = blocking(move || machine.start_digest(index, max_pause)).await;
        self.digests.record_pause(began.elapsed());
        started
    }
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MachineError> + Send + 'static,
) -> Result<T, String> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(|error| error.reason),
        Err(error) => Err(format!("the state machine panicked: {error}")),
    }
}
