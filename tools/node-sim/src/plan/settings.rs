//! The hardware of a plan and the options of its nodes. `None` leaves an option at its default.

use std::time::Duration;

use fastrand::Rng;
use serde::{Deserialize, Serialize};
use skiff::{Admission, Builder, HostBuilder, OnLostData, Snapshots};
use skiff_sim_kernel::Config;

use super::{Engine, Topology};

const MIB: usize = 1 << 20;

pub(super) fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

/// One of the choices in one plan out of `one_in`.
fn rarely<T: Copy>(rng: &mut Rng, one_in: u32, choices: &[T]) -> Option<T> {
    (rng.u32(..one_in) == 0).then(|| pick(rng, choices))
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Hardware {
    cores: usize,
    preempt_percent: u32,
    stall_max_us: u64,
    latency_max_us: u64,
    window_bytes: usize,
    sync_max_us: u64,
    pub(crate) volume_bytes: usize,
    /// The worker threads of the application's runtime. With none, it has a single thread.
    pub(crate) workers: usize,
}

impl Hardware {
    pub(super) fn generate(rng: &mut Rng, volume_bytes: usize) -> Self {
        Self {
            cores: pick(rng, &[1, 2, 4, 8]),
            preempt_percent: pick(rng, &[0, 2, 10, 40]),
            stall_max_us: pick(rng, &[50, 1_000, 8_000]),
            latency_max_us: pick(rng, &[100, 1_000, 8_000]),
            window_bytes: pick(rng, &[16 << 10, 128 << 10, 2 * MIB]),
            sync_max_us: pick(rng, &[100, 2_000, 12_000]),
            volume_bytes,
            workers: pick(rng, &[0, 0, 2]),
        }
    }

    /// Hardware whose own delays are negligible beside those of a [`Slowness`](super::Slowness).
    pub(super) fn generate_steady(rng: &mut Rng) -> Self {
        let mut hardware = Self::generate(rng, 4_096 * MIB);
        hardware.stall_max_us = 1_000;
        hardware.latency_max_us = 100;
        hardware.widen_network();
        hardware
    }

    /// Lets large commands pass within their timeouts.
    pub(super) fn widen_network(&mut self) {
        self.window_bytes = 2 * MIB;
    }

    pub(crate) fn kernel_config(&self, seed: u64) -> Config {
        Config {
            seed,
            cores: self.cores,
            preempt_percent: self.preempt_percent,
            stall_max: Duration::from_micros(self.stall_max_us),
            latency_max: Duration::from_micros(self.latency_max_us),
            window_bytes: self.window_bytes,
            sync_max: Duration::from_micros(self.sync_max_us),
            ..Config::default()
        }
    }
}

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Settings {
    /// Servers use each other's names, which they must resolve, instead of IP addresses.
    pub(crate) uses_names: bool,
    /// One server creates each group, and the operator invites the others.
    pub(crate) bootstraps_alone: bool,
    pub(crate) runs_leader_tasks: bool,
    /// Those tasks use `while_leader_graceful`.
    pub(crate) has_graceful_tasks: bool,
    /// The hosts use `Host::supervise`, instead of the program's own restarts.
    pub(crate) is_supervised: bool,
    /// The program exits if a node fails, instead of starting the node again.
    pub(crate) exits_on_error: bool,
    /// A standalone node gets a `DiskPersistence` with such segments, instead of a `data_dir`.
    pub(crate) segment_bytes: Option<u64>,
    isolated: Option<bool>,
    offloads: bool,
    election_timeout_ms: Option<u64>,
    /// Without it, an `election_timeout_ms` has three heartbeat intervals.
    heartbeat_ms: Option<u64>,
    pub(crate) forwards: bool,
    pub(crate) has_leases: bool,
    has_priorities: bool,
    pub(crate) needs_invitation: Option<bool>,
    pub(crate) snapshots_on_demand: bool,
    pub(crate) snapshot_after: Option<u64>,
    pub(crate) snapshot_rate: Option<u64>,
    pub(crate) log_keep: Option<u64>,
    max_retained_log_bytes: Option<u64>,
    compare_after: Option<u64>,
    checkpoint_after: Option<u64>,
    pub(crate) checkpoint_when_idle_ms: Option<u64>,
    stall_timeout_ms: Option<u64>,
    command_timeout_ms: Option<u64>,
    change_timeout_ms: Option<u64>,
    pub(crate) session_timeout_ms: Option<u64>,
    pub(crate) max_sessions: Option<u64>,
    max_session_bytes: Option<u64>,
    max_queue_bytes: Option<usize>,
    max_client_queue_bytes: Option<usize>,
    max_deferred_queries: Option<usize>,
    quota_bytes: Option<u64>,
    disk_reserve_bytes: Option<u64>,
    pub(crate) max_feed_hold_bytes: Option<u64>,
    host_threads: Option<usize>,
    pub(crate) host_log_bytes: Option<u64>,
    pub(crate) group_metrics: bool,
}

impl Settings {
    /// The workload's largest command is smaller, and one of its mistakes is larger.
    pub(crate) const MAX_COMMAND_BYTES: usize = 2 * MIB;

    pub(super) fn generate(rng: &mut Rng, topology: Topology, engine: Engine) -> Self {
        let is_standalone = topology == Topology::Nodes;
        let has_own_segments = is_standalone && engine != Engine::Redb;
        Self {
            uses_names: rng.u32(..4) == 0,
            bootstraps_alone: rng.u32(..4) == 0,
            runs_leader_tasks: rng.u32(..3) == 0,
            has_graceful_tasks: false,
            is_supervised: false,
            exits_on_error: rng.bool(),
            segment_bytes: rarely(rng, 2, &[64 << 10, 1 << 20]).filter(|_| has_own_segments),
            isolated: rarely(rng, 3, &[false]).filter(|_| is_standalone),
            offloads: rng.bool(),
            election_timeout_ms: rarely(rng, 2, &[300, 600, 1_000]),
            heartbeat_ms: None,
            forwards: engine == Engine::Etcd || rng.bool(),
            has_leases: rng.u32(..3) == 0,
            has_priorities: rng.u32(..4) == 0,
            needs_invitation: rarely(rng, 3, &[true]),
            snapshots_on_demand: engine == Engine::Redb && rng.bool(),
            snapshot_after: pick(rng, &[None, Some(5), Some(20), Some(100)]),
            snapshot_rate: rarely(rng, 8, &[256 << 10, 4 << 20]),
            log_keep: pick(rng, &[None, Some(0), Some(1), Some(10)]),
            max_retained_log_bytes: rarely(rng, 8, &[64 << 10]),
            compare_after: rarely(rng, 3, &[10, 100]),
            checkpoint_after: rarely(rng, 2, &[1, 10]),
            checkpoint_when_idle_ms: rarely(rng, 3, &[10, 60_000]),
            stall_timeout_ms: rarely(rng, 4, &[500]),
            command_timeout_ms: rarely(rng, 4, &[1_000, 6_000]),
            change_timeout_ms: rarely(rng, 2, &[2_000, 8_000]),
            session_timeout_ms: rarely(rng, 3, &[100, 2_000]),
            max_sessions: rarely(rng, 10, &[2]),
            max_session_bytes: rarely(rng, 10, &[64]),
            max_queue_bytes: rarely(rng, 6, &[2 * MIB]),
            max_client_queue_bytes: rarely(rng, 8, &[4 * MIB]),
            max_deferred_queries: rarely(rng, 3, &[1]),
            quota_bytes: rarely(rng, 8, &[8 << 20]).filter(|_| engine == Engine::Memory),
            disk_reserve_bytes: rarely(rng, 4, &[1 << 20]),
            max_feed_hold_bytes: rarely(rng, 10, &[4 << 10]),
            host_threads: rarely(rng, 2, &[1, 3]),
            host_log_bytes: rarely(rng, 3, &[64 << 10, 4 << 20]),
            group_metrics: rng.u32(..8) == 0,
        }
    }

    /// The defaults of the library, or with the timeouts of `skiff serve`.
    pub(super) fn for_slow_cluster(has_program_timeouts: bool, compacts: bool) -> Self {
        Self {
            election_timeout_ms: has_program_timeouts.then_some(1_000),
            heartbeat_ms: has_program_timeouts.then_some(100),
            forwards: true,
            log_keep: compacts.then_some(0),
            // The trial has its own bounds, and some of them exceed the default.
            command_timeout_ms: Some(20_000),
            ..Self::default()
        }
    }

    pub(crate) fn command_timeout(&self) -> Duration {
        Duration::from_millis(self.command_timeout_ms.unwrap_or(3_000))
    }

    /// Applies the options that are equal for a standalone node and a group.
    pub(crate) fn configure<M: Snapshots>(&self, builder: Builder<M>, server: usize) -> Builder<M> {
        let millis = Duration::from_millis;
        let mut builder = builder
            .forward_commands(self.forwards)
            .snapshots_on_demand(self.snapshots_on_demand)
            .max_command_bytes(Self::MAX_COMMAND_BYTES)
            .command_timeout(self.command_timeout())
            .backup_timeout(Duration::from_secs(30))
            .on_lost_data(OnLostData::default())
            .timers(true);
        builder = set(builder, self.isolated, |builder, value| builder.isolated(value));
        builder = set(builder, self.election_timeout_ms, |builder, ms| {
            let builder = builder.heartbeat_interval(millis(ms / 3));
            builder.min_election_timeout(millis(ms)).max_election_timeout(millis(2 * ms))
        });
        builder = set(builder, self.heartbeat_ms.map(millis), Builder::heartbeat_interval);
        if self.offloads && server == 0 {
            builder = builder.offload(|_| true);
        } else if self.offloads {
            builder = builder.offload_encoded(|command| command.len() % 2 == 0);
        }
        if self.has_leases {
            builder = builder.lease_reads(0.05);
        }
        if self.has_priorities {
            builder = builder.priority(u32::from(server == 1)).last_resort(server == 2);
        }
        if self.needs_invitation == Some(true) {
            builder = builder.admission(Admission::Invitation);
        }
        builder = set(builder, self.snapshot_after, |builder, entries| {
            builder.snapshot_after(Some(entries), Some(4 << 20))
        });
        builder = set(builder, self.snapshot_rate, Builder::snapshot_rate);
        builder = set(builder, self.log_keep, |builder, entries| builder.log_keep(entries, MIB));
        builder = set(builder, self.max_retained_log_bytes, Builder::max_retained_log_bytes);
        builder = set(builder, self.compare_after.map(Some), Builder::compare_after);
        builder = set(builder, self.checkpoint_after, |builder, entries| {
            builder.checkpoint_after_entries(entries).checkpoint_after_bytes(entries << 10)
        });
        let idle = self.checkpoint_when_idle_ms.map(millis);
        builder = set(builder, idle, Builder::checkpoint_when_idle);
        builder = set(builder, self.stall_timeout_ms.map(millis).map(Some), Builder::stall_timeout);
        builder = set(builder, self.change_timeout_ms.map(millis), Builder::change_timeout);
        builder = set(builder, self.session_timeout_ms.map(millis), Builder::session_timeout);
        builder = set(builder, self.max_sessions, Builder::max_sessions);
        builder = set(builder, self.max_session_bytes, Builder::max_session_bytes);
        builder = set(builder, self.max_queue_bytes, Builder::max_queue_bytes);
        builder = set(builder, self.max_client_queue_bytes, Builder::max_client_queue_bytes);
        builder = set(builder, self.max_deferred_queries, Builder::max_deferred_queries);
        builder = set(builder, self.quota_bytes, Builder::quota_bytes);
        builder = set(builder, self.disk_reserve_bytes, Builder::disk_reserve_bytes);
        set(builder, self.max_feed_hold_bytes, Builder::max_feed_hold_bytes)
    }

    pub(crate) fn configure_host(&self, builder: HostBuilder) -> HostBuilder {
        let mut builder = builder.group_metrics(self.group_metrics).max_groups(1_024);
        builder = builder.accept_replicas(self.is_supervised);
        builder = set(builder, self.host_threads, HostBuilder::threads);
        builder = set(builder, self.host_log_bytes, HostBuilder::max_log_bytes);
        set(builder, self.max_queue_bytes, HostBuilder::max_queue_bytes)
    }
}

fn set<B, T>(builder: B, value: Option<T>, option: impl FnOnce(B, T) -> B) -> B {
    match value {
        Some(value) => option(builder, value),
        None => builder,
    }
}
