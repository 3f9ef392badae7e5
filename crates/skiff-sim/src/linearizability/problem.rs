//! The operations on one key, and the precomputed relations between them.

use std::{collections::BTreeMap, fmt};

use super::{
    bits::Bits,
    memo::hash_of,
    model::{Leads, Leaves, Model, Needs, Observed},
};

/// An operation in a [`Problem`].
#[derive(Debug)]
pub(super) struct Item<'h, M: Model> {
    /// The operation's index in the history.
    pub(super) number: usize,
    pub(super) op: &'h M::Op,
    pub(super) invoked: u64,
    pub(super) returned: Option<(u64, &'h M::Ret)>,
}

impl<M: Model> Clone for Item<'_, M> {
    fn clone(&self) -> Self {
        *self
    }
}

impl<M: Model> Copy for Item<'_, M> {}

impl<'h, M: Model> Item<'h, M> {
    pub(super) fn new(number: usize, observed: &'h Observed<M::Op, M::Ret>) -> Self {
        let returned = observed.returned.as_ref().map(|(at, ret)| (*at, ret));
        assert!(
            returned.is_none_or(|(at, _)| at >= observed.invoked),
            "operation {number} returned before it was invoked"
        );
        Self { number, op: &observed.op, invoked: observed.invoked, returned }
    }

    pub(super) fn ret(&self) -> Option<&'h M::Ret> {
        self.returned.map(|(_, ret)| ret)
    }
}

/// The operations on one key, numbered in invocation order.
pub(super) struct Problem<'h, M: Model> {
    pub(super) model: &'h M,
    pub(super) init: M::State,
    pub(super) items: Vec<Item<'h, M>>,
    /// Each operation's precondition, as an index into `states`.
    pub(super) needs: Vec<Needs<usize>>,
    /// Each operation's postcondition, as an index into `states`.
    pub(super) leaves: Vec<Leaves<usize>>,
    /// The states that appear in an exact precondition or postcondition.
    pub(super) states: Vec<M::State>,
    /// The operations with an unknown outcome that could be useful.
    pub(super) unknown: Vec<usize>,
    /// The number of those that are wildcards: their postcondition is unspecified.
    pub(super) wildcards: usize,
    /// Whether the wildcards could turn one state into another.
    pub(super) leads: Leads<'h, M::State>,
    /// The `states` from which wildcards could reach another required state.
    pub(super) reaches_required: Bits,
    /// The `states` that wildcards could reach from another state or the initial state.
    pub(super) reachable: Bits,
    /// For each unknown operation, the equal operation that must be placed before it.
    pub(super) previous_equal: Vec<Option<usize>>,
    /// For each completed operation, the earliest response among those invoked after it returned.
    pub(super) successor_deadlines: Vec<u64>,
}

impl<M: Model> fmt::Debug for Problem<'_, M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Problem").field("init", &self.init).finish_non_exhaustive()
    }
}

impl<'h, M: Model> Problem<'h, M> {
    /// Numbers the operations, interns the states in their hints, and precomputes the relations
    /// that the pruning rules use.
    pub(super) fn new(model: &'h M, key: &M::Key, mut items: Vec<Item<'h, M>>) -> Self {
        items.sort_by_key(|item| (item.invoked, item.number));
        let mut states = States { states: Vec::new(), indexes: BTreeMap::new() };
        let leaves: Vec<_> = items.iter().map(|item| states.leaves(model, item)).collect();
        let needs = items.iter().zip(&leaves).map(|(item, leaves)| match leaves {
            // An unknown operation that changes nothing imposes no constraint.
            Leaves::AsItWas if item.returned.is_none() => Needs::Nothing,
            _ => states.needs(model, item),
        });
        let needs: Vec<_> = needs.collect();
        let mut problem = Self {
            model,
            init: model.init(key),
            unknown: Vec::new(),
            wildcards: 0,
            leads: Box::new(|_, _| false),
            reaches_required: Bits::new(states.states.len()),
            reachable: Bits::new(states.states.len()),
            states: states.states,
            previous_equal: vec![None; items.len()],
            successor_deadlines: successor_deadlines(&items),
            needs,
            leaves,
            items,
        };
        problem.compute_reachability();
        problem.find_useful();
        problem.link_equal_operations();
        problem
    }

    pub(super) fn step(&self, state: &M::State, op: usize) -> Option<M::State> {
        let item = &self.items[op];
        self.model.step(state, item.op, item.ret())
    }

    pub(super) fn is_unknown(&self, op: usize) -> bool {
        self.items[op].returned.is_none()
    }

    /// Returns `true` if the postcondition of `op` is unspecified.
    pub(super) fn is_wildcard(&self, op: usize) -> bool {
        matches!(self.leaves[op], Leaves::Something)
    }

