//! Two simple, slow linearizability checkers that serve as oracles.

use skiff_sim::linearizability::{Model, Observed};

/// Tries every permutation, with every subset of the operations whose outcome is unknown.
pub(crate) fn by_all_orders<M: Model>(model: &M, history: &[Observed<M::Op, M::Ret>]) -> bool {
    let unknown: Vec<usize> =
        (0..history.len()).filter(|op| history[*op].returned.is_none()).collect();
    (0_u32..1 << unknown.len()).any(|choice| {
        let is_in = |op: &usize| {
            unknown.iter().position(|one| one == op).is_none_or(|bit| choice >> bit & 1 == 1)
        };
        let mut order: Vec<usize> = (0..history.len()).filter(is_in).collect();
        loop {
            if is_valid_order(model, history, &order) {
                return true;
            }
            if !next_permutation(&mut order) {
                return false;
            }
        }
    })
}

/// Advances to the next permutation in lexicographic order. Returns `false` after the last.
fn next_permutation(order: &mut [usize]) -> bool {
    let Some(pivot) = (1..order.len()).rev().find(|at| order[at - 1] < order[*at]) else {
        return false;
    };
    let last = (pivot..order.len()).rev().find(|at| order[*at] > order[pivot - 1]).unwrap();
    order.swap(pivot - 1, last);
    order[pivot..].reverse();
    true
}

/// Whether `order` respects real time and yields the observed responses. Supports one key only.
pub(crate) fn is_valid_order<M: Model>(
    model: &M,
    history: &[Observed<M::Op, M::Ret>],
    order: &[usize],
) -> bool {
    let Some(first) = history.first() else { return true };
    let mut state = model.init(&model.key(&first.op));
    let mut latest_invocation = 0;
    for op in order.iter().map(|op| &history[*op]) {
        // This operation returned before one of its predecessors was invoked.
        if op.returned.as_ref().is_some_and(|(at, _)| *at < latest_invocation) {
            return false;
        }
        latest_invocation = latest_invocation.max(op.invoked);
        let ret = op.returned.as_ref().map(|(_, ret)| ret);
        let Some(after) = model.step(&state, &op.op, ret) else { return false };
        state = after;
    }
    true
}

/// Backtracks without memoisation. Handles slightly longer histories than `by_all_orders`.
pub(crate) fn by_backtracking<M: Model>(model: &M, history: &[Observed<M::Op, M::Ret>]) -> bool {
    let Some(first) = history.first() else { return true };
    let state = model.init(&model.key(&first.op));
    extend(model, history, &mut vec![false; history.len()], &state)
}

fn extend<M: Model>(
    model: &M,
    history: &[Observed<M::Op, M::Ret>],
    placed: &mut [bool],
    state: &M::State,
) -> bool {
    let remaining = || {
        history.iter().zip(&*placed).filter(|(_, placed)| !**placed).map(|(observed, _)| observed)
    };
    let ends = remaining().filter_map(|observed| observed.returned.as_ref().map(|(at, _)| *at));
    let Some(end) = ends.min() else { return true };
    (0..history.len()).any(|op| {
        let observed = &history[op];
        if placed[op] || observed.invoked > end {
            return false;
        }
        let ret = observed.returned.as_ref().map(|(_, ret)| ret);
        let Some(after) = model.step(state, &observed.op, ret) else { return false };
        placed[op] = true;
        let found = extend(model, history, placed, &after);
        placed[op] = false;
        found
    })
}
