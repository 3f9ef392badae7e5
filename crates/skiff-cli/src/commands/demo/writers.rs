//! Concurrent writers. Each command has its own key, so retrying it is idempotent.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use skiff::Client;
use skiff_kv::{Command, Kv, Response};
use tokio::task::JoinSet;

use super::ledger::Ledger;
use crate::error::Failure;

const ATTEMPT_TIMEOUT: Duration = Duration::from_secs(2);
/// Timeout of a command, including all retries.
const COMMAND_TIMEOUT: Duration = Duration::from_secs(40);
const RETRY_DELAY: Duration = Duration::from_millis(5);

pub(crate) struct Writers {
    tasks: JoinSet<Result<(), Failure>>,
}

impl Writers {
    pub(crate) fn start(client: &Client<Kv>, ledger: &Arc<Ledger>, count: u16) -> Self {
        let mut tasks = JoinSet::new();
        for _ in 0..count {
            let client = client.clone().with_timeout(ATTEMPT_TIMEOUT);
            let ledger = Arc::clone(ledger);
            tasks.spawn(async move {
                while let Some(number) = ledger.claim().await {
                    write(&client, &ledger, number).await?;
                }
                Ok(())
            });
        }
        Self { tasks }
    }

    /// Waits until all writers have finished, or one has failed.
    pub(crate) async fn finish(&mut self) -> Result<(), Failure> {
        while let Some(ended) = self.tasks.join_next().await {
            ended.map_err(|error| Failure::failed(format!("a writer task failed: {error}")))??;
        }
        Ok(())
    }
}

async fn write(client: &Client<Kv>, ledger: &Ledger, number: u64) -> Result<(), Failure> {
    let (key, value) = ledger.pair(number);
    let first = Instant::now();
    loop {
        let attempt = Instant::now();
        let error = match client.command(Command::put(&*key, value.clone())).await {
            Ok(Response::Done { .. }) => {
                ledger.acknowledge(number, first, attempt);
                return Ok(());
            }
            Ok(other) => {
                return Err(Failure::failed(format!("unexpected reply for {key}: {other:?}")));
            }
            Err(error) => error,
        };
        if first.elapsed() > COMMAND_TIMEOUT {
            return Err(Failure::failed(format!(
                "{key} was not acknowledged within {COMMAND_TIMEOUT:?}; last error: {error}"
            )));
        }
        ledger.retry();
        tokio::time::sleep(RETRY_DELAY).await;
    }
}
