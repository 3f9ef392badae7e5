//! The state of a simulation, and the switch from one thread to the next.
//!
//! A simulated thread enters the kernel by beginning a [`Call`], which locks the [`Kernel`]. While
//! it is inside, the thread counts as unsimulated, so the kernel's own code reaches the real C
//! library. To block, the thread chooses its successor, gives that the baton, and waits for its
//! own. There is no scheduler thread, and the lock is never contended.

use std::{
    cell::Cell,
    ffi::c_int,
    fmt::Arguments,
    ops::{Deref, DerefMut},
    sync::{Arc, Mutex, MutexGuard, PoisonError, mpsc},
    time::Duration,
};

use fastrand::Rng;

use crate::{
    Config, RunError, Summary,
    baton::Baton,
    descriptors::Descriptors,
    disk::Disk,
    files::FileSystem,
    network::Network,
    poll::Poller,
    scheduler::Scheduler,
    trace::Trace,
    types::{Handle, MachineId, Nanos, ProcessId, ThreadId, nanos},
};

/// The time that a system call takes. Without it, a loop that waits for the clock would not end.
const CALL_COST: Nanos = 200;
/// A thread gives way after this many calls, so that one that never blocks cannot starve the
/// others.
const TIME_SLICE_CALLS: u64 = 1_000;
/// The most calls without a moment at which all threads are blocked.
const BUSY_CALLS_MAX: u64 = 3_000_000;

#[derive(Debug)]
pub(crate) struct MachineState {
    pub(crate) name: String,
    pub(crate) files: FileSystem,
    pub(crate) disk: Disk,
    /// The difference between the machine's clocks and the simulated time.
    pub(crate) clock_offset: Nanos,
    /// Until this time, its processes cannot open a file or a socket.
    pub(crate) descriptors_exhausted_until: Nanos,
    /// The process of [`Machine::operate`](crate::Machine::operate), which no fault affects.
    pub(crate) operator: ProcessId,
}

#[derive(Debug)]
pub(crate) struct ProcessState {
    pub(crate) name: String,
    pub(crate) machine: MachineId,
    pub(crate) is_alive: bool,
    pub(crate) paused_until: Nanos,
}

#[derive(Debug)]
pub(crate) struct Kernel {
    pub(crate) config: Config,
    pub(crate) scheduler: Scheduler,
    pub(crate) machines: Vec<MachineState>,
    pub(crate) processes: Vec<ProcessState>,
    pub(crate) descriptors: Descriptors,
    pub(crate) poller: Poller,
    pub(crate) network: Network,
    pub(crate) trace: Trace,
    /// Separate streams, so that an extra draw from one does not disturb the others.
    pub(crate) disk_rng: Rng,
    pub(crate) entropy: Rng,
    pub(crate) files_opened: usize,
    calls: u64,
    /// The value of `calls` when all threads were last blocked.
    calls_when_idle: u64,
    result: mpsc::Sender<Summary>,
}

impl Kernel {
    pub(crate) fn new(config: Config, result: mpsc::Sender<Summary>) -> Self {
        let mut rng = Rng::with_seed(config.seed);
        Self {
            scheduler: Scheduler::new(rng.fork()),
            machines: Vec::new(),
            processes: Vec::new(),
            descriptors: Descriptors::default(),
            poller: Poller::default(),
            network: Network::new(rng.fork(), nanos(config.latency_max), config.window_bytes),
            trace: Trace {
                hash: 0,
                prints_log: config.print_log,
                prints_calls: config.print_calls,
            },
            disk_rng: rng.fork(),
            entropy: rng.fork(),
            files_opened: 0,
            calls: 0,
            calls_when_idle: 0,
            result,
            config,
        }
    }

    pub(crate) const fn now(&self) -> Nanos {
        self.scheduler.now
    }

    pub(crate) fn add_machine(&mut self, name: &str) -> MachineId {
        let id = MachineId(self.machines.len());
        let state = MachineState {
            name: name.to_owned(),
            files: FileSystem::new(),
            disk: Disk { sync_max: nanos(self.config.sync_max), ..Disk::default() },
            clock_offset: self.entropy.u64(..nanos(Duration::from_secs(7_200))),
            descriptors_exhausted_until: 0,
            operator: self.add_process(id, name),
        };
        self.machines.push(state);
        id
    }

