//! A node's events as log lines.
//!
//! The caller enters `node_span` first, so a line need not name its node. A *group* is one of up to
//! thousands of nodes that share a process, their *host*, and so logs less.

use skiff_replica::{Event, Refusal, Replica};
use tracing::{Span, debug, error, info, warn};

use crate::condition::divergence_remedy;

/// The documented log target of events.
const TARGET: &str = "skiff::story";

/// Returns a span with the node's name, term and last log index. It is enabled at every level, and
/// created only when there is something to log, so that commands do not pay for it.
pub(crate) fn node_span(replica: &Replica) -> Span {
    let raft = replica.raft();
    tracing::error_span!(
        target: "skiff::driver",
        "node",
        name = replica.identity().name,
        group = replica.group(),
        term = raft.map_or(0, |raft| raft.term().0),
        index = raft.map_or(0, |raft| raft.last().index.0)
    )
}

/// Logs an event of a group. Routine events get the debug level, because one failed or drained
/// host causes thousands. So do the others once `may_warn` says that the host's limit on lines is
/// used up. A fatal error is always logged in full.
pub(crate) fn log_for_group(event: &Event, may_warn: impl Fn() -> bool) {
    use Event::*;
    let is_routine = matches!(
        event,
        Loaded
            | State(_)
            | ElectionTimeout
            | LeaderChanged { .. }
            | Formed { .. }
            | Waiting(_)
            | PeerConnected(_)
            | PeerRefused { reason: Refusal::Removed { .. }, .. }
            | PeerDisconnected { .. }
            | TransferStarted { .. }
            | TransferDone { .. }
            | NeedsSnapshot { .. }
            | MemberJoined { .. }
            | MemberPromoted { .. }
            | MemberDemoted { .. }
            | MemberMoved { .. }
            | MemberLeft { .. }
            | SnapshotStarted { .. }
            | SnapshotTaken { .. }
            | SnapshotSending { .. }
            | SnapshotSent { .. }
            | SnapshotReceiving { .. }
            | SnapshotInstalled { .. }
            | LogCompacted { .. }
    );
    if !is_routine && (matches!(event, Error(_)) || may_warn()) {
        log(event)
    } else {
        debug!(target: TARGET, ?event)
    }
}

