//! Interprets responses and errors, for both `Node` and `Client`.

use bytes::Bytes;
use skiff_replica::{
    CommandError, CommitStatus, Comparison, Encoded, NoSnapshot, Outcome, SnapshotError,
    StateMachine, TakenSnapshot,
};

/// The error for a session command that was sent and has an unknown outcome.
pub(crate) const IN_DOUBT: CommandError =
    CommandError::Timeout { outcome: Outcome::Unknown, position: None };

/// Combines an attempt's error with `doubt`, the latest earlier error with an unknown outcome, and
/// updates `doubt`. An attempt without effect does not prove that earlier ones had none.
pub(crate) fn merge_outcome(doubt: &mut Option<CommandError>, error: CommandError) -> CommandError {
    let error = session_error(error);
    match (error.outcome(), &*doubt) {
        (Outcome::Unknown, _) => {
            *doubt = Some(error.clone());
            error
        }
        (Outcome::NotApplied, Some(_)) if matches!(error, CommandError::SessionExpired { .. }) => {
            CommandError::SessionExpired { outcome: Outcome::Unknown }
        }
        // The key belongs to another command, so the earlier attempts were refused too.
        _ if error == CommandError::KeyReused => error,
        (Outcome::NotApplied, Some(doubt)) => doubt.clone(),
        _ => error,
    }
}

/// The error of a command that was never sent, because a request that precedes it has failed.
pub(crate) fn without_effect(error: CommandError) -> CommandError {
    match error.outcome() {
        Outcome::NotApplied => error,
        _ => CommandError::Timeout { outcome: Outcome::NotApplied, position: None },
    }
}

/// Converts an error about a log entry into one about the session command in it. A committed entry
/// does not imply execution, because the session may have expired. Retries can also put the command
/// into several entries.
fn session_error(error: CommandError) -> CommandError {
    match error {
        CommandError::LeadershipLost { .. } => IN_DOUBT,
        CommandError::Timeout { outcome, .. } if outcome != Outcome::NotApplied => IN_DOUBT,
        CommandError::Stopped { outcome, .. } if outcome != Outcome::NotApplied => {
            CommandError::Stopped { outcome: Outcome::Unknown, position: None }
        }
        error => error,
    }
}

/// Decodes a session ID or a log time.
pub(crate) fn decode_u64(answer: &Bytes) -> Result<u64, CommandError> {
    let number = answer.as_ref().try_into().map(u64::from_le_bytes);
    number.map_err(|_| CommandError::Undecodable {
        reason: "invalid response: expected an 8-byte number".to_owned(),
        outcome: Outcome::Unknown,
    })
}

/// Decodes the state machine's response.
pub(crate) fn decode_response<M: StateMachine>(
    response: &Bytes,
) -> Result<M::Response, CommandError> {
    M::Response::decode(response).map_err(|error| CommandError::Undecodable {
        reason: error.reason,
        outcome: Outcome::AppliedResponseLost,
    })
}

/// Decodes the response to a snapshot request.
pub(crate) fn decode_taken(bytes: &[u8]) -> Result<TakenSnapshot, SnapshotError> {
    TakenSnapshot::decode(bytes).map_err(|error| SnapshotError::Refused {
        why: NoSnapshot::Failed,
        message: format!("invalid response to a snapshot request: {error}"),
    })
}

/// Decodes the response to a comparison request.
pub(crate) fn decode_comparison(bytes: &Bytes) -> Result<Comparison, CommandError> {
    Comparison::decode(bytes).map_err(|error| CommandError::Undecodable {
        reason: error.reason,
        outcome: Outcome::NotApplied,
    })
}

/// Decodes the commit status of an entry.
pub(crate) fn decode_commit_status(word: &[u8]) -> Result<CommitStatus, CommandError> {
    let status = String::from_utf8_lossy(word).parse::<CommitStatus>();
    status.map_err(|error| CommandError::Undecodable {
        reason: error.to_string(),
        outcome: Outcome::NotApplied,
    })
}

#[cfg(test)]
mod tests {
    use skiff_replica::EntryPosition;

    use super::*;

    #[test]
    fn session_command_outcome_is_not_inferred_from_its_entry() {
        let entry = EntryPosition::default();
        let position = Some(entry);
        let lost = Outcome::AppliedResponseLost;
        for error in [
            // The entry is committed, but the session may have expired before it is applied.
            CommandError::Timeout { outcome: lost, position },
            CommandError::Stopped { outcome: lost, position },
            // A retry creates another entry.
            CommandError::LeadershipLost { position: entry, leader: None },
        ] {
            let mut doubt = None;
            let told = merge_outcome(&mut doubt, error);
            assert_eq!((told.outcome(), told.position()), (Outcome::Unknown, None), "{told}");
            // A later attempt that finds no leader does not resolve the first one.
            let told = merge_outcome(&mut doubt, CommandError::NotLeader { leader: None });
            assert_eq!(told.outcome(), Outcome::Unknown, "{told}");
            let expired = CommandError::SessionExpired { outcome: Outcome::NotApplied };
            assert_eq!(merge_outcome(&mut doubt, expired).outcome(), Outcome::Unknown);
        }
    }
}
