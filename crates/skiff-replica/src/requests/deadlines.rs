//! Request deadlines, without a sorted structure on the hot path.
//!
//! Most requests share a timeout, so their deadlines arrive in ascending order and a few queues
//! contain nearly all of them. The rest go into an ordered set.

use std::{
    collections::{BTreeSet, VecDeque},
    ops::Range,
};

use skiff_core::{Instant, Token};

/// The number of ascending queues: one for each timeout in common use.
const QUEUES: usize = 4;
/// The number of finished requests that may stay in a queue.
const IDLE: usize = 1024;

#[derive(Debug, Default)]
pub(super) struct Deadlines {
    /// Each queue is in ascending order of deadline.
    queues: [VecDeque<Group>; QUEUES],
    others: BTreeSet<(Instant, Token)>,
}

/// Consecutive requests with the same deadline.
#[derive(Debug)]
struct Group {
    /// When the requests time out.
    deadline: Instant,
    /// Their tokens. Some of the requests may have finished.
    tokens: Range<u64>,
}

impl Deadlines {
    pub(super) fn add(&mut self, deadline: Instant, token: Token) {
        self.add_all(deadline, token.0..token.0 + 1);
    }

    pub(super) fn add_all(&mut self, deadline: Instant, tokens: Range<u64>) {
        let fits = |queue: &&mut VecDeque<Group>| {
            queue.back().is_none_or(|last| last.deadline <= deadline)
        };
        match self.queues.iter_mut().find(fits) {
            Some(queue) => queue.push_back(Group { deadline, tokens }),
            None => self.others.extend(tokens.map(|token| (deadline, Token(token)))),
        }
    }

    /// Drops the deadlines of finished requests: always at the front, and elsewhere once they far
    /// outnumber the `waiting` requests.
    pub(super) fn trim(&mut self, waiting: usize, waits: impl Fn(Token) -> bool) {
        // Requests mostly finish in order, so the last of a range is the likeliest to wait.
        let any_waits = |Group { tokens, .. }: &mut Group| {
            let last = tokens.clone().rfind(|token| waits(Token(*token)));
            last.map(|last| tokens.end = last + 1).is_some()
        };
        for queue in &mut self.queues {
            while queue.front_mut().is_some_and(|first| !any_waits(first)) {
                queue.pop_front();
            }
            if queue.len() > IDLE + 4 * waiting {
                queue.retain_mut(any_waits);
            }
        }
        while self.others.first().is_some_and(|(_, token)| !waits(*token)) {
            self.others.pop_first();
        }
        if self.others.len() > IDLE + 4 * waiting {
            self.others.retain(|(_, token)| waits(*token));
        }
    }

    pub(super) fn next(&self) -> Option<Instant> {
        let fronts = self.queues.iter().filter_map(|queue| Some(queue.front()?.deadline));
        fronts.chain(self.others.first().map(|first| first.0)).min()
    }

    /// Removes and returns a request whose deadline has passed.
    pub(super) fn take_due(&mut self, now: Instant) -> Option<Token> {
        for queue in &mut self.queues {
            if let Some(Group { tokens, .. }) =
                queue.front_mut().filter(|first| first.deadline <= now)
            {
                let token = tokens.next().map(Token);
                if tokens.is_empty() {
                    queue.pop_front();
                }
                return token;
            }
        }
        self.others.first().filter(|first| first.0 <= now)?;
        self.others.pop_first().map(|(_, token)| token)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn deadlines_come_due_in_whatever_order_they_were_added() {
        let mut deadlines = Deadlines::default();
        let times = [50, 40, 30, 20, 10, 5, 60, 45, 1, 7];
        for (token, time) in times.into_iter().enumerate() {
            deadlines.add(Instant(time), Token(token as u64));
        }
        assert_eq!(deadlines.next(), Some(Instant(1)));
        let mut due = Vec::new();
        while let Some(token) = deadlines.take_due(Instant(30)) {
            due.push(token.0);
        }
        due.sort_unstable();
        assert_eq!(due, [2, 3, 4, 5, 8, 9]);
        assert_eq!(deadlines.next(), Some(Instant(40)));
    }

    #[test]
    fn deadlines_of_closed_requests_are_trimmed_behind_a_pending_one() {
        let mut deadlines = Deadlines::default();
        let waits = |token: Token| token.0 == 0 || token.0 == 100_000;
        for number in 0..100_000 {
            deadlines.add(Instant(1000 + number), Token(number));
            deadlines.add(Instant(1_000_000 - number), Token(100_000 + number));
            deadlines.trim(2, waits);
        }
        let kept = deadlines.queues.iter().map(VecDeque::len).sum::<usize>();
        assert!(kept + deadlines.others.len() < 4 * (IDLE + 10), "{kept} are kept");
        assert_eq!(deadlines.next(), Some(Instant(1000)));
        assert_eq!(deadlines.take_due(Instant(1000)), Some(Token(0)));
        deadlines.trim(1, waits);
        assert_eq!(deadlines.next(), Some(Instant(1_000_000)));
    }
}
