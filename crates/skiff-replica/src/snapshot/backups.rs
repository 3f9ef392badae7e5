//! Requests that wait for a snapshot, and backups that read one. A backup requests each chunk, so
//! it never receives more than it can store.
//!
//! A backup first waits for a snapshot that is recent enough, and gets its description. That *pins*
//! the snapshot, so that newer ones do not remove its file. Each chunk request renews the pin, and
//! the pin of an abandoned backup expires. After the last chunk of its only backup, a pin no longer
//! keeps the file, but still serves the retry of that chunk while the file exists.
//!
//! Requests do not name their backup, and a backup can resume after its pin has expired or the node
//! has restarted. A pin is therefore released early only if no other backup can have received the
//! snapshot's description. In all other cases the file stays until the pin expires.

use std::{collections::BTreeMap, mem};

use bytes::{Bytes, BytesMut};
use skiff_core::{Index, Instant, NodeId, Position, Token};
use skiff_storage::SnapshotInfo;
use skiff_transport::wire;

use super::sender::offer;
use crate::{
    context::Context,
    error::{NoSnapshot, NotKept, Refused},
    job::Job,
    local::{Local, SECOND},
    requests::{BackupRead, Stage},
    taken_snapshot::TakenSnapshot,
};

/// Under a rate limit, a backup gets at least this many chunks a second, so that none times out.
const CHUNKS_PER_SECOND: u64 = 4;

#[derive(Debug, Default)]
pub(super) struct Backups {
    waiters: Vec<Waiter>,
    /// The snapshots that backups are reading, whose files must stay.
    pins: BTreeMap<Index, Pin>,
    /// Backups may have received the description of any snapshot up to this index.
    offered: Index,
    /// The chunks being read, by the ID of the read.
    reads: BTreeMap<u64, ChunkRead>,
    /// The requests that wait for the rate limit.
    throttled: Vec<Throttled>,
    /// The snapshot being taken is streamed to a backup instead of stored.
    is_streaming: bool,
}

/// A request for a snapshot that includes `index`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Waiter {
    token: Token,
    index: Index,
    is_backup: bool,
}

#[derive(Debug)]
struct Pin {
    info: SnapshotInfo,
    /// When the pin expires, unless the backup requests another chunk.
    until: Instant,
    /// When the rate limit allows the next chunk.
    chunk_at: Instant,
    /// The content comes from the driver's stream, not from a file.
    is_stream: bool,
    /// Several backups may be reading, so the end of the last one is unknown.
    is_shared: bool,
    /// The only backup has read its last chunk.
    is_finished: bool,
}

/// The read of a backup's chunk, in flight.
#[derive(Clone, Copy, Debug)]
struct ChunkRead {
    /// The request that gets the chunk.
    token: Token,
    /// The snapshot being read.
    position: Position,
    /// The bytes from the chunk's offset to the end of the snapshot.
    left: u64,
}

/// A request for a chunk that the rate limit does not allow yet.
#[derive(Clone, Copy, Debug)]
struct Throttled {
    /// Identifies the request.
    token: Token,
    /// The requested chunk.
    read: BackupRead,
}

impl Backups {
    /// Records that a backup may have received the description of the snapshot at `index`.
    pub(super) fn mark_offered(&mut self, index: Index) {
        self.offered = self.offered.max(index);
    }