    /// Also switches the machine on.
    pub(crate) fn add_process(&mut self, machine: MachineId, name: &str) -> ProcessId {
        self.network.power_on(self.now(), machine);
        let name = name.to_owned();
        self.processes.push(ProcessState { name, machine, is_alive: true, paused_until: 0 });
        ProcessId(self.processes.len() - 1)
    }

    /// Ends a process. Its `eventfd`s stay open, because other processes may still wake its tasks.
    pub(crate) fn kill(&mut self, process: ProcessId) {
        self.processes[process.0].is_alive = false;
        for descriptor in self.descriptors.files_and_sockets(process) {
            self.close(self.processes[process.0].machine, descriptor);
        }
    }

    pub(crate) fn cut_power(&mut self, machine: MachineId) {
        // The sockets vanish first, so that closing them sends nothing.
        self.network.power_off(machine);
        for process in (0..self.processes.len()).map(ProcessId) {
            let is_operator = process == self.machines[machine.0].operator;
            if self.processes[process.0].machine == machine && !is_operator {
                self.kill(process);
            }
        }
        self.machines[machine.0].files.lose_unsynced(&mut self.disk_rng);
    }

    pub(crate) fn close(&mut self, machine: MachineId, descriptor: c_int) {
        let Some(handle) = self.descriptors.remove(descriptor) else { return };
        self.poller.deregister(handle);
        match handle {
            Handle::File(file) => self.machines[machine.0].files.close(file),
            Handle::Socket(socket) => self.network.close(self.now(), socket),
            Handle::Epoll(_) | Handle::Event(_) => {}
        }
    }

    /// Tells `epoll` that an object has changed.
    pub(crate) fn signal(&mut self, handle: Handle) {
        if let Some(waiter) = self.poller.signal(handle) {
            self.scheduler.wake(waiter);
        }
    }

    pub(crate) fn deliver_segments(&mut self) {
        self.network.deliver_due(self.now());
        while let Some(socket) = self.network.changed.pop() {
            self.signal(Handle::Socket(socket));
        }
    }

