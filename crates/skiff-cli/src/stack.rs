//! Gives commands the same stack on every platform.
//!
//! A command's future lives on the stack of the thread that runs it, and needs up to 1.5 MiB in an
//! unoptimised build. The main thread has only 1 MiB on Windows, and on Unix whatever `ulimit -s`
//! allows.

use std::{io, panic, thread};

use crate::platform;

/// The usual limit on Linux, where most tests run.
const STACK_BYTES: usize = 8 << 20;

/// Runs `work` on a stack of at least [`STACK_BYTES`]. Fails if it cannot start a thread for that.
pub(crate) fn run<T: Send + 'static>(work: fn() -> T) -> io::Result<T> {
    // glibc gives each further thread a heap of its own, which reserves 64 MiB of address space.
    if platform::main_stack_bytes() >= STACK_BYTES as u64 {
        return Ok(work());
    }
    let builder = thread::Builder::new().name("skiff".to_owned()).stack_size(STACK_BYTES);
    match builder.spawn(work)?.join() {
        Ok(result) => Ok(result),
        Err(payload) => panic::resume_unwind(payload),
    }
}
