//! The progress and the errors of draining or replacing a host.

use std::collections::BTreeMap;

use skiff_replica::ChangeError;
use thiserror::Error;

/// How far one call that [drains](crate::Client::drain_host) or
/// [replaces](crate::Client::replace_host) a host has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct MoveProgress {
    /// The groups that had to move when the call began. A group without a leader counts too,
    /// until a leader shows that the group need not move.
    pub total: usize,
    /// How many of those groups no longer have the old replica as a member.
    pub moved: usize,
    /// The groups that could not move, each with its last error.
    pub failed: BTreeMap<u64, ChangeError>,
    /// The addresses at which no host responded, each with the cause. Such a host may have further
    /// groups that need to move.
    pub unreachable: BTreeMap<String, String>,
    /// For a failed group whose move had begun: the target, and what the leader is waiting for.
    pub waiting: BTreeMap<u64, String>,
    /// The names of the targets that some or all groups have avoided, each with the reason, such as
    /// "has a full or nearly full volume".
    pub avoided: BTreeMap<String, String>,
}

/// Why a host was not completely drained or replaced.
#[derive(Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum MoveError {
    /// None of the given hosts can take replicas. Nothing was changed.
    #[error(
        "no host can take the replicas ({}); fix the cause, or name another host",
        if reasons.is_empty() { "none was given".to_owned() } else { reasons.join("; ") }
    )]
    #[non_exhaustive]
    NoTarget {
        /// The reason for each address.
        reasons: Vec<String>,
    },
    /// Neither a responding host nor a member of a group has this name. Nothing was changed.
    #[error(
        "no responding host and no member of a group is named `{name}`; check the name, the list of \
         hosts and that the host runs, unless it was emptied or replaced already"
    )]
    #[non_exhaustive]
    UnknownHost {
        /// The name.
        name: String,
    },
    /// Some groups could not move, or may have been overlooked.
    #[error("{} of {} groups have moved{}; fix the cause and repeat the request", .0.moved, .0.total, first_causes(.0))]
    Incomplete(MoveProgress),
}

fn first_causes(progress: &MoveProgress) -> String {
    let mut causes = Vec::new();
    if let Some((group, error)) = progress.failed.first_key_value() {
        causes.push(format!("; group {group}: {error}"));
        causes.extend(progress.waiting.get(group).map(|wait| format!(" ({wait})")));
    }
    if let Some((address, reason)) = progress.unreachable.first_key_value() {
        causes.push(format!("; the groups at {address} are unknown: {reason}"));
    }
    causes.concat()
}

skiff_replica::core::debug_as_display!(MoveError);
