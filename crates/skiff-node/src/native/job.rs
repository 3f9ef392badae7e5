//! What is to be done in JavaScript, as it reads it.

use serde::Serialize;
use serde_json::value::RawValue;
use skiff::{Comparison, MemberStatus};

#[derive(Debug, Serialize)]
#[serde(tag = "do", rename_all = "camelCase", rename_all_fields = "camelCase")]
pub(crate) enum Job {
    /// The node runs.
    Started {
        id: String,
        cluster: String,
        address: Option<String>,
    },
    /// The membership changed.
    Members {
        members: Vec<MemberStatus>,
    },
    /// This node was removed from the cluster.
    Removed,
    /// The term increased.
    Advance {
        term: u64,
    },
    /// A comparison found members with different states.
    Diverged {
        comparison: Comparison,
    },
    /// A problem that does not stop the node.
    Alert {
        code: &'static str,
        message: String,
    },
    /// A condition that JavaScript reports as a warning, not as an error.
    Warn {
        code: &'static str,
        message: String,
    },
    /// The node is shutting down after a fatal error. `Failed` follows once its files are closed.
    Halted,
    /// Something went wrong.
    Failed {
        code: &'static str,
        message: String,
        cause: Option<String>,
    },
    /// The node has ended.
    Ended,
    /// A command, a read or another request was answered, by a value or by an error.
    Settle {
        token: u64,
        result: Option<Box<RawValue>>,
        error: Option<Refusal>,
    },
    /// Apply these, and hand back what they answer.
    Apply {
        commands: Vec<Box<RawValue>>,
        indices: Vec<u64>,
    },
    /// All up to here was applied, where JavaScript has no part in it.
    Applied {
        from: u64,
        to: u64,
    },
    /// Hand back the state of the machine.
    Snapshot,
    /// Return a hash of the state, as a JSON number.
    Digest,
    /// Take this state.
    Restore {
        state: Box<RawValue>,
    },
    /// The node enters this state.
    Enter {
        state: &'static str,
        term: u64,
    },
    ElectionTimeout,
    /// Another leader is followed now, or none.
    Follow {
        leader: Option<String>,
        term: u64,
    },
    /// Something else happened.
    Tell {
        event: &'static str,
        values: Vec<String>,
    },
}

/// Why a request got no result.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Refusal {
    pub(crate) code: String,
    pub(crate) message: String,
    pub(crate) outcome: Option<&'static str>,
    pub(crate) leader: Option<String>,
    pub(crate) leader_address: Option<String>,
}
