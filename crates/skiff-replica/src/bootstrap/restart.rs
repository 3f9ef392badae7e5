//! Restarts a member from its store, and checks that log, snapshot and state machine agree.
//!
//! - A *durable* state machine keeps its own files. Its *checkpoint* is the last entry that it has
//!   synced together with the client sessions. It may have *stored* the effects of later entries
//!   too.
//! - A *stub* is a snapshot without content, which stands for those files. With *snapshots on
//!   demand*, a node compacts its log behind stubs, and writes a full snapshot only when one is
//!   needed.
//! - An *instance* is one lifetime of a cluster. Snapshots and checkpoints carry its ID.
//! - The *genesis* is the instance's initial snapshot.
//! - The *log time* is the clock that leaders record in entries. A snapshot records it too, but a
//!   checkpoint does not.

use bytes::Bytes;
use skiff_core::{self as core, HardState, Index, NodeId, Position};
use skiff_storage::{InstanceId, Recovered, SnapshotInfo, SnapshotMeta};

use super::{
    genesis,
    joining::{Joining, Started, create_core},
};
use crate::{
    apply::MachineStart, error::StartError, lineage::inherit, local::Local, machine::Opened,
    stored::Stored,
};

#[derive(Debug)]
pub(crate) enum Resumed {
    /// A durable state machine has kept its data.
    Started(Box<Started>),
    /// The state machine first loads the newest snapshot.
    Restoring(Box<Joining>),
}

/// Checks that a member's store has a snapshot that its state machine can read.
pub(crate) fn open(
    log: Recovered,
    snapshot: Option<SnapshotInfo>,
    genesis: Option<(SnapshotMeta, Bytes)>,
    machine: Opened,
    local: &Local,
) -> Result<Stored, StartError> {
    let snapshot =
        snapshot.ok_or_else(|| StartError::NoSnapshot { name: local.identity.name.clone() })?;
    let meta = &snapshot.meta;
    local
        .check_format(meta.machine_version, meta.machine_codec())
        .map_err(|reason| StartError::Format { reason })?;
    if meta.is_stub() {
        // A foreign state machine is an error, which a repair must not hide.
        machine_position(&machine, meta.instance, local.id())?;
    }
    let genesis = match genesis {
        Some((meta, content)) => genesis::from_meta(meta, content, local),
        None => genesis::without_content(genesis::from_meta(meta.clone(), Bytes::new(), local)),
    };
    Ok(Stored { log, snapshot, genesis, machine })
}

