//! Trials, which check a promise of the manual while one fault lasts.
//!
//! The random faults of a plan overlap and end by themselves, so a run can only require that the
//! groups recover afterwards. Many promises hold *during* a fault, and only if nothing else is
//! wrong. A trial therefore runs alone, after all steps and before the [ending](crate::ending), on
//! the state that the steps have left.
//!
//! For example, [`Trial::HungDisk`] blocks the disk of one host, and requires that all groups of
//! that host become unready and get leaders elsewhere before the disk recovers.
//!
//! A plan has at most one trial. A trial ends its fault before it returns, and its writes are in
//! the groups' histories, so the ending finds any write that the trial has lost.

#[macro_use]
mod site;

mod busy;
mod demand;
mod descriptors;
mod directory;
mod divergence;
mod files;
mod full;
mod history;
mod holds;
mod hung;
mod lease;
mod mistakes;
mod reclaim;
mod recovery;
mod relay;
mod replace;
mod rescue;
mod roles;
mod slow;
mod split_write;
mod start;
mod stop;

use fastrand::Rng;
use serde::{Deserialize, Serialize};

use self::site::Site;
pub(crate) use self::slow::slow_down;
use crate::{
    ending::wait_for_calls,
    operator::readmit,
    plan::{Action, ClientCall, Engine, Plan, Procedure, Step, Topology},
    world::World,
};

/// Separates the trials' random numbers from those of the steps.
const SEED_MASK: u64 = 0x7472_6961_6c73;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(crate) enum Trial {
    /// The volumes of all members stay full
    FullVolume,
    /// A follower's volume fills, and the group then depends on that follower
    FullMember,
    /// The disk of a host hangs
    HungDisk,
    /// All members lose a file, and later their power
    LostFiles,
    /// A sole voter loses its snapshots during a backup that makes no progress
    StalledBackup,
    /// An applied entry of a sole voter becomes corrupt
    CorruptEntry,
    /// A member loses files just before it stops
    LossBeforeStop,
    /// Another directory takes the place of a node's, a group's or a host's
    OtherDirectory,
    /// A host writes more than its volume holds
    Reclaim,
    /// A sole voter with a feed hold is replaced
    ReplaceSoleVoter,
    /// A follower serves etcd reads while its messages from the leader are delayed
    DelayedFollower,
    /// A leader serves lease reads while its state machine lags
    LaggingLeader,
    /// A node with a hold cannot save its feed's history, and loses power
    UnsavedHistory,
    /// A node with a hold beyond its limit cannot save its feed's history
    ExceededHold,
    /// A new member needs an entry that is corrupt on the sole voter
    CorruptSource,
    /// A member needs a snapshot on demand from members with stalled backups
    DemandBehindBackups,
    /// The holds of a host's groups grow until those groups are refused
    ManyHolds,
    /// A node restarts on a full volume while its next segment is due
    SegmentDue,
    /// A node restarts at the end of a segment, on a volume that barely fits the next
    SegmentEnd,
    /// A follower has space again while the leader needs that follower
    SpaceReturns,
    /// A leader cannot create the segment for a write of several batches
    SplitWrite,
    /// Some of many busy groups on a host lose their directories
    BusyGroups,
    /// One member rejects a command that the others accept
    LoneRejection,
    /// One member has another digest, and no comparison is requested
    LoneDigest,
    /// The servers are far apart, and their links and disks are slow
    SlowCluster,
    /// The members relay their feed to an unreliable receiver, while leaders fail
    Relay,
    /// The operator of a further cluster makes mistakes with its start options and its recovery
    Mistakes,
}

impl Trial {
    /// The relative frequency among the trials that a plan permits. A trial that few plans permit
    /// has a higher weight.
    const fn weight(self) -> usize {
        match self {
            Self::FullMember | Self::LossBeforeStop | Self::SlowCluster => 1,
            Self::OtherDirectory | Self::LostFiles | Self::HungDisk | Self::LaggingLeader => 2,
            Self::StalledBackup | Self::CorruptEntry | Self::DelayedFollower | Self::ManyHolds => 3,
            Self::FullVolume | Self::UnsavedHistory | Self::SpaceReturns | Self::SegmentEnd => 4,
            Self::LoneRejection | Self::LoneDigest => 3,
            Self::BusyGroups => 6,
            Self::ReplaceSoleVoter | Self::CorruptSource | Self::SegmentDue | Self::SplitWrite => 8,
            Self::ExceededHold | Self::DemandBehindBackups => 12,
            Self::Reclaim => 24,
            // `choose` gives these a part of the plans without another trial.
            Self::Relay | Self::Mistakes => 0,
        }
    }

