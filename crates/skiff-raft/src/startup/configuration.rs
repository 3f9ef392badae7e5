//! Translates a node's options into the configuration and the first inputs of its replica.

use std::time::Duration;

use skiff_replica::{
    Input, Settings,
    core::{Config, NodeId},
    storage::OnLostData,
};

use crate::{clock::nanos, error::StartError, options::Options, random::random_u64};

/// Intervals are capped at one year, because other timeouts are multiples of them.
const INTERVAL_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// A busy leader sends its commit index without entries at most this often, in nanoseconds.
const COMMIT_INTERVAL: u64 = 2_000_000;

/// The most bytes of entries that a group sends or writes at once, so that the other groups on its
/// host get their turns.
const GROUP_TURN_BYTES: usize = 128 << 10;

/// Copies the options into the replica's configuration. `payload_max` is the largest payload of one
/// message on the transport. For a group, `settings.group` must be set.
pub(super) fn configure(settings: &mut Settings, options: &Options, payload_max: usize) {
    settings.snapshots_on_demand = options.snapshots_on_demand;
    settings.stall_timeout = options.stall_timeout.map(nanos);
    // Under load, the next entries carry the commit index, which saves a message. The cap keeps
    // that delay well below a heartbeat interval, however short that is.
    settings.commit_interval = COMMIT_INTERVAL.min(settings.core.heartbeat_interval / 4);
    settings.startup_delay = options.startup_delay.map(nanos);
    settings.imported_state = options.imported_state;
    settings.admission = options.admission;
    settings.lease_drift_ppm = options.lease_drift_ppm();
    settings.priority = options.priority;
    settings.last_resort = options.last_resort;
    // The node regularly confirms that its state is current, so that reads with a bound on
    // staleness work for a while without a quorum. A group ignores this, so that it can sleep.
    settings.track_staleness = true;
    settings.forbid_bootstrap = options.forbid_bootstrap;
    settings.rejoins = options.rejoins();
    // A node with an empty directory normally asks to replace the member that has its name. If lost
    // data is to be refused, it asks only with `rejoin`. An operator can still replace the member.
    settings.forbid_replacement = options.on_lost_data == OnLostData::Refuse && !options.rejoin;
    settings.quota_bytes = options.quota_bytes;
    // A *feed hold* keeps the log for a consumer of the applied commands.
    settings.feed_hold_bytes = options.max_feed_hold_bytes;
    settings.retained_log_bytes = options.max_retained_log_bytes;
    settings.learner = options.learner;
    // A node with a generated name gets another when its directory is wiped, so the cluster then
    // finds the member that it replaces by its address.
    settings.named = options.id.is_some();
    settings.forward = options.forward_commands;
    settings.adopt_state = options.adopt_state;
    // A message above the transport's frame limit could never be delivered.
    settings.genesis_bytes = settings.genesis_bytes.min(payload_max);
    settings.core.append_bytes = settings.core.append_bytes.min(payload_max);
    settings.snapshots.piece_bytes = settings.snapshots.piece_bytes.min(payload_max);
    // A group's sizes are smaller, since thousands may share the host's memory and connections. A
    // window limits the unacknowledged bytes in flight to one member. These sizes need no cap: a
    // host always uses TCP with the default frame limit, which is far above them.
    if settings.group.is_some() {
        let core = &mut settings.core;
        core.append_bytes = GROUP_TURN_BYTES;
        core.write_bytes = GROUP_TURN_BYTES;
        core.window_bytes = 4 * GROUP_TURN_BYTES;
        settings.snapshots.window_bytes = 1 << 20;
    }
    settings.waiting_bytes = options.max_queue_bytes;
    settings.reserve_bytes = options.disk_reserve_bytes;
    settings.sessions_max = options.max_sessions;
    settings.sessions_bytes = options.max_session_bytes;
    settings.key_lifetime = nanos(options.session_timeout);
    settings.snapshots.entries = options.snapshot_after_entries;
    settings.snapshots.bytes = options.snapshot_after_bytes;
    settings.snapshots.rate = options.snapshot_rate;
    // Members compare hashes of their states, to detect divergence.
    settings.compare_every = options.compare_after_entries;
    // `marks` are checkpoints, at which a durable state machine syncs its own data.
    settings.marks.entries = options.checkpoint_after_entries;
    settings.marks.bytes = options.checkpoint_after_bytes;
    settings.marks.idle = nanos(options.checkpoint_when_idle);
}

/// The inputs that pass the configured peers and the bootstrap option to the replica.
pub(super) fn initial_inputs(options: &Options, joined: Vec<String>) -> Vec<Input> {
    let named = options.peers.clone().unwrap_or_default();
    let mut inputs: Vec<Input> =
        named.into_iter().chain(joined).map(|address| Input::Join { address }).collect();
    if options.peers.is_some() {
        inputs.push(Input::CloseList);
    }
    if options.bootstrap {
        inputs.push(Input::Bootstrap);
    }
    inputs
}

pub(super) fn core_config(options: &Options) -> Result<Config, StartError> {
    // The replica replaces this node ID with the stored one.
    let mut config = Config::new(NodeId(0));
    let interval = |duration: Duration| nanos(duration.min(INTERVAL_MAX));
    config.heartbeat_interval = interval(options.heartbeat_interval);
    config.min_election_timeout = interval(options.min_election_timeout);
    config.max_election_timeout = interval(options.max_election_timeout);
    config.command_bytes = options.max_command_bytes;
    config.uncommitted_bytes = options.max_queue_bytes;
    config.keep_entries = options.log_keep_entries;
    config.keep_bytes = options.log_keep_bytes;
    // Read IDs derive from the seed, and must not repeat after a restart.
    config.seed = random_u64()?;
    Ok(config)
}
