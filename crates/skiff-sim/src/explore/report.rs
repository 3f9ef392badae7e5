//! The result of a search.

use std::fmt;

use serde::Serialize;

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Report {
    /// The number of distinct states, ignoring node names and irrelevant details.
    pub distinct: u64,
    /// The number of transitions, including those from a state to itself.
    pub transitions: u64,
    /// The number of states at each minimum distance from the initial state.
    pub by_depth: Vec<u64>,
    /// Why the search ended, or that it is still running.
    pub end: End,
    /// The violation, if one was found.
    pub violation: Option<Violation>,
}

/// Why a search ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum End {
    /// The search is still running.
    #[doc(alias = "running")]
    UnderWay,
    /// Every state within the bounds was explored.
    Exhausted,
    /// An invariant was violated.
    Violation,
    /// The search reached [`Bounds::max_states`](super::Bounds::max_states).
    TooMany,
    /// The caller stopped the search.
    #[doc(alias = "stopped")]
    Told,
}

impl fmt::Display for End {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::UnderWay => "running",
            Self::Exhausted => "exhausted",
            Self::Violation => "invariant violated",
            Self::TooMany => "state limit reached",
            Self::Told => "stopped",
        })
    }
}

/// A violated invariant and a shortest path to it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Violation {
    /// The invariant that should have held.
    pub rule: String,
    /// The index of the step taken in each state, for [`replay`](super::replay).
    pub path: Vec<u16>,
    /// A description of each step.
    pub trace: Vec<String>,
}
