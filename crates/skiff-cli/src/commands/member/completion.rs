//! Waits for a membership change, and turns its error into a message and an exit code.

use std::time::Duration;

use skiff::{ChangeError, ChangeRejection, Client, Outcome};
use skiff_kv::Kv;

use super::progress;
use crate::{
    connect::Nodes,
    diagnosis::survey,
    error::{Exit, Failure},
    output::escaped,
};

/// How long to wait for a status that is only needed for a note.
pub(super) const STATUS_TIMEOUT: Duration = Duration::from_secs(1);
/// The leader has begun the change, and may still complete it.
pub(super) const UNFINISHED: ChangeError = ChangeError::Timeout { begun: true };

/// Waits for a change, and shows its progress. If the leader does not complete it in time, the
/// error includes what the leader is waiting for.
pub(super) async fn complete<T>(
    client: &Client<Kv>,
    nodes: &Nodes,
    change: impl Future<Output = Result<T, ChangeError>>,
) -> Result<T, Failure> {
    let result = tokio::select! {
        result = change => result,
        never = progress::show(client.clone().with_timeout(STATUS_TIMEOUT), nodes) => match never {},
    };
    let error = match result {
        Ok(value) => return Ok(value),
        Err(error) => error,
    };
    let failure = change_error(nodes, &error);
    if !matches!(error, UNFINISHED) {
        return Err(failure);
    }
    // Only the leader knows the reasons, and it need not be among the given addresses.
    let survey = survey(&client.clone().with_timeout(STATUS_TIMEOUT), &nodes.nodes).await;
    let mut message = failure.to_string();
    for reason in survey.leader().iter().flat_map(|leader| &leader.waiting_for) {
        message += &format!("\n  {}", escaped(reason));
    }
    Err(Failure::new(failure.exit, message))
}

pub(super) fn change_error(nodes: &Nodes, error: &ChangeError) -> Failure {
    let flags = nodes.flags();
    match error {
        // The leader may have started the change, and may still complete it.
        _ if error.outcome() != Outcome::NotApplied => Failure::new(
            Exit::Unknown,
            format!(
                "{}. Repeat the command to follow its progress, or \
                 check `skiff member list {flags}`",
                escaped(&error.to_string())
            ),
        ),
        ChangeError::NotLeader { .. } | ChangeError::Timeout { .. } => Failure::failed(format!(
            "no leader was found within {:?}; nothing was changed. Check `skiff status {flags}`",
            nodes.timeout
        )),
        ChangeError::Refused { why: ChangeRejection::AlreadyVoter, message } => {
            Failure::failed(format!(
                "{}; to make it a learner, use `skiff member demote NAME {flags}`",
                escaped(message)
            ))
        }
        _ => Failure::failed(escaped(&error.to_string())),
    }
}
