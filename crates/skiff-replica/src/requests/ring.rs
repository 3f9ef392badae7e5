//! Stores requests by token. Tokens are consecutive, so a queue replaces a map.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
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
    pub(super) fn open(&mut self, token: Token, deadline: Instant, is_ordered: bool) {
        if self.slots.is_empty() {
            self.first = token.0;
        }
        let at = self.place(token);
        debug_assert_eq!(at, Some(self.slots.len()), "token {token} is not consecutive");
        if at == Some(self.slots.len()) {
            self.slots.push_back(Slot { deadline, stage: Stage::New, is_ordered });
            self.waiting += 1;
        }
    }

    fn place(&self, token: Token) -> Option<usize> {
        usize::try_from(token.0.checked_sub(self.first)?).ok()
    }

    pub(super) fn get(&self, token: Token) -> Option<&Slot> {
        match self.place(token) {
            Some(at) => self.slots.get(at).filter(|slot| slot.is_waiting()),
            None => self.stragglers.get(&token.0),
        }
    }

    pub(super) fn advance(&mut self, token: Token, stage: Stage) -> Option<Stage> {
        let slot = match self.place(token) {
            Some(at) => self.slots.get_mut(at).filter(|slot| slot.is_waiting()),
            None => self.stragglers.get_mut(&token.0),
        }?;
        Some(mem::replace(&mut slot.stage, stage))
    }

    pub(super) fn close(&mut self, token: Token) -> Option<Stage> {
        let stage = self.advance(token, Stage::Done)?;
        self.waiting -= 1;
        self.stragglers.remove(&token.0);
        while self.slots.front().is_some_and(|slot| !slot.is_waiting()) {
            self.slots.pop_front();
            self.first += 1;
        }
        while self.slots.len() > IDLE + 4 * self.waiting
            && let Some(slot) = self.slots.pop_front()
        {
            if slot.is_waiting() {
                self.stragglers.insert(self.first, slot);
            }
            self.first += 1;
        }
        Some(stage)
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = (Token, &Stage)> {
        let stragglers = self.stragglers.iter().map(|(number, slot)| (*number, slot));
        let all = stragglers.chain((self.first..).zip(&self.slots));
        let waiting = all.filter(|(_, slot)| slot.is_waiting());
        waiting.map(|(number, slot)| (Token(number), &slot.stage))
    }
}