/// Creates the core from a log without gaps, or from a snapshot that replaces the log.
///
/// A durable state machine continues from its checkpoint if the log reaches back to it. Any other
/// state machine must first load the snapshot. Fails if the state machine does not belong to this
/// log, or if the cluster uses a feature level (a set of protocol features) that this release
/// lacks.
///
/// The caller has ruled out `Stored::lacks_state`, so a snapshot that must be loaded is never a
/// stub.
pub(crate) fn resume(stored: Stored, local: &mut Local) -> Result<Resumed, StartError> {
    let follows = stored.log_follows_snapshot();
    let Stored { log, snapshot: newest, genesis, machine } = stored;
    let meta = &newest.meta;
    let instance = local.identity.instance.unwrap_or(meta.instance);
    // With `adopt_state`, a new node may start with a state machine that has another instance's
    // data. The node becomes a member first, and then loads its snapshot, which gives the state
    // machine the new instance ID. A crash in between leaves the former ID and a log without
    // entries. The state machine then counts as empty, so the load is repeated.
    let may_adopt = local.settings.adopt_state && log.base == meta.position && log.last == log.base;
    let position = match machine_position(&machine, instance, local.id()) {
        Err(StartError::OtherInstance { .. }) if may_adopt => None,
        position => position?,
    };
    // A log that does not follow the snapshot is discarded, and starts again after it.
    let base = if follows { log.base } else { meta.position };
    // A checkpoint before the base is useless, because the entries that follow it are gone.
    let usable = position.filter(|(checkpoint, _)| checkpoint.index >= base.index);
    // A node with stubs may have no full snapshot to send, and a peer that is needed for a quorum
    // may be waiting for one. Taking it requires the replay of the entries up to `stored`. If that
    // replay waited for a leader's commit index, neither node could proceed. Any other node has a
    // full snapshot, and can wait for a leader.
    let replays_alone = local.settings.snapshots_on_demand || meta.is_stub();
    // The core submits the entries after `applied` again. Those up to `stored` are replayed, but
    // execute no command. A new snapshot needs the log time of the state, so a node that replays
    // alone starts one entry early, to read the time from the checkpoint's entry. That entry is in
    // the log if it is after the snapshot.
    let applied =
        usable.map(
            |(Position { index, .. }, _)| {
                if replays_alone && index > meta.position.index { index.prev() } else { index }
            },
        );
    let recovered = recovered(log, meta, follows, applied);
    // An unusable checkpoint is checked too: a state machine that is ahead of the log must not be
    // overwritten.
    if let Some((checkpoint, stored)) = position {
        check_in_log(&recovered, checkpoint, stored)?;
    }
    let mut raft = create_core(recovered, local)?;
    // The core has worked out the latest membership, which records the level in use.
    let knows = local.settings.feature_level;
    let needs = raft.membership().level;
    if knows < needs {
        return Err(StartError::TooOld { knows, needs });
    }
    local.identity.instance = Some(instance);
    let Some((checkpoint, stored)) = usable else {
        return Ok(Resumed::Restoring(Joining::restart(raft, genesis, newest, local)));
    };
    if replays_alone {
        // Only committed entries are applied, so the state machine proves this commit index.
        raft.restore_commit_index(stored);
    }
    // A node that replays alone takes the log time from the snapshot if the checkpoint is at its
    // position, since that entry may be compacted. Otherwise the time is unknown until an entry is
    // submitted or a snapshot is loaded.
    let time = (replays_alone && checkpoint == meta.position).then_some(meta.time);
    let machine = MachineStart { checkpoint: checkpoint.index, stored, time };
    Ok(Resumed::Started(Box::new(Started { raft, genesis, newest, machine, is_new: false })))
}

/// Makes a start's checks of a durable state machine, for a stopped member with this log and this
/// newest snapshot.
pub fn check_machine(
    log: &Recovered,
    meta: &SnapshotMeta,
    node: NodeId,
    mut machine: Opened,
) -> Result<(), StartError> {
    inherit(&mut machine, meta.instance, node);
    let position = machine_position(&machine, meta.instance, node)?;
    let snapshot = SnapshotInfo { meta: meta.clone(), ..SnapshotInfo::default() };
    // The checks do not read it.
    let genesis = genesis::in_cluster(String::new(), meta.clone(), Bytes::new());
    let stored = Stored { log: log.clone(), snapshot, genesis, machine };
    if stored.lacks_state(node) {
        return Err(StartError::StateLost { index: meta.position.index, cause: None });
    }
    // A log with gaps is compared with the state machine only after its repair.
    let Some((checkpoint, last)) = position.filter(|_| log.holes.is_empty()) else { return Ok(()) };
    let follows = stored.log_follows_snapshot();
    check_in_log(&recovered(stored.log, meta, follows, None), checkpoint, last)
}

/// The core's initial state. Unless the log `follows` the snapshot, a crash interrupted the
/// snapshot's installation, and the log is discarded.
fn recovered(
    mut log: Recovered,
    meta: &SnapshotMeta,
    follows: bool,
    applied: Option<Index>,
) -> core::Recovered {
    let position = meta.position;
    if !follows {
        log.begin_after(position);
    }
    // Keep the entry of the snapshot's own membership, so that the core knows its index.
    let newer = log.memberships.partition_point(|(index, _)| *index <= position.index);
    let memberships = log.memberships.split_off(newer.saturating_sub(1));
    // The snapshot may be of a later term than the log has stored. A vote counts only for its own
    // term.
    let term = log.hard_state.term.max(position.term);
    let vote = log.hard_state.vote.filter(|_| term == log.hard_state.term);
    core::Recovered {
        hard_state: HardState { term, vote },
        base: log.base,
        last: log.last,
        terms: log.terms,
        membership: meta.membership.clone(),
        memberships,
        last_time: log.last_time.max(meta.time),
        applied: applied.unwrap_or(position.index),
        marked: None,
        snapshot: position,
        begin_anew: !follows,
        past: meta.terms.clone(),
    }
}

