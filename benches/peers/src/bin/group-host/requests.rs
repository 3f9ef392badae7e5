//! Reads the benchmark's commands, and prints the replies.

use std::io;

use anyhow::Result;
use serde_json::Value;
use tokio::task::spawn_blocking;

use crate::protocol::Reply;

pub(crate) trait Handler {
    async fn handle(&mut self, command: &str, numbers: &[usize]) -> Result<Value>;
}

/// Runs until the input ends.
pub(crate) async fn serve(mut host: impl Handler) -> Result<()> {
    while let Some(line) = spawn_blocking(|| io::stdin().lines().next()).await? {
        let line = line?;
        let mut words = line.split(' ');
        let command = words.next().unwrap_or_default();
        let numbers = words.map(str::parse).collect::<Result<Vec<_>, _>>()?;
        let reply = match host.handle(command, &numbers).await {
            Ok(value) => Reply::Done(value),
            Err(error) => Reply::Failed { error: format!("{error:#}") },
        };
        println!("{}", serde_json::to_string(&reply)?);
    }
    Ok(())
}
