//! The simulated clock, and the threads that wait for it or for each other.
//!
//! A thread is running, runnable, blocked or finished. Every blocking call checks its condition in
//! a loop, so waking a thread needlessly is harmless.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    sync::Arc,
};

use fastrand::Rng;

use crate::{
    baton::Baton,
    types::{Nanos, ProcessId, ThreadId},
};

#[derive(Debug)]
pub(crate) struct Thread {
    pub(crate) process: ProcessId,
    pub(crate) baton: Arc<Baton>,
    pub(crate) is_finished: bool,
    /// The thread that waits in `pthread_join`.
    pub(crate) joiner: Option<ThreadId>,
    is_blocked: bool,
    /// When a blocked thread wakes by itself.
    alarm: Option<Nanos>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Alarm {
    at: Nanos,
    thread: ThreadId,
}

#[derive(Debug)]
pub(crate) struct Scheduler {
    pub(crate) now: Nanos,
    pub(crate) rng: Rng,
    pub(crate) threads: Vec<Thread>,
    /// The simulated thread behind each `pthread_t`.
    pub(crate) by_handle: BTreeMap<libc::pthread_t, ThreadId>,
    runnable: Vec<ThreadId>,
    alarms: BTreeSet<Alarm>,
    /// The threads that wait at each address. Addresses differ between runs, so no decision may
    /// depend on the order of this map.
    futexes: BTreeMap<usize, VecDeque<ThreadId>>,
}

impl Scheduler {
    pub(crate) fn new(rng: Rng) -> Self {
        Self {
            now: 0,
            rng,
            threads: Vec::new(),
            by_handle: BTreeMap::new(),
            runnable: Vec::new(),
            alarms: BTreeSet::new(),
            futexes: BTreeMap::new(),
        }
    }

    /// Adds a blocked thread.
    pub(crate) fn add(&mut self, process: ProcessId) -> ThreadId {
        self.threads.push(Thread {
            process,
            baton: Arc::default(),
            is_finished: false,
            joiner: None,
            is_blocked: true,
            alarm: None,
        });
        ThreadId(self.threads.len() - 1)
    }

    pub(crate) fn block(&mut self, thread: ThreadId, until: Option<Nanos>) {
        self.threads[thread.0].is_blocked = true;
        self.threads[thread.0].alarm = until;
        if let Some(at) = until {
            self.alarms.insert(Alarm { at, thread });
        }
    }

    pub(crate) fn wake(&mut self, thread: ThreadId) {
        let state = &mut self.threads[thread.0];
        if !state.is_blocked {
            return;
        }
        state.is_blocked = false;
        if let Some(at) = state.alarm.take() {
            self.alarms.remove(&Alarm { at, thread });
        }
        self.runnable.push(thread);
    }

    pub(crate) fn next_alarm(&self) -> Option<Nanos> {
        self.alarms.first().map(|alarm| alarm.at)
    }

    /// Removes a random thread from those that can run now.
    pub(crate) fn take_runnable(&mut self) -> Option<ThreadId> {
        while let Some(&Alarm { at, thread }) = self.alarms.first()
            && at <= self.now
        {
            self.wake(thread);
        }
        if self.runnable.is_empty() {
            return None;
        }
        let chosen = self.rng.usize(..self.runnable.len());
        Some(self.runnable.swap_remove(chosen))
    }

    pub(crate) fn enqueue_at_futex(&mut self, address: usize, thread: ThreadId) {
        self.futexes.entry(address).or_default().push_back(thread);
    }

    /// Returns `true` if the thread was still queued, so that no other thread has woken it.
    pub(crate) fn leave_futex(&mut self, address: usize, thread: ThreadId) -> bool {
        let Some(queue) = self.futexes.get_mut(&address) else { return false };
        let position = queue.iter().position(|queued| *queued == thread);
        if let Some(position) = position {
            queue.remove(position);
        }
        if queue.is_empty() {
            self.futexes.remove(&address);
        }
        position.is_some()
    }

    /// Wakes up to `count` threads, and returns their number.
    pub(crate) fn wake_futex(&mut self, address: usize, count: usize) -> usize {
        let Some(queue) = self.futexes.get_mut(&address) else { return 0 };
        let woken: Vec<ThreadId> = queue.drain(..count.min(queue.len())).collect();
        for thread in &woken {
            self.wake(*thread);
        }
        woken.len()
    }
}
