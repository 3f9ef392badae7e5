//! Sends snapshots to other nodes: an offer, then chunks within the receiver's window. After an
//! interruption, the transfer resumes at the offset that the receiver reports.
//!
//! The receiver refuses an offer or answers with the number of bytes that it has, and acknowledges
//! each chunk once it is stored. The sender pauses while a window of bytes is unacknowledged.
//! Chunks have no timers of their own. They are sent again only on a new connection, or if the
//! receiver reports a gap because a later chunk has arrived. If progress stops, the sender repeats its
//! offer and adds an empty chunk, which reveals a gap at the end but costs a slow link nothing.
//!
//! There is at most one transfer per receiver. The leader starts one for a follower. Any member may
//! also *supply* a snapshot to a node that follows no leader, because it is joining or repairing
//! its log.

use std::collections::BTreeMap;

use bytes::Bytes;
use skiff_core::{Instant, Membership, NodeId, Position};
use skiff_storage::SnapshotInfo;
use skiff_transport::{Body, Got, Offer, Progress, SnapshotPiece};

use crate::{
    context::Context,
    event::Event,
    job::Job,
    local::{Local, SECOND},
    status::TransferStatus,
};

#[derive(Debug, Default)]
pub(super) struct Sender {
    transfers: BTreeMap<NodeId, Transfer>,
}

/// The result of a transfer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Ended {
    pub(super) node: NodeId,
    pub(super) position: Position,
    /// The receiver has verified the whole snapshot and made it durable.
    pub(super) arrived: bool,
    /// The local file may be corrupt. If it is the newest snapshot, the caller takes a new one.
    pub(super) is_unreadable: bool,
}

impl Ended {
    pub(super) const fn failed(node: NodeId, position: Position) -> Self {
        Self { node, position, arrived: false, is_unreadable: false }
    }
}

#[derive(Debug, Default)]
struct Transfer {
    id: u64,
    info: SnapshotInfo,
    /// The current membership, for a receiver that has none yet.
    admits: Option<Membership>,
    /// The receiver follows no leader, so the transfer does not depend on this node's role.
    is_supplied: bool,
    /// The bytes that the receiver has stored; `None` until it answers an offer on this connection.
    acked: Option<u64>,
    /// The offset that the receiver last reported. Unlike `acked`, it survives a new connection, so
    /// that an answer with the same offset does not count as progress.
    reported: Option<u64>,
    /// The offset of the next chunk.
    next: u64,
    /// A read of the file is in flight. There is at most one per transfer.
    is_reading: bool,
    /// When the transfer last made progress. It times out counting from then.
    progress_at: Instant,
    /// When to send the offer again. Progress postpones it.
    offer_at: Instant,
    /// When the rate limit allows the next chunk, and whether one waits for that.
    chunk_at: Instant,
    is_throttled: bool,
}

impl Transfer {
    /// Reads the next chunk if the window and the rate limit allow it.
    fn read_next(&mut self, local: &mut Local) {
        self.is_throttled = false;
        // Nothing is read until an offer is answered.
        let Some(acked) = self.acked else { return };
        let settings = &local.settings.snapshots;
        let is_full = self.next.saturating_sub(acked) >= settings.window_bytes;
        let may_read = !is_full && !self.is_reading && self.next < self.info.size;
        self.is_throttled = may_read && local.now < self.chunk_at;
        if may_read && !self.is_throttled {
            self.is_reading = true;
            local.push(Job::ReadPiece {
                transfer: self.id,
                position: self.info.meta.position,
                offset: self.next,
                bytes_max: settings.piece_bytes,
                is_stream: false,
            });
        }
    }
}

impl Sender {
    pub(super) fn positions(&self) -> impl Iterator<Item = Position> {
        self.list().map(|transfer| transfer.position)
    }

    pub(super) fn list(&self) -> impl Iterator<Item = TransferStatus> {
        self.transfers.iter().map(|(node, Transfer { info, acked, .. })| TransferStatus {
            node: *node,
            position: info.meta.position,
            kept: acked.unwrap_or(0),
            size: info.size,
        })
    }

    pub(super) fn deadline(&self) -> Option<Instant> {
        let due = |transfer: &Transfer| match transfer.is_throttled {
            true => transfer.offer_at.min(transfer.chunk_at),
            false => transfer.offer_at,
        };
        self.transfers.values().map(due).min()
    }

