//! The steps that make a node a member, for the cluster's creator and for all others.
//!
//! Each step is durable before the next: the initial snapshot, the log that starts after it, and
//! the identity that says *member*. Only then is the genesis sent to peers or loaded into the state
//! machine. A crash in between leaves either a new node, which starts over, or a member, whose
//! state machine is restored at its next start.

use std::convert::Infallible;

use bytes::Bytes;
use skiff_core::{
    self as core, HardState, Membership, Node, NodeId, Position, Raft, Write, WriteId,
};
use skiff_storage::{Identity, InstanceId, SnapshotInfo, Standing, measure};
use skiff_transport::Genesis;

use super::genesis;
use crate::{
    apply::MachineStart,
    error::{NotKept, ReplicaError, StartError},
    event::Event,
    job::Job,
    level::{REJECTIONS, SECRET},
    local::Local,
    log_io::store_failed,
    machine::Checkpoint,
    types::{GENESIS, MachineError},
};

/// The write that starts the log. The core's writes are numbered from 1.
const FIRST_WRITE: WriteId = WriteId(0);

/// A node whose core does not run yet. Each method ignores a result for another step.
#[derive(Debug)]
pub(crate) struct Joining {
    step: Step,
    genesis: Genesis,
    /// The snapshot to start from, if it is not the genesis in memory.
    newest: Option<SnapshotInfo>,
    /// The core of a restarted member, which waits for its state machine.
    raft: Option<Raft>,
}

/// The job in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Reads the state machine's state. The cluster's creator makes it the genesis.
    Capture {
        is_creator: bool,
    },
    SaveSnapshot,
    StartLog,
    Identify,
    Restore,
}

/// All that a running member is made of.
#[derive(Debug)]
pub(crate) struct Started {
    pub(crate) raft: Raft,
    pub(crate) genesis: Genesis,
    pub(crate) newest: SnapshotInfo,
    pub(crate) machine: MachineStart,
    /// The node became a member since it started.
    pub(crate) is_new: bool,
}

/// The feature level of a new cluster. A later raise would let the first commands precede the
/// secret, the first environment entry, and the record of rejections.
fn initial_level(members: &[(NodeId, Node)], local: &Local) -> u32 {
    if members.iter().all(|(_, node)| node.feature_level() >= SECRET) {
        return SECRET;
    }
    let settings = &local.settings;
    if settings.compares_rejections || settings.writes_environment { REJECTIONS } else { 0 }
}

impl Joining {
    /// Creates a cluster with these voters.
    pub(crate) fn create(members: Vec<(NodeId, Node)>, local: &mut Local) -> Box<Self> {
        let level = initial_level(&members, local);
        let membership = Membership {
            voters: members.iter().map(|(id, _)| *id).collect(),
            nodes: members.into_iter().collect(),
            level,
            ..Membership::default()
        };
        let genesis = Genesis {
            cluster: local.identity.cluster.clone(),
            instance: local.settings.instance_seed,
            position: GENESIS,
            membership,
            machine_version: local.settings.machine.version,
            codec: local.settings.machine.codec.clone(),
            content: Bytes::new(),
        };
        local.push(Job::Capture);
        Box::new(Self {
            step: Step::Capture { is_creator: true },
            genesis,
            newest: None,
            raft: None,
        })
    }

    /// Joins with a genesis that a member sent.
    pub(crate) fn from_genesis(genesis: Genesis, local: &mut Local) -> Box<Self> {
        local.push(Job::Capture);
        Box::new(Self {
            step: Step::Capture { is_creator: false },
            genesis,
            newest: None,
            raft: None,
        })
    }

    /// Joins with a snapshot that a member sent, and that is already durable.
    pub(crate) fn from_snapshot(info: SnapshotInfo, local: &mut Local) -> Box<Self> {
        local.emit(Event::SnapshotInstalled { position: info.meta.position });
        start_log(info.meta.position, local);
        let genesis = genesis::from_meta(info.meta.clone(), Bytes::new(), local);
        Box::new(Self { step: Step::StartLog, genesis, newest: Some(info), raft: None })
    }

