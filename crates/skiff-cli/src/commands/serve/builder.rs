//! Passes the options of `skiff serve` to the library.

use std::time::Duration;

use skiff::{Builder, Snapshots, Tls, tls::Mode};

use crate::config::Config;

/// A new cluster is created, and a starting node campaigns, after this many heartbeat intervals. Those
/// grow with the distance between the nodes. An election timeout would outlast a client's first request.
const STARTUP_HEARTBEATS: u64 = 3;
const STARTUP_MIN_MS: u64 = 300;

pub(super) fn builder<M: Snapshots>(
    config: &Config,
    tls: Option<&Tls>,
    machine: Builder<M>,
) -> Builder<M> {
    let args = &config.args;
    // A node that requires TLS refuses `--insecure`, but an http:// listener may need that option.
    let requires_tls = tls.is_some_and(|tls| tls.mode() == Mode::Require);
    let is_for_etcd_port = requires_tls && args.etcd.has_http_url();
    let millis = Duration::from_millis;
    let checkpoint = args.checkpoint_after;
    let startup_ms = args.heartbeat_ms.saturating_mul(STARTUP_HEARTBEATS).max(STARTUP_MIN_MS);
    let mut builder = machine
        .listen(&args.listen)
        // Nothing else on the runtime blocks, and slow state machine work has other threads.
        .isolated(false)
        .stall_timeout(Some(millis(args.stall_timeout_ms)).filter(|timeout| !timeout.is_zero()))
        .insecure(args.insecure && !is_for_etcd_port)
        .on_lost_data(args.on_lost_data.into())
        .snapshot_after(args.snapshot_after.entries, args.snapshot_after.bytes)
        .timers(!args.no_timers)
        .log_keep(
            args.log_keep.entries.unwrap_or(u64::MAX),
            args.log_keep.bytes.map_or(usize::MAX, |b| usize::try_from(b).unwrap_or(usize::MAX)),
        )
        .checkpoint_after_entries(checkpoint.entries.unwrap_or(u64::MAX))
        .checkpoint_after_bytes(checkpoint.bytes.unwrap_or(u64::MAX))
        .checkpoint_when_idle(millis(args.checkpoint_idle_ms))
        .max_client_queue_bytes(args.max_client_queue.try_into().unwrap_or(usize::MAX))
        .compare_after(args.compare_after.entries)
        .priority(args.priority)
        .last_resort(args.last_resort)
        .startup_delay(millis(startup_ms))
        .heartbeat_interval(millis(args.heartbeat_ms))
        .min_election_timeout(millis(args.min_election_timeout_ms))
        .max_election_timeout(millis(args.max_election_timeout_ms));
    // Without one, the library takes the certificate's cluster name.
    if config.source("cluster").is_some() {
        builder = builder.cluster(&args.cluster);
    }
    if let Some(tls) = tls {
        builder = builder.tls(tls.clone());
    }
    if let Some(rate) = args.snapshot_rate {
        builder = builder.snapshot_rate(rate);
    }
    if let Some(drift) = args.lease_reads {
        builder = builder.lease_reads(drift);
    }
    if let Some(id) = &args.id {
        builder = builder.id(id);
    }
    if let Some(address) = &args.advertise {
        builder = builder.advertise(address);
    }
    if let Some(dir) = &args.data_dir {
        builder = builder.data_dir(dir);
    }
    if let Some(peers) = args.peers() {
        builder = builder.peers(peers);
    }
    if let Some(admission) = args.admission {
        builder = builder.admission(admission.into());
    }
    if let Some(bytes) = args.max_retained_log {
        builder = builder.max_retained_log_bytes(bytes);
    }
    if let Some(bytes) = args.quota {
        builder = builder.quota_bytes(bytes);
    }
    if args.no_bootstrap {
        builder = builder.forbid_bootstrap();
    }
    if args.learner {
        builder = builder.learner();
    }
    if args.rejoin {
        builder = builder.rejoin();
    }
    if args.dev {
        builder = builder.in_memory();
    }
    if args.bootstrap || args.dev { builder.bootstrap() } else { builder }
}