    /// Whether the manual makes the trial's promise for this plan.
    pub(crate) fn applies_to(self, plan: &Plan) -> bool {
        // Only this trial uses etcd's clients, and the others need a key-value state machine.
        let has_its_engine = (self == Self::DelayedFollower) == (plan.engine == Engine::Etcd);
        if !has_its_engine || plan.steps.iter().any(|it| leaves_doubt(&it.action)) {
            return false;
        }
        let settings = &plan.settings;
        let is_host = plan.topology == Topology::Hosts;
        let is_memory = plan.engine == Engine::Memory;
        let is_sole_voter = plan.voters == 1;
        let keeps_holds = settings.max_feed_hold_bytes.is_none();
        let has_spare = plan.servers > plan.voters;
        // The operator enlarges the volume for a recovery.
        let is_recovery =
            |step: &Step| matches!(step.action, Action::Procedure(Procedure::Recover));
        let has_small_volume =
            plan.hardware.volume_bytes <= 64 << 20 && !plan.steps.iter().any(is_recovery);
        match self {
            // The space for starts and holds is a part of a segment.
            Self::FullVolume => keeps_holds && settings.segment_bytes.is_none(),
            Self::FullMember => plan.voters == 3,
            Self::HungDisk => is_host && plan.voters >= 3,
            Self::LostFiles | Self::LossBeforeStop => true,
            Self::StalledBackup => is_sole_voter && settings.snapshot_rate.is_none(),
            Self::CorruptEntry => is_sole_voter && keeps_holds,
            Self::OtherDirectory => is_memory,
            Self::Reclaim => is_host && is_memory && is_sole_voter && has_small_volume,
            Self::ReplaceSoleVoter => is_sole_voter && has_spare && keeps_holds,
            Self::DelayedFollower => plan.voters >= 3,
            Self::LaggingLeader => !is_sole_voter && settings.has_leases,
            Self::UnsavedHistory => !is_memory && keeps_holds,
            Self::ExceededHold => {
                let checkpoints_soon = settings.checkpoint_when_idle_ms.is_none_or(|ms| ms < 1_000);
                !is_memory && !keeps_holds && checkpoints_soon
            }
            // A host's journal would keep the corrupt byte after the replica is deleted.
            Self::CorruptSource => !is_host && is_sole_voter && has_spare,
            Self::DemandBehindBackups => {
                let compacts_soon = settings.log_keep.is_some()
                    && settings.snapshot_after.is_some_and(|entries| entries <= 20);
                let is_fast = settings.snapshot_rate.is_none();
                settings.snapshots_on_demand && plan.voters == 3 && compacts_soon && is_fast
            }
            Self::ManyHolds => is_host && is_memory && has_small_volume,
            // With metrics for each group, or a volume that fills, the groups check more often.
            Self::BusyGroups => {
                let has_large_volume = plan.hardware.volume_bytes > 256 << 20;
                // A small budget for the logs causes snapshots, whose events publish the status.
                let has_space = has_large_volume && settings.host_log_bytes.is_none();
                is_host && is_memory && has_space && !settings.group_metrics
            }
            Self::LoneRejection | Self::LoneDigest => is_memory && plan.voters >= 3,
            Self::SlowCluster => {
                let has_followers = plan.voters >= 3 && settings.forwards;
                plan.slowness.is_some() && is_memory && has_followers && has_spare
            }
            Self::Relay => is_memory && keeps_holds,
            // It uses none of the plan's servers, so the slower plans with hosts would add nothing.
            Self::Mistakes => !is_host && plan.slowness.is_none(),
            Self::SpaceReturns => is_host && is_memory && plan.voters == 3,
            Self::SegmentEnd => settings.segment_bytes == Some(start::SMALL_SEGMENT_BYTES as u64),
            Self::SplitWrite => settings.segment_bytes == Some(split_write::SEGMENT_BYTES),
            Self::SegmentDue => {
                !is_host && is_memory && is_sole_voter && settings.segment_bytes.is_none()
            }
        }
    }
}