    /// Loads a restarted member's newest snapshot.
    pub(super) fn restart(
        raft: Raft,
        genesis: Genesis,
        newest: SnapshotInfo,
        local: &mut Local,
    ) -> Box<Self> {
        let joining = Self { step: Step::Restore, genesis, newest: Some(newest), raft: Some(raft) };
        local.push(joining.restore_job(local));
        Box::new(joining)
    }

    pub(crate) const fn raft(&self) -> Option<&Raft> {
        self.raft.as_ref()
    }

    /// The first membership of the cluster, if known.
    pub(crate) fn founders(&self) -> Option<&Membership> {
        (self.genesis.position == GENESIS).then_some(&self.genesis.membership)
    }

    /// Handles the state machine's own initial state, and stores the genesis. The creator's state
    /// becomes the genesis. Any other node only reports that its state is replaced, if it differs.
    pub(crate) fn captured(
        &mut self,
        result: Result<Bytes, MachineError>,
        local: &mut Local,
    ) -> Result<(), ReplicaError> {
        let Step::Capture { is_creator } = self.step else { return Ok(()) };
        // The founders have compared their imports. Equal ones may still be encoded differently.
        let has_equal_import =
            local.settings.imported_state.is_some() && self.genesis.membership.contains(local.id());
        if is_creator {
            let failed = |error| ReplicaError::machine_state("give", error);
            self.genesis.content = result.map_err(failed)?;
        } else if !has_equal_import && result.is_ok_and(|own| own != self.genesis.content) {
            local.emit(Event::MachineReplaced { instance: InstanceId(self.genesis.instance) });
        }
        self.step = Step::SaveSnapshot;
        let meta = Box::new(genesis::meta_of(&self.genesis));
        let content = self.genesis.content.clone();
        // The driver may have truncated a capture of this size, so the state is streamed to the
        // store.
        if is_creator && content.len() > local.settings.genesis_bytes {
            self.genesis.content = Bytes::new();
            local.push(Job::TakeSnapshot { meta, is_stream: false });
        } else {
            local.push(Job::SaveSnapshot { meta, content });
        }
        Ok(())
    }

    /// A large initial state was streamed to the store.
    pub(crate) fn snapshot_taken(
        &mut self,
        result: Result<Box<SnapshotInfo>, NotKept>,
        local: &mut Local,
    ) -> Result<(), ReplicaError> {
        if self.step != Step::SaveSnapshot {
            return Ok(());
        }
        self.newest =
            Some(*result.map_err(|NotKept { recoverable, reason }| match recoverable {
                true => ReplicaError::machine_state("give", MachineError::new(reason)),
                false => store_failed(reason),
            })?);
        self.snapshot_saved(Ok(()), local)
    }

    pub(crate) fn snapshot_saved(
        &mut self,
        result: Result<(), String>,
        local: &mut Local,
    ) -> Result<(), ReplicaError> {
        if self.advance(Step::SaveSnapshot, Step::StartLog) {
            result.map_err(store_failed)?;
            start_log(GENESIS, local);
        }
        Ok(())
    }

    /// Handles a durable write. If it is the one that starts the log, the identity is stored next.
    pub(crate) fn log_started(&mut self, local: &mut Local) {
        if self.advance(Step::StartLog, Step::Identify) {
            local.push(Job::Identify(Box::new(self.identity(local))));
        }
    }

    /// Returns whether the node is now durably a member. The restore job is next.
    pub(crate) fn identified(
        &mut self,
        result: Result<(), String>,
        local: &mut Local,
    ) -> Result<bool, ReplicaError> {
        let is_current = self.advance(Step::Identify, Step::Restore);
        if is_current {
            result.map_err(store_failed)?;
            local.identity = self.identity(local);
        }
        Ok(is_current)
    }

