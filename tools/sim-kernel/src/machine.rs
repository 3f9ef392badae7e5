//! The handles through which a test creates machines and processes, and injects faults.

use std::{mem, net::Ipv4Addr, num::NonZero, thread, time::Duration};

use crate::{
    DiskOperation,
    disk::PlannedCrash,
    files::{DATA_VOLUME, PAGE, Volume},
    kernel::{Call, MachineState},
    network::{Link, address_of},
    types::{MachineId, Nanos, ProcessId, nanos},
};

/// How a process ends without warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Crash {
    /// The process is killed. Its unsynced data stays, and its connections close.
    Kill,
    /// The machine [loses power](Machine::cut_power).
    PowerCut,
}

/// A simulated machine. Its directory `/data` is a volume with faults, and `/tmp` is on a healthy
/// one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Machine(MachineId);

/// A simulated process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Process(ProcessId);

fn after(duration: Duration) -> Nanos {
    Call::expect().now().saturating_add(nanos(duration))
}

/// Runs `work` on the calling thread, as a part of another process.
fn as_process<T>(process: ProcessId, work: impl FnOnce() -> T) -> T {
    let switch = |process| {
        let mut call = Call::expect();
        let thread = call.context.thread;
        mem::replace(&mut call.scheduler.threads[thread.0].process, process)
    };
    let own = switch(process);
    let result = work();
    switch(own);
    result
}

impl Machine {
    /// Adds a machine. Its name resolves to its address on all machines.
    #[must_use]
    pub fn new(name: &str) -> Self {
        Self(Call::expect().add_machine(name))
    }

    /// The machine's address.
    #[must_use]
    pub fn ip(self) -> Ipv4Addr {
        address_of(self.0)
    }

    fn with<T>(self, access: impl FnOnce(&mut MachineState) -> T) -> T {
        access(&mut Call::expect().machines[self.0.0])
    }

    fn with_volume<T>(self, access: impl FnOnce(&mut Volume) -> T) -> T {
        self.with(|machine| access(&mut machine.files.volumes[DATA_VOLUME.0]))
    }

    /// Starts a process, which exits when `main` returns or panics. This switches the machine on.
    pub fn spawn(self, name: &str, main: impl FnOnce() + Send + 'static) -> Process {
        struct ExitOnDrop(Process);
        impl Drop for ExitOnDrop {
            fn drop(&mut self) {
                self.0.kill();
            }
        }

        let process = Process(Call::expect().add_process(self.0, name));
        let run = move || {
            let _exit = ExitOnDrop(process);
            main();
        };
        // Creating a thread is no point of preemption, so the new process cannot end meanwhile.
        as_process(process.0, || thread::spawn(run));
        process
    }

    /// Runs `work` on this machine's files, as an operator would. It takes no time, and no fault
    /// affects it. It must close all files that it opens.
    pub fn operate<T>(self, work: impl FnOnce() -> T) -> T {
        as_process(self.with(|machine| machine.operator), work)
    }

    /// Kills all processes of the machine, which then answers no segment until a process is
    /// spawned. Each unsynced change of a file or a directory is kept, dropped or torn.
    pub fn cut_power(self) {
        let mut call = Call::expect();
        call.cut_power(self.0);
        call.yield_if_killed();
    }

    /// Crashes the process that makes a later disk operation, in place of that operation. `skipped`
    /// operations pass first. Only those of the kind `counted` count, or else all but reads.
    pub fn crash_at(self, kind: Crash, counted: Option<DiskOperation>, skipped: u32) {
        let crash = PlannedCrash { kind, counted, remaining: skipped };
        self.with(|machine| machine.disk.crash = Some(crash));
    }

    /// Fails the next disk operation of this kind with `EIO`.
    pub fn fail_next(self, operation: DiskOperation) {
        self.with(|machine| {
            if !machine.disk.failures.contains(&operation) {
                machine.disk.failures.push(operation);
            }
        });
    }

    /// Cancels the crash and the failures that have not happened yet.
    pub fn cancel_disk_faults(self) {
        self.with(|machine| {
            machine.disk.crash = None;
            machine.disk.failures.clear();
        });
    }

    /// Makes each sync take up to `sync_max`, for the next `duration`.
    pub fn slow_disk(self, duration: Duration, sync_max: Duration) {
        let until = after(duration);
        self.with(|machine| {
            machine.disk.slow_until = until;
            machine.disk.slow_sync_max = nanos(sync_max);
        });
    }

