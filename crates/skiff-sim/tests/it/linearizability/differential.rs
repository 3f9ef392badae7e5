//! Compares the checker with the brute-force oracles on thousands of random histories.

use std::fmt::Debug;

use fastrand::Rng;
use skiff_sim::linearizability::{Model, Observed, Register, Verdict, check};

use super::{
    brute_force::{by_all_orders, by_backtracking, is_valid_order},
    generate::{Params, history, perturb, random_response, registers},
    models::{PartialHints, Queue, QueueOp, QueueResponse},
    operations::Operation,
};

/// The numbers of linearizable and non-linearizable histories.
#[derive(Debug, Default)]
struct Count {
    valid: u32,
    invalid: u32,
}

impl Count {
    fn add(&mut self, valid: bool) {
        *if valid { &mut self.valid } else { &mut self.invalid } += 1;
    }

    #[track_caller]
    fn assert_both(&self, at_least: u32) {
        assert!(self.valid >= at_least && self.invalid >= at_least, "{self:?}");
    }
}

fn random_params(rng: &mut Rng, ops: usize) -> Params {
    Params {
        clients: rng.u64(2..=4),
        ops,
        keys: 1,
        values: rng.u64(2..=4),
        unknown: *rng.choice(&[0, 20, 50, 70]).unwrap(),
        reads: *rng.choice(&[30, 50, 70]).unwrap(),
        writes: *rng.choice(&[0, 40, 80, 100]).unwrap(),
    }
}

fn perturbed_history(rng: &mut Rng, ops: usize) -> Vec<Operation> {
    let params = random_params(rng, ops);
    let mut history = registers(rng, params);
    for _ in 0..rng.usize(0..=6) {
        if history.len() > 1 {
            perturb(rng, &mut history, |rng, response| {
                random_response(rng, params.values, response)
            });
        }
    }
    history
}

/// The history as known just after the response `end`, given as its time and operation index.
fn prefix<Op: Clone, Ret: Clone>(
    history: &[Observed<Op, Ret>],
    end: (u64, usize),
) -> Vec<(usize, Observed<Op, Ret>)> {
    let invoked =
        history.iter().cloned().enumerate().filter(|(_, observed)| observed.invoked <= end.0);
    let known = invoked.map(|(index, mut observed)| {
        observed.returned = observed.returned.filter(|(at, _)| (*at, index) <= end);
        (index, observed)
    });
    known.collect()
}

/// A violation must name the first unexplained response, and give a valid order up to it.
fn check_violation<M: Model>(
    model: &M,
    history: &[Observed<M::Op, M::Ret>],
    verdict: &Verdict<M::Key>,
    oracle: impl Fn(&[Observed<M::Op, M::Ret>]) -> bool,
) where
    M::Op: Clone,
    M::Ret: Clone,
{
    let Verdict::Violation(violation) = verdict else { panic!("{verdict}") };
    let (at, _) = history[violation.culprit].returned.as_ref().unwrap();
    let until = prefix(history, (*at, violation.culprit));
    let observed: Vec<_> = until.iter().map(|(_, observed)| observed.clone()).collect();
    assert!(!oracle(&observed), "there is an order with the culprit\n{violation}");

    let mut before = until;
    for (index, observed) in &mut before {
        if *index == violation.culprit {
            observed.returned = None;
        }
    }
    let index_of = |op: &usize| before.iter().position(|(index, _)| index == op).unwrap();
    let order: Vec<usize> = violation.order.iter().map(index_of).collect();
    let answered =
        before.iter().filter(|(_, observed)| observed.returned.is_some()).map(|(index, _)| index);
    for op in answered {
        assert!(violation.order.contains(op), "#{op} is not in the order\n{violation}");
    }
    for (index, _) in &before {
        let placed = violation.order.contains(index);
        let unplaced = violation.unplaced.contains(index);
        assert!(placed != unplaced || *index == violation.culprit, "#{index}\n{violation}");
    }
    let observed: Vec<_> = before.into_iter().map(|(_, observed)| observed).collect();
    assert!(is_valid_order(model, &observed, &order), "the order is invalid\n{violation}");
}

