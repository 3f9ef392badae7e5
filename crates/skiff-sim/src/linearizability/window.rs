//! The candidates for the next position: the unplaced completed operations that were invoked before
//! any unplaced operation returned.

/// The remaining invocations and responses in time order, as a doubly linked list with
/// constant-time removal and reinsertion.
#[derive(Debug)]
pub(super) struct Window {
    after: Vec<usize>,
    before: Vec<usize>,
    /// The sentinel that marks both ends of the list.
    end: usize,
    times: Vec<u64>,
}

/// A completed operation and the time during which it was in flight.
#[derive(Clone, Copy)]
pub(super) struct Interval {
    /// The operation's index in the problem.
    pub(super) op: usize,
    /// The time of the invocation.
    pub(super) invoked: u64,
    /// The time of the response.
    pub(super) returned: u64,
}

/// Returns the list indexes of an operation's invocation and response.
const fn indexes(op: usize) -> (usize, usize) {
    (2 * op, 2 * op + 1)
}

const fn is_response(index: usize) -> bool {
    index % 2 == 1
}

impl Window {
    /// Builds the list from the completed operations. Each `op` must be below `bound`.
    pub(super) fn new(bound: usize, ops: impl Iterator<Item = Interval>) -> Self {
        let end = 2 * bound;
        let mut times = vec![u64::MAX; end + 1];
        let mut order = Vec::new();
        for Interval { op, invoked, returned } in ops {
            let (invocation, response) = indexes(op);
            times[invocation] = invoked;
            times[response] = returned;
            order.extend([invocation, response]);
        }
        // At equal times, invocations sort first, which makes the operations concurrent.
        order.sort_unstable_by_key(|index| (times[*index], is_response(*index), *index));
        let mut window = Self { after: vec![end; end + 1], before: vec![end; end + 1], end, times };
        let mut last = end;
        for index in order {
            window.after[last] = index;
            window.before[index] = last;
            last = index;
        }
        window.after[last] = end;
        window.before[end] = last;
        window
    }

    /// Returns the candidates in invocation order.
    pub(super) fn candidates(&self) -> impl Iterator<Item = usize> {
        let mut index = self.end;
        std::iter::from_fn(move || {
            index = self.after[index];
            (index != self.end && !is_response(index)).then_some(index / 2)
        })
    }

    /// Returns the time of the earliest remaining response. No later invocation can be next.
    pub(super) fn limit(&self) -> u64 {
        let mut index = self.after[self.end];
        while index != self.end && !is_response(index) {
            index = self.after[index];
        }
        self.times[index]
    }

    /// Removes an operation.
    pub(super) fn remove(&mut self, op: usize) {
        let (invocation, response) = indexes(op);
        for index in [invocation, response] {
            let before = self.before[index];
            let after = self.after[index];
            // The removed element keeps its own links, from which `reinsert` restores it.
            self.after[before] = after;
            self.before[after] = before;
        }
    }

    /// Reinserts the most recently removed operation.
    pub(super) fn reinsert(&mut self, op: usize) {
        let (invocation, response) = indexes(op);
        for index in [response, invocation] {
            let before = self.before[index];
            let after = self.after[index];
            self.after[before] = index;
            self.before[after] = index;
        }
    }
}