    /// The job that loads the initial state into the state machine.
    pub(crate) fn restore_job(&self, local: &Local) -> Job {
        let node = local.id();
        let genesis = &self.genesis;
        if let Some(newest) = &self.newest {
            return Job::RestoreSnapshot { position: newest.meta.position, node };
        }
        let mark =
            Checkpoint::new(local.instance(), node, genesis.position, genesis.membership.clone());
        let mark = Box::new(mark.with_version(genesis.machine_version));
        Job::Restore { content: genesis.content.clone(), mark }
    }

    pub(crate) fn is_restoring(&self) -> bool {
        self.step == Step::Restore
    }

    /// Completes the join once the state machine has loaded the state. A restarted member has its
    /// core already. A new member gets one with an empty log that starts after the snapshot.
    pub(crate) fn finish(self, local: &Local) -> Result<Started, StartError> {
        let Self { genesis, newest, raft, .. } = self;
        let newest = newest.unwrap_or_else(|| info_of(&genesis));
        let meta = &newest.meta;
        let position = newest.meta.position;
        let is_new = raft.is_none();
        let initial = || core::Recovered {
            hard_state: HardState { term: position.term, vote: None },
            base: position,
            last: position,
            membership: meta.membership.clone(),
            last_time: meta.time,
            applied: position.index,
            snapshot: position,
            past: meta.terms.clone(),
            ..core::Recovered::default()
        };
        let raft = raft.map_or_else(|| create_core(initial(), local), Ok)?;
        let index = position.index;
        let machine = MachineStart { checkpoint: index, stored: index, time: Some(meta.time) };
        Ok(Started { raft, genesis, newest, machine, is_new })
    }

    fn advance(&mut self, from: Step, to: Step) -> bool {
        let is_current = self.step == from;
        if is_current {
            self.step = to;
        }
        is_current
    }

    fn identity(&self, local: &Local) -> Identity {
        let instance = Some(InstanceId(self.genesis.instance));
        Identity { standing: Standing::Member, instance, ..local.identity.clone() }
    }
}

pub(super) fn create_core(recovered: core::Recovered, local: &Local) -> Result<Raft, StartError> {
    let mut config = local.settings.core.clone();
    config.id = local.id();
    // Each start of a node draws different election timeouts.
    config.seed = config.seed.wrapping_add(local.identity.boot.wrapping_mul(0x9e37_79b9));
    let marked = local.settings.marks.kept.then_some(recovered.applied);
    Ok(Raft::new(local.now, config, core::Recovered { marked, ..recovered })?)
}

fn start_log(after: Position, local: &mut Local) {
    let hard_state = HardState { term: after.term, vote: None };
    let begin_after = Some(after);
    local.push(Job::Write(Write { id: FIRST_WRITE, hard_state, begin_after, ..Write::default() }));
}

/// Describes the genesis as a snapshot.
fn info_of(genesis: &Genesis) -> SnapshotInfo {
    let content = &genesis.content;
    let rest = |at: u64| {
        let from = usize::try_from(at).unwrap_or(usize::MAX).min(content.len());
        Ok::<_, Infallible>(content.slice(from..))
    };
    let Ok((size, checksum)) = measure(rest);
    SnapshotInfo { meta: genesis::meta_of(genesis), size, checksum }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{context, jobs};

    #[test]
    fn a_node_is_a_member_only_once_its_snapshot_and_log_are_durable() {
        let mut cx = context();
        let local = &mut cx.local;
        let mut joining = Joining::create(vec![(local.id(), local.as_member())], local);
        joining.captured(Ok("state".into()), local).unwrap();
        joining.log_started(local); // Ignored, because the snapshot is not saved yet.
        joining.snapshot_saved(Ok(()), local).unwrap();
        joining.log_started(local);
        assert_eq!(local.identity.standing, Standing::Fresh);
        assert_eq!(joining.identified(Ok(()), local), Ok(true));
        assert_eq!(local.identity.standing, Standing::Member);
        let jobs = jobs(&mut cx);
        assert!(matches!(
            jobs[..],
            [Job::Capture, Job::SaveSnapshot { .. }, Job::Write(_), Job::Identify(_)]
        ));
    }
}
