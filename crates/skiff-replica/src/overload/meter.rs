//! Measures how fast one queue drains while it has more work than it can do.
//!
//! # The problem
//!
//! The throughput of a queue that keeps up is only its load. On a distant link, five commands a
//! second say nothing about the time that a burst of a thousand will take. Nor does a stalled disk,
//! after which one sync completes all that has waited.
//!
//! # The design
//!
//! The meter divides the time in which the queue has work into *windows*. A window has several
//! *steps*, at which work is completed, and outlasts the queue's latency. The queue is *saturated* if
//! half of the work that waited at a window's start is still there at its end. Only then is the
//! throughput its real speed. Any other window shows only that the queue is at least so fast.
//!
//! A slow disk writes all waiting entries at once, so its steps grow for long before it is saturated.
//! The meter therefore also keeps a speed with long steps, for callers that cannot wait for two of them.
//! Far above the disk's capacity, even one window takes too long. So the meter also reports the length
//! of a step that follows a long one, while that step is still in progress.
//!
//! A pipeline of slow disks can look saturated although it keeps up, because its latency outlasts a
//! window. So the meter also reports how long its oldest work has really waited.
//!
//! The longest step in a window is scaled down to the second longest, so that a single stall does not
//! look like slowness.
//!
//! # An example
//!
//! Ten commands wait for a state machine that takes 100 ms for each. The window ends after three
//! steps with seven of them left, so the speed is three commands in 300 ms.

use std::collections::VecDeque;

use skiff_core::Instant;

use crate::local::MILLISECOND;

/// Batches on several disks can take two steps to complete work that did not have to wait.
const STEPS_MIN: u32 = 3;
const WINDOW_MIN: u64 = 100 * MILLISECOND;

/// The state of a queue, in a unit of its own.
#[derive(Clone, Copy, Debug)]
pub(super) struct Reading {
    /// All work that has been completed.
    pub(super) done: u64,
    pub(super) waiting: u64,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Speed {
    work: u64,
    /// The length of the window in which that work was completed.
    pub(super) nanos: u64,
    pub(super) is_saturated: bool,
    /// The duration of a long step.
    pub(super) step: u64,
}

impl Speed {
    /// The nanoseconds that `work` takes.
    pub(super) fn time_for(self, work: u64) -> u64 {
        scale(work, self.nanos, self.work)
    }
}

#[derive(Debug, Default)]
pub(super) struct Meter {
    done: u64,
    window: Window,
    pub(super) speed: Option<Speed>,
    /// The past windows whose initial work is still undone, oldest first. There is at most one for each
    /// unit of waiting work.
    unfinished: VecDeque<Unfinished>,
    /// When the last step ended, if it was long and has left work.
    long_step_ended_at: Option<Instant>,
    /// The length of the last step, if the one before it was long too.
    repeated_step: u64,
}

#[derive(Clone, Copy, Debug)]
struct Unfinished {
    began_at: Instant,
    /// The value of [`Reading::done`] at which the window's initial work is complete.
    done_at: u64,
}

#[derive(Debug, Default)]
struct Window {
    began_at: Instant,
    /// The reading at that time.
    done: u64,
    waiting: u64,
    steps: u32,
    last_step_at: Instant,
    longest_pause: u64,
    /// The work of the step that ended the longest pause.
    longest_work: u64,
    second_pause: u64,
}

impl Window {
    fn new(Reading { done, waiting }: Reading, now: Instant) -> Self {
        Self { began_at: now, done, waiting, last_step_at: now, ..Self::default() }
    }

    /// Returns the pause before this step.
    fn record_step(&mut self, work: u64, now: Instant) -> u64 {
        let pause = now.since(self.last_step_at);
        self.last_step_at = now;
        self.steps = self.steps.saturating_add(u32::from(pause > 0));
        self.second_pause = self.second_pause.max(pause.min(self.longest_pause));
        if pause > self.longest_pause {
            self.longest_pause = pause;
            self.longest_work = work;
        }
        pause
    }

    const fn length(&self) -> u64 {
        self.last_step_at.since(self.began_at) - (self.longest_pause - self.second_pause)
    }

    /// The part of the window's `work` that belongs to its [length](Self::length).
    fn scaled(&self, work: u64) -> u64 {
        let cut = self.longest_pause - self.second_pause;
        work - scale(self.longest_work, cut, self.longest_pause)
    }
}

fn scale(value: u64, numerator: u64, denominator: u64) -> u64 {
    let scaled = u128::from(value) * u128::from(numerator) / u128::from(denominator);
    scaled.try_into().unwrap_or(u64::MAX)
}

impl Meter {
    pub(super) const fn is_slow(&self) -> bool {
        self.speed.is_some() || self.long_step_ended_at.is_some()
    }

    /// The nanoseconds that this work takes, or zero if the speed is unknown.
    pub(super) fn time_for(&self, work: u64) -> u64 {
        self.speed.map_or(0, |speed| speed.time_for(work))
    }

    /// A lower bound on the time for which the oldest work has waited.
    pub(super) fn oldest_wait(&self, now: Instant) -> u64 {
        self.unfinished.front().map_or(0, |window| now.since(window.began_at))
    }

    /// The length of the current step or of the last, if that follows a long step. Otherwise zero.
    pub(super) fn repeated_step(&self, now: Instant) -> u64 {
        self.long_step_ended_at.map_or(0, |at| now.since(at).max(self.repeated_step))
    }

