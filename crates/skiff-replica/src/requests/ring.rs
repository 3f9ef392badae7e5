//! Stores requests by token. Tokens are consecutive, so a queue replaces a map.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    ops::Range,
};

use skiff_core::{Instant, Token};

use super::stage::Stage;

#[derive(Debug, Default)]
pub(super) struct Ring {
    /// The token of the first slot.
    first: u64,
    pub(super) slots: VecDeque<Slot>,
    /// Slow requests, moved out of the queue so that finished ones do not pile up behind them.
    stragglers: BTreeMap<u64, Slot>,
    /// The number of open requests, in `slots` and `stragglers` together.
    pub(super) waiting: usize,
}

/// The number of finished requests that may stay in the queue.
pub(super) const IDLE: usize = 1024;

#[derive(Debug)]
pub(super) struct Slot {
    pub(super) deadline: Instant,
    pub(super) stage: Stage,
    pub(super) is_ordered: bool,
}

impl Slot {
    const fn is_waiting(&self) -> bool {
        !matches!(self.stage, Stage::Done)
    }
}

impl Ring {
    /// Adds the requests with the tokens from `token` on.
    pub(super) fn open(&mut self, token: Token, slots: impl ExactSizeIterator<Item = Slot>) {
        if self.slots.is_empty() {
            self.first = token.0;
        }
        let at = self.place(token);
        debug_assert_eq!(at, Some(self.slots.len()), "token {token} is not consecutive");
        if at == Some(self.slots.len()) {
            self.waiting += slots.len();
            self.slots.extend(slots);
        }
    }

    /// The token's offset in `slots`. `None` if it precedes them, so that it can only be a
    /// straggler.
    fn place(&self, token: Token) -> Option<usize> {
        usize::try_from(token.0.checked_sub(self.first)?).ok()
    }

    pub(super) fn get(&self, token: Token) -> Option<&Slot> {
        match self.place(token) {
            Some(at) => self.slots.get(at).filter(|slot| slot.is_waiting()),
            None => self.stragglers.get(&token.0),
        }
    }

    #[inline]
    pub(super) fn stage_mut(&mut self, token: Token) -> Option<&mut Stage> {
        let slot = match self.place(token) {
            Some(at) => self.slots.get_mut(at).filter(|slot| slot.is_waiting()),
            None => self.stragglers.get_mut(&token.0),
        }?;
        Some(&mut slot.stage)
    }

    pub(super) fn close(&mut self, token: Token) -> Option<Stage> {
        let stage = mem::replace(self.stage_mut(token)?, Stage::Done);
        self.waiting -= 1;
        self.stragglers.remove(&token.0);
        self.shrink();
        Some(stage)
    }

    /// Moves the appended commands among `tokens` on to [`Stage::Committed`], and counts them.
    pub(super) fn commit(&mut self, tokens: Range<u64>) -> usize {
        let [from, to] = [tokens.start, tokens.end]
            .map(|token| self.place(Token(token)).unwrap_or(0).min(self.slots.len()));
        let commit = |slot: &mut Slot| {
            let Stage::Appended { position, .. } = slot.stage else { return 0 };
            // The old stage owns nothing, which its destructor would take long to find out.
            mem::forget(mem::replace(&mut slot.stage, Stage::Committed(position)));
            1
        };
        let stragglers = self.stragglers.range_mut(tokens).map(|(_, slot)| slot);
        stragglers.chain(self.slots.range_mut(from..to)).map(commit).sum()
    }

    /// Closes these requests if they are the oldest in the queue, and all are committed commands.
    /// Returns whether it did.
    pub(super) fn close_oldest(&mut self, tokens: Range<u64>) -> bool {
        let Some(count) = self.place(Token(tokens.end)).filter(|count| *count <= self.slots.len())
        else {
            return false;
        };
        let is_committed = |slot: &Slot| matches!(slot.stage, Stage::Committed(_));
        if tokens.start != self.first || !self.slots.range(..count).all(is_committed) {
            return false;
        }
        self.slots.drain(..count);
        self.first = tokens.end;
        self.waiting -= count;
        self.shrink();
        true
    }

    /// Removes the slots of finished requests.
    fn shrink(&mut self) {
        while self.slots.front().is_some_and(|slot| !slot.is_waiting()) {
            self.slots.pop_front();
            self.first += 1;
        }
        // One slow request at the front would keep every finished slot behind it.
        while self.slots.len() > IDLE + 4 * self.waiting
            && let Some(slot) = self.slots.pop_front()
        {
            if slot.is_waiting() {
                self.stragglers.insert(self.first, slot);
            }
            self.first += 1;
        }
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Token, &Stage)> {
        let stragglers = self.stragglers.iter().map(|(number, slot)| (*number, slot));
        let all = stragglers.chain((self.first..).zip(&self.slots));
        let waiting = all.filter(|(_, slot)| slot.is_waiting());
        waiting.map(|(number, slot)| (Token(number), &slot.stage))
    }
}
