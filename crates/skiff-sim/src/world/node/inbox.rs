//! Buffers the events of a process while it is paused or busy.

use crate::world::queue::{Event, ProcessEvent, Queue};

#[derive(Default)]
pub(crate) struct Inbox {
    /// The events buffered during the current pause, if any.
    paused: Option<Vec<ProcessEvent>>,
    /// The events buffered for the next turn of a busy process, if any.
    turn: Option<Vec<ProcessEvent>>,
    busy_until: u64,
    resumed_at: u64,
}

impl Inbox {
    /// The buffer for new events, if the process is paused or busy. Schedules its next turn.
    pub(crate) fn buffer(
        &mut self,
        queue: &mut Queue,
        node: usize,
    ) -> Option<&mut Vec<ProcessEvent>> {
        if self.paused.is_none() && self.turn.is_none() && queue.now() < self.busy_until {
            self.turn = Some(Vec::new());
            queue.at(self.busy_until, node, Event::Turn);
        }
        self.paused.as_mut().or(self.turn.as_mut())
    }

    pub(crate) const fn set_busy(&mut self, until: u64) {
        self.busy_until = until;
    }

    pub(crate) const fn take_turn(&mut self) -> Option<Vec<ProcessEvent>> {
        self.turn.take()
    }

    pub(crate) fn pause(&mut self) {
        self.paused = Some(self.turn.take().unwrap_or_default());
    }

    pub(crate) fn resume(&mut self, now: u64) -> Option<Vec<ProcessEvent>> {
        self.paused.take().inspect(|_| self.resumed_at = now)
    }

    pub(crate) const fn is_paused(&self) -> bool {
        self.paused.is_some()
    }

    /// When the last pause ended. A deadline may have passed unnoticed until then.
    pub(crate) const fn resumed_at(&self) -> u64 {
        self.resumed_at
    }

    pub(super) fn clear(&mut self) {
        *self = Self { resumed_at: self.resumed_at, ..Self::default() };
    }
}