/// Logs an event at the level that matches its severity:
///
/// - error: the node stops, or its data or its cluster is in a state that needs an operator;
/// - warn: a fault that the node works around or retries, and the end of a disk fault;
/// - info: a normal change of role, membership, connections or snapshots;
/// - debug: all other events.
pub(crate) fn log(event: &Event) {
    match event {
        Event::Error(error) => error!(target: TARGET, %error, "stopping after a fatal error"),
        Event::State(state) => {
            info!(target: TARGET, %state, "state changed");
        }
        Event::LeaderChanged { leader: Some(leader), term } => {
            info!(target: TARGET, %leader, %term, "leader changed");
        }
        Event::LeaderChanged { leader: None, term } => {
            info!(target: TARGET, %term, "no leader is known");
        }
        Event::Formed { instance, members, .. } => {
            info!(target: TARGET, %instance, members = members.join(", "),
                "bootstrapped the cluster");
        }
        // The event lists what the node waits for. An empty list only says that the wait is over.
        Event::Waiting(waiting) if waiting.is_empty() => {}
        Event::Waiting(waiting) => {
            let words: Vec<String> = waiting.iter().map(ToString::to_string).collect();
            info!(target: TARGET, "waiting: {}", words.join("; "));
        }
        Event::AdmissionWaits { name, address, reason, .. } => {
            warn!(target: TARGET, peer = name, address, %reason, "a new node waits for admission");
        }
        Event::PeerRefused { address, reason } => {
            warn!(target: TARGET, address, %reason, "rejected a peer");
        }
        Event::PeerConnected(peer) => {
            info!(target: TARGET, peer = peer.name, address = peer.address, "peer connected");
        }
        Event::PeerDisconnected { peer, reason } => {
            info!(target: TARGET, peer = peer.name, address = peer.address, reason,
                "peer disconnected");
        }
        Event::MemberJoined { name, address, voter, .. } => {
            info!(target: TARGET, member = name, address, voter, "member joined the cluster");
        }
        Event::MemberPromoted { name, .. } => {
            info!(target: TARGET, member = name, "member promoted to voter")
        }
        Event::MemberDemoted { name, .. } => {
            info!(target: TARGET, member = name, "member demoted to learner");
        }
        Event::MemberMoved { name, address, .. } => {
            info!(target: TARGET, member = name, address, "member address changed");
        }
        Event::MemberLeft { name, .. } => {
            info!(target: TARGET, member = name, "member left the cluster")
        }
        // An instance is one lifetime of a cluster. A second bootstrap, a restore or a recovery
        // creates another under the same name, with separate data.
        Event::InstanceConflict { description, .. } => {
            error!(target: TARGET, description, "two instances of the cluster are running");
        }
        // The store's files were deleted or replaced while the node ran.
        Event::Detached { reason, .. } => error!(target: TARGET, "refusing writes: {reason}"),
        // A feed hold keeps the log for a consumer of the applied commands, up to a limit.
        Event::FeedHoldExceeded { name, index, limit, .. } => warn!(
            target: TARGET,
            "compacted the log past the feed hold `{name}` at index {index}, which needed more than \
             {limit} bytes: release the hold, or raise max_feed_hold_bytes"
        ),
        // A notice that is already worded for the operator, for example about a torn write.
        Event::Remark(remark) => warn!(target: TARGET, "{remark}"),
        Event::Hole(hole) => warn!(
            target: TARGET,
            "log entries {} to {} are corrupt and will be repaired from other members: {} at \
             byte {}: {}",
            hole.first,
            hole.last.index,
            hole.path.display(),
            hole.offset,
            hole.reason
        ),
        Event::HoleStays(hole) => error!(
            target: TARGET,
            "log entries {} to {} are lost, and every other voter has lost them too; restore \
             {} from a copy on this node or another voter, and restart that node",
            hole.first,
            hole.last.index,
            hole.path.display()
        ),
        Event::BeganAnew { node: id, .. } => {
            warn!(target: TARGET, %id,
                "rejoining as a new node: the other members hold all committed entries");
        }
        // The free disk space has fallen below the reserve. `RoomAgain` follows when it is back.
        Event::Full { reason } => {
            warn!(target: TARGET, "this node rejects commands if it leads: {reason}")
        }
        Event::WriteRefused { reason, .. } => {
            warn!(target: TARGET, "log write rejected and will be retried: {reason}");
        }
        Event::SnapshotTaken { position, size } => {
            info!(target: TARGET, %position, size, "took a snapshot");
        }
        Event::SnapshotSending { node: to, position } => {
            info!(target: TARGET, %to, %position, "sending a snapshot");
        }
        Event::SnapshotSent { node: to, position } => {
            info!(target: TARGET, %to, %position, "sent a snapshot");
        }
        Event::SnapshotReceiving { from, position, size } => {
            info!(target: TARGET, %from, %position, size, "receiving a snapshot");
        }
        Event::SnapshotInstalled { position } => {
            info!(target: TARGET, %position, "installed a snapshot");
        }
        Event::SnapshotAborted { position, reason } => {
            warn!(target: TARGET, %position, reason, "aborted a snapshot");
        }
        Event::LogCompacted { base } => {
            info!(target: TARGET, %base, "compacted the log")
        }
        // Operators wait for this line after they have freed space. As a warning, it passes every
        // filter that the report of the full disk has passed.
        Event::RoomAgain => warn!(target: TARGET, "the log has free space again"),
        Event::TransferStarted { to } => {
            info!(target: TARGET, %to, "transferring leadership");
        }
        Event::TransferDone { to } => {
            info!(target: TARGET, %to, "transferred leadership");
        }
        Event::TransferAborted { to, why } => {
            warn!(target: TARGET, %to, %why, "leadership transfer failed");
        }
        Event::ReplicasDiffer(found) => {
            error!(target: TARGET, "{found}; {}", divergence_remedy(found));
        }
        // `given` is the last index that was passed to the state machine.
        Event::SlowMachine { applied, given } => warn!(
            target: TARGET,
            "the state machine is slow: it has applied the entries up to index {applied} of {given}"
        ),
        Event::MachineStalled { applied, .. } => warn!(
            target: TARGET,
            "the state machine has made no progress since index {applied}; if this node leads, it \
             transfers leadership to a voter that is further ahead"
        ),
        Event::MachineResumed => info!(target: TARGET, "the state machine makes progress again"),
        // The timer is a command that the state machine has scheduled for a later time.
        Event::TimerFailed { reason, .. } => {
            warn!(target: TARGET, reason, "the state machine's timer failed")
        }
        Event::Mended => warn!(target: TARGET, "repaired the log"),
        Event::Reverted { node, matched, last } => warn!(
            target: TARGET,
            "node {node} acknowledged entries up to index {matched}, but its log now ends at index \
             {last}; check whether its disk loses writes or its data directory is an old copy"
        ),
        // This is normal for a new member, and for one that was stopped for a while.
        Event::NeedsSnapshot { node, next } => info!(
            target: TARGET,
            "node {node} needs a snapshot, because the log no longer has entry {next}"
        ),
        Event::SlowDisk { .. } => warn!(
            target: TARGET,
            "the disk is slow: a log write has been pending for longer than an election timeout; \
             check the device and the other programs that use it"
        ),
        Event::MendRefused { reason } => warn!(
            target: TARGET,
            "the repair of the log will be retried; free some disk space: {reason}"
        ),
        Event::LoadFailed { from } => warn!(
            target: TARGET,
            "reading the log from index {from} failed and will be retried; if this repeats, check \
             the disk"
        ),
        Event::MachineReplaced { instance } => warn!(
            target: TARGET,
            %instance,
            "this node's initial state was replaced by that of the node that bootstrapped the \
             cluster; if that is unexpected, give every node the same initial state"
        ),
        Event::Loaded => debug!(target: TARGET, "loaded the persistent state"),
        Event::ElectionTimeout => debug!(target: TARGET, "the election timeout elapsed"),
        Event::SnapshotStarted { position } => {
            debug!(target: TARGET, %position, "taking a snapshot");
        }
        // This comes with an `InstanceConflict`, which is logged as an error.
        Event::Superseded { instance, .. } => {
            debug!(target: TARGET, %instance, "another instance has superseded this node's");
        }
        // `Event` is not exhaustive.
        event => debug!(target: TARGET, ?event),
    }
}

