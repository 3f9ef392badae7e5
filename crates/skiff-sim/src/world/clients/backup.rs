//! Operators' requests for snapshots: taking one, and downloading one in chunks as a backup.

use bytes::Bytes;
use skiff_replica::{
    Index, Instant, LocalRequest, NoSnapshot, Refused, TakenSnapshot,
    storage::{SnapshotInfo, SnapshotMeta},
    transport::{Body, Offer, wire},
};
use skiff_wal::{
    backup::{self, BackupWriter},
    disk::sim::SimDisk,
};

use super::restore;
use crate::{
    checker::backups,
    plan::{MS, SECOND},
    world::{
        cluster::Cluster,
        context::{Context, Response, Step},
        node::Node,
        queue::ClientEvent,
    },
};

const CHECKER: &str = "backups";
/// How long a node pins a snapshot that it is serving.
const PINNED: u64 = 10 * SECOND;
/// A backup is abandoned after this many rejections.
const TRIES_MAX: u32 = 8;

/// The client of one backup.
#[derive(Default)]
pub(super) struct Backup {
    number: usize,
    node: usize,
    /// The highest index known to be committed when the backup started. The backup must cover it.
    floor: Index,
    chunk_bytes: u32,
    /// The snapshot being copied.
    info: Option<SnapshotInfo>,
    content: Vec<u8>,
    tries: u32,
    /// The time of the latest request, on the node's clock.
    requested_at: Instant,
    served: Served,
}

/// The last request that succeeded, or the start of the backup if none has.
#[derive(Default)]
struct Served {
    /// The time of the request, on the node's clock. The node's pin time counts from no earlier.
    requested_at: Instant,
    /// The node's incarnation at the response.
    incarnation: u32,
}

impl Backup {
    pub(super) fn new(cluster: &Cluster<'_>, number: usize, node: usize, chunk_bytes: u32) -> Self {
        let floor = cluster.cx.checkers.last_committed().index;
        let served = Served {
            requested_at: cluster.nodes[node].now(&cluster.cx),
            incarnation: cluster.cx.queue.incarnation(node),
        };
        Self { number, node, floor, chunk_bytes, served, ..Self::default() }
    }

    /// The node, and the request for the next chunk.
    pub(super) fn next_request(&mut self, cluster: &Cluster<'_>) -> (usize, LocalRequest) {
        self.requested_at = cluster.nodes[self.node].now(&cluster.cx);
        let position = self.info.as_ref().map(|info| info.meta.position);
        let offset = self.content.len() as u64;
        (self.node, LocalRequest::Backup { position, offset, bytes_max: self.chunk_bytes })
    }

    /// Retries after a delay, or abandons the backup.
    pub(super) fn retry(&mut self, cx: &mut Context<'_>) {
        self.tries += 1;
        if self.tries > TRIES_MAX {
            cx.reached.snapshots_denied += 1;
        } else {
            cx.queue.after(cx.random.client.u64(MS..300 * MS), 0, ClientEvent::Backup(self.number));
        }
    }

    /// Handles a response. The first one describes the snapshot, and the others are its chunks.
    pub(super) fn responded(&mut self, cluster: &mut Cluster<'_>, response: Response) -> Step {
        let (node, cx) = cluster.node(self.node);
        match response {
            Ok(offer) if self.info.is_none() => self.info = Some(self.describe(cx, node, offer)?),
            Ok(chunk) => self.content.extend_from_slice(&chunk),
            Err(refused) => {
                if let Refused::NoSnapshot { why, .. } = refused
                    && (why == NoSnapshot::Gone || why == NoSnapshot::Failed && self.info.is_some())
                {
                    // The snapshot is no longer available, so the backup starts again.
                    self.check_snapshot_dropped(cx, node)?;
                    self.info = None;
                    self.content = Vec::new();
                }
                self.retry(cx);
                return Ok(());
            }
        }
        let incarnation = cx.queue.incarnation(self.node);
        self.served = Served { requested_at: self.requested_at, incarnation };
        if let Some(info) = self.info.as_ref().filter(|it| self.content.len() as u64 >= it.size) {
            return self.check_complete(cx, node, info);
        }
        cx.queue.after(cx.random.client.u64(0..2 * MS), 0, ClientEvent::Backup(self.number));
        Ok(())
    }

