//! Encodes the commands that originate on this node.

use bytes::Bytes;

use super::{Encoded, StateMachine};
use crate::{
    error::{Outcome, Refused},
    types::catch,
};

/// Encodes a command, unless it requires more than the state machine's own version. The replica
/// checks only for older members, which saves it decoding each command.
pub fn encode_command<M: StateMachine>(command: M::Command) -> Result<Bytes, Refused> {
    // The replica treats a panic in the same way.
    let required = catch(|| Ok(M::required_version(&command))).unwrap_or(M::VERSION);
    if required > M::VERSION {
        let reason = format!(
            "the command requires state machine version {required}, but this node's `VERSION` is \
             {}: raise `VERSION`, or correct `required_version`",
            M::VERSION
        );
        return Err(Refused::UpgradeRequired { reason });
    }
    command.into_encoded().map_err(|error| Refused::Undecodable {
        reason: error.reason,
        outcome: Outcome::NotApplied,
    })
}