    /// Called after every step of the replica. `latency` returns the time that work takes without
    /// any wait.
    ///
    /// A queue that catches up loses its speed, because the next work may be of another kind. While
    /// `is_shedding`, it catches up only because commands are refused, and so keeps the speed.
    #[inline]
    pub(super) fn observe(
        &mut self,
        reading: Reading,
        now: Instant,
        is_shedding: bool,
        latency: impl FnOnce() -> u64,
    ) {
        if reading.done <= self.done {
            return;
        }
        let step_work = reading.done - self.done;
        self.done = reading.done;
        let work = reading.done - self.window.done;
        let has_caught_up = work >= self.window.waiting;
        while self.unfinished.front().is_some_and(|window| window.done_at <= reading.done) {
            self.unfinished.pop_front();
        }
        // A window that began without work holds idle time.
        let has_been_idle = reading.waiting == 0 || self.window.waiting == 0;
        if has_been_idle && !is_shedding {
            self.speed = None;
            self.long_step_ended_at = None;
            self.window = Window::new(reading, now);
            return;
        }
        let pause = self.window.record_step(step_work, now);
        self.repeated_step = if self.long_step_ended_at.is_some() { pause } else { 0 };
        self.long_step_ended_at = (pause >= WINDOW_MIN && reading.waiting > 0).then_some(now);
        let nanos = self.window.length();
        if self.window.steps < STEPS_MIN || nanos < WINDOW_MIN || nanos / 2 < latency() {
            return;
        }
        let is_saturated = work <= self.window.waiting / 2;
        let work = self.window.scaled(work);
        let measured = Speed { work, nanos, is_saturated, step: self.window.second_pause };
        self.speed = match self.speed {
            _ if is_saturated => Some(measured),
            Some(known) if is_shedding || !has_caught_up => {
                let is_faster = known.time_for(work) > nanos;
                // A few cheap entries must not let a whole crowd of waiting callers in.
                let work = work.min(scale(known.work.saturating_mul(2), nanos, known.nanos).max(1));
                Some(if is_faster { Speed { work, nanos, ..known } } else { known })
            }
            _ => (measured.step >= WINDOW_MIN).then_some(measured),
        };
        let done_at = self.window.done + self.window.waiting;
        if !has_caught_up && self.unfinished.back().is_none_or(|last| last.done_at < done_at) {
            self.unfinished.push_back(Unfinished { began_at: self.window.began_at, done_at });
        }
        self.window = Window::new(reading, now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The milliseconds for 100 units, after steps of one unit at these times. The first step begins
    /// the window.
    fn estimate(waiting: u64, latency_ms: u64, steps_ms: &[u64]) -> Option<u64> {
        let mut meter = Meter::default();
        for (done, at) in (1..).zip(steps_ms) {
            let now = Instant(at * MILLISECOND);
            meter.observe(Reading { done, waiting }, now, false, || latency_ms * MILLISECOND);
        }
        meter
            .speed
            .filter(|speed| speed.is_saturated)
            .map(|speed| speed.time_for(100) / MILLISECOND)
    }

    #[test]
    fn a_queue_is_saturated_if_half_of_its_work_outlasts_three_steps() {
        assert_eq!(estimate(10, 0, &[0, 100, 200, 300]), Some(10_000));
        assert_eq!(estimate(10, 0, &[0, 100, 200]), None);
        assert_eq!(estimate(5, 0, &[0, 100, 200, 300]), None);
    }

    #[test]
    fn latency_is_not_taken_for_saturation() {
        let steps: Vec<u64> = (0..100).map(|step| step * 40).collect();
        assert_eq!(estimate(10, 400, &steps), None);
    }

    /// The oldest wait in milliseconds after a minute, if one unit is completed every 100 ms.
    fn oldest_wait(waiting_at_step: impl Fn(u64) -> u64) -> u64 {
        let mut meter = Meter::default();
        let time = |step| Instant(step * 100 * MILLISECOND);
        for done in 1..=600 {
            let reading = Reading { done, waiting: waiting_at_step(done) };
            meter.observe(reading, time(done), false, || 0);
        }
        assert!(meter.speed.is_some_and(|speed| speed.is_saturated));
        meter.oldest_wait(time(600)) / MILLISECOND
    }

    #[test]
    fn a_steady_pipeline_waits_only_for_its_latency() {
        assert!((700..=1_000).contains(&oldest_wait(|_| 10)));
    }

    #[test]
    fn the_wait_grows_at_twice_the_capacity() {
        assert!((29_500..=30_000).contains(&oldest_wait(|step| step)));
    }

    #[test]
    fn one_long_step_is_not_taken_for_speed() {
        let mut meter = Meter::default();
        for (done, at) in [(1, 0), (51, 5_000), (52, 5_100), (53, 5_200)] {
            meter.observe(Reading { done, waiting: 200 }, Instant(at * MILLISECOND), false, || 0);
        }
        assert_eq!(meter.speed.map(|speed| speed.time_for(100) / MILLISECOND), Some(10_000));
    }

    #[test]
    fn one_stall_is_not_taken_for_slowness() {
        assert_eq!(estimate(10, 0, &[0, 100, 5_000, 5_100]), Some(10_000));
        assert_eq!(estimate(10, 0, &[0, 1, 5_000, 5_001]), None);
    }
}
