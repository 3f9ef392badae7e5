//! Jobs for JavaScript, and their JSON form.

use serde::Serialize;
use serde_json::{Value, value::RawValue};
use skiff::{Comparison, Condition, MemberStatus};

use super::refusal::Refusal;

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
        /// Whether this node has no vote.
        is_learner: bool,
    },
    /// This node was removed from the cluster.
    Removed,
    /// This recovered or restored instance has replaced the node's own.
    Superseded {
        instance: String,
    },
    /// The replay ends at this index; `None` once it has ended.
    Replay {
        end: Option<u64>,
    },
    /// The status has a condition with a new code.
    Condition {
        condition: Condition,
    },
    /// A line of the library's log, after `dropped` lines that did not fit into the queue.
    Log {
        line: Box<RawValue>,
        dropped: u64,
    },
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
    /// The shutdown is overdue, and still waits for the disk.
    SlowStop,
    /// The node has ended.
    Ended,
    /// A command, a read or another request was answered, by a value or by an error.
    Settle {
        token: u64,
        result: Option<Box<RawValue>>,
        error: Option<Refusal>,
    },
    /// Apply these commands, or the first of them if they are slow, and return their responses and
    /// items.
    Apply {
        commands: Vec<Box<RawValue>>,
        indices: Vec<u64>,
        terms: Vec<u64>,
        /// The log times in milliseconds.
        times: Vec<u64>,
        /// The versions that the senders have required.
        versions: Vec<u32>,
    },
    /// All up to here was applied, where JavaScript has no part in it.
    Applied {
        from: u64,
        to: u64,
    },
    /// Hand back the state of the machine.
    Snapshot,
    /// Return the state for a comparison, or `null` and later the state under this ticket.
    Digest {
        ticket: u32,
        /// The milliseconds for which commands may wait for a promise, if they are limited.
        #[serde(rename = "maxPause")]
        max_pause: Option<u128>,
    },
    /// Take this state, which includes the entries up to `index`.
    Restore {
        state: Box<RawValue>,
        /// The version of the program that wrote the state.
        version: u32,
        index: u64,
    },
    /// Return the index that the program has stored, and the package's own state.
    Checkpoint,
    /// Take the package's own state. The program's state includes the entries up to `index`.
    Resume {
        locks: Box<RawValue>,
        index: u64,
    },
    /// Apply this lock command, which precedes the program's stored index.
    ReplayLock {
        command: Box<RawValue>,
        index: u64,
        time: u64,
    },
    /// Start a snapshot in parts, and describe it.
    OpenParts {
        ticket: u32,
    },
    /// Answer under `ticket` with the lines of the next parts, or with no text after the last.
    NextParts {
        ticket: u32,
    },
    /// No further parts of this snapshot are needed.
    CloseParts {
        ticket: u32,
    },
    /// Start to restore a snapshot in parts.
    BeginRestore {
        head: Box<RawValue>,
        /// The version of the program that wrote the parts.
        version: u32,
        index: u64,
    },
    /// Take these parts, and answer when they are consumed.
    RestoreParts {
        parts: Vec<Box<RawValue>>,
    },
    /// No part follows. The state includes the entries up to `index`.
    EndRestore {
        index: u64,
    },
    /// Answer a client's query, or return `null` and answer it later under `ticket`.
    Query {
        query: Box<RawValue>,
        ticket: u32,
    },
    /// Answer under `ticket` with the version that each command of a client requires, or with the
    /// reason to refuse that command.
    Screen {
        commands: Vec<Box<RawValue>>,
        ticket: u32,
    },
    /// Return the state machine's timer as `[time, command]`, or `null`.
    Timer,
    /// The node leads with this fencing token and its state machine is current, or that has ended.
    Lead {
        token: Option<u64>,
    },
    /// Abort the runs of the leader tasks, and return the ticket once they have settled.
    EndRuns {
        ticket: u64,
    },
    /// The conditions that the node waits for changed.
    Waiting {
        reasons: Vec<String>,
        /// Whether a healthy start passes through all of them.
        routine: bool,
    },
    /// Emit an event with one argument.
    Notify {
        event: &'static str,
        details: Value,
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
