//! Keeps the clients' tasks from occupying their thread.
//!
//! A runtime runs its ready tasks in order. If a thousand connections each have a millisecond of
//! work, such as a TLS handshake, a page of keys or a watch's backlog, the next task waits for a
//! second. That task may be the node's, which must send heartbeats, or that of a single put.
//!
//! The clients' tasks of a thread therefore share a *slice* of time. Once the slice is spent, a task
//! that wakes only joins a queue, so the runtime soon reaches its other tasks, its sockets and its
//! timers. A *timekeeper* task waits for that, starts a new slice, and wakes some queued tasks. It
//! starts before the slice is spent, so under an ordinary load no task ever queues.
//!
//! The queue gives each task an equal share of time. For example, while a thousand watches catch up,
//! a connection with a put goes before every one that has already had a turn. One long turn, perhaps
//! of a preempted thread, must not cost a task many rounds, so some slices begin with the task that has
//! waited longest.

use std::{
    collections::BTreeMap,
    future::poll_fn,
    pin::pin,
    sync::{Arc, Mutex},
    task::{Poll, Waker},
    time::Duration,
};

use tokio::{task::yield_now, time::Instant};

use crate::lock;

const SLICE: Duration = Duration::from_millis(4);
/// The tasks that are woken for one slice. Those that find it spent return to their places.
const WOKEN_MAX: usize = 64;
/// One in this many slices begins with the task that has waited longest.
const OLDEST_FIRST_INTERVAL: u64 = 4;

/// The slice and the queue of one thread.
#[derive(Clone, Debug, Default)]
pub(super) struct Turns(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    /// The time that tasks have taken from the current slice.
    spent: Duration,
    has_timekeeper: bool,
    queue: BTreeMap<Place, Waker>,
    /// The lowest rank in the queue, when the slice began. No task queues with a lower one, so an idle
    /// task saves up no right to run ahead of the others for long.
    rank: Duration,
    next_number: u64,
}

/// A task's place in the queue. The order of the fields is the sort order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    rank: Duration,
    /// Orders tasks of equal rank by their arrival.
    number: u64,
}

/// The state of one task. If the task ends while it is queued, its waker is used without effect.
#[derive(Default)]
struct Task {
    /// The queue's rank at the task's last turn, plus the time that this turn took.
    rank: Duration,
    /// Present from the moment that the task queues until it runs.
    place: Option<Place>,
}

impl Turns {
    /// Runs `work`, and polls it only in its turns.
    pub(super) async fn run<F: Future>(self, work: impl FnOnce() -> F) -> F::Output {
        // A future as the argument would be stored twice.
        let mut work = pin!(work());
        let mut task = Task::default();
        poll_fn(|cx| {
            if !lock(&self.0).admit(&mut task, cx.waker()) {
                return Poll::Pending;
            }
            let began = Instant::now();
            let result = work.as_mut().poll(cx);
            let taken = began.elapsed();
            task.rank += taken;
            self.charge(taken);
            result
        })
        .await
    }

    fn charge(&self, taken: Duration) {
        let mut state = lock(&self.0);
        state.spent += taken;
        if state.spent >= SLICE / 2 && !state.has_timekeeper {
            state.has_timekeeper = true;
            drop(state);
            tokio::spawn(self.clone().keep_time());
        }
    }

    /// Starts new slices for as long as tasks are queued.
    async fn keep_time(self) {
        for slice in 1_u64.. {
            // This returns once the runtime has polled its sockets and timers, and has run the tasks
            // that were ready before.
            yield_now().await;
            let state = &mut *lock(&self.0);
            state.spent = Duration::ZERO;
            let Some(first) = state.queue.keys().next() else {
                state.has_timekeeper = false;
                return;
            };
            state.rank = state.rank.max(first.rank);
            if slice.is_multiple_of(OLDEST_FIRST_INTERVAL)
                && let Some(oldest) = state.queue.keys().copied().min_by_key(|place| place.number)
                && let Some(task) = state.queue.remove(&oldest)
            {
                task.wake();
            }
            for _ in 0..WOKEN_MAX {
                let Some((_, task)) = state.queue.pop_first() else { break };
                task.wake();
            }
        }
    }
}

