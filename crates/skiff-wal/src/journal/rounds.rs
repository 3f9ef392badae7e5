//! Lets a thread submit the writes of many groups together.
//!
//! A host runs its ready groups in *rounds*. If the first write of a round woke the journal's
//! thread, that thread would make many small flushes, and compete with the rest of the round for
//! the CPU and for locks. Writes are therefore queued as usual, but wake the journal's thread only
//! when a round ends.
//!
//! A round changes neither the order of the writes nor their results. If a round never ends, the
//! journal's thread still takes the writes when it next wakes for its upkeep.

use std::{fmt, sync::Arc};

use super::queue::Queue;

/// Starts the rounds of one journal, without keeping it open.
#[derive(Clone)]
pub struct Rounds(pub(super) Arc<Queue>);

impl Rounds {
    /// Awaits `work` as one round.
    pub async fn run(&self, work: impl Future<Output = ()>) {
        let _round = Round::begin(&self.0);
        work.await;
    }
}

impl fmt::Debug for Rounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Rounds").finish_non_exhaustive()
    }
}

/// Ends its round when it is dropped, so also if the runtime shuts down.
struct Round<'a>(&'a Queue);

impl<'a> Round<'a> {
    fn begin(queue: &'a Queue) -> Self {
        queue.begin_round();
        Self(queue)
    }
}

impl Drop for Round<'_> {
    fn drop(&mut self) {
        self.0.end_round();
    }
}

#[cfg(test)]
mod tests {
    use std::{thread, time::Duration};

    use skiff_core::Write;
    use skiff_storage::Done;

    use super::*;
    use crate::{
        journal::{
            queue::{PendingChanges, Queued},
            writer::Change,
        },
        write::queue::Pending,
    };

    /// Returns whether the queue is due afterwards.
    fn push(queue: &Queue, change: Change) -> bool {
        queue.push(queue.lock(), Queued { group: 1, change, done: Done::new(drop) }).unwrap();
        queue.lock().pending.is_due()
    }

    fn write() -> Change {
        Change::Write(Write::default())
    }

    #[test]
    fn the_end_of_any_round_wakes_the_writer() {
        let queue = Queue::new(PendingChanges::default());
        let first = Round::begin(&queue);
        let _second = Round::begin(&queue);
        thread::scope(|scope| {
            let writer = scope.spawn(|| queue.wait(queue.lock(), None).is_some());
            let was_due = [push(&queue, write()), push(&queue, write())];
            drop(first);
            assert!(writer.join().unwrap());
            assert_eq!(was_due, [false; 2]);
        });
        assert!(push(&queue, write()), "a later write must not delay those that are due");
    }

    #[test]
    fn only_a_write_during_a_round_waits() {
        assert!(push(&Queue::new(PendingChanges::default()), write()));
        let queue = Queue::new(PendingChanges::default());
        let _round = Round::begin(&queue);
        assert!(push(&queue, Change::State(Box::new(|state| state))));
    }

    #[test]
    fn a_round_that_never_ends_loses_no_write() {
        let queue = Queue::new(PendingChanges::default());
        let _round = Round::begin(&queue);
        push(&queue, write());
        assert!(!queue.wait(queue.lock(), Some(Duration::ZERO)).unwrap().pending.is_empty());
        queue.close(thread::spawn(|| {}));
        assert!(!queue.wait(queue.lock(), None).unwrap().pending.is_empty());
    }
}
