//! Computes the digest by which the nodes compare their states.

use std::sync::Arc;

use skiff_replica::{Index, Input, MachineError};
use tokio::task::JoinHandle;

use super::MachineTask;
use crate::driver::machine::erased::Machine;

impl MachineTask {
    /// Computes a digest on a blocking thread, while reads continue and commands wait.
    ///
    /// A state machine may instead defer the digest, or add a *scrub*, which verifies its stored
    /// data. Such a job runs in the background, and delays only the result. `latest` is the last of
    /// those jobs, which the next one waits for.
    pub(super) async fn digest(&self, index: Index, latest: &mut Option<JoinHandle<()>>) {
        let machine = Arc::clone(&self.machine).read_owned().await;
        let job = match blocking(move || start_digest(&*machine, index)).await {
            Ok(StartedDigest::Deferred(job)) => job,
            Ok(StartedDigest::Computed(digest)) => {
                return self.mailbox.input(Input::Digested { index, result: Ok(digest) });
            }
            Err(reason) => {
                return self.mailbox.input(Input::Digested { index, result: Err(reason) });
            }
        };
        let previous = latest.take();
        let mailbox = self.mailbox.clone();
        let interrupt = self.interrupt.clone();
        *latest = Some(self.workers.spawn(async move {
            if let Some(previous) = previous {
                let _ended = previous.await;
            }
            if mailbox.is_closed() {
                return;
            }
            let result = blocking(move || interrupt.during(job)).await;
            mailbox.input(Input::Digested { index, result });
        }));
    }
}

enum StartedDigest {
    Computed(Option<u64>),
    Deferred(Box<dyn FnOnce() -> Result<Option<u64>, MachineError> + Send>),
}

fn start_digest(machine: &dyn Machine, index: Index) -> Result<StartedDigest, MachineError> {
    if let Some(job) = machine.defer_digest(index)? {
        return Ok(StartedDigest::Deferred(Box::new(move || job().map(Some))));
    }
    let digest = machine.digest(index)?;
    Ok(match machine.scrub() {
        Some(scrub) => StartedDigest::Deferred(Box::new(move || scrub().map(|()| digest))),
        None => StartedDigest::Computed(digest),
    })
}

async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, MachineError> + Send + 'static,
) -> Result<T, String> {
    match tokio::task::spawn_blocking(work).await {
        Ok(result) => result.map_err(|error| error.reason),
        Err(error) => Err(format!("the state machine panicked: {error}")),
    }
}