    /// The snapshots whose files must stay.
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        let files = self.pins.values().filter(|pin| !pin.is_stream && !pin.is_finished);
        files.map(|pin| pin.info.meta.position)
    }

    /// Allows the files of snapshots before `index` to be removed.
    pub(super) fn release_before(&mut self, index: Index) {
        self.pins.retain(|at, pin| *at >= index || pin.is_stream);
    }

    pub(super) fn awaits_backup(&self) -> bool {
        self.waiters.iter().any(|waiter| waiter.is_backup)
    }

    pub(super) const fn is_streaming(&self) -> bool {
        self.is_streaming
    }

    pub(super) const fn set_streaming(&mut self, is_streaming: bool) {
        self.is_streaming = is_streaming;
    }

    /// When the next throttled chunk is due, or a pin expires. A sleeping group has no other tick.
    pub(super) fn deadline(&self) -> Option<Instant> {
        if self.pins.is_empty() {
            return None;
        }
        let pin = self.pins.values().map(|pin| pin.until).min();
        let chunk_at = |one: &Throttled| Some(self.pins.get(&one.read.position?.index)?.chunk_at);
        self.throttled.iter().filter_map(chunk_at).chain(pin).min()
    }

    /// Makes this request the only waiter, and returns the others.
    pub(super) fn wait_alone(
        &mut self,
        token: Token,
        index: Index,
        is_backup: bool,
    ) -> Vec<Waiter> {
        mem::replace(&mut self.waiters, vec![Waiter { token, index, is_backup }])
    }

    pub(super) fn resume_waiting(&mut self, waiters: Vec<Waiter>) {
        self.waiters.extend(waiters);
    }

    /// Answers the waiters that `newest` satisfies. Returns whether others remain.
    pub(super) fn serve(&mut self, newest: &SnapshotInfo, existed: bool, cx: &mut Context) -> bool {
        let position = newest.meta.position;
        for waiter in mem::take(&mut self.waiters) {
            // The snapshot's file may be gone with the store's directory, so a backup waits for a
            // stream.
            let is_deleted = cx.space().detached().is_some();
            if !is_waiting(waiter.token, cx) {
                continue;
            } else if waiter.index > position.index
                || newest.meta.is_stub()
                || (waiter.is_backup && is_deleted)
            {
                self.waiters.push(waiter);
            } else if waiter.is_backup {
                self.start_backup(waiter.token, newest.clone(), false, cx);
            } else {
                cx.respond(
                    waiter.token,
                    TakenSnapshot::new(position, newest.size, existed).encode(),
                );
            }
        }
        !self.waiters.is_empty()
    }

    /// Gives a stream to one waiting backup: it can be read only once.
    pub(super) fn stream_ready(
        &mut self,
        result: Result<Box<SnapshotInfo>, NotKept>,
        cx: &mut Context,
    ) {
        self.is_streaming = false;
        let info = match result {
            Ok(info) => *info,
            Err(error) => return self.refuse_waiters(&error.reason, false, cx),
        };
        let is_served = |one: &Waiter| one.is_backup && one.index <= info.meta.position.index;
        if let Some(at) = self.waiters.iter().position(is_served) {
            let token = self.waiters.remove(at).token;
            self.start_backup(token, info, true, cx);
        }
    }

    pub(super) fn refuse_waiters(&mut self, reason: &str, keeps_backups: bool, cx: &mut Context) {
        for waiter in self.waiters.extract_if(.., |waiter| !(keeps_backups && waiter.is_backup)) {
            if is_waiting(waiter.token, cx) {
                let message = format!("the snapshot could not be taken: {reason}");
                cx.refuse(waiter.token, Refused::NoSnapshot { why: NoSnapshot::Failed, message });
            }
        }
    }

    /// Responds with the snapshot's description, encoded as an offer.
    fn start_backup(
        &mut self,
        token: Token,
        info: SnapshotInfo,
        is_stream: bool,
        cx: &mut Context,
    ) {
        let mut response = BytesMut::new();
        wire::encode(&cx.local.envelope(NodeId::default(), offer(0, &info, None)), &mut response);
        let index = info.meta.position.index;
        let was_offered = index <= self.offered;
        self.mark_offered(index);
        self.pin(info, is_stream, &cx.local).is_shared = was_offered;
        cx.respond(token, response.freeze());
    }

    fn pin(&mut self, info: SnapshotInfo, is_stream: bool, local: &Local) -> &mut Pin {
        let index = info.meta.position.index;
        let until = local.now.after(local.timeouts.backup_idle);
        let previous = self.pins.remove(&index);
        // If one backup resumes without a pin, others may resume too. For a new backup,
        // `start_backup` sets the value.
        let is_shared = previous.as_ref().is_none_or(|pin| pin.is_shared);
        let chunk_at = previous.map_or(local.now, |pin| pin.chunk_at.max(local.now));
        let pin = Pin { info, until, chunk_at, is_stream, is_shared, is_finished: false };
        self.pins.entry(index).or_insert(pin)
    }

    /// Retries throttled requests and expires pins. Returns whether a pin expired. `newest` is
    /// `None` if the node is not a running member.
    pub(super) fn tick(
        &mut self,
        newest: Option<&SnapshotInfo>,
        last_id: &mut u64,
        cx: &mut Context,
    ) -> bool {
        for Throttled { token, read } in mem::take(&mut self.throttled) {
            if let Some(newest) = newest.filter(|_| is_waiting(token, cx)) {
                self.read_chunk(token, read, newest, last_id, cx);
            }
        }
        let before = self.pins.len();
        self.pins.retain(|_, pin| cx.local.now < pin.until);
        self.pins.len() < before
    }

    /// Starts the read of a backup's chunk, or queues the request until the rate limit allows it.
    /// Responds with no bytes at the end of the snapshot, and refuses if the snapshot is gone.
    pub(super) fn read_chunk(
        &mut self,
        token: Token,
        read: BackupRead,
        newest: &SnapshotInfo,
        last_id: &mut u64,
        cx: &mut Context,
    ) {
        let position = read.position.unwrap_or_default();
        let offset = read.offset;
        let pinned = self.pins.get(&position.index);
        // The newest snapshot needs no pin, so a backup can resume after a pause or a restart.
        let known = [pinned.map(|pin| &pin.info), Some(newest).filter(|it| !it.meta.is_stub())];
        let Some(info) =
            known.into_iter().flatten().find(|info| info.meta.position == position).cloned()
        else {
            let message = format!("snapshot {position} no longer exists: start the backup again");
            return cx.refuse(token, Refused::NoSnapshot { why: NoSnapshot::Gone, message });
        };
        let left = info.size.saturating_sub(offset);
        let is_stream = pinned.is_some_and(|pin| pin.is_stream);
        let pin = self.pin(info, is_stream, &cx.local);
        if left == 0 {
            return cx.respond(token, Bytes::new());
        }
        if cx.local.now < pin.chunk_at {
            cx.requests.advance(token, Stage::Snapshot);
            return self.throttled.push(Throttled { token, read });
        }
        let mut bytes_max = read.limit().max(1);
        if let Some(rate) = cx.local.settings.snapshots.rate.map(|rate| rate.max(1)) {
            let chunk = usize::try_from(rate / CHUNKS_PER_SECOND).unwrap_or(usize::MAX);
            bytes_max = bytes_max.min(chunk.max(1));
            pin.chunk_at =
                pin.chunk_at.after(left.min(bytes_max as u64).saturating_mul(SECOND) / rate);
        }
        *last_id += 1;
        self.reads.insert(*last_id, ChunkRead { token, position, left });
        cx.requests.advance(token, Stage::Responding);
        cx.local.push(Job::ReadPiece {
            transfer: *last_id,
            position,
            offset,
            bytes_max,
            is_stream,
        });
    }

    /// Answers a backup with a chunk. Returns its snapshot, or `None` if the read is no backup's.
    pub(super) fn chunk_read(
        &mut self,
        id: u64,
        result: &Result<Bytes, String>,
        newest: Option<Position>,
        cx: &mut Context,
    ) -> Option<Position> {
        let ChunkRead { token, position, left } = self.reads.remove(&id)?;
        if let Some(bytes) = result.as_ref().ok().filter(|bytes| !bytes.is_empty()) {
            // A request that has timed out gets no chunk, and its retry needs the file.
            let is_answered = cx.requests.stage(token).is_some();
            cx.respond(token, bytes.clone());
            if let Some(pin) = self.pins.get_mut(&position.index) {
                pin.is_finished = is_answered && bytes.len() as u64 >= left && !pin.is_shared;
            }
        } else {
            let reason =
                result.as_ref().err().map_or("the snapshot file is truncated", String::as_str);
            // A snapshot from the leader displaces older ones, even if they are pinned.
            let (why, message) = if newest == Some(position) {
                (NoSnapshot::Failed, format!("the snapshot cannot be read: {reason}"))
            } else {
                let message = format!(
                    "snapshot {position} no longer exists ({reason}): start the backup again"
                );
                // This backup has ended. Another one may still be able to read the file.
                if let Some(pin) = self.pins.get_mut(&position.index) {
                    pin.is_finished = !pin.is_shared;
                }
                (NoSnapshot::Gone, message)
            };
            cx.refuse(token, Refused::NoSnapshot { why, message });
        }
        cx.requests.served(token);
        Some(position)
    }
}

fn is_waiting(token: Token, cx: &Context) -> bool {
    matches!(cx.requests.stage(token), Some(Stage::Snapshot))
}

#[cfg(test)]
mod tests {
    use skiff_storage::SnapshotMeta;

    use super::*;

    #[test]
    fn the_pin_of_an_abandoned_backup_has_a_deadline() {
        let until = Instant(60 * SECOND);
        let pin = Pin {
            info: SnapshotInfo { meta: SnapshotMeta::default(), size: 1, checksum: 0 },
            until,
            chunk_at: Instant::default(),
            is_stream: false,
            is_shared: false,
            is_finished: false,
        };
        let mut backups = Backups::default();
        assert_eq!(backups.deadline(), None);
        backups.pins.insert(Index(5), pin);
        assert_eq!(backups.deadline(), Some(until));
    }
}
