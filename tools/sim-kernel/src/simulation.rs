//! Starts and ends a simulation.

use std::{
    fmt::{self, Arguments},
    panic::{AssertUnwindSafe, catch_unwind},
    sync::{Mutex, mpsc},
    thread,
    time::Duration,
};

use crate::kernel::{CONTEXT, Call, Context, Kernel};

/// The seed and the hardware of a simulation.
#[derive(Clone, Debug)]
pub struct Config {
    /// Decides every random choice, and supplies the random numbers of the simulated code.
    pub seed: u64,
    /// The number of cores that each machine reports.
    pub cores: usize,
    /// The share of system calls at which another thread may run.
    pub preempt_percent: u32,
    /// One preemption in a hundred stalls its thread for up to this long.
    pub stall_max: Duration,
    /// The longest delay of a TCP segment.
    pub latency_max: Duration,
    /// The most bytes that a socket can send before its peer reads them.
    pub window_bytes: usize,
    /// The longest time that a healthy disk takes for a sync.
    pub sync_max: Duration,
    /// Prints the lines of [`log`] to the standard output.
    pub print_log: bool,
    /// Adds the calls for files and connections to that output.
    pub print_calls: bool,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            seed: 0,
            cores: 2,
            preempt_percent: 5,
            stall_max: Duration::from_millis(1),
            latency_max: Duration::from_millis(1),
            window_bytes: 128 << 10,
            sync_max: Duration::from_millis(2),
            print_log: false,
            print_calls: false,
        }
    }
}

/// The result of a simulation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Summary {
    /// Covers the name and the time of every system call, and the bytes that were written
    /// to each file and socket.
    pub hash: u64,
    /// The simulated time.
    pub elapsed: Duration,
    /// The number of system calls.
    pub calls: u64,
    /// `None` if the main function returned, or a thread called [`stop`].
    pub error: Option<RunError>,
}

/// Why a simulation could not continue.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RunError {
    /// Every thread waits without a timeout.
    Deadlock,
    /// Threads kept running without ever waiting.
    BusyLoop {
        /// The process that ran last.
        process: String,
    },
    /// The simulated code made a call that has no model.
    Unsupported {
        /// The call and its argument.
        what: String,
    },
    /// The main function panicked.
    Panicked,
}

impl fmt::Display for RunError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Deadlock => f.write_str("every thread waits without a timeout"),
            Self::BusyLoop { process } => write!(f, "process {process} runs without ever waiting"),
            Self::Unsupported { what } => {
                write!(f, "{what} is not simulated; add it to tools/sim-kernel/src/calls")
            }
            Self::Panicked => f.write_str("the main function of the simulation panicked"),
        }
    }
}

impl std::error::Error for RunError {}

/// Runs `main` on a simulated machine of its own, until it returns. Other threads then stop for
/// good.
pub fn run(config: Config, main: impl FnOnce() + Send + 'static) -> Summary {
    let (result, summary) = mpsc::channel();
    let mut kernel = Kernel::new(config, result);
    let machine = kernel.add_machine("main");
    let process = kernel.machines[machine.0].operator;
    let thread = kernel.scheduler.add(process);
    kernel.scheduler.wake(thread);
    kernel.scheduler.take_runnable();
    // Threads that never end keep referring to the kernel.
    let kernel = Box::leak(Box::new(Mutex::new(kernel)));
    let context = Context { kernel, thread };
    // A new thread has no keys for hash maps yet, so it takes them from the simulation.
    thread::spawn(move || {
        CONTEXT.set(Some(context));
        let error = catch_unwind(AssertUnwindSafe(main)).err().map(|_| RunError::Panicked);
        Call::expect().end(error)
    });
    summary.recv().expect("the kernel is never dropped")
}

/// Ends the simulation from any of its threads.
pub fn stop() -> ! {
    Call::expect().end(None)
}

/// The simulated time since the start. Unlike a machine's clock, it is equal on all machines.
#[must_use]
pub fn now() -> Duration {
    Duration::from_nanos(Call::expect().now())
}

/// Prints a line with the time and the process, if [`Config::print_log`] is set. This does not
/// affect the simulation, and does nothing outside one.
pub fn log(text: Arguments<'_>) {
    if let Some(call) = Call::begin() {
        call.log(text);
    }
}

/// Runs `work` with the real clock and files, for example to print a backtrace. No simulated thread
/// runs meanwhile, so `work` must not wait for one.
pub fn unsimulated<T>(work: impl FnOnce() -> T) -> T {
    let _call = Call::begin();
    work()
}
