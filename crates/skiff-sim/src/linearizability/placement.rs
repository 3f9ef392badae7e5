//! Tracks the placed operations and the constraints on the remaining ones.
//!
//! The counts are updated with each placement and its undoing, so that the pruning rules need not
//! scan the history. The parent module documents those numbered rules.

use super::{
    bits::Bits,
    memo::op_hash,
    model::{Leaves, Model, Needs},
    problem::Problem,
    window::{Interval, Window},
};

/// The placed and the remaining operations.
#[derive(Debug)]
pub(super) struct Placement<'p, 'h, M: Model> {
    problem: &'p Problem<'h, M>,
    pub(super) window: Window,
    pub(super) placed: Bits,
    /// A hash of the completed operations that are placed.
    pub(super) hash: u64,
    /// The number of remaining completed operations.
    pub(super) remaining: usize,
    /// The number of remaining unknown operations with an unspecified postcondition.
    pub(super) wildcards: usize,
    /// For each state, the number of remaining operations that require it.
    consumers: Vec<usize>,
    /// For each state, the number of remaining completed operations that require it.
    completed_consumers: Vec<usize>,
    /// For each state, the number of remaining operations that produce it.
    producers: Vec<usize>,
    /// The remaining operations with an unspecified precondition, except for the wildcards.
    unspecified: Bits,
    /// The required states that cannot be reached again once they are overwritten.
    irreplaceable: Bits,
}

impl<'p, 'h, M: Model> Placement<'p, 'h, M> {
    pub(super) fn new(problem: &'p Problem<'h, M>) -> Self {
        let count = problem.items.len();
        let states = problem.states.len();
        let completed = (0..count).filter_map(|op| {
            let item = &problem.items[op];
            item.returned.map(|(returned, _)| Interval { op, invoked: item.invoked, returned })
        });
        let completed: Vec<_> = completed.collect();
        let mut placement = Self {
            problem,
            window: Window::new(count, completed.iter().copied()),
            placed: Bits::new(count),
            hash: 0,
            remaining: 0,
            wildcards: 0,
            consumers: vec![0; states],
            completed_consumers: vec![0; states],
            producers: vec![0; states],
            unspecified: Bits::new(count),
            irreplaceable: Bits::new(states),
        };
        let unknown = problem.unknown.iter().copied();
        for op in unknown.chain(completed.iter().map(|it| it.op)) {
            placement.add(op);
        }
        placement
    }

    /// Adds an operation to the remaining set.
    fn add(&mut self, op: usize) {
        let is_unknown = self.problem.is_unknown(op);
        let is_wildcard = is_unknown && self.problem.is_wildcard(op);
        self.remaining += usize::from(!is_unknown);
        self.wildcards += usize::from(is_wildcard);
        match self.problem.needs[op] {
            Needs::Nothing => {}
            Needs::Exactly(state) => {
                self.consumers[state] += 1;
                self.completed_consumers[state] += usize::from(!is_unknown);
                self.update_irreplaceable(state);
            }
            Needs::Something => self.unspecified.set(op, !is_wildcard),
        }
        if let Leaves::Exactly(state) = self.problem.leaves[op] {
            self.producers[state] += 1;
            self.update_irreplaceable(state);
        }
    }

    /// Removes an operation from the remaining set.
    fn remove(&mut self, op: usize) {
        let is_unknown = self.problem.is_unknown(op);
        self.remaining -= usize::from(!is_unknown);
        self.wildcards -= usize::from(is_unknown && self.problem.is_wildcard(op));
        match self.problem.needs[op] {
            Needs::Nothing => {}
            Needs::Exactly(state) => {
                self.consumers[state] -= 1;
                self.completed_consumers[state] -= usize::from(!is_unknown);
                self.update_irreplaceable(state);
            }
            Needs::Something => self.unspecified.remove(op),
        }
        if let Leaves::Exactly(state) = self.problem.leaves[op] {
            self.producers[state] -= 1;
            self.update_irreplaceable(state);
        }
    }

    fn update_irreplaceable(&mut self, state: usize) {
        let is_irreplaceable = self.completed_consumers[state] > 0
            && self.producers[state] == 0
            && !self.problem.reachable.contains(state);
        self.irreplaceable.set(state, is_irreplaceable);
    }

    pub(super) fn place(&mut self, op: usize) {
        self.remove(op);
        self.placed.insert(op);
        if !self.problem.is_unknown(op) {
            self.window.remove(op);
            self.hash ^= op_hash(op);
        }
    }

    /// Undoes the last [`place`](Self::place).
    pub(super) fn undo_place(&mut self, op: usize) {
        if !self.problem.is_unknown(op) {
            self.hash ^= op_hash(op);
            self.window.reinsert(op);
        }
        self.placed.remove(op);
        self.add(op);
    }

    /// Rule 5: returns `true` if a response requires an unreachable state other than `state`.
    pub(super) fn is_dead_end(&self, state: &M::State) -> bool {
        self.irreplaceable.iter().any(|needed| self.problem.states[needed] != *state)
    }

    /// Rule 1: returns `true` if no remaining operation could observe `op`.
    pub(super) fn is_unobservable(&self, op: usize) -> bool {
        let state = match self.problem.leaves[op] {
            Leaves::AsItWas => return true,
            Leaves::Exactly(state) => state,
            Leaves::Something => return false,
        };
        // An observer is another operation that requires the state, a chain of wildcards that could
        // turn it into a required state, or an operation with an unspecified precondition that can
        // directly follow `op`. Operations are numbered in invocation order, so only the first of
        // the last kind is tested.
        let deadline = self.problem.successor_deadlines[op];
        let may_follow = |other: usize| self.problem.items[other].invoked <= deadline;
        let own = usize::from(self.problem.needs[op] == Needs::Exactly(state));
        self.consumers[state] == own
            && (self.wildcards == 0 || !self.problem.reaches_required.contains(state))
            && !self.unspecified.iter().find(|other| *other != op).is_some_and(may_follow)
    }

    /// Rule 2, as a quick filter: returns `true` if a remaining operation could observe `op`.
    pub(super) fn may_be_observed(&self, op: usize) -> bool {
        match self.problem.leaves[op] {
            Leaves::AsItWas => false,
            Leaves::Exactly(state) => {
                self.consumers[state] > 0
                    || self.unspecified.iter().next().is_some()
                    || self.wildcards > 0 && self.problem.reaches_required.contains(state)
            }
            Leaves::Something => true,
        }
    }
}