    /// Chooses the thread that runs next, and advances the clock until there is one.
    fn next_thread(&mut self) -> Option<ThreadId> {
        loop {
            self.deliver_segments();
            let Some(thread) = self.scheduler.take_runnable() else {
                let events = [self.scheduler.next_alarm(), self.network.next_event()];
                self.scheduler.now = events.into_iter().flatten().min()?;
                self.calls_when_idle = self.calls;
                continue;
            };
            let process = &self.processes[self.scheduler.threads[thread.0].process.0];
            if !process.is_alive {
                // The thread is neither blocked nor runnable now, so nothing can wake it again.
                continue;
            }
            if process.paused_until <= self.now() {
                return Some(thread);
            }
            self.scheduler.block(thread, Some(process.paused_until));
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Context {
    pub(crate) kernel: &'static Mutex<Kernel>,
    pub(crate) thread: ThreadId,
}

thread_local! {
    /// `None` on an unsimulated thread, and inside the kernel. It has no destructor, so it also
    /// works while a thread's other variables are destroyed.
    pub(crate) static CONTEXT: Cell<Option<Context>> = const { Cell::new(None) };
}

/// A simulated thread's stay inside the kernel.
pub(crate) struct Call {
    pub(crate) context: Context,
    /// `None` only while another thread runs.
    guard: Option<MutexGuard<'static, Kernel>>,
}

impl Deref for Call {
    type Target = Kernel;

    fn deref(&self) -> &Kernel {
        self.guard.as_ref().expect("the running thread holds the lock")
    }
}

impl DerefMut for Call {
    fn deref_mut(&mut self) -> &mut Kernel {
        self.guard.as_mut().expect("the running thread holds the lock")
    }
}

impl Drop for Call {
    fn drop(&mut self) {
        // A thread that has finished holds no lock, and is no longer simulated.
        if self.guard.take().is_some() {
            CONTEXT.set(Some(self.context));
        }
    }
}

impl Call {
    /// Returns `None` on an unsimulated thread.
    pub(crate) fn begin() -> Option<Self> {
        let mut call = Self { context: CONTEXT.take()?, guard: None };
        call.lock();
        Some(call)
    }

    /// Begins a call of this crate's own API.
    pub(crate) fn expect() -> Self {
        Self::begin().expect("this function works only inside `run`")
    }

    fn lock(&mut self) {
        self.guard = Some(self.context.kernel.lock().unwrap_or_else(PoisonError::into_inner));
    }

    pub(crate) fn process(&self) -> ProcessId {
        self.scheduler.threads[self.context.thread.0].process
    }

    pub(crate) fn machine_id(&self) -> MachineId {
        self.processes[self.process().0].machine
    }

    pub(crate) fn machine(&mut self) -> &mut MachineState {
        let id = self.machine_id();
        &mut self.machines[id.0]
    }

    pub(crate) fn is_operator(&self) -> bool {
        self.machines[self.machine_id().0].operator == self.process()
    }

    /// Adds an event to the hash of the run.
    pub(crate) fn mix(&mut self, bytes: &[u8]) {
        let now = self.now();
        self.trace.mix(now, bytes);
    }

    pub(crate) fn log(&self, text: Arguments<'_>) {
        if self.trace.prints_log {
            Trace::print(self.now(), &self.processes[self.process().0].name, text);
        }
    }

    pub(crate) fn log_call(&self, text: Arguments<'_>) {
        if self.trace.prints_calls {
            self.log(format_args!("[thread {}] {text}", self.context.thread.0));
        }
    }

    /// Accounts for one system call.
    pub(crate) fn charge(&mut self) {
        self.calls += 1;
        self.scheduler.now += CALL_COST;
        if self.calls - self.calls_when_idle > BUSY_CALLS_MAX {
            let process = self.processes[self.process().0].name.clone();
            self.end(Some(RunError::BusyLoop { process }));
        }
    }

    /// Lets other threads run at random, and sometimes stalls this thread as a busy machine would.
    pub(crate) fn preempt(&mut self) {
        let draw = self.scheduler.rng.u32(..10_000);
        if draw < self.config.preempt_percent {
            let stall_max = nanos(self.config.stall_max);
            let until = self.now() + self.scheduler.rng.u64(..=stall_max);
            self.sleep_until(until);
        } else if draw < self.config.preempt_percent * 100
            || self.calls.is_multiple_of(TIME_SLICE_CALLS)
        {
            self.block(Some(0));
        }
    }

    pub(crate) fn sleep_until(&mut self, until: Nanos) {
        while self.now() < until {
            self.block(Some(until));
        }
    }

    /// Runs other threads until this one is woken or the time has come. If this thread's process is
    /// killed meanwhile, it never returns.
    pub(crate) fn block(&mut self, until: Option<Nanos>) {
        let thread = self.context.thread;
        self.scheduler.block(thread, until);
        let next = self.choose_successor();
        if next == thread {
            return;
        }
        let own = Arc::clone(&self.scheduler.threads[thread.0].baton);
        self.pass_baton(next);
        own.wait();
        self.lock();
    }

    /// Does not return if this call has killed the caller's own process.
    pub(crate) fn yield_if_killed(&mut self) {
        if !self.processes[self.process().0].is_alive {
            self.block(None);
        }
    }

    /// Ends the calling thread's part in the simulation.
    pub(crate) fn finish_thread(mut self) {
        let id = self.context.thread;
        let thread = &mut self.scheduler.threads[id.0];
        thread.is_finished = true;
        if let Some(joiner) = thread.joiner {
            self.scheduler.wake(joiner);
        }
        let next = self.choose_successor();
        self.pass_baton(next);
    }

    fn choose_successor(&mut self) -> ThreadId {
        match self.next_thread() {
            Some(thread) => thread,
            None => self.end(Some(RunError::Deadlock)),
        }
    }

    fn pass_baton(&mut self, to: ThreadId) {
        let baton = Arc::clone(&self.scheduler.threads[to.0].baton);
        self.guard = None;
        baton.give();
    }

    pub(crate) fn unsupported(&mut self, what: Arguments<'_>) -> ! {
        self.end(Some(RunError::Unsupported { what: what.to_string() }))
    }

    /// Ends the simulation. The baton stays here, so no simulated thread runs again.
    pub(crate) fn end(&mut self, error: Option<RunError>) -> ! {
        let elapsed = Duration::from_nanos(self.now());
        let summary = Summary { hash: self.trace.hash, elapsed, calls: self.calls, error };
        self.result.send(summary).expect("`run` waits for the summary");
        loop {
            Baton::default().wait();
        }
    }
}