/// A durable state machine's checkpoint and last stored entry. `None` if it is empty, or has data
/// from before this node rejoined under a new ID.
fn machine_position(
    machine: &Opened,
    store: InstanceId,
    node: NodeId,
) -> Result<Option<(Position, Index)>, StartError> {
    let Opened::At { mark, .. } = machine else { return Ok(None) };
    if mark.instance != store {
        return Err(StartError::OtherInstance { machine: mark.instance, store });
    }
    (mark.node == node).then(|| Ok((mark.position, last_applied(machine)?.0))).transpose()
}

/// Refuses data that a newer version of the state machine wrote.
pub(crate) fn check_version(machine: &Opened, knows: u32) -> Result<(), StartError> {
    match last_applied(machine)? {
        (_, data) if data > knows => Err(StartError::NewerMachine { data, knows }),
        _ => Ok(()),
    }
}

/// Refuses a state machine with data on a new node, unless that data is adopted or replaced.
pub(crate) fn check_empty(machine: &Opened, local: &Local) -> Result<(), StartError> {
    let Opened::At { mark, .. } = machine else { return Ok(()) };
    let is_allowed = local.settings.adopt_state || local.identity.instance == Some(mark.instance);
    if is_allowed { Ok(()) } else { Err(StartError::NotEmpty { machine: mark.instance }) }
}

fn last_applied(machine: &Opened) -> Result<(Index, u32), StartError> {
    machine.last_applied().map_err(|error| StartError::Mark { reason: error.reason })
}

/// Checks that the entries which the state machine has stored are those of this log.
fn check_in_log(
    log: &core::Recovered,
    checkpoint: Position,
    stored: Index,
) -> Result<(), StartError> {
    let base = log.base;
    let last = log.last.index;
    let index = checkpoint.index;
    if stored > last {
        return Err(core::StartError::AppliedBeyondLog { applied: stored, last }.into());
    }
    let run = log.terms.iter().rev().find(|(first, _)| *first <= index);
    let term = if index == base.index { Some(base.term) } else { run.map(|run| run.1) };
    match term.filter(|term| index >= base.index && *term != checkpoint.term) {
        Some(term) => {
            Err(StartError::OtherLog { machine: checkpoint, log: Position { term, index } })
        }
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use skiff_core::{Membership, Term};

    use super::*;

    #[test]
    fn snapshot_membership_keeps_its_log_index_on_recovery() {
        let members = |ids: &[u128]| Membership::of(ids.iter().map(|id| NodeId(*id)));
        let log = Recovered {
            hard_state: HardState { term: Term(1), vote: None },
            base: Position::new(1, 1),
            last: Position::new(1, 12),
            terms: vec![(Index(2), Term(1))],
            memberships: vec![
                (Index(3), members(&[1, 2, 3])),
                (Index(6), members(&[1, 2])),
                (Index(10), members(&[1])),
            ],
            ..Recovered::default()
        };
        let position = Position::new(1, 8);
        let meta =
            SnapshotMeta { position, membership: members(&[1, 2]), ..SnapshotMeta::default() };
        let found = recovered(log.clone(), &meta, true, None).memberships;
        assert_eq!(found, log.memberships[1..]);
        // The snapshot's membership entry is compacted.
        let log = Recovered { memberships: vec![(Index(10), members(&[1]))], ..log };
        assert_eq!(recovered(log.clone(), &meta, true, None).memberships, log.memberships);
    }
}