    /// Computes which states the wildcards could reach.
    fn compute_reachability(&mut self) {
        let (unknown, completed): (Vec<_>, Vec<_>) = (0..self.items.len())
            .filter(|op| self.is_wildcard(*op))
            .partition(|op| self.is_unknown(*op));
        self.wildcards = unknown.len();
        if !completed.is_empty() {
            // Some intermediate states are unknown, so assume that every state is reachable.
            self.leads = Box::new(|_, _| true);
            for state in 0..self.states.len() {
                self.reaches_required.insert(state);
                self.reachable.insert(state);
            }
        } else if !unknown.is_empty() {
            let through: Vec<_> = unknown.into_iter().map(|op| self.items[op].op).collect();
            self.leads = self.model.leads(&through);
            self.mark_reachable();
        }
    }

    /// Fills `reachable` and `reaches_required`, by testing each required state against all others.
    fn mark_reachable(&mut self) {
        let mut needed = Bits::new(self.states.len());
        for needs in &self.needs {
            if let Needs::Exactly(state) = needs {
                needed.insert(*state);
            }
        }
        for to in needed.iter() {
            let target = &self.states[to];
            if self.init != *target && (self.leads)(&self.init, target) {
                self.reachable.insert(to);
            }
            for (from, state) in self.states.iter().enumerate() {
                if from != to && (self.leads)(state, target) {
                    self.reaches_required.insert(from);
                    self.reachable.insert(to);
                }
            }
        }
    }

    /// Finds the unknown operations that another operation could depend on (rule 2).
    fn find_useful(&mut self) {
        let mut consumers = vec![0_usize; self.states.len()];
        let mut unspecified = 0_usize;
        for needs in &self.needs {
            match needs {
                Needs::Exactly(state) => consumers[*state] += 1,
                Needs::Something => unspecified += 1,
                Needs::Nothing => {}
            }
        }
        let is_useful = |op: usize| {
            let own = |needs| usize::from(self.needs[op] == needs);
            match self.leaves[op] {
                Leaves::AsItWas => false,
                Leaves::Exactly(state) => {
                    consumers[state] > own(Needs::Exactly(state))
                        || unspecified > own(Needs::Something)
                }
                Leaves::Something => true,
            }
        };
        let unknown = (0..self.items.len()).filter(|op| self.is_unknown(*op) && is_useful(*op));
        self.unknown = unknown.collect();
    }

    /// Links each unknown operation to the last equal one before it (rule 3).
    fn link_equal_operations(&mut self) {
        for (index, op) in self.unknown.iter().enumerate() {
            let mut earlier = self.unknown[..index].iter().rev();
            let equal = |previous: &&usize| self.items[**previous].op == self.items[*op].op;
            self.previous_equal[*op] = earlier.find(equal).copied();
        }
    }
}

/// For each completed operation, returns the earliest response among those invoked after it
/// returned. No operation invoked after that time can directly follow it.
fn successor_deadlines<M: Model>(items: &[Item<'_, M>]) -> Vec<u64> {
    // After the loop, each element is the earliest response from that operation on.
    let mut first_responses: Vec<u64> =
        items.iter().map(|item| item.returned.map_or(u64::MAX, |(at, _)| at)).collect();
    for index in (1..items.len()).rev() {
        first_responses[index - 1] = first_responses[index - 1].min(first_responses[index]);
    }
    let deadline = |item: &Item<'_, M>| {
        let (end, _) = item.returned?;
        let later = items.partition_point(|item| item.invoked <= end);
        first_responses.get(later).copied()
    };
    items.iter().map(|item| deadline(item).unwrap_or(u64::MAX)).collect()
}

/// Interns states, giving each an index.
struct States<S> {
    states: Vec<S>,
    /// The indexes of the states, by hash.
    indexes: BTreeMap<u64, Vec<usize>>,
}

impl<S: Clone + Eq + std::hash::Hash> States<S> {
    fn intern(&mut self, state: S) -> usize {
        let indexes = self.indexes.entry(hash_of(0, &state)).or_default();
        let known = indexes.iter().find(|index| self.states[**index] == state);
        known.copied().unwrap_or_else(|| {
            let index = self.states.len();
            indexes.push(index);
            self.states.push(state);
            index
        })
    }

    fn needs<M: Model<State = S>>(&mut self, model: &M, item: &Item<'_, M>) -> Needs<usize> {
        match model.needs(item.op, item.ret()) {
            Needs::Nothing => Needs::Nothing,
            Needs::Exactly(state) => Needs::Exactly(self.intern(state)),
            Needs::Something => Needs::Something,
        }
    }

    fn leaves<M: Model<State = S>>(&mut self, model: &M, item: &Item<'_, M>) -> Leaves<usize> {
        match model.leaves(item.op, item.ret()) {
            Leaves::AsItWas => Leaves::AsItWas,
            Leaves::Exactly(state) => Leaves::Exactly(self.intern(state)),
            Leaves::Something => Leaves::Something,
        }
    }
}