/// Asserts that the checker agrees with the oracle. Returns `true` if the history is linearizable.
fn compare<M: Model>(
    model: &M,
    seed: u64,
    history: &[Observed<M::Op, M::Ret>],
    oracle: impl Fn(&[Observed<M::Op, M::Ret>]) -> bool,
) -> bool
where
    M::Op: Clone,
    M::Ret: Clone,
{
    let expected = oracle(history);
    let verdict = check(model, history);
    assert_eq!(
        (verdict.is_linearizable(), verdict.is_violation()),
        (expected, !expected),
        "seed {seed}: {history:#?}\n{verdict}"
    );
    if !expected {
        check_violation(model, history, &verdict, oracle);
    }
    expected
}

#[test]
fn same_verdict_as_all_orders_on_tiny_histories() {
    let mut count = Count::default();
    for seed in 0..6_000 {
        let rng = &mut Rng::with_seed(seed);
        let ops = rng.usize(2..=6);
        let history = perturbed_history(rng, ops);
        let oracle = |history: &[Operation]| by_all_orders(&Register, history);
        count.add(compare(&Register, seed, &history, oracle));
    }
    count.assert_both(1_500);
}

#[test]
fn same_verdict_as_plain_search_on_small_histories() {
    let mut count = Count::default();
    for seed in 0..6_000 {
        let rng = &mut Rng::with_seed(seed);
        let ops = rng.usize(7..=10);
        let history = perturbed_history(rng, ops);
        let oracle = |history: &[Operation]| by_backtracking(&Register, history);
        count.add(compare(&Register, seed, &history, oracle));
    }
    count.assert_both(1_500);
}

/// The two oracles must agree with each other.
#[test]
fn plain_search_agrees_with_all_orders() {
    let mut count = Count::default();
    for seed in 0..3_000 {
        let rng = &mut Rng::with_seed(seed);
        let ops = rng.usize(2..=6);
        let history = perturbed_history(rng, ops);
        let expected = by_all_orders(&Register, &history);
        assert_eq!(expected, by_backtracking(&Register, &history), "seed {seed}");
        count.add(expected);
    }
    count.assert_both(750);
}

#[test]
fn verdict_is_independent_of_model_hints() {
    let mut count = Count::default();
    for seed in 0..8_000 {
        let rng = &mut Rng::with_seed(seed);
        let ops = rng.usize(2..=9);
        let history = perturbed_history(rng, ops);
        let model =
            PartialHints { needs: seed & 1 != 0, leaves: seed & 2 != 0, leads: seed & 4 != 0 };
        let oracle = |history: &[Operation]| by_backtracking(&model, history);
        count.add(compare(&model, seed, &history, oracle));
    }
    count.assert_both(2_000);
}

#[test]
fn same_verdict_on_queues() {
    let mut count = Count::default();
    for seed in 0..6_000 {
        let rng = &mut Rng::with_seed(seed);
        let history = queue_history(rng);
        let oracle = |history: &[_]| by_backtracking(&Queue, history);
        count.add(compare(&Queue, seed, &history, oracle));
    }
    count.assert_both(1_000);
}

fn queue_history(rng: &mut Rng) -> Vec<Observed<QueueOp, QueueResponse>> {
    let op = |rng: &mut Rng| match rng.u32(0..5) {
        0..3 => QueueOp::Push(rng.u8(0..3)),
        3 => QueueOp::Take,
        _ => QueueOp::Length,
    };
    let ops = (0..rng.usize(2..=9)).map(|_| op(rng)).collect();
    let unknown = *rng.choice(&[0, 20, 50]).unwrap();
    let mut state = Queue.init(&());
    let mut history = history(rng, 3, ops, unknown, |op| {
        let response = match op {
            QueueOp::Push(_) => QueueResponse::Pushed(state.len() < 3),
            // The item 9 is never pushed, and marks a take from an empty queue.
            QueueOp::Take => QueueResponse::Item(state.front().copied().unwrap_or(9)),
            QueueOp::Length => QueueResponse::Length(state.len()),
        };
        state = Queue.step(&state, op, Some(&response)).unwrap_or_else(|| state.clone());
        response
    });
    // A take from an empty queue blocks, so it has no response.
    for observed in &mut history {
        observed.returned =
            observed.returned.take_if(|(_, response)| *response != QueueResponse::Item(9));
    }
    if rng.bool() {
        perturb(rng, &mut history, |rng, response| match response {
            QueueResponse::Pushed(done) => QueueResponse::Pushed(!done),
            QueueResponse::Item(_) => QueueResponse::Item(rng.u8(0..3)),
            QueueResponse::Length(_) => QueueResponse::Length(rng.usize(0..=3)),
        });
    }
    history
}
