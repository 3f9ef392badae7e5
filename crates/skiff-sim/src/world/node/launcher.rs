//! Derives a node's identities and settings from the plan, and opens its log and its replica.

use skiff_replica::{
    Admission, CommandClass, InstanceId, Instant, Replica, Start,
    core::{NodeId, Secret},
    storage::{OnLostData, Opening, StoreError},
};
use skiff_wal::{Log, LogId, Opened, Options, disk::sim::SimDisk};

use crate::{
    erased::AnyWorkload,
    plan::{Action, Fault, Feature, NodeSettings, SimPlan},
    random::{mix, wide},
};

/// The inputs of one start of a node.
pub(crate) struct Launcher<'w> {
    pub(crate) plan: &'w SimPlan,
    pub(crate) workload: &'w dyn AnyWorkload,
    pub(crate) settings: NodeSettings,
    pub(crate) node: usize,
    pub(crate) address: String,
    pub(crate) now: Instant,
    pub(crate) starts: u64,
    pub(crate) wipes: u64,
    /// The ID of the instance that the node may bootstrap, if it is not to be random.
    pub(crate) instance: Option<InstanceId>,
    pub(crate) stopped_at: Option<skiff_replica::Position>,
}

impl Launcher<'_> {
    pub(crate) fn options(&self) -> Options {
        Options { segment_size: self.plan.knobs.segment_bytes, fresh_log: LogId(self.random_id(2)) }
    }

    pub(crate) fn opening(&self) -> Opening {
        Opening {
            cluster: "sim".to_owned(),
            name: Some(format!("n{}", self.node)),
            fresh_name: String::new(),
            fresh_node: NodeId(self.random_id(1)),
            on_lost_data: OnLostData::Mend,
            // A removed node rejoins as a new node when it restarts.
            rejoin: true,
        }
    }

    pub(crate) fn open(&self, files: &SimDisk) -> Result<Opened<SimDisk>, StoreError> {
        Log::open(files.clone(), &self.opening(), self.options())
    }

    /// Creates the replica. Its seed differs for each node and each start.
    pub(super) fn replica(&self, start: Start) -> Result<Replica, String> {
        let seed = mix(self.plan.seed ^ mix((self.node as u64) << 32 ^ self.starts));
        let drawn = self.settings;
        let knobs = &self.plan.knobs;
        let mut config = knobs.config(seed);
        config.min_election_timeout =
            drawn.min_election_timeout.unwrap_or(config.min_election_timeout);
        let instance = self.instance.map_or_else(|| wide(seed), |instance| instance.0);
        let secret = Secret(wide(seed ^ 8).to_le_bytes());
        let mut settings = self.workload.settings(config, mix(seed ^ 7), instance, secret);
        settings.address.clone_from(&self.address);
        settings.named = true;
        settings.has_peers = self.plan.node_count() > 1;
        // The running members do not list the new address of a node that has moved, so by default
        // that node could not rejoin.
        let is_move = |action| matches!(action, Action::Fault(Fault::Move { .. }));
        if self.plan.actions.iter().any(|(_, action)| is_move(*action)) {
            settings.admission = Some(Admission::Open);
        }
        // A learner may not replace a voter, so a node that lost its data returns as a voter.
        settings.learner = knobs.learner == Some(self.node) && self.wipes == 0;
        settings.forward = knobs.forward;
        settings.sessions_max = knobs.sessions_max;
        settings.sessions_bytes = knobs.sessions_bytes;
        settings.snapshots = knobs.snapshots();
        settings.marks = knobs.checkpoints();
        settings.compare_every = knobs.compare_every;
        settings.genesis_bytes = knobs.genesis_bytes.unwrap_or(settings.genesis_bytes);
        settings.reserve_bytes = knobs.reserve_bytes.unwrap_or_default();
        let is_drawn = self.plan.has(Feature::SomeSnapshotsOnDemand) && mix(seed ^ 71) & 1 == 0;
        settings.snapshots_on_demand =
            settings.marks.kept && (is_drawn || self.plan.has(Feature::SnapshotsOnDemand));
        settings.stall_timeout = self.plan.stall_timeout;
        settings.commit_interval = self.plan.commit_interval;
        settings.sleep = self.plan.has(Feature::Sleep);
        settings.track_staleness = self.plan.has(Feature::Staleness);
        settings.lease_drift_ppm = drawn.lease_drift_ppm;
        settings.priority = drawn.priority;
        settings.quota_bytes = drawn.quota_bytes;
        settings.successor = drawn.successor;
        settings.stopped_at = self.stopped_at;
        // The checkers of quotas and full disks expect every command to be refused, also one of a
        // user's state machine that frees space.
        settings.classify = |_| CommandClass::default();
        settings.writes_environment = self.plan.has(Feature::Environment);
        settings.compares_rejections = self.plan.has(Feature::Rejections)
            || (self.plan.has(Feature::LateRejections) && self.starts > 1);
        if self.plan.has(Feature::Upgrade) && self.starts == 1 {
            settings.feature_level = skiff_replica::MIN_PEER_LEVEL;
        }
        let start = start.or_lost(OnLostData::Mend);
        Replica::new(self.now, settings, start).map_err(|error| error.to_string())
    }

    fn random_id(&self, salt: u64) -> u128 {
        let start = (self.node as u64) << 8 ^ self.wipes << 16 ^ self.starts << 24;
        wide(mix(self.plan.seed ^ start ^ salt << 40)).rotate_left(64)
    }
}
