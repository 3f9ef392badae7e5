//! Breadth-first search, so the first path to any state is a shortest one.

use std::{collections::HashSet, panic::resume_unwind, thread};

use super::{
    bounds::Bounds,
    member::{Invariant, Setup},
    memo::{BuildIdentityHasher, Memo},
    report::{End, Report, Violation},
    state::State,
    trace,
};

/// The number of states expanded before the results are merged.
const BATCH: usize = 1 << 14;

/// The predecessor and the step through which a state was first reached.
#[derive(Clone, Copy, Debug)]
struct Origin {
    from: u32,
    step: u16,
}

/// A state to expand.
struct Pending {
    /// The state's index in discovery order.
    number: u32,
    /// The state itself.
    state: State,
}

/// A successor state.
struct Child {
    fingerprint: u64,
    origin: Origin,
    state: State,
}

/// A step that violates an invariant.
struct ViolatingStep {
    /// The step, and the state from which it was taken.
    origin: Origin,
    /// The invariant that the step violates.
    invariant: Invariant,
}

/// The result of expanding a chunk of states.
#[derive(Default)]
struct Expanded {
    children: Vec<Child>,
    transitions: u64,
    violated: Option<ViolatingStep>,
}

#[derive(Debug)]
pub(super) struct Search {
    setup: Setup,
    seen: HashSet<u64, BuildIdentityHasher>,
    /// For each state in discovery order. Expanded states are dropped, so a path is rebuilt from
    /// these.
    origins: Vec<Origin>,
    report: Report,
}

impl Search {
    pub(super) fn new(bounds: &Bounds) -> Self {
        Self {
            setup: Setup::new(*bounds),
            seen: HashSet::default(),
            origins: Vec::new(),
            report: Report {
                distinct: 0,
                transitions: 0,
                by_depth: Vec::new(),
                end: End::UnderWay,
                violation: None,
            },
        }
    }

    /// Expands one level after another, until no new state remains or the search must end.
    pub(super) fn run(
        mut self,
        threads: usize,
        keep_going: &mut dyn FnMut(&Report) -> bool,
    ) -> Report {
        let mut memos: Vec<Memo> = (0..threads.max(1)).map(|_| Memo::default()).collect();
        let mut level = match State::initial(&self.setup) {
            Ok(first) => {
                let origin = Origin { from: 0, step: 0 };
                self.insert_new(vec![Child {
                    fingerprint: first.fingerprint(),
                    origin,
                    state: first,
                }])
            }
            Err(violated) => {
                let end = self.record_violation(&[], violated);
                return self.finish(end);
            }
        };
        while !level.is_empty() {
            self.report.by_depth.push(level.len() as u64);
            match self.expand_level(level, &mut memos, keep_going) {
                Ok(next) => level = next,
                Err(end) => return self.finish(end),
            }
        }
        self.finish(End::Exhausted)
    }

    /// Expands a whole level. Returns the next level, or the reason that the search ends.
    fn expand_level(
        &mut self,
        level: Vec<Pending>,
        memos: &mut [Memo],
        keep_going: &mut dyn FnMut(&Report) -> bool,
    ) -> Result<Vec<Pending>, End> {
        let mut next = Vec::new();
        let mut level = level.into_iter();
        loop {
            let batch: Vec<Pending> = level.by_ref().take(BATCH).collect();
            if batch.is_empty() {
                return Ok(next);
            }
            let mut all = self.expand(memos, batch);
            // Check before counting, so that the report does not depend on the chunk boundaries.
            if let Some(step) = all.iter_mut().find_map(|one| one.violated.take()) {
                let path = self.path(step.origin);
                return Err(self.record_violation(&path, step.invariant));
            }
            for expanded in all {
                self.report.transitions += expanded.transitions;
                next.append(&mut self.insert_new(expanded.children));
            }
            if self.origins.len() >= self.setup.bounds.max_states {
                return Err(End::TooMany);
            }
            if !keep_going(&self.report) {
                return Err(End::Told);
            }
        }
    }

    /// Expands one chunk per thread. The results are in chunk order, so the number of threads
    /// affects only the running time.
    fn expand(&self, memos: &mut [Memo], batch: Vec<Pending>) -> Vec<Expanded> {
        let size = batch.len().div_ceil(memos.len());
        let mut batch = batch.into_iter();
        thread::scope(|scope| {
            let spawn = |memo| {
                let chunk: Vec<Pending> = batch.by_ref().take(size).collect();
                scope.spawn(move || self.expand_chunk(memo, &chunk))
            };
            let workers: Vec<_> = memos.iter_mut().map(spawn).collect();
            let results = workers.into_iter().map(|worker| worker.join());
            results.map(|result| result.unwrap_or_else(|panic| resume_unwind(panic))).collect()
        })
    }

    /// Takes every step from each state of `chunk`. Threads only read `seen`, so `insert_new`
    /// removes the duplicates between chunks.
    fn expand_chunk(&self, memo: &mut Memo, chunk: &[Pending]) -> Expanded {
        let mut expanded = Expanded::default();
        let mut fresh: HashSet<u64, BuildIdentityHasher> = HashSet::default();
        for Pending { number: from, state } in chunk {
            for (step, number) in state.steps(&self.setup.bounds).into_iter().zip(0..) {
                let origin = Origin { from: *from, step: number };
                match state.transition(step, &self.setup, memo) {
                    Ok(None) => {}
                    Ok(Some(state)) => {
                        expanded.transitions += 1;
                        let fingerprint = state.fingerprint();
                        if !self.seen.contains(&fingerprint) && fresh.insert(fingerprint) {
                            expanded.children.push(Child { fingerprint, origin, state });
                        }
                    }
                    Err(invariant) => {
                        expanded.violated = Some(ViolatingStep { origin, invariant });
                        return expanded;
                    }
                }
            }
        }
        expanded
    }

    /// Assigns indexes to the states not seen before, and returns them.
    fn insert_new(&mut self, children: Vec<Child>) -> Vec<Pending> {
        let mut pending = Vec::with_capacity(children.len());
        for Child { fingerprint, origin, state } in children {
            if self.seen.insert(fingerprint) {
                let number = u32::try_from(self.origins.len()).unwrap_or(u32::MAX);
                self.origins.push(origin);
                pending.push(Pending { number, state });
            }
        }
        self.report.distinct = self.origins.len() as u64;
        pending
    }

    /// Returns the steps from the initial state up to and including `last`.
    fn path(&self, last: Origin) -> Vec<u16> {
        let mut path = vec![last.step];
        let mut at = last.from;
        while at != 0 {
            let Origin { from, step } = self.origins[at as usize];
            path.push(step);
            at = from;
        }
        path.reverse();
        path
    }

    /// Records the violation at the end of `path`. The replay uses no cached outcome, so it exposes
    /// a false violation that stems from a fingerprint collision.
    fn record_violation(&mut self, path: &[u16], violated: Invariant) -> End {
        let (trace, replayed) = trace::describe_path(&self.setup, path);
        let rule = if replayed.as_ref() == Some(&violated) {
            violated
        } else {
            format!(
                "internal search error: found \"{violated}\", but replaying the path gives {replayed:?}"
            )
        };
        self.report.violation = Some(Violation { rule, path: path.to_vec(), trace });
        End::Violation
    }

    fn finish(mut self, end: End) -> Report {
        self.report.end = end;
        self.report
    }
}
