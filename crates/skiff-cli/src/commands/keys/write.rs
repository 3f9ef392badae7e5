//! Executes a write, and explains its failure.

use bytes::Bytes;
use skiff::{Client, CommandError, Outcome};
use skiff_kv::{Command, Kv, Response};

use crate::{
    connect::{Nodes, causes},
    error::{Exit, Failure},
};

/// Executes a command and returns the key's previous value.
pub(super) async fn write(nodes: &Nodes, command: Command) -> Result<Option<Bytes>, Failure> {
    match execute(nodes, command).await? {
        Response::Done { previous } => Ok(previous),
        _ => Err(unexpected()),
    }
}

/// Executes a command exactly once.
pub(super) async fn execute(nodes: &Nodes, command: Command) -> Result<Response, Failure> {
    command.within_limits().map_err(Failure::usage)?;
    let client = nodes.client()?;
    match client.command_once(command).await {
        Ok(Response::Refused(refusal)) => Err(Failure::usage(refusal)),
        Ok(response) => Ok(response),
        Err(error) => Err(write_error(nodes, &client, &error)),
    }
}

fn write_error(nodes: &Nodes, client: &Client<Kv>, error: &CommandError) -> Failure {
    let flags = nodes.flags();
    let timeout = nodes.timeout;
    match error.outcome() {
        // `NotLeader` means that the client reached only non-leaders until the timeout.
        Outcome::NotApplied
            if matches!(error, CommandError::Timeout { .. } | CommandError::NotLeader { .. }) =>
        {
            Failure::failed(format!(
                "no leader was found within {timeout:?}; nothing was written. Check `skiff status \
                 {flags}`{}",
                causes(client)
            ))
        }
        Outcome::NotApplied => Failure::failed(format!("{error}; nothing was written")),
        Outcome::Unknown => Failure::new(
            Exit::Unknown,
            format!(
                "{error}. Before retrying, check the key with `skiff get`, and that a majority is \
                 running with `skiff status {flags}`"
            ),
        ),
        Outcome::AppliedResponseLost => Failure::new(
            Exit::Unknown,
            format!("the write was applied, but its response is unavailable: {error}"),
        ),
    }
}

pub(super) fn unexpected() -> Failure {
    Failure::failed("unexpected response type; is the node running a different version?")
}
