//! A node's events as log lines.

use skiff_replica::{Event, Replica};
use tracing::{Span, debug, error, info, warn};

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
        term = raft.map_or(0, |raft| raft.term().0),
        index = raft.map_or(0, |raft| raft.last().index.0)
    )
}

/// Logs an event at the level that matches its severity.
pub(crate) fn log(event: &Event) {
    match event {
        Event::Error(error) => error!(target: TARGET, %error, "the node stops"),
        Event::State(state) => {
            info!(target: TARGET, %state, "state changed");
        }
        Event::LeaderChanged { leader: Some(leader), term } => {
            info!(target: TARGET, %leader, %term, "follows a leader");
        }
        Event::LeaderChanged { leader: None, term } => {
            info!(target: TARGET, %term, "knows no leader");
        }
        Event::Formed { instance, members, .. } => {
            info!(target: TARGET, %instance, members = members.join(", "), "the cluster is formed");
        }
        Event::Waiting(waiting) if waiting.is_empty() => {}
        Event::Waiting(waiting) => {
            let words: Vec<String> = waiting.iter().map(ToString::to_string).collect();
            info!(target: TARGET, "waits: {}", words.join("; "));
        }
        Event::PeerRefused { address, reason } => {
            warn!(target: TARGET, address, %reason, "turned away");
        }
        Event::PeerConnected(peer) => {
            info!(target: TARGET, peer = peer.name, address = peer.address, "connected");
        }
        Event::PeerDisconnected { peer, reason } => {
            info!(target: TARGET, peer = peer.name, address = peer.address, reason, "disconnected");
        }
        Event::MemberJoined { name, address, voter, .. } => {
            info!(target: TARGET, member = name, address, voter, "joined the cluster");
        }
        Event::MemberPromoted { name, .. } => {
            info!(target: TARGET, member = name, "became a voter")
        }
        Event::MemberMoved { name, address, .. } => {
            info!(target: TARGET, member = name, address, "is dialled elsewhere from now on");
        }
        Event::MemberLeft { name, .. } => {
            info!(target: TARGET, member = name, "left the cluster")
        }
        Event::InstanceConflict { description, .. } => {
            error!(target: TARGET, description, "two instances of the cluster are running");
        }
        Event::Detached { reason, .. } => error!(target: TARGET, "refusing writes: {reason}"),
        Event::Remark(remark) => warn!(target: TARGET, "{remark}"),
        Event::Hole(hole) => warn!(target: TARGET,
            "entries {} to {} are damaged and will be asked of other members: {} at byte {}: {}",
            hole.first,
            hole.last.index,
            hole.path.display(),
            hole.offset,
            hole.reason
        ),
        Event::HoleStays(hole) => error!(target: TARGET,
            "entries {} to {} are lost, and every other voter has lost them too: put {} back from a copy, \
             here or at any of them, and start that node again",
            hole.first,
            hole.last.index,
            hole.path.display()
        ),
        Event::BeganAnew { node: id, .. } => {
            warn!(target: TARGET, %id, "begins anew: the others have all that this node had");
        }
        Event::Full { reason } => {
            warn!(target: TARGET, "takes no commands while it leads: {reason}")
        }
        Event::WriteRefused { reason, .. } => {
            warn!(target: TARGET, "a write was refused, and will be tried again: {reason}");
        }
        Event::SnapshotTaken { position, size } => {
            info!(target: TARGET, %position, size, "took a snapshot");
        }
        Event::SnapshotSending { node: to, position } => {
            info!(target: TARGET, %to, %position, "sends a snapshot");
        }
        Event::SnapshotSent { node: to, position } => {
            info!(target: TARGET, %to, %position, "sent a snapshot");
        }
        Event::SnapshotReceiving { from, position, size } => {
            info!(target: TARGET, %from, %position, size, "receives a snapshot");
        }
        Event::SnapshotInstalled { position } => {
            info!(target: TARGET, %position, "installed a snapshot");
        }
        Event::SnapshotAborted { position, reason } => {
            warn!(target: TARGET, %position, reason, "gave up a snapshot");
        }
        Event::LogCompacted { base } => {
            info!(target: TARGET, %base, "compacted the log")
        }
        Event::RoomAgain => warn!(target: TARGET, "there is room for the log again"),
        Event::TransferStarted { to } => {
            info!(target: TARGET, %to, "hands leadership over");
        }
        Event::TransferDone { to } => {
            info!(target: TARGET, %to, "leadership was handed over");
        }
        Event::TransferAborted { to, why } => {
            warn!(target: TARGET, %to, %why, "leadership was not handed over");
        }
        Event::ReplicasDiffer(found) if found.equal.is_empty() => error!(target: TARGET,
            "the state machines of {} differ after entry {}, and no majority holds the same, so all go on \
             serving: start the members that are away, and see whether the machine is deterministic",
            found.different.join(", "),
            found.index
        ),
        Event::ReplicasDiffer(found) => error!(target: TARGET,
            "after entry {} a majority holds something else than {}: who differs stops, and has to rejoin",
            found.index,
            found.different.join(", ")
        ),
        Event::Mended => warn!(target: TARGET, "the log is whole again"),
        Event::Reverted { .. }
        | Event::NeedsSnapshot { .. }
        | Event::SlowDisk { .. }
        | Event::SlowMachine { .. }
        | Event::MendRefused { .. }
        | Event::LoadFailed { .. }
        | Event::MachineReplaced { .. }
        | Event::AdmissionWaits { .. } => warn!(target: TARGET, ?event),
        event => debug!(target: TARGET, ?event),
    }
}