/// Whether a step may leave a fault behind: corruption that nothing has read yet, a file that is
/// still displaced, or a volume that is full of logs.
const fn leaves_doubt(action: &Action) -> bool {
    match action {
        Action::Fault(_, fault) => fault.destroys_files(),
        Action::Procedure(Procedure::Corrupt { .. }) | Action::Client(ClientCall::Flood) => true,
        _ => false,
    }
}

/// Chooses the trial of a plan whose steps are complete.
pub(crate) fn choose(plan: &Plan) -> Option<Trial> {
    /// The weight of having no trial.
    const NONE_WEIGHT: usize = 9;

    let mut choices = vec![None; NONE_WEIGHT];
    for trial in <Trial as clap::ValueEnum>::value_variants() {
        if trial.applies_to(plan) {
            choices.extend(vec![Some(*trial); trial.weight()]);
        }
    }
    let rng = &mut Rng::with_seed(plan.seed ^ SEED_MASK).fork();
    // A weight would move the other trials to other seeds, and so lengthen their mutants' searches.
    let chosen = rng.choice(choices).flatten();
    let mut unweighted = [Trial::Relay, Trial::Mistakes].into_iter();
    chosen.or_else(|| unweighted.find(|trial| trial.applies_to(plan) && rng.bool()))
}

/// Runs the plan's trial on a member of the first group.
pub(crate) async fn run(world: &'static World) {
    let Some(trial) = world.plan.trial else { return };
    wait_for_calls(world).await;
    for group in world.groups.values() {
        for index in group.servers() {
            readmit(world, group, &world.servers[index]).await;
        }
    }
    let rng = &mut Rng::with_seed(!world.plan.seed ^ SEED_MASK).fork();
    let group = &world.groups[&1];
    let index = rng.choice(group.servers()).expect("a group has a replica");
    let site = Site { world, group, server: &world.servers[index] };
    if world.plan.engine != Engine::Etcd {
        site.write(1).await;
    }
    note!("the trial {trial:?} begins on {}", site.server.name);
    match trial {
        Trial::FullVolume => Box::pin(full::volume(site, rng)).await,
        Trial::FullMember => Box::pin(full::member(site)).await,
        Trial::HungDisk => Box::pin(hung::disk(site)).await,
        Trial::LostFiles => Box::pin(rescue::lost_files(site, rng)).await,
        Trial::StalledBackup => Box::pin(rescue::stalled_backup(site, rng)).await,
        Trial::CorruptEntry => Box::pin(rescue::corrupt_entry(site)).await,
        Trial::LossBeforeStop => Box::pin(stop::after_loss(site)).await,
        Trial::OtherDirectory => Box::pin(directory::replaced(site, rng)).await,
        Trial::Reclaim => Box::pin(reclaim::overwrite_volume(site, rng)).await,
        Trial::ReplaceSoleVoter => Box::pin(replace::sole_voter(site, rng)).await,
        Trial::DelayedFollower => Box::pin(crate::etcd::read_on_delayed_follower(world)).await,
        Trial::LaggingLeader => Box::pin(lease::lagging_leader(site, rng)).await,
        Trial::UnsavedHistory => Box::pin(history::held(site, rng)).await,
        Trial::ExceededHold => Box::pin(history::exceeded(site)).await,
        Trial::CorruptSource => Box::pin(rescue::corrupt_source(site, rng)).await,
        Trial::DemandBehindBackups => Box::pin(demand::behind_backups(site, rng)).await,
        Trial::ManyHolds => Box::pin(holds::exceed_volume(site)).await,
        Trial::SpaceReturns => Box::pin(recovery::needed_member(site, rng)).await,
        Trial::SegmentEnd => Box::pin(start::at_end_of_segment(site)).await,
        Trial::SegmentDue => Box::pin(start::without_next_segment(site)).await,
        Trial::BusyGroups => Box::pin(busy::routine_checks(site)).await,
        Trial::LoneRejection => Box::pin(divergence::of_rejections(site)).await,
        Trial::LoneDigest => Box::pin(divergence::of_digests(site)).await,
        Trial::SlowCluster => Box::pin(slow::cluster(site, rng)).await,
        Trial::Relay => Box::pin(relay::under_faults(site, rng)).await,
        Trial::Mistakes => Box::pin(mistakes::of_an_operator(rng)).await,
        Trial::SplitWrite => Box::pin(split_write::without_segment(site)).await,
    }
}