    /// Starts a transfer, whose offer goes out with the next tick.
    pub(super) fn start(&mut self, id: u64, to: NodeId, info: SnapshotInfo, local: &mut Local) {
        local.emit(Event::SnapshotSending { node: to, position: info.meta.position });
        let now = local.now;
        let transfer = Transfer { id, info, ..Transfer::default() };
        let transfer = Transfer { progress_at: now, offer_at: now, chunk_at: now, ..transfer };
        self.transfers.insert(to, transfer);
    }

    /// Starts a transfer to a node that follows no leader, or updates the membership in a running
    /// one. Returns whether an offer is due.
    pub(super) fn supply(
        &mut self,
        last_id: &mut u64,
        to: NodeId,
        info: SnapshotInfo,
        admits: Option<Membership>,
        local: &mut Local,
    ) -> bool {
        let is_new = !self.transfers.contains_key(&to);
        if is_new {
            *last_id += 1;
            self.start(*last_id, to, info, local);
        }
        let changed = self.transfers.get_mut(&to).filter(|one| is_new || one.admits != admits);
        let Some(transfer) = changed else { return false };
        transfer.admits = admits;
        transfer.offer_at = local.now;
        transfer.is_supplied |= is_new;
        true
    }

    pub(super) fn stepped_down(&mut self) {
        self.transfers.retain(|_, transfer| transfer.is_supplied);
    }

    pub(super) fn abort(
        &mut self,
        node: NodeId,
        reason: String,
        local: &mut Local,
    ) -> Option<Ended> {
        let position = self.transfers.remove(&node)?.info.meta.position;
        local.emit(Event::SnapshotAborted { position, reason });
        Some(Ended::failed(node, position))
    }

    /// Repeats the offer at once if the receiver has not answered it, or if its connection is new
    /// and chunks may be lost.
    pub(super) fn offer_again(
        &mut self,
        node: NodeId,
        is_new: bool,
        cx: &mut Context,
    ) -> Option<Ended> {
        let transfer = self.transfers.get_mut(&node).filter(|one| is_new || one.acked.is_none())?;
        transfer.offer_at = cx.local.now;
        // No chunk is sent until the answer says where to resume.
        transfer.acked = None;
        self.tick(node, cx)
    }

    /// Times a transfer out, repeats its offer, or continues it.
    pub(super) fn tick(&mut self, node: NodeId, cx: &mut Context) -> Option<Ended> {
        let now = cx.local.now;
        let timeouts = &cx.local.timeouts;
        let transfer = self.transfers.get_mut(&node)?;
        if now >= transfer.progress_at.after(timeouts.snapshot_send) {
            let reason = format!("the transfer to node {node} timed out");
            return self.abort(node, reason, &mut cx.local);
        }
        if now >= transfer.offer_at {
            transfer.offer_at = now.after(timeouts.snapshot_offer);
            let offer = offer(transfer.id, &transfer.info, transfer.admits.clone());
            cx.peers.send_to(node, offer, &mut cx.local);
            if transfer.acked.is_some() {
                let check = SnapshotPiece {
                    transfer: transfer.id,
                    offset: transfer.next,
                    bytes: Bytes::new(),
                };
                cx.peers.send_to(node, Body::Piece(Box::new(check)), &mut cx.local);
            }
        }
        transfer.read_next(&mut cx.local);
        None
    }

    /// Sends a chunk that the store has read, and starts the next read. Returns the end of the
    /// transfer if it had to be aborted.
    pub(super) fn chunk_read(
        &mut self,
        id: u64,
        offset: u64,
        result: Result<Bytes, String>,
        cx: &mut Context,
    ) -> Option<Ended> {
        let (&node, transfer) =
            self.transfers.iter_mut().find(|(_, transfer)| transfer.id == id)?;
        transfer.is_reading = false;
        let bytes = match result {
            Ok(bytes) if !bytes.is_empty() => bytes,
            result => {
                let reason =
                    result.err().unwrap_or_else(|| "the snapshot file is truncated".to_owned());
                let ended = self.abort(node, reason, &mut cx.local)?;
                return Some(Ended { is_unreadable: true, ..ended });
            }
        };
        // The receiver may have asked for another offset during the read.
        if transfer.next == offset && transfer.acked.is_some() {
            let length = bytes.len() as u64;
            transfer.next += length;
            if let Some(rate) = cx.local.settings.snapshots.rate {
                let pause = length.saturating_mul(SECOND) / rate.max(1);
                transfer.chunk_at = transfer.chunk_at.max(cx.local.now).after(pause);
                // A pause for the rate limit must not make the transfer time out.
                transfer.progress_at = transfer.progress_at.max(transfer.chunk_at);
            }
            let chunk = SnapshotPiece { transfer: id, offset, bytes };
            cx.peers.send_to(node, Body::Piece(Box::new(chunk)), &mut cx.local);
        }
        transfer.read_next(&mut cx.local);
        None
    }

