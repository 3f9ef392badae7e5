//! A node's events as log lines.

use skiff_replica::Event;

/// Logs an event, as loud as it deserves, in a span that says of which node it is and where that stands.
pub(crate) fn log(event: &Event) {
    match event {
        Event::Error(error) => tracing::error!(%error, "the node stops"),
        Event::State(state) => {
            tracing::info!(%state, "state changed");
        }
        Event::LeaderChanged { leader: Some(leader), term } => {
            tracing::info!(%leader, %term, "follows a leader");
        }
        Event::LeaderChanged { leader: None, term } => {
            tracing::info!(%term, "knows no leader");
        }
        Event::Formed { instance, members, .. } => {
            tracing::info!(%instance, members = members.join(", "), "the cluster is formed");
        }
        Event::Waiting(waiting) if waiting.is_empty() => {}
        Event::Waiting(waiting) => {
            let words: Vec<String> = waiting.iter().map(ToString::to_string).collect();
            tracing::info!("waits: {}", words.join("; "));
        }
        Event::PeerRefused { address, reason } => {
            tracing::warn!(address, %reason, "turned away");
        }
        Event::PeerConnected(peer) => {
            tracing::info!(peer = peer.name, address = peer.address, "connected");
        }
        Event::PeerDisconnected { peer, reason } => {
            tracing::info!(peer = peer.name, address = peer.address, reason, "disconnected");
        }
        Event::MemberJoined { name, address, voter, .. } => {
            tracing::info!(member = name, address, voter, "joined the cluster");
        }
        Event::MemberPromoted { name, .. } => {
            tracing::info!(member = name, "became a voter")
        }
        Event::MemberMoved { name, address, .. } => {
            tracing::info!(member = name, address, "is dialled elsewhere from now on");
        }
        Event::MemberLeft { name, .. } => {
            tracing::info!(member = name, "left the cluster")
        }
        Event::InstanceConflict { description, .. } => {
            tracing::error!(description, "two instances of the cluster are running");
        }
        Event::Detached { reason, .. } => tracing::error!("refusing writes: {reason}"),
        Event::Remark(remark) => tracing::warn!("{remark}"),
        Event::Hole(hole) => tracing::warn!(
            "entries {} to {} are damaged and will be asked of other members: {} at byte {}: {}",
            hole.first,
            hole.last.index,
            hole.path.display(),
            hole.offset,
            hole.reason
        ),
        Event::HoleStays(hole) => tracing::error!(
            "entries {} to {} are lost, and every other voter has lost them too: put {} back from a copy, \
             here or at any of them, and start that node again",
            hole.first,
            hole.last.index,
            hole.path.display()
        ),
        Event::BeganAnew { node: id, .. } => {
            tracing::warn!(%id, "begins anew: the others have all that this node had");
        }
        Event::Full { reason } => {
            tracing::warn!("takes no commands while it leads: {reason}")
        }
        Event::WriteRefused { reason, .. } => {
            tracing::warn!("a write was refused, and will be tried again: {reason}");
        }
        Event::SnapshotTaken { position, size } => {
            tracing::info!(%position, size, "took a snapshot");
        }
        Event::SnapshotSending { node: to, position } => {
            tracing::info!(%to, %position, "sends a snapshot");
        }
        Event::SnapshotSent { node: to, position } => {
            tracing::info!(%to, %position, "sent a snapshot");
        }
        Event::SnapshotReceiving { from, position, size } => {
            tracing::info!(%from, %position, size, "receives a snapshot");
        }
        Event::SnapshotInstalled { position } => {
            tracing::info!(%position, "installed a snapshot");
        }
        Event::SnapshotAborted { position, reason } => {
            tracing::warn!(%position, reason, "gave up a snapshot");
        }
        Event::LogCompacted { base } => {
            tracing::info!(%base, "compacted the log")
        }
        Event::RoomAgain => tracing::warn!("there is room for the log again"),
        Event::TransferStarted { to } => {
            tracing::info!(%to, "hands leadership over");
        }
        Event::TransferDone { to } => {
            tracing::info!(%to, "leadership was handed over");
        }
        Event::TransferAborted { to, why } => {
            tracing::warn!(%to, %why, "leadership was not handed over");
        }
        Event::ReplicasDiffer(found) if found.equal.is_empty() => tracing::error!(
            "the state machines of {} differ after entry {}, and no majority holds the same, so all go on \
             serving: start the members that are away, and see whether the machine is deterministic",
            found.different.join(", "),
            found.index
        ),
        Event::ReplicasDiffer(found) => tracing::error!(
            "after entry {} a majority holds something else than {}: who differs stops, and has to rejoin",
            found.index,
            found.different.join(", ")
        ),
        Event::Mended => tracing::warn!("the log is whole again"),
        Event::Reverted { .. }
        | Event::NeedsSnapshot { .. }
        | Event::SlowDisk { .. }
        | Event::SlowMachine { .. }
        | Event::MendRefused { .. }
        | Event::LoadFailed { .. }
        | Event::MachineReplaced { .. }
        | Event::AdmissionWaits { .. } => tracing::warn!(?event),
        event => tracing::debug!(?event),
    }
}