impl State {
    /// Whether `task` may run now. Otherwise it is queued.
    fn admit(&mut self, task: &mut Task, waker: &Waker) -> bool {
        // A queued task may also be woken by its socket, and then keeps waiting.
        let is_next = match task.place {
            Some(place) => !self.queue.contains_key(&place),
            None => self.queue.is_empty(),
        };
        if is_next && self.spent < SLICE {
            task.place = None;
            // Only the last turn counts, so a connection is not punished for a busy past.
            task.rank = self.rank;
            return true;
        }
        task.rank = task.rank.max(self.rank);
        self.next_number += 1;
        let place = task.place.get_or_insert(Place { rank: task.rank, number: self.next_number });
        self.queue.insert(*place, waker.clone());
        false
    }
}

/// The clock is paused, so the order of the turns does not depend on the machine's load. `advance`
/// moves the clock within the caller's turn, and then yields.
#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::{task::JoinSet, time::advance};

    use super::*;

    const CLIENTS: usize = 200;
    const STEPS: usize = 3;

    /// Starts clients whose steps each take about a quarter of a slice. Returns the number of steps
    /// so far.
    fn start_clients(turns: &Turns, tasks: &mut JoinSet<()>) -> Arc<AtomicUsize> {
        let steps = Arc::<AtomicUsize>::default();
        for client in 0..CLIENTS {
            let steps = Arc::clone(&steps);
            // As on a real clock, the clients' ranks differ. A tie would go to the earlier arrival.
            let step = SLICE / 4 + Duration::from_nanos(client as u64);
            tasks.spawn(turns.clone().run(move || async move {
                for _ in 0..STEPS {
                    steps.fetch_add(1, Ordering::Relaxed);
                    advance(step).await;
                }
            }));
        }
        steps
    }

    #[tokio::test(start_paused = true)]
    async fn another_task_never_waits_for_more_than_a_few_steps() {
        let mut tasks = JoinSet::new();
        let steps = start_clients(&Turns::default(), &mut tasks);
        tasks.spawn(async move {
            let mut seen = 0;
            while seen < CLIENTS * STEPS {
                let now = steps.load(Ordering::Relaxed);
                assert!(now - seen <= 8, "{} steps ran in a row", now - seen);
                seen = now;
                yield_now().await;
            }
        });
        tasks.join_all().await;
    }

    #[tokio::test(start_paused = true)]
    async fn a_new_client_goes_before_those_that_have_had_a_turn() {
        let turns = Turns::default();
        let mut tasks = JoinSet::new();
        let steps = start_clients(&turns, &mut tasks);
        tasks.spawn(async move {
            while steps.load(Ordering::Relaxed) < CLIENTS {
                yield_now().await;
            }
            let before = steps.load(Ordering::Relaxed);
            let waited = turns.run(|| async { steps.load(Ordering::Relaxed) - before }).await;
            assert!(waited <= 8, "{waited} steps went first");
        });
        tasks.join_all().await;
    }

    #[tokio::test(start_paused = true)]
    async fn one_long_turn_costs_a_task_little_more_than_a_round() {
        let turns = Turns::default();
        let mut tasks = JoinSet::new();
        let steps = start_clients(&turns, &mut tasks);
        tasks.spawn(turns.run(|| async move {
            let before = steps.load(Ordering::Relaxed);
            advance(10 * SLICE).await;
            let waited = steps.load(Ordering::Relaxed) - before;
            assert!(waited < CLIENTS * 3 / 2, "{waited} steps went first");
        }));
        tasks.join_all().await;
    }

    #[tokio::test(start_paused = true)]
    async fn aborted_tasks_in_the_queue_hold_up_no_other() {
        let turns = Turns::default();
        let mut tasks = JoinSet::new();
        let steps = start_clients(&turns, &mut tasks);
        while lock(&turns.0).queue.len() < CLIENTS / 2 {
            yield_now().await;
        }
        tasks.shutdown().await;
        assert!(turns.run(|| async { steps.load(Ordering::Relaxed) }).await < CLIENTS * STEPS);
    }
}
