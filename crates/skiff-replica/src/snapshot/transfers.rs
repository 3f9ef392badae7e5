//! Starts and ends the transfers of snapshots to peers, and reports their results to the core.
//! `sender` moves the chunks.

use bytes::Bytes;
use skiff_core::{self as core, Membership, NodeId, Position};
use skiff_storage::SnapshotInfo;
use skiff_transport::Got;

use super::{Snapshots, demand::is_alive, sender::Ended};
use crate::{apply::Member, context::Context, status::TransferStatus};

impl Snapshots {
    /// Sends the snapshot that the core asks for to a follower.
    pub(crate) fn send(
        &mut self,
        to: NodeId,
        position: Position,
        member: &mut Member,
        cx: &mut Context,
    ) {
        // A follower that is down must neither cause a full snapshot nor keep one.
        let is_down = cx.local.settings.snapshots_on_demand && !is_alive(to, cx);
        let is_stub = self.newest().meta.is_stub();
        if is_stub && !is_down {
            self.want(member, cx);
        }
        // The core retries a failed transfer, by which time a suitable snapshot may exist.
        if is_stub || is_down || self.newest().meta.position != position {
            return self.transfer_ended(Some(Ended::failed(to, position)), Some(member), cx);
        }
        self.last_id += 1;
        self.sender.start(self.last_id, to, self.newest().clone(), &mut cx.local);
        self.tick_transfers(Some(member), cx);
    }

    /// Sends a snapshot to a node that follows no leader: a new member of `admits`, or a member
    /// whose log needs entries that are compacted here.
    pub(crate) fn supply(
        &mut self,
        to: NodeId,
        info: SnapshotInfo,
        admits: Option<Membership>,
        member: Option<&mut Member>,
        cx: &mut Context,
    ) {
        if info.meta.is_stub() {
            // Every member supplies a new node, but the leader's copy is enough.
            let is_follower = |raft: &core::Raft| raft.leader().is_some() && !raft.is_leader();
            if let Some(member) = member.filter(|it| admits.is_none() || !is_follower(&it.raft)) {
                self.want(member, cx);
            }
            return;
        }
        if let Some(member) = &member {
            self.demand.supplied(to, member.raft.committed());
        }
        if self.sender.supply(&mut self.last_id, to, info, admits, &mut cx.local) {
            self.tick_transfers(member, cx);
        }
    }

    pub(super) fn tick_transfers(&mut self, mut member: Option<&mut Member>, cx: &mut Context) {
        for TransferStatus { node, .. } in self.transfers() {
            // An interrupted transfer resumes only if the snapshot is still there.
            self.demand.retain_snapshot(cx);
            let ended = self.sender.tick(node, cx);
            self.transfer_ended(ended, member.as_deref_mut(), cx);
        }
    }

    /// A peer sent a hello. `is_new` if its connection is new.
    pub(crate) fn peer_heard(
        &mut self,
        node: NodeId,
        is_new: bool,
        mut member: Option<&mut Member>,
        cx: &mut Context,
    ) {
        if let Some(member) = member.as_mut().filter(|_| is_new) {
            retry_transfers(member, cx);
        }
        let ended = self.sender.offer_again(node, is_new, cx);
        self.transfer_ended(ended, member, cx);
    }

    pub(crate) fn acknowledged(
        &mut self,
        node: NodeId,
        ack: Got,
        member: Option<&mut Member>,
        cx: &mut Context,
    ) {
        let ended = self.sender.acknowledged(node, ack, cx);
        self.transfer_ended(ended, member, cx);
    }

    pub(crate) fn chunk_read(
        &mut self,
        id: u64,
        offset: u64,
        result: Result<Bytes, String>,
        member: Option<&mut Member>,
        cx: &mut Context,
    ) {
        let newest = member.as_ref().map(|_| self.newest().meta.position);
        if let Some(position) = self.backups.chunk_read(id, &result, newest, cx) {
            let Some(member) = member else { return };
            if result.is_err() {
                self.replace_unreadable(position, member, cx);
            }
            // A snapshot may have waited for the end of this backup.
            self.serve_waiters(false, member, cx);
        } else {
            let ended = self.sender.chunk_read(id, offset, result, cx);
            self.transfer_ended(ended, member, cx);
        }
    }

    /// Ends the transfers that this node made as leader.
    pub(crate) fn stepped_down(&mut self, member: &mut Member, cx: &mut Context) {
        self.sender.stepped_down();
        self.serve_waiters(false, member, cx);
    }

    /// Ends the transfers of all snapshots but the newest.
    pub(super) fn end_older_transfers(&mut self, member: &mut Member, cx: &mut Context) {
        let newest = self.newest().meta.position.index;
        for TransferStatus { node, position, .. } in self.transfers() {
            if position.index < newest {
                let reason = "a newer snapshot is needed at once; the transfer restarts with it";
                let ended = self.sender.abort(node, reason.to_owned(), &mut cx.local);
                self.transfer_ended(ended, Some(member), cx);
            }
        }
    }

    /// Reports a transfer that has `ended`, if any, to the core. A waiter's snapshot may have been
    /// blocked by it, and can start now.
    pub(super) fn transfer_ended(
        &mut self,
        ended: Option<Ended>,
        member: Option<&mut Member>,
        cx: &mut Context,
    ) {
        let Some((Ended { node, position, arrived, is_unreadable }, member)) = ended.zip(member)
        else {
            return;
        };
        if is_unreadable {
            self.replace_unreadable(position, member, cx);
        }
        member.raft.step(cx.local.now, core::Input::SnapshotSent { node, position, arrived });
        self.serve_waiters(false, member, cx);
    }
}

/// With snapshots on demand, a transfer fails until its follower is up and a full snapshot exists.
pub(super) fn retry_transfers(member: &mut Member, cx: &Context) {
    if cx.local.settings.snapshots_on_demand {
        member.raft.retry_snapshots();
    }
}