    /// Handles the receiver's answer to an offer or a chunk. Returns the result of the transfer if
    /// it has ended.
    pub(super) fn acknowledged(
        &mut self,
        node: NodeId,
        ack: Got,
        cx: &mut Context,
    ) -> Option<Ended> {
        // `ack.kept` is the number of bytes that the receiver has. An answer to an earlier
        // transfer, or with more bytes than the snapshot has, is ignored.
        let is_current = |one: &&mut Transfer| one.id == ack.transfer && ack.kept <= one.info.size;
        let transfer = self.transfers.get_mut(&node).filter(is_current)?;
        let now = cx.local.now;
        let position = transfer.info.meta.position;
        match ack.progress {
            Progress::Going | Progress::Gap => {
                // On a new connection or after a gap, the chunks beyond the receiver's offset are
                // lost, and are sent again. An ordinary acknowledgement only moves the window.
                let resumes = transfer.acked.is_none() || ack.progress == Progress::Gap;
                if resumes {
                    transfer.next = ack.kept;
                    // A receiver that has restarted may have less than it had acknowledged.
                    transfer.acked = None;
                }
                // The answer to an offer includes chunks that still wait for the receiver's disk.
                // Their acknowledgements follow with lower offsets, and must not move the window
                // back.
                transfer.acked = transfer.acked.max(Some(ack.kept));
                // A receiver with a stuck disk still answers, so only a new offset is progress.
                if transfer.reported.replace(ack.kept) != Some(ack.kept) {
                    transfer.progress_at = now;
                    transfer.offer_at = now.after(cx.local.timeouts.snapshot_offer);
                }
                transfer.read_next(&mut cx.local);
                None
            }
            Progress::Done => {
                self.transfers.remove(&node);
                cx.local.emit(Event::SnapshotSent { node, position });
                Some(Ended { arrived: true, ..Ended::failed(node, position) })
            }
            Progress::Refused | Progress::Failed => {
                // `Refused` rejects an offer, and `Failed` means that storing or verifying failed.
                // The receiver verifies the checksum after the last chunk, so a failure at that
                // offset may come from a corrupt file on this node.
                let is_unreadable =
                    ack.progress == Progress::Failed && ack.kept == transfer.info.size;
                // The answer carries no reason. The receiver's hello, its handshake message, may
                // show one that the operator can fix: its state machine is too old for this state.
                let version = transfer.info.meta.machine_version;
                let reason = match cx.links().hello_of(node) {
                    Some(hello) if hello.machine_version < version => format!(
                        "the state has version {version}, but the state machine of `{0}` reads \
                         up to version {1}: upgrade `{0}`",
                        hello.name, hello.machine_version
                    ),
                    _ => format!("node {node} rejected the snapshot"),
                };
                Some(Ended { is_unreadable, ..self.abort(node, reason, &mut cx.local)? })
            }
        }
    }
}

pub(super) fn offer(transfer: u64, info: &SnapshotInfo, admits: Option<Membership>) -> Body {
    let SnapshotInfo { meta, size, checksum } = info.clone();
    Body::Offer(Box::new(Offer {
        transfer,
        position: meta.position,
        time: meta.time,
        membership: meta.membership,
        terms: meta.terms,
        machine_version: meta.machine_version,
        codec: meta.codec,
        size,
        checksum,
        admits,
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{connect, context, jobs, snapshot};

    #[test]
    fn a_transfer_resumes_at_the_receivers_offset_and_times_out() {
        let mut cx = context();
        let mut sender = Sender::default();
        let node = NodeId(2);
        connect(&mut cx, 2);
        sender.start(7, node, snapshot(5, 100), &mut cx.local);
        assert_eq!(sender.tick(node, &mut cx), None);
        sender.acknowledged(
            node,
            Got { transfer: 7, kept: 60, progress: Progress::Going },
            &mut cx,
        );
        assert!(matches!(jobs(&mut cx).last(), Some(Job::ReadPiece { offset: 60, .. })));
        cx.local.now = cx.local.now.after(cx.local.timeouts.snapshot_send);
        assert_eq!(sender.tick(node, &mut cx), Some(Ended::failed(node, Position::new(1, 5))));
    }
}