#[cfg(test)]
mod tests {
    use skiff_replica::{
        Index, InstanceId,
        core::{NodeId, WriteId},
    };

    use super::*;

    fn line(event: &Event) -> String {
        let file = tempfile::NamedTempFile::new().unwrap();
        let subscriber = tracing_subscriber::fmt()
            .with_max_level(tracing::Level::DEBUG)
            .with_writer(file.reopen().unwrap());
        tracing::subscriber::with_default(subscriber.finish(), || log(event));
        std::fs::read_to_string(file.path()).unwrap()
    }

    #[test]
    fn a_snapshot_transfer_leaves_the_hosts_limit_to_real_warnings() {
        let position = skiff_replica::Position::ZERO;
        let counts = |event| {
            let has_asked = std::cell::Cell::new(false);
            log_for_group(&event, || has_asked.replace(true));
            has_asked.get()
        };
        assert!(!counts(Event::SnapshotStarted { position }));
        assert!(!counts(Event::SnapshotSent { node: NodeId(1), position }));
        assert!(counts(Event::SlowDisk { write: WriteId(1) }));
    }

    #[test]
    fn events_are_sentences_and_only_faults_are_warnings() {
        let node = NodeId(1);
        let index = Index(7);
        for (event, level, text) in [
            (Event::NeedsSnapshot { node, next: index }, "INFO", "needs a snapshot"),
            (Event::Reverted { node, matched: Index(9), last: index }, "WARN", "ends at index 7"),
            (Event::SlowDisk { write: WriteId(1) }, "WARN", "the disk is slow"),
            (Event::MendRefused { reason: "full".to_owned() }, "WARN", "disk space: full"),
            (Event::LoadFailed { from: index }, "WARN", "from index 7 failed"),
            (Event::MachineReplaced { instance: InstanceId(1) }, "WARN", "initial state"),
        ] {
            let line = line(&event);
            assert!(line.contains(level) && line.contains(text), "{line}");
        }
    }
}
