//! Limits on nesting, and the stack to reach them.

use std::{panic::resume_unwind, thread};

use super::{Problem, Result, other};

/// Address space reserved for a deep value. Only the pages in use take memory.
const LARGE_STACK: usize = 128 << 20;
/// The number of `Some` and newtype struct wrappers allowed per level. They occupy no bytes, so a
/// recursive type could otherwise recurse for ever on one byte of input.
const WRAPPERS_PER_LEVEL: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Limits {
    /// Each sequence, tuple, map, struct and enum variant with data is one level.
    levels: usize,
    /// The limit that rmp-serde enforces, which does not count newtype variants.
    pub(super) containers: usize,
    /// Stack bytes that serialization may use.
    pub(super) stack: usize,
}

impl Limits {
    /// Safe on the caller's stack, even with the large frames of a debug build.
    pub(super) const SHALLOW: Self = Self::new(32, 1 << 20);
    /// The default of rmp-serde, so every release can read these. Messages need not be `Sync` and
    /// are serialized on the caller's stack, which is assumed to have 2 MiB.
    pub(super) const MESSAGE: Self = Self::new(1023, 3 << 19);
    /// Leaves room for a state to contain the deepest command.
    pub(super) const STATE: Self = Self::new(2048, LARGE_STACK / 2);

    const fn new(levels: usize, stack: usize) -> Self {
        Self { levels, containers: levels, stack }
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

/// Runs `work` on a temporary thread and waits for it, so nothing runs concurrently. The `stacker`
/// crate would avoid the thread, but needs a C toolchain for every target.
pub(super) fn on_large_stack(work: &mut (dyn FnMut() -> Result<()> + Send)) -> Result<()> {
    thread::scope(|scope| {
        let builder = thread::Builder::new().name("skiff-codec".to_owned()).stack_size(LARGE_STACK);
        let thread = builder.spawn_scoped(scope, work).map_err(|error| {
            other(format_args!(
                "cannot start a thread for a deeply nested value: {error}; raise the process's \
                 thread or memory limit"
            ))
        })?;
        thread.join().unwrap_or_else(|panic| resume_unwind(panic))
    })
}