    /// Blocks all writes and syncs for the next `duration`.
    pub fn hang_disk(self, duration: Duration) {
        let until = after(duration);
        self.with(|machine| machine.disk.hung_until = machine.disk.hung_until.max(until));
    }

    /// Blocks reads too, for the rest of the current [`hang_disk`](Self::hang_disk).
    pub fn hang_reads(self) {
        self.with(|machine| machine.disk.reads_hung_until = machine.disk.hung_until);
    }

    /// Fails every attempt to open a file or a socket with `ENFILE`, for the next `duration`.
    pub fn exhaust_descriptors(self, duration: Duration) {
        let until = after(duration);
        self.with(|machine| machine.descriptors_exhausted_until = until);
    }

    /// Sets the size of the volume, which is one tebibyte at first.
    pub fn set_capacity(self, bytes: usize) {
        self.with_volume(|volume| volume.capacity = bytes / PAGE);
    }

    /// Lets another program take all but `left` bytes of the volume's free space.
    pub fn fill(self, left: usize) {
        self.with_volume(|volume| {
            volume.filled += volume.free().saturating_sub(left / PAGE);
            volume.note_use();
        });
    }

    /// Returns the space that [`fill`](Self::fill) has taken.
    pub fn unfill(self) {
        self.with_volume(|volume| volume.filled = 0);
    }

    /// The bytes that files take on the volume, including deleted files that are still open.
    #[must_use]
    pub fn used_bytes(self) -> usize {
        self.with_volume(|volume| volume.used * PAGE)
    }

    /// Whether files and [`fill`](Self::fill) have ever taken more than half of the volume.
    #[must_use]
    pub fn was_half_full(self) -> bool {
        self.with_volume(|volume| volume.was_half_full)
    }

    /// The part of [`used_bytes`](Self::used_bytes) that belongs to deleted files.
    #[must_use]
    pub fn deleted_bytes(self) -> usize {
        self.with(|machine| machine.files.deleted_pages(DATA_VOLUME) * PAGE)
    }

    /// Holds back all segments from this machine to `to`, but not those in the other direction.
    pub fn block(self, to: Self) {
        Call::expect().network.block(Link { from: self.0, to: to.0 });
    }

    /// Reverses [`block`](Self::block). The segments that were held back arrive.
    pub fn unblock(self, to: Self) {
        let mut call = Call::expect();
        let now = call.now();
        call.network.unblock(now, Link { from: self.0, to: to.0 });
    }

    /// Adds a fixed delay to the later segments from this machine to `to`.
    pub fn set_delay(self, to: Self, delay: Duration) {
        Call::expect().network.delays.insert(Link { from: self.0, to: to.0 }, nanos(delay));
    }

    /// Limits what this machine sends to all others together. Its sockets share the rate equally,
    /// and a socket accepts no data while 128 KiB are unsent.
    pub fn set_send_rate(self, bytes_per_second: NonZero<u64>) {
        Call::expect().network.set_rate(self.0, bytes_per_second.get());
    }

    /// The bytes of data that have left this machine for `to`, on all connections.
    #[must_use]
    pub fn bytes_sent(self, to: Self) -> usize {
        let link = Link { from: self.0, to: to.0 };
        Call::expect().network.bytes_sent.get(&link).copied().unwrap_or(0)
    }

    /// Resets about half of the machine's connections.
    pub fn reset_connections(self) {
        let mut call = Call::expect();
        let now = call.now();
        call.network.reset_connections(now, self.0);
    }
}

impl Process {
    /// Whether the process has neither exited nor been killed.
    #[must_use]
    pub fn is_alive(self) -> bool {
        Call::expect().processes[self.0.0].is_alive
    }

    /// Ends the process at once, and closes its files and sockets. If it is the caller's own
    /// process, this does not return.
    pub fn kill(self) {
        let mut call = Call::expect();
        call.kill(self.0);
        call.yield_if_killed();
    }

    /// Suspends all threads of the process for the next `duration`.
    pub fn pause(self, duration: Duration) {
        let until = after(duration);
        let mut call = Call::expect();
        let process = &mut call.processes[self.0.0];
        process.paused_until = process.paused_until.max(until);
    }

    /// The number of the process's threads that have not ended.
    #[must_use]
    pub fn threads(self) -> usize {
        let call = Call::expect();
        let threads = call.scheduler.threads.iter();
        threads.filter(|thread| thread.process == self.0 && !thread.is_finished).count()
    }

    /// The number of files and sockets that the process has open.
    #[must_use]
    pub fn descriptors(self) -> usize {
        Call::expect().descriptors.files_and_sockets(self.0).len()
    }
}
