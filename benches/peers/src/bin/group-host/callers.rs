//! The callers, which are the same for all libraries.

use std::time::Duration;

use anyhow::Result;
use bytes::Bytes;

use crate::{
    load::{self, Caller},
    payload,
    protocol::Load,
};

const COMMAND_BYTES: usize = 256;

/// This host's replica of one group.
pub(crate) trait Replica: Clone + Send + 'static {
    fn is_leader(&self) -> bool;

    /// Returns the state machine's response.
    fn propose(&self, command: Bytes) -> impl Future<Output = Result<u64>> + Send;
}

struct Writer<R>(R);

impl<R: Replica> Caller for Writer<R> {
    const TIMED: bool = true;

    async fn call(&mut self, id: u64) -> Result<u64> {
        let command = command(id);
        let checksum = payload::checksum(&command);
        payload::check_response(checksum, self.0.propose(command).await?)
    }
}

pub(crate) fn command(id: u64) -> Bytes {
    payload::padded(id, COMMAND_BYTES)
}

/// Spreads `callers` over the groups, and runs those whose groups this host leads.
pub(crate) async fn run(groups: &[impl Replica], callers: usize, millis: usize) -> Result<Load> {
    let led = groups.iter().cycle().take(callers).filter(|group| group.is_leader());
    let writers: Vec<_> = led.cloned().map(Writer).collect();
    if writers.is_empty() {
        return Ok(Load::default());
    }
    let callers = writers.len();
    let outcome = load::for_duration(writers, Duration::from_millis(millis as u64)).await?;
    Ok(Load {
        per_second: outcome.per_second,
        p99_ms: outcome.latency_ms(99),
        callers,
        acknowledged: outcome.acknowledged,
    })
}
