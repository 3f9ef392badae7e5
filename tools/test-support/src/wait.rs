//! Polls for a condition.

use std::{
    fmt::Debug,
    panic::Location,
    thread,
    time::{Duration, Instant},
};

use tokio::time;

/// The default timeout. It is long, so that a loaded machine does not reach it.
pub const TIMEOUT: Duration = Duration::from_secs(30);

/// Repeats `attempt` until it succeeds, and returns its value. After [`TIMEOUT`] it panics with
/// `what`, the caller's location and the last failure.
#[track_caller]
pub fn eventually<A: Attempt>(what: &str, attempt: impl FnMut() -> A) -> A::Value {
    Wait::within(TIMEOUT).eventually(what, attempt)
}

/// Like [`eventually`], on tokio's clock.
#[track_caller]
pub fn eventually_async<A: Attempt>(
    what: &str,
    attempt: impl AsyncFnMut() -> A,
) -> impl Future<Output = A::Value> {
    Wait::within(TIMEOUT).eventually_async(what, attempt)
}

/// An attempt that observed `value`, so that a timeout reports the value.
///
/// # Errors
///
/// Returns the value as the error if `holds` rejects it.
pub fn such_that<T>(value: T, holds: impl FnOnce(&T) -> bool) -> Result<T, Box<T>> {
    if holds(&value) { Ok(value) } else { Err(Box::new(value)) }
}

/// The limits of a wait. Each pause is as long as the wait so far, up to a maximum, so a short
/// wait ends promptly and a long one uses little CPU.
#[derive(Clone, Copy, Debug)]
pub struct Wait {
    timeout: Duration,
    max_pause: Duration,
}

impl Wait {
    /// A wait with this timeout, and pauses of at most 100 ms.
    pub const fn within(timeout: Duration) -> Self {
        Self { timeout, max_pause: Duration::from_millis(100) }
    }

    /// Lower the maximum if the test must act soon after the condition holds.
    pub const fn max_pause_ms(self, ms: u64) -> Self {
        Self { max_pause: Duration::from_millis(ms), ..self }
    }

    /// Repeats `attempt` until it succeeds.
    ///
    /// # Errors
    ///
    /// Returns the last failure after the timeout.
    pub fn poll<A: Attempt>(self, mut attempt: impl FnMut() -> A) -> Result<A::Value, A::Failure> {
        let began = Instant::now();
        loop {
            match attempt().outcome() {
                Err(_) if began.elapsed() < self.timeout => {}
                outcome => return outcome,
            }
            thread::sleep(self.pause(began.elapsed()));
        }
    }

    /// [`eventually`] with these limits.
    #[track_caller]
    pub fn eventually<A: Attempt>(self, what: &str, attempt: impl FnMut() -> A) -> A::Value {
        let caller = Location::caller();
        self.poll(attempt).unwrap_or_else(|last| self.fail(what, caller, &last))
    }

    /// [`eventually_async`] with these limits. The timeout also ends an attempt that hangs.
    #[track_caller]
    pub fn eventually_async<A: Attempt>(
        self,
        what: &str,
        mut attempt: impl AsyncFnMut() -> A,
    ) -> impl Future<Output = A::Value> {
        let caller = Location::caller();
        async move {
            let began = time::Instant::now();
            loop {
                match time::timeout(self.timeout, attempt()).await.map(A::outcome) {
                    Ok(Ok(value)) => return value,
                    Ok(Err(_)) if began.elapsed() < self.timeout => {}
                    Ok(Err(last)) => self.fail(what, caller, &last),
                    Err(_) => self.fail(what, caller, &"an attempt that did not return"),
                }
                time::sleep(self.pause(began.elapsed())).await;
            }
        }
    }

    fn pause(self, elapsed: Duration) -> Duration {
        elapsed.max(Duration::from_millis(1)).min(self.max_pause)
    }

    fn fail(self, what: &str, caller: &Location<'_>, last: &dyn Debug) -> ! {
        panic!("{caller}: waited {:?} for {what}; last observed: {last:#?}", self.timeout)
    }
}

/// The result of one attempt. `true`, `Some` and `Ok` end the wait.
pub trait Attempt {
    /// The result of the wait.
    type Value;
    /// The observation that a timeout reports.
    type Failure: Debug;

    /// Converts the attempt to a `Result`.
    ///
    /// # Errors
    ///
    /// Fails if the condition does not hold yet.
    fn outcome(self) -> Result<Self::Value, Self::Failure>;
}

impl Attempt for bool {
    type Value = ();
    type Failure = Self;

    fn outcome(self) -> Result<(), Self> {
        self.then_some(()).ok_or(false)
    }
}

impl<T> Attempt for Option<T> {
    type Value = T;
    type Failure = Option<()>;

    fn outcome(self) -> Result<T, Option<()>> {
        self.ok_or(None)
    }
}

impl<T, E: Debug> Attempt for Result<T, E> {
    type Value = T;
    type Failure = E;

    fn outcome(self) -> Self {
        self
    }
}
