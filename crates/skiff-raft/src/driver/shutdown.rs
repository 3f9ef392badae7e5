//! Shutdown timeouts. `Node::stop` waits longer than their sum.

use std::time::Duration;

use skiff_replica::LEAVING_TIMEOUTS;

use skiff_replica::Input;
use tokio::{sync::watch, time::timeout_at};

use super::{leader_tasks::Runs, mailbox::Mailbox, workers::WorkersWatch};
use crate::{clock::deadline_after, error::NodeError, options::Options};

/// The longest wait for snapshots that are being written.
pub(crate) const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(5);
/// The longest wait for a durable state machine's final checkpoint.
pub(crate) const CHECKPOINT_TIMEOUT: Duration = Duration::from_secs(30);
/// The allowance for the remaining steps, which are quick unless a disk hangs.
const MARGIN: Duration = Duration::from_secs(5);

/// How long [`Node::stop`](crate::Node::stop) waits.
pub(crate) fn stop_timeout(options: &Options, is_durable: bool) -> Duration {
    let leaving = options.max_election_timeout.saturating_mul(LEAVING_TIMEOUTS);
    let machine = if is_durable { CHECKPOINT_TIMEOUT } else { Duration::ZERO };
    leaving.saturating_add(SNAPSHOT_TIMEOUT + MARGIN + machine)
}

/// Stops a node, and waits until its files are free.
#[derive(Clone)]
pub(crate) struct Stopper {
    pub(crate) mailbox: Mailbox,
    /// The driver's result, once it has ended.
    pub(crate) ended: watch::Receiver<Option<Result<(), NodeError>>>,
    pub(crate) workers: WorkersWatch,
    pub(crate) runs: Runs,
    /// The timeout without the wait for leader tasks.
    pub(crate) timeout: Duration,
}

impl Stopper {
    /// Requests a graceful shutdown, and waits for the driver and then for its workers. Both waits
    /// share one deadline. The driver's own error takes precedence over late workers.
    pub(crate) async fn stop(self) -> Result<(), NodeError> {
        let timeout = self.timeout.saturating_add(self.runs.grace().unwrap_or_default());
        self.mailbox.control(Input::Leave);
        let deadline = deadline_after(timeout);
        let late = |_| NodeError::StopTimeout(timeout);
        let ended = timeout_at(deadline, self.stopped()).await.map_err(late)?;
        let released = timeout_at(deadline, self.workers.all_ended()).await;
        ended.and_then(|()| released.map_err(late))
    }

    pub(crate) async fn stopped(&self) -> Result<(), NodeError> {
        match self.ended.clone().wait_for(Option::is_some).await {
            Ok(ended) => ended.clone().unwrap_or(Err(NodeError::Gone)),
            Err(_) => Err(NodeError::Gone),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stop_timeout_covers_every_shutdown_phase() {
        let slow = Options { max_election_timeout: Duration::from_secs(3), ..Options::default() };
        for options in [Options::default(), slow] {
            let leaving = 5 * options.max_election_timeout;
            assert!(stop_timeout(&options, false) > leaving + SNAPSHOT_TIMEOUT);
            assert!(stop_timeout(&options, true) > leaving + SNAPSHOT_TIMEOUT + CHECKPOINT_TIMEOUT);
        }
    }
}
