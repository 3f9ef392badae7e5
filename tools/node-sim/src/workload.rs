//! Makes the calls of a plan, records their results, and checks what can be checked at once.

pub(crate) mod admin;
pub(crate) mod backup;
pub(crate) mod client;
pub(crate) mod feed;
pub(crate) mod host;
pub(crate) mod node;

use std::time::Duration;

use fastrand::Rng;
use skiff::{CommandError, CommitStatus, Consistency, Outcome};
use skiff_kv::Response;
use skiff_sim_kernel::now;

use crate::{
    checks::{Op, Ticket},
    engine::{KEYS, Key},
    plan::{Action, Fault},
    world::{Group, World, lock},
};

/// The context of one call.
pub(crate) struct Caller {
    pub(crate) world: &'static World,
    pub(crate) group: &'static Group,
    pub(crate) rng: Rng,
}

/// A read's consistency, and how old a state that allows.
pub(crate) struct Freshness {
    pub(crate) consistency: Consistency,
    pub(crate) staleness: Duration,
}

impl Caller {
    pub(crate) fn key(&mut self) -> Key {
        self.rng.usize(..KEYS)
    }

    /// A duration of up to `max_ms`, which is usually far shorter.
    pub(crate) fn duration(&mut self, max_ms: u64) -> Duration {
        Duration::from_micros(self.rng.u64(..=max_ms * 1_000) >> self.rng.u32(..8))
    }

    /// The name of any server, which need not be a member.
    pub(crate) fn server_name(&mut self) -> &'static str {
        &self.world.servers[self.rng.usize(..self.world.servers.len())].name
    }

    pub(crate) fn server_address(&mut self) -> &'static str {
        &self.world.servers[self.rng.usize(..self.world.servers.len())].address
    }

    pub(crate) fn put(&mut self) -> Op {
        // A few commands span several pages, frames and segments.
        let length_max = if self.rng.u32(..40) == 0 { 80_000 } else { 200 };
        let value = self.world.new_value(self.rng.usize(4..length_max));
        Op::Set(self.key(), Some(value))
    }

    pub(crate) fn write(&mut self) -> Op {
        let key = self.key();
        match self.rng.u32(..10) {
            0 => Op::Set(key, None),
            1 | 2 => {
                let expected = lock(&self.group.history).latest(key);
                Op::CompareAndSet { key, expected, new: self.world.new_value(8) }
            }
            _ => self.put(),
        }
    }

    pub(crate) fn freshness(&mut self) -> Freshness {
        let (consistency, staleness) = match self.rng.u32(..8) {
            0 => (Consistency::Local, Duration::MAX),
            1 => {
                let ms = self.rng.u64(1..1_500);
                (Consistency::BoundedStale(ms), Duration::from_millis(ms))
            }
            2..5 if self.world.plan.settings.has_leases => (Consistency::Lease, Duration::ZERO),
            _ => (Consistency::Linearizable, Duration::ZERO),
        };
        Freshness { consistency, staleness }
    }

    /// Runs a command, records its result, and checks that it returns within `timeout`.
    pub(crate) async fn command(
        &self,
        op: Op,
        timeout: Duration,
        call: impl Future<Output = Result<Response, CommandError>>,
    ) -> Completed {
        let ticket = self.group.invoke(op);
        let result = self.timely(timeout, call).await;
        match &result {
            Ok(_) => note!("group {}: {op:?} succeeded", self.group.id),
            Err(error) => note!("group {}: {op:?} failed: {error}", self.group.id),
        }
        self.group.finish(ticket, &result);
        Completed { ticket, error: result.err() }
    }

    /// Checks that a call keeps its timeout, unless its process could not run.
    pub(crate) async fn timely<T>(&self, timeout: Duration, call: impl Future<Output = T>) -> T {
        let began = now();
        let in_reads_before = *lock(&self.world.time_in_reads);
        let result = call.await;
        let took = now() - began;
        let in_reads = *lock(&self.world.time_in_reads) - in_reads_before;
        let limit = timeout + self.longest_standstill() + in_reads;
        require!(took <= limit, NoHang, "a call with a timeout of {timeout:?} took {took:?}");
        result
    }

    /// The plan's pauses, and a margin for stalled threads and a slow `apply` on the caller's
    /// thread.
    fn longest_standstill(&self) -> Duration {
        let pauses = self.world.plan.steps.iter().map(|step| match step.action {
            Action::Fault(_, Fault::Pause { ms }) => ms,
            _ => 0,
        });
        Duration::from_millis(pauses.sum::<u64>() + 4_000)
    }

    /// Records what a node has answered about a command whose outcome was unknown.
    pub(crate) fn record_status(&self, ticket: Ticket, status: Result<CommitStatus, CommandError>) {
        let outcome = match status {
            Ok(CommitStatus::Applied) => Outcome::AppliedResponseLost,
            Ok(CommitStatus::Never) => Outcome::NotApplied,
            _ => return,
        };
        note!("group {}: the commit status is {status:?}", self.group.id);
        lock(&self.group.history).conclude(ticket, outcome);
    }
}

/// A command that has returned.
pub(crate) struct Completed {
    pub(crate) ticket: Ticket,
    pub(crate) error: Option<CommandError>,
}
