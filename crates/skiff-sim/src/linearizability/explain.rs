//! Explains a violation: finds the first invalid response, and a valid order up to it.

use std::fmt::Write;

use super::{
    bits::Bits,
    model::Model,
    problem::{Item, Problem},
    search::{self, Outcome},
    verdict::Violation,
};

/// The maximum number of operations printed, for the order and for the unplaced ones each.
const LINES_MAX: usize = 12;

/// Explains why the operations on `key` have no valid order. A violation persists in every longer
/// prefix of the history, so bisection finds the first response that causes it.
pub(super) fn violation<M: Model>(
    model: &M,
    key: M::Key,
    items: Vec<Item<'_, M>>,
    states_max: u64,
) -> Violation<M::Key> {
    let prefixes = Prefixes::new(items);
    // The prefix at `good` is linearizable or inconclusive; the prefix at `bad` is a violation.
    let mut good = 0;
    let mut bad = prefixes.responses.len();
    // The longest prefix for which an order was found. It lags `good` after an inconclusive search.
    let mut ordered = 0;
    let mut order = Vec::new();
    while good + 1 < bad {
        let middle = good.midpoint(bad);
        let problem = Problem::new(model, &key, prefixes.prefix(middle));
        match search::run(&problem, states_max) {
            Outcome::Found(found) => {
                good = middle;
                ordered = middle;
                order = found.into_iter().map(|op| problem.items[op].number).collect();
            }
            Outcome::Impossible => bad = middle,
            Outcome::TooHard => good = middle,
        }
    }
    let invoked = prefixes.prefix(bad);
    let culprit = prefixes.responses[bad - 1].number;
    let counterexample =
        Counterexample { model, invoked, prefix: prefixes.prefix(ordered), order, culprit };
    counterexample.violation(key)
}

/// A history that can be truncated at any response.
struct Prefixes<'h, M: Model> {
    items: Vec<Item<'h, M>>,
    /// In ascending order.
    responses: Vec<Response>,
}

/// The response to an operation. Responses are ordered by time, then by operation.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Response {
    /// The time of the response.
    at: u64,
    /// The operation's index in the history.
    number: usize,
}

impl<'h, M: Model> Prefixes<'h, M> {
    fn new(items: Vec<Item<'h, M>>) -> Self {
        let response =
            |item: &Item<'h, M>| item.returned.map(|(at, _)| Response { at, number: item.number });
        let mut responses: Vec<_> = items.iter().filter_map(response).collect();
        responses.sort_unstable();
        Self { items, responses }
    }

    /// Returns the history as it was known right after `count` responses.
    fn prefix(&self, count: usize) -> Vec<Item<'h, M>> {
        let Some(end) = count.checked_sub(1).map(|last| self.responses[last]) else {
            return Vec::new();
        };
        let invoked = self.items.iter().copied().filter(|item| item.invoked <= end.at);
        let known = invoked.map(|mut item| {
            item.returned =
                item.returned.filter(|&(at, _)| Response { at, number: item.number } <= end);
            item
        });
        known.collect()
    }
}

/// The history just before and just after the invalid response.
struct Counterexample<'m, 'h, M: Model> {
    model: &'m M,
    /// The history truncated just after the culprit's response.
    invoked: Vec<Item<'h, M>>,
    /// The truncated history for which `order` was found.
    prefix: Vec<Item<'h, M>>,
    /// A valid order, as indexes into the history.
    order: Vec<usize>,
    culprit: usize,
}

impl<M: Model> Counterexample<'_, '_, M> {
    fn violation(self, key: M::Key) -> Violation<M::Key> {
        let unplaced = self.unplaced();
        let text = self.text(&key, &unplaced);
        Violation { key, culprit: self.culprit, order: self.order, unplaced, story: text }
    }

    fn unplaced(&self) -> Vec<usize> {
        let bound = self.invoked.iter().map(|item| item.number + 1).max().unwrap_or_default();
        let mut placed = Bits::new(bound);
        for number in &self.order {
            placed.insert(*number);
        }
        placed.insert(self.culprit);
        let rest =
            self.invoked.iter().map(|item| item.number).filter(|number| !placed.contains(*number));
        std::iter::once(self.culprit).chain(rest).collect()
    }

    /// Formats the invalid response, the end of the valid order, the state that it leads to, and
    /// the operations that are not in it.
    fn text(&self, key: &M::Key, unplaced: &[usize]) -> String {
        let mut text = format!("key {key:?}: no valid order explains this response:\n");
        self.write_operation(&mut text, &self.invoked, self.culprit);
        let skipped = self.order.len().saturating_sub(LINES_MAX);
        let _ = match self.order.len() {
            0 => writeln!(text, "No operation has to precede it."),
            1 => writeln!(text, "One operation can precede it:"),
            count => {
                writeln!(text, "A valid order of the {count} preceding operations:")
            }
        };
        if skipped > 0 {
            let _ = writeln!(text, "  ({skipped} more)");
        }
        let mut state = self.model.init(key);
        // The whole order is replayed for its final state, but only its end is printed.
        for (index, number) in self.order.iter().enumerate() {
            let item = self.prefix.iter().find(|item| item.number == *number);
            let after = item.and_then(|item| self.model.step(&state, item.op, item.ret()));
            state = after.unwrap_or(state);
            if index >= skipped {
                self.write_operation(&mut text, &self.prefix, *number);
            }
        }
        let _ = writeln!(text, "The resulting state is {state:?}.");
        let others = &unplaced[1..];
        if !others.is_empty() {
            text.push_str("Other operations invoked by then:\n");
            for number in others.iter().take(LINES_MAX) {
                self.write_operation(&mut text, &self.invoked, *number);
            }
            if others.len() > LINES_MAX {
                let _ = writeln!(text, "  ({} more)", others.len() - LINES_MAX);
            }
        }
        text
    }

    fn write_operation(&self, text: &mut String, items: &[Item<'_, M>], number: usize) {
        let Some(item) = items.iter().find(|item| item.number == number) else { return };
        let _ = match item.returned {
            Some((at, ret)) => {
                writeln!(text, "  #{number} {:?} -> {ret:?} ({}..{at})", item.op, item.invoked)
            }
            None => {
                writeln!(text, "  #{number} {:?} ({}.., no response yet)", item.op, item.invoked)
            }
        };
    }
}