    /// Checks that the node was allowed to drop the snapshot. It must keep it while it stays up,
    /// installs no newer snapshot, has no state to rescue, and keeps receiving requests.
    fn check_snapshot_dropped(&self, cx: &Context<'_>, node: &Node) -> Step {
        let copied = self.info.as_ref().map(|info| info.meta.position.index).unwrap_or_default();
        let is_pinned = node.history().installed <= copied
            && node.now(cx).since(self.served.requested_at) <= PINNED
            && cx.queue.incarnation(self.node) == self.served.incarnation;
        // A rescue must not wait, even if its snapshot displaces the one of a backup.
        let has_rescued = node.history().rescuing_at >= Some(self.served.requested_at);
        // A node that cannot read its snapshot returns the same error.
        let is_excused = has_rescued || node.disk.is_faulty();
        cx.require(CHECKER, !is_pinned || is_excused || cx.checkers.is_relaxed, || {
            format!("n{} deleted a snapshot while a backup was reading it", self.node)
        })
    }

    /// Decodes the first response, which describes the snapshot.
    fn describe(&self, cx: &Context<'_>, node: &Node, response: Bytes) -> Step<SnapshotInfo> {
        let offer = match cx.check("wire", wire::decode(response))?.body {
            Body::Offer(offer) => Ok(*offer),
            body => Err(format!("n{} responded to a backup request with {body:?}", self.node)),
        };
        let offer = cx.check(CHECKER, offer)?;
        let Offer { position, time, membership, terms, machine_version, codec, .. } = offer;
        cx.checkers.strict(CHECKER, backups::covers(self.floor, position.index))?;
        let instance = node.replica().and_then(|it| it.identity().instance).unwrap_or_default();
        let meta =
            SnapshotMeta { instance, position, time, membership, terms, machine_version, codec };
        Ok(SnapshotInfo { meta, size: offer.size, checksum: offer.checksum })
    }

    /// A complete backup must be intact, match the applied state at its index, and suffice to
    /// bootstrap a new cluster instance.
    fn check_complete(&self, cx: &mut Context<'_>, node: &Node, info: &SnapshotInfo) -> Step {
        let disk = SimDisk::new();
        let at = info.meta.position;
        let file = BackupWriter::on(disk.clone(), "backup", "sim", info).and_then(|mut writer| {
            writer.write(&self.content)?;
            writer.complete()?.place()?;
            backup::Backup::of(disk, "backup")
        });
        // Corruption only needs to be detected.
        if cx.checkers.is_relaxed || (file.is_err() && node.disk.is_corrupt()) {
            cx.reached.snapshots_denied += u64::from(file.is_err());
            return Ok(());
        }
        let file = file.map_err(|error| format!("n{} sent an invalid backup: {error}", self.node));
        let file = cx.check(CHECKER, file)?;
        if cx.workload.is_canonical() {
            cx.compare_with_reference(at, &self.content, true)?;
        }
        let result = restore::check(cx, &node.launcher(cx), &file, &self.content);
        cx.check(CHECKER, result.map_err(|it| format!("cannot restore the backup at {at}: {it}")))?;
        cx.reached.backups += 1;
        cx.reached.backups_resumed += u64::from(self.tries > 0);
        Ok(())
    }
}

/// Checks that a requested snapshot covers `floor` and is in the node's store.
pub(super) fn check_snapshot(
    cluster: &mut Cluster<'_>,
    number: usize,
    floor: Index,
    response: Response,
) -> Step {
    let (node, cx) = cluster.node(number);
    cx.reached.snapshots_denied += u64::from(response.is_err());
    let Ok(response) = response else { return Ok(()) };
    let taken = cx.check(CHECKER, TakenSnapshot::decode(&response))?;
    cx.reached.snapshots_asked += u64::from(!taken.was_there);
    cx.reached.snapshots_known += u64::from(taken.was_there);
    cx.checkers.strict(CHECKER, backups::covers(floor, taken.index))?;
    if node.disk.is_faulty() || !node.is_running() {
        return Ok(());
    }
    let stored = node.snapshots().unwrap_or_default();
    cx.require(CHECKER, stored.last().is_some_and(|last| last.index >= taken.index), || {
        format!("n{number} reported snapshot {taken:?}, but its store has {stored:?}")
    })
}
