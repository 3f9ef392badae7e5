//! The search for a valid order. The parent module documents the numbered pruning rules.

use super::{
    bits::Bits,
    memo::Memo,
    model::{Model, Needs},
    placement::Placement,
    problem::Problem,
};

/// The limit on consecutive unknown operations in each successive search. Most orders need only
/// short chains, and are found sooner if longer ones are not tried.
const CHAIN_LIMITS: [usize; 4] = [1, 2, 4, usize::MAX];

/// The result of a search.
#[derive(Debug)]
pub(super) enum Outcome {
    /// A valid order of the problem's operations.
    Found(Vec<usize>),
    /// No valid order exists.
    Impossible,
    /// The search reached its state limit.
    TooHard,
}

/// Searches for a valid order, examining at most `states_max` states.
pub(super) fn run<M: Model>(problem: &Problem<'_, M>, states_max: u64) -> Outcome {
    let mut states_left = states_max;
    for chain_max in CHAIN_LIMITS {
        // Each limited search gets an eighth of the budget, and the unlimited one gets the rest.
        let states_max = if chain_max == usize::MAX { states_left } else { states_max / 8 };
        let mut search = Search::new(problem, chain_max);
        match search.run(states_max) {
            // A valid order may need one of the chains that this search skipped.
            Outcome::Impossible if search.hit_chain_limit => {}
            Outcome::TooHard if chain_max < usize::MAX => {}
            outcome => return outcome,
        }
        states_left -= search.states;
    }
    Outcome::TooHard
}

/// An operation that was placed.
#[derive(Debug)]
struct Frame<S> {
    op: usize,
    /// The state before the operation.
    before: S,
    /// The index in `Search::choices` at which this frame's untried successors start.
    choices: usize,
    /// The number of consecutive unknown operations that end at this frame.
    chain: usize,
}

/// An operation that may be placed next.
#[derive(Debug)]
struct Candidate<S> {
    /// The operation's index in the problem.
    op: usize,
    /// The state after the operation.
    after: S,
}

/// How useful an unknown operation is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Usefulness {
    No,
    /// Useful only if more unknown operations follow.
    Later,
    /// Useful to the next operation.
    Now,
}

/// A depth-first search with an explicit stack, which has one frame for each placed operation.
#[derive(Debug)]
struct Search<'p, 'h, M: Model> {
    problem: &'p Problem<'h, M>,
    placement: Placement<'p, 'h, M>,
    memo: Memo<M::State>,
    frames: Vec<Frame<M::State>>,
    /// A stack of untried operations. Each frame's part starts at its `choices`, with the best
    /// last.
    choices: Vec<usize>,
    /// A reusable buffer for the candidates.
    next: Vec<Candidate<M::State>>,
    chain_max: usize,
    /// Whether `chain_max` caused a candidate to be skipped.
    hit_chain_limit: bool,
    /// How many states were examined.
    states: u64,
}

impl<'p, 'h, M: Model> Search<'p, 'h, M> {
    fn new(problem: &'p Problem<'h, M>, chain_max: usize) -> Self {
        let count = problem.items.len();
        let mut completed = Bits::new(count);
        for op in (0..count).filter(|op| !problem.is_unknown(*op)) {
            completed.insert(op);
        }
        Self {
            problem,
            placement: Placement::new(problem),
            memo: Memo::new(completed),
            frames: Vec::new(),
            choices: Vec::new(),
            next: Vec::new(),
            chain_max,
            hit_chain_limit: false,
            states: 0,
        }
    }

    /// Places operations until no completed one remains. The unknown operations that are left over
    /// are omitted from the order.
    fn run(&mut self, states_max: u64) -> Outcome {
        let mut state = self.problem.init.clone();
        if self.placement.is_dead_end(&state) {
            return Outcome::Impossible;
        }
        self.choose(&state);
        while self.placement.remaining > 0 {
            let begin = self.frames.last().map_or(0, |frame| frame.choices);
            if self.choices.len() == begin {
                // Every successor of this frame has failed, so the search backtracks.
                let Some(frame) = self.frames.pop() else { return Outcome::Impossible };
                self.placement.undo_place(frame.op);
                state = frame.before;
                continue;
            }
            let Some(op) = self.choices.pop() else { return Outcome::Impossible };
            let Some(after) = self.problem.step(&state, op) else { continue };
            self.placement.place(op);
            let placed = &self.placement.placed;
            let hash = self.placement.hash;
            if self.placement.is_dead_end(&after) || !self.memo.is_new(placed, hash, &after) {
                self.placement.undo_place(op);
                continue;
            }
            self.states += 1;
            if self.states > states_max {
                return Outcome::TooHard;
            }
            self.push(op, std::mem::replace(&mut state, after));
            self.choose(&state);
        }
        Outcome::Found(self.frames.iter().map(|frame| frame.op).collect())
    }

    fn push(&mut self, op: usize, before: M::State) {
        let chain = if self.problem.is_unknown(op) { self.chain() + 1 } else { 0 };
        self.frames.push(Frame { op, before, choices: self.choices.len(), chain });
    }

    /// The number of consecutive unknown operations at the end of the order.
    fn chain(&self) -> usize {
        self.frames.last().map_or(0, |frame| frame.chain)
    }

    /// Pushes the candidates to try from `state`.
    fn choose(&mut self, state: &M::State) {
        let mut next = std::mem::take(&mut self.next);
        next.clear();
        if let Some(only) = self.find_completed(state, &mut next) {
            self.choices.push(only);
        } else {
            self.find_unknown(state, &mut next);
            match self.find_unobservable(&next) {
                Some(only) => self.choices.push(only),
                None => self.choices.extend(next.iter().rev().map(|it| it.op)),
            }
        }
        self.next = next;
    }

