//! Threads, futexes and sleep.

use std::{
    cell::RefCell,
    ffi::{c_int, c_long, c_void},
    sync::{
        Arc,
        atomic::{AtomicU32, Ordering},
    },
    time::Duration,
};

use libc::{pthread_attr_t, pthread_t, timespec};

use crate::{
    baton::Baton,
    kernel::{CONTEXT, Call, Context},
    types::{Errno, Nanos, SysResult, nanos},
};

const STATIC_POLL: Nanos = 10_000;

type Routine = extern "C" fn(*mut c_void) -> *mut c_void;

struct Start {
    routine: Routine,
    argument: *mut c_void,
    context: Context,
    baton: Arc<Baton>,
}

/// Gives the baton away when its thread ends.
struct Finish;

impl Drop for Finish {
    fn drop(&mut self) {
        Call::expect().finish_thread();
    }
}

thread_local! {
    /// Destructors of thread-local variables can wake other threads, so they must be simulated too.
    /// They run in reverse order of their first use, and this variable is used first.
    static FINISH: RefCell<Option<Finish>> = const { RefCell::new(None) };
}

extern "C" fn start_thread(start: *mut c_void) -> *mut c_void {
    // SAFETY: `pthread_create` below has made this box for this thread.
    let start = unsafe { Box::from_raw(start.cast::<Start>()) };
    start.baton.wait();
    FINISH.set(Some(Finish));
    CONTEXT.set(Some(start.context));
    (start.routine)(start.argument)
}

pub(super) fn duration_of(time: &timespec) -> Nanos {
    let seconds = Duration::from_secs(time.tv_sec.max(0).cast_unsigned());
    nanos(seconds).saturating_add(time.tv_nsec.cast_unsigned())
}

/// Whether a word is in a static variable, which threads outside the simulation can reach too. The
/// standard library has such locks, and a test harness has such threads.
fn is_static(word: *mut u32) -> bool {
    unsafe extern "C" {
        /// The linker places these at the ends of the program's code and of its variables.
        static etext: u8;
        static end: u8;
    }
    ((&raw const etext).addr()..(&raw const end).addr()).contains(&word.addr())
}

/// The operations of `SYS_futex` that Rust's standard library uses.
pub(super) unsafe fn futex(
    call: &mut Call,
    word: *mut u32,
    operation: c_int,
    value: u32,
    timeout: *const timespec,
) -> SysResult<c_long> {
    // SAFETY: the timeout is null or valid.
    let timeout = || unsafe { timeout.as_ref() }.map(duration_of);
    let until = match operation & !libc::FUTEX_PRIVATE_FLAG {
        libc::FUTEX_WAKE => {
            if is_static(word) {
                // SAFETY: the arguments are the caller's.
                unsafe { libc::syscall(libc::SYS_futex, word, operation, value) };
            }
            let woken = call.scheduler.wake_futex(word.addr(), value as usize);
            call.preempt();
            return Ok(woken as c_long);
        }
        libc::FUTEX_WAIT => timeout().map(|timeout| call.now().saturating_add(timeout)),
        // This timeout is a reading of the machine's monotonic clock.
        libc::FUTEX_WAIT_BITSET => {
            timeout().map(|deadline| deadline.saturating_sub(call.machine().clock_offset))
        }
        other => call.unsupported(format_args!("the futex operation {other}")),
    };
    // SAFETY: a futex is an aligned, live word.
    if unsafe { AtomicU32::from_ptr(word) }.load(Ordering::Relaxed) != value {
        return Err(Errno(libc::EAGAIN));
    }
    if is_static(word) {
        // A real thread may hold this lock, and its wake-up would not arrive here. A futex may
        // return without one, and its caller then looks at the word again.
        let until = call.now() + STATIC_POLL;
        call.sleep_until(until);
        return Ok(0);
    }
    let thread = call.context.thread;
    call.scheduler.enqueue_at_futex(word.addr(), thread);
    call.block(until);
    let has_timed_out = call.scheduler.leave_futex(word.addr(), thread);
    if has_timed_out { Err(Errno(libc::ETIMEDOUT)) } else { Ok(0) }
}

intercept! {
    fn pthread_create(
        call,
        handle: *mut pthread_t,
        attributes: *const pthread_attr_t,
        routine: Routine,
        argument: *mut c_void
    ) -> c_int {
        let process = call.process();
        let thread = call.scheduler.add(process);
        let context = Context { thread, ..call.context };
        let baton = Arc::clone(&call.scheduler.threads[thread.0].baton);
        let start = Box::into_raw(Box::new(Start { routine, argument, context, baton }));
        let error = pthread_create(handle, attributes, start_thread, start.cast());
        if error != 0 {
            call.unsupported(format_args!("a failure to create a real thread (error {error})"));
        }
        call.scheduler.by_handle.insert(*handle, thread);
        call.scheduler.wake(thread);
        Ok(0)
    }

    fn pthread_join(call, handle: pthread_t, result: *mut *mut c_void) -> c_int {
        let thread = call.scheduler.by_handle[&handle];
        if thread == call.context.thread {
            return Ok(libc::EDEADLK);
        }
        while !call.scheduler.threads[thread.0].is_finished {
            call.scheduler.threads[thread.0].joiner = Some(call.context.thread);
            call.block(None);
        }
        Ok(pthread_join(handle, result))
    }

    fn sched_yield(call) -> c_int {
        call.block(Some(0));
        Ok(0)
    }

    fn nanosleep(call, duration: *const timespec, _left: *mut timespec) -> c_int {
        let until = call.now().saturating_add(duration_of(&*duration));
        call.sleep_until(until);
        Ok(0)
    }

    fn clock_nanosleep(
        call,
        _clock: libc::clockid_t,
        flags: c_int,
        duration: *const timespec,
        _left: *mut timespec
    ) -> c_int {
        if flags != 0 {
            call.unsupported(format_args!("a sleep until an absolute time"));
        }
        let until = call.now().saturating_add(duration_of(&*duration));
        call.sleep_until(until);
        Ok(0)
    }
}
