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
mod node;
mod presets;
mod report;
mod search;
mod state;
mod step;
#[cfg(test)]
mod tests;
mod trace;
mod usage;

pub use self::{
    bounds::{Bounds, Budget},
    report::{End, Report, Violation},
};
use self::{member::Setup, search::Search};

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