    /// The last operation, with the state before it, if its outcome is unknown.
    fn last_unknown(&self) -> Option<&Frame<M::State>> {
        self.frames.last().filter(|frame| frame.chain > 0)
    }

    /// Rule 2: returns `false` if the last operation is unknown and `op` does not depend on it.
    fn depends_on_unknown(&self, op: usize, after: &M::State) -> bool {
        let Some(last) = self.last_unknown() else { return true };
        self.problem.step(&last.before, op).as_ref() != Some(after)
    }

    /// Adds the completed candidates to `next`. Returns early with one that is unobservable and
    /// changes nothing, since no alternative need be tried (rule 1).
    fn find_completed(
        &self,
        state: &M::State,
        next: &mut Vec<Candidate<M::State>>,
    ) -> Option<usize> {
        for op in self.placement.window.candidates() {
            let Some(after) = self.problem.step(state, op) else { continue };
            if !self.depends_on_unknown(op, &after) {
                continue;
            }
            if after == *state && self.placement.is_unobservable(op) {
                return Some(op);
            }
            next.push(Candidate { op, after });
        }
        None
    }

    /// Rule 1: finds a completed candidate that is unobservable and affects no other candidate.
    fn find_unobservable(&self, next: &[Candidate<M::State>]) -> Option<usize> {
        let mut unobservable = next
            .iter()
            .filter(|it| !self.problem.is_unknown(it.op) && self.placement.is_unobservable(it.op));
        let found = unobservable.find(|it| {
            let mut others = next.iter().filter(|other| other.op != it.op);
            others
                .all(|other| self.problem.step(&it.after, other.op).as_ref() == Some(&other.after))
        });
        found.map(|it| it.op)
    }

    /// Adds the useful unknown candidates to `next` (rules 2, 3 and 4).
    fn find_unknown(&mut self, state: &M::State, next: &mut Vec<Candidate<M::State>>) {
        let limit = self.placement.window.limit();
        let problem = self.problem;
        for op in problem.unknown.iter().copied() {
            if problem.items[op].invoked > limit {
                break;
            }
            let equal_is_unplaced = problem.previous_equal[op]
                .is_some_and(|previous| !self.placement.placed.contains(previous));
            if self.placement.placed.contains(op)
                || equal_is_unplaced
                || !self.placement.may_be_observed(op)
            {
                continue;
            }
            let Some(after) = problem.step(state, op).filter(|after| after != state) else {
                continue;
            };
            let found = self.usefulness(op, state, &after, limit);
            if found == Usefulness::No
                || !self.depends_on_unknown(op, &after)
                || self.is_out_of_order(op, &after)
            {
                continue;
            }
            let chain = self.chain() + 1;
            // At the limit, an operation that helps only through further unknown ones is useless.
            if chain > self.chain_max || chain == self.chain_max && found == Usefulness::Later {
                self.hit_chain_limit = true;
                continue;
            }
            next.push(Candidate { op, after });
        }
    }

    /// Rule 4: returns `true` if `op` commutes with a last, unknown operation invoked after it.
    fn is_out_of_order(&self, op: usize, after: &M::State) -> bool {
        let Some(last) = self.last_unknown().filter(|last| op < last.op) else { return false };
        let swapped = self.problem.step(&last.before, op);
        swapped.and_then(|between| self.problem.step(&between, last.op)).as_ref() == Some(after)
    }

    /// Rule 2: returns how useful `unknown` is, given that it changes `state` to `after`.
    fn usefulness(
        &self,
        unknown: usize,
        state: &M::State,
        after: &M::State,
        limit: u64,
    ) -> Usefulness {
        // The next operation is a completed candidate or another unknown one. Wildcards are left
        // out here, because `has_wildcard` accounts for them.
        let others = self.problem.unknown.iter().copied();
        let others = others.take_while(|op| self.problem.items[*op].invoked <= limit);
        let others = others.filter(|op| {
            *op != unknown && !self.placement.placed.contains(*op) && !self.problem.is_wildcard(*op)
        });
        let has_wildcard =
            self.placement.wildcards > usize::from(self.problem.is_wildcard(unknown));
        let mut best = Usefulness::No;
        for op in self.placement.window.candidates().chain(others) {
            best = best.max(self.usefulness_to(op, state, after, has_wildcard));
            if best == Usefulness::Now {
                break;
            }
        }
        best
    }

    /// Rule 2: returns how useful it is to `op` that the state, directly or some steps before it,
    /// is `after` instead of `state`.
    fn usefulness_to(
        &self,
        op: usize,
        state: &M::State,
        after: &M::State,
        has_wildcard: bool,
    ) -> Usefulness {
        let later =
            |can_be| if has_wildcard && can_be { Usefulness::Later } else { Usefulness::No };
        match self.problem.needs[op] {
            Needs::Nothing => Usefulness::No,
            Needs::Exactly(needed) => {
                let needed = &self.problem.states[needed];
                if needed == after {
                    Usefulness::Now
                } else {
                    later((self.problem.leads)(after, needed))
                }
            }
            Needs::Something => {
                let then = self.problem.step(after, op);
                let is_seen = then.is_some() && then != self.problem.step(state, op);
                if is_seen { Usefulness::Now } else { later(true) }
            }
        }
    }
}
