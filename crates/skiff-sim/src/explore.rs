//! Bounded model checking: explores every order of events in a small cluster.
//!
//! Three nodes run the real core. Each step is one event, such as a message delivery, a timeout, a
//! completed write or a crash. [`explore`] tries every possible step in every state within the
//! [`Bounds`], and checks each state. The search is breadth-first, so the first path to a violation
//! is a shortest one.
//!
//! Any armed timer may fire regardless of the other nodes' clocks, which covers all relative
//! speeds. A node's clock advances only when one of its timers fires.

mod bounds;
mod disk;
mod driver;
mod fingerprint;
mod history;
mod member;
mod memo;
mod message;
mod presets;
mod search;
mod state;
mod step;
#[cfg(test)]
mod tests;
mod trace;
mod usage;
mod workers;

use std::fmt;

use serde::Serialize;

pub use self::bounds::{Bounds, Budget, UNLIMITED};
use self::{member::Setup, search::Search};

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
    /// The search reached [`Bounds::max_states`].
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
    /// The index of the step taken in each state, for [`replay`].
    pub path: Vec<u16>,
    /// A description of each step.
    pub trace: Vec<String>,
}

/// Explores all states within `bounds` on `threads` threads. The result does not depend on the
/// number of threads.
///
/// `keep_going` receives the progress every few thousand states and stops the search by returning
/// `false`.
pub fn explore(
    bounds: &Bounds,
    threads: usize,
    keep_going: &mut dyn FnMut(&Report) -> bool,
) -> Report {
    Search::new(bounds).run(threads, keep_going)
}

/// Replays `path`. Returns a description of each step, and the invariant violated at the end, if
/// any.
#[must_use]
pub fn replay(bounds: &Bounds, path: &[u16]) -> (Vec<String>, Option<String>) {
    trace::describe_path(&Setup::new(*bounds), path)
}
