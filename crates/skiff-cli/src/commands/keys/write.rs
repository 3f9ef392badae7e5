//! Executes a write, and explains its failure.

use std::time::Duration;

use bytes::Bytes;
use skiff::{Client, CommandError, Outcome};
use skiff_kv::{Command, Kv, Response};

use crate::{
    connect::{Nodes, causes},
    diagnosis::{survey_within, unreachable_leader},
    error::{Exit, Failure},
    output::escaped,
};

/// How long a failed write waits for the statuses that explain the failure.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(300);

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
        Err(error) => Err(write_error(nodes, &client, &error).await),
    }
}

async fn write_error(nodes: &Nodes, client: &Client<Kv>, error: &CommandError) -> Failure {
    let flags = nodes.flags();
    match error.outcome() {
        // `NotLeader` means that the client reached only non-leaders until the timeout.
        Outcome::NotApplied
            if matches!(
                error,
                CommandError::Timeout { .. }
                    | CommandError::Unreachable { .. }
                    | CommandError::NotLeader { .. }
            ) =>
        {
            unserved(nodes, client).await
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
            format!("the write is committed, but its response is unavailable: {error}"),
        ),
    }
}

/// Explains a write that no node accepted in time. The client's error does not show whether the
/// cluster lacks a leader, or has one that cannot commit, so this asks the nodes.
async fn unserved(nodes: &Nodes, client: &Client<Kv>) -> Failure {
    let flags = nodes.flags();
    let timeout = nodes.timeout;
    let causes = causes(client);
    let limit = timeout.min(SURVEY_TIMEOUT);
    let survey = survey_within(&client.clone().with_timeout(limit), &nodes.nodes, limit).await;
    if let Some(cause) = unreachable_leader(&survey) {
        return Failure::failed(format!(
            "no member completed the write within {timeout:?}; nothing was written. {}. Check \
             `skiff doctor {flags}`{causes}",
            escaped(&cause)
        ));
    }
    let Some(leader) = survey.statuses().find_map(|status| status.leader.as_deref()) else {
        return Failure::failed(format!(
            "no leader was found within {timeout:?}; nothing was written. Check `skiff status \
             {flags}`{causes}"
        ));
    };
    Failure::failed(format!(
        "the leader `{}` could not be reached or could not commit within {timeout:?}; nothing was \
         written. Check `skiff doctor {flags}`{causes}",
        escaped(leader)
    ))
}

pub(super) fn unexpected() -> Failure {
    Failure::failed("unexpected response type; is the node running a different version?")
}
