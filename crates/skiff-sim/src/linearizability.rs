//! Checks whether a client history is *linearizable*: whether a single object that executes one
//! operation at a time could have produced it.
//!
//! Pass [`check`] a [`Model`] of the object and the [`Observed`] operations. [`Register`] is a
//! ready-made model of registers.
//!
//! # Definition
//!
//! A history is linearizable if its operations can be put in one order such that:
//!
//! - every completed operation appears, with the response that the model gives at that position;
//! - every operation with an unknown outcome appears at most once;
//! - an operation that returned before another was invoked precedes it.
//!
//! Events with equal timestamps are concurrent: a response at time 7 and an invocation at time 7
//! may be ordered either way. Omit operations that are known to have had no effect. Keys are
//! independent, and a history is linearizable exactly if each key's subhistory is, so each key is
//! checked separately.
//!
//! # Algorithm
//!
//! The search follows Wing and Gong (1993). An operation is a *candidate* if no unplaced operation
//! returned before it was invoked. The search places a candidate whose response matches the state,
//! continues from there, and backtracks at a dead end. Following Lowe (2017), it memoises each pair
//! of placed operations and state, since equal pairs have equal continuations. The problem is
//! NP-complete (Gibbons and Korach, 1997), so the search counts the pairs and returns
//! [`Verdict::TooHard`] at a limit. That verdict is not a pass.
//!
//! Pruning makes the search fast in practice. Call an operation *unknown* if its outcome is, and
//! call a valid order *minimal* if no valid order uses fewer unknown operations, or the same number
//! of earlier ones. If a valid order exists, so does a minimal one, so pruning need only preserve
//! minimal orders:
//!
//! 1. **Place unobservable operations immediately.** If no unplaced operation can observe whether a
//!    completed operation precedes it, and every candidate behaves the same with and without it, no
//!    alternative is tried: moving it to the front of a valid order keeps the order valid. This
//!    covers every read and many writes.
//! 2. **Use an unknown operation only if the next operation depends on it.** Otherwise it could be
//!    omitted, and the order is not minimal. An unknown write is therefore tried only if a
//!    candidate observes its value, and never if no operation observed it, even indirectly through
//!    a response that would otherwise be invalid. An unknown operation that changes nothing is
//!    never used.
//! 3. **Use equal unknown operations in invocation order.** They are interchangeable.
//! 4. **Place adjacent unknown operations in invocation order** if both orders give the same state.
//! 5. **Backtrack when a required state is unreachable.** A response can never match if the state
//!    that it requires is not the current state, is not produced by a remaining operation, and
//!    cannot be derived from another state. This ends the search early when a value was overwritten
//!    before it was read.
//! 6. **Skip dominated pairs.** A pair is skipped if an examined pair differs only in having used
//!    fewer unknown operations, since that pair has more options left.
//!
//! Rules 1, 2 and 5 rely on the hints [`Model::needs`], [`Model::leaves`] and [`Model::leads`].
//! With the default hints they prune little, and the verdicts are the same.
//!
//! The rules are compatible with memoisation. Suppose that a minimal order passes through a pair
//! that the search skips, or does not continue in the same way, because it reached that pair by
//! another path. That path followed by the rest of the minimal order is also valid and uses the
//! same unknown operations. If rule 2 pruned it, one of them could be omitted; if rule 6 did, fewer
//! are used. Either way the order was not minimal. Rule 4 removes some paths to a pair but never
//! all: among the unknown operations that could come last on such a path, the one invoked last is
//! never out of order.
//!
//! Most histories need no long chains of unknown operations, so the search first tries orders
//! without them, using part of the state budget. A violation is reported only by a search that
//! skipped no chain because of its length.
//!
//! If no valid order exists, the checker truncates the history at each response to find the first
//! that cannot be explained. In a truncated history, operations that returned later are unknown and
//! operations invoked later are absent. The resulting [`Violation`] includes a valid order up to
//! that response.
//!
//! # References
//!
//! - J. Wing, C. Gong: *Testing and verifying concurrent objects*. Journal of Parallel and
//!   Distributed Computing 17, 1993.
//! - G. Lowe: *Testing for linearizability*. Concurrency and Computation: Practice and Experience
//!   29(4), 2017.
//! - P. Gibbons, E. Korach: *Testing shared memories*. SIAM Journal on Computing 26(4), 1997.

mod bits;
mod explain;
mod memo;
mod model;
mod placement;
mod problem;
mod register;
mod search;
mod verdict;
mod window;
mod witness;

use std::collections::BTreeMap;

pub use model::{Leads, Leaves, Model, Needs, Observed};
pub use register::{Register, RegisterOp, RegisterOutput};
pub use verdict::{Verdict, Violation};
pub use witness::is_witness;

use problem::{Item, Problem};
use search::Outcome;

/// The number of pairs of placed operations and state that [`check`] examines per key before it
/// gives up.
pub const STATES_MAX: u64 = 250_000;

/// Checks a history, whose operations may be given in any order.
///
/// # Panics
///
/// Panics if an operation returned before it was invoked.
pub fn check<M: Model>(model: &M, history: &[Observed<M::Op, M::Ret>]) -> Verdict<M::Key> {
    check_within(model, history, STATES_MAX)
}

/// Like [`check`], but gives up on a key after `states_max` states.
///
/// A violation on one key is reported even if another key exceeds the limit.
///
/// # Panics
///
/// Panics if an operation returned before it was invoked.
pub fn check_within<M: Model>(
    model: &M,
    history: &[Observed<M::Op, M::Ret>],
    states_max: u64,
) -> Verdict<M::Key> {
    let mut too_hard = None;
    for (key, items) in by_key(model, history) {
        let problem = Problem::new(model, &key, items.clone());
        match search::run(&problem, states_max) {
            Outcome::Found(_) => {}
            Outcome::Impossible => {
                return Verdict::Violation(explain::violation(model, key, items, states_max));
            }
            Outcome::TooHard => {
                too_hard.get_or_insert(Verdict::TooHard { key, states: states_max });
            }
        }
    }
    too_hard.unwrap_or(Verdict::Linearizable)
}

/// The operations of each key.
fn by_key<'h, M: Model>(
    model: &M,
    history: &'h [Observed<M::Op, M::Ret>],
) -> BTreeMap<M::Key, Vec<Item<'h, M>>> {
    let mut keys = BTreeMap::<_, Vec<_>>::new();
    for (number, observed) in history.iter().enumerate() {
        let item = Item::new(number, observed);
        keys.entry(model.key(&observed.op)).or_default().push(item);
    }
    keys
}
