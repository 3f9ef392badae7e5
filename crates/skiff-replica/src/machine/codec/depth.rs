//! Limits on nesting, and the stack to reach them.

use std::{panic::resume_unwind, thread};

use super::{Problem, Result};

/// Address space reserved for a deep value. Only the pages in use take memory.
const LARGE_STACK: usize = 128 << 20;
/// The number of `Some` and newtype struct wrappers allowed per level. They occupy no bytes, so a
/// recursive type could otherwise recurse for ever on one byte of input.
const WRAPPERS_PER_LEVEL: usize = 4;

/// The depth that an inline attempt allows once a type may be buffering. Serde's recursion over its
/// buffer cannot be measured. `serde_json` has the same limit.
const INLINE_BUFFERED_LEVELS: usize = 128;

/// Where an attempt runs.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// On the caller's stack, with reduced limits. It is repeated if it exceeds them.
    Inline,
    /// On the caller's stack, with the final limits.
    Caller,
    LargeStack,
}

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) place: Place,
    /// Each sequence, tuple, map, struct and enum variant with data is one level.
    levels: usize,
    /// The limit that rmp-serde enforces, which does not count newtype variants.
    pub(super) containers: usize,
    /// Stack bytes that may be used.
    stack: usize,
}

impl Limits {
    /// Safe on the caller's stack, even with the large frames of a debug build.
    pub(super) const INLINE: Self = Self { place: Place::Inline, ..Self::new(511, 512 << 10) };
    /// The default of rmp-serde, so every release can read these. Messages need not be `Sync` and
    /// are serialized on the caller's stack, which is assumed to have 2 MiB.
    pub(super) const MESSAGE: Self = Self::new(1023, 3 << 19);
    /// Leaves room for a state to contain the deepest command.
    pub(super) const STATE: Self = Self::new(2048, Self::MESSAGE.stack);

    const fn new(levels: usize, stack: usize) -> Self {
        Self { place: Place::Caller, levels, containers: levels, stack }
    }

    const fn with_large_stack(self) -> Self {
        Self { place: Place::LargeStack, stack: LARGE_STACK / 2, ..self }
    }

    /// Whether the stack used since `base` is within the limit.
    #[inline]
    pub(super) fn allow_stack(&self, base: usize) -> bool {
        base.abs_diff(stack_position()) <= self.stack
    }

    #[inline]
    pub(super) fn allow_buffered(&self, depth: Depth) -> bool {
        self.place != Place::Inline || depth.levels <= INLINE_BUFFERED_LEVELS
    }

    /// The limits for stored data, in which earlier releases did not bound newtype variants.
    pub(super) const fn stored(self) -> Self {
        Self { levels: 16_384, ..self }
    }

    pub(super) const fn allow(&self, depth: Depth) -> bool {
        depth.levels <= self.levels && depth.wrappers <= self.levels * WRAPPERS_PER_LEVEL
    }

    pub(super) fn exceeded(&self) -> Box<Problem> {
        Problem::TooDeep(self.containers).into()
    }
}

/// The nesting at one point of a value.
#[derive(Clone, Copy, Default)]
pub(super) struct Depth {
    pub(super) levels: usize,
    wrappers: usize,
}

#[derive(Clone, Copy)]
pub(super) enum Nesting {
    Level,
    Wrapper,
}

impl Depth {
    pub(super) const fn inside(self, nesting: Nesting) -> Self {
        match nesting {
            Nesting::Level => Self { levels: self.levels + 1, ..self },
            Nesting::Wrapper => Self { wrappers: self.wrappers + 1, ..self },
        }
    }
}

/// An address near the top of the stack.
pub(super) fn stack_position() -> usize {
    let local = 0_u8;
    (&raw const local).addr()
}

/// Runs `work` on this thread, and again on a large stack if the value turns out to be deep.
// Inlining makes the limits constants, which saves a small command a copy of them and of its result.
#[inline(always)]
pub(super) fn with_enough_stack<R: Send>(
    limits: Limits,
    mut work: impl FnMut(Limits) -> Result<R> + Send,
) -> Result<R> {
    let may_repeat = limits.place == Place::Caller;
    match work(if may_repeat { Limits::INLINE } else { limits }) {
        Err(problem) if may_repeat && problem.is_limit() => repeat(problem, limits, work),
        result => result,
    }
}

/// The second attempt. It is a separate function, so that `work` has one call on the common path.
#[cold]
#[inline(never)]
fn repeat<R: Send>(
    problem: Box<Problem>,
    limits: Limits,
    mut work: impl FnMut(Limits) -> Result<R> + Send,
) -> Result<R> {
    // The result goes through a variable, so that all types share the code for the thread.
    let mut result = Err(problem);
    on_large_stack(&mut || result = work(limits.with_large_stack()))?;
    result
}

/// Runs `work` on a temporary thread and waits for it, so nothing runs concurrently. The `stacker`
/// crate would avoid the thread, but needs a C toolchain for every target.
#[cold]
fn on_large_stack(work: &mut (dyn FnMut() + Send)) -> Result<()> {
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("skiff-codec".to_owned()).stack_size(LARGE_STACK);
        let thread = builder.spawn_scoped(scope, work).map_err(Problem::NoThread)?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic));
        Ok(())
    })
}
