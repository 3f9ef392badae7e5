//! The JSON document that the page renders. `assets/report.d.ts` mirrors it.
//!
//! It is private to the page, which ships in the same binary, and is not a stable interface.

use std::collections::VecDeque;

use serde::Serialize;

use super::{
    events::{Event, Sentence},
    history::Sample,
};
use crate::diagnosis::Finding;

#[derive(Serialize)]
pub(super) struct Report<'a> {
    /// The time since the monitor started. Events and samples use the same clock.
    pub(super) now_ms: u64,
    pub(super) unix_ms: u64,
    pub(super) state: Condition,
    /// Why the node is not a member.
    pub(super) reasons: Vec<&'a str>,
    pub(super) cluster: &'a str,
    /// The node that serves the page; `None` in the demo and during startup.
    pub(super) node: Option<&'a str>,
    pub(super) leader: Option<&'a str>,
    pub(super) term: u64,
    pub(super) committed: u64,
    pub(super) voters: usize,
    pub(super) tolerates: Option<usize>,
    pub(super) members: Vec<Member<'a>>,
    pub(super) links: Vec<Link>,
    pub(super) samples: &'a VecDeque<Sample>,
    pub(super) events: &'a VecDeque<Event>,
    /// `None` until a survey has completed.
    pub(super) findings: Option<&'a [Finding]>,
    /// Why no survey can be taken.
    pub(super) survey_error: Option<&'a str>,
    pub(super) demo: Option<&'a Demo>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Condition {
    Starting,
    Unresponsive,
    Joining,
    /// The node was removed or superseded, has diverged or has lost its data.
    Excluded,
    NoLeader,
    Serving,
}

#[derive(Debug, Serialize)]
pub(super) struct Member<'a> {
    pub(super) name: &'a str,
    pub(super) address: &'a str,
    pub(super) role: &'a str,
    pub(super) state: MemberState,
    pub(super) applied: Option<u64>,
    pub(super) lag: Option<u64>,
    pub(super) snapshot_percent: Option<u64>,
    pub(super) data_bytes: Option<u64>,
    pub(super) disk_free_bytes: Option<u64>,
    pub(super) memory_bytes: Option<u64>,
    pub(super) uptime_ms: Option<u64>,
    pub(super) version: Option<&'a str>,
    pub(super) tls: Option<Tls<'a>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum MemberState {
    Leader,
    Follower,
    Candidate,
    Idle,
    Unreachable,
    Unknown,
}

#[derive(Debug, Serialize)]
pub(super) struct Tls<'a> {
    pub(super) mode: &'a str,
    pub(super) not_after: i64,
    pub(super) expiring: bool,
}

/// The connection between two members, which are given by their positions.
#[derive(Debug, Serialize)]
pub(super) struct Link {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) state: LinkState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum LinkState {
    Up,
    Down,
    /// Only one of the two members reports a connection.
    OneSided,
    Unknown,
}

/// What the demo is doing.
#[derive(Debug, Serialize)]
pub(super) struct Demo {
    pub(super) step: Step,
    pub(super) narration: Sentence,
    pub(super) next_kill_ms: Option<u64>,
}

#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Step {
    Running,
    Killed,
    Elected,
    Restarted,
    CaughtUp,
}
