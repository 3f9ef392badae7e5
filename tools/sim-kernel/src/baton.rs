//! The permission to run, which passes from one real thread to the next.

use std::{
    mem, ptr,
    sync::atomic::{AtomicU32, Ordering},
};

/// One thread's permission to run. `std::thread::park` cannot serve, because the simulated code
/// uses that too.
#[derive(Debug, Default)]
pub(crate) struct Baton(AtomicU32);

impl Baton {
    pub(crate) fn give(&self) {
        self.0.store(1, Ordering::Release);
        self.futex(libc::FUTEX_WAKE, 1);
    }

    pub(crate) fn wait(&self) {
        while self.0.swap(0, Ordering::Acquire) == 0 {
            self.futex(libc::FUTEX_WAIT, 0);
        }
    }

    /// The caller is inside the simulated kernel, so this reaches the real one.
    fn futex(&self, operation: i32, value: u32) {
        let operation = operation | libc::FUTEX_PRIVATE_FLAG;
        let no_timeout = ptr::null::<libc::timespec>();
        // SAFETY: the address is that of a live atomic.
        unsafe { libc::syscall(libc::SYS_futex, self.0.as_ptr(), operation, value, no_timeout) };
    }
}

/// Keeps the calling thread and its future threads on one of the cores that it may use.
///
/// Only one simulated thread runs at a time, and a switch within a core is several times faster.
/// The result of a simulation does not depend on this, so failures are ignored.
pub fn pin_to_core(number: usize) {
    let size = size_of::<libc::cpu_set_t>();
    // SAFETY: zero is a valid value of both structs, and the sizes are theirs.
    unsafe {
        let mut set: libc::cpu_set_t = mem::zeroed();
        libc::sched_getaffinity(0, size, &mut set);
        let allowed: Vec<usize> =
            (0..size * 8).filter(|core| libc::CPU_ISSET(*core, &set)).collect();
        if allowed.is_empty() {
            return;
        }
        libc::CPU_ZERO(&mut set);
        libc::CPU_SET(allowed[number % allowed.len()], &mut set);
        libc::sched_setaffinity(0, size, &set);
        // Under this policy, a thread that receives the baton does not preempt the one that gave
        // it.
        libc::sched_setscheduler(0, libc::SCHED_BATCH, &mem::zeroed());
    }
}
