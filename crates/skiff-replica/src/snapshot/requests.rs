//! Serves the requests for a snapshot or a backup. A request that the newest snapshot does not
//! satisfy becomes a waiter in `backups`, and starts a new snapshot.

use skiff_core::{self as core, Index, Token};

use super::Snapshots;
use crate::{
    apply::Member,
    context::Context,
    error::Refused,
    requests::{BackupRead, Stage},
    view::View,
};

impl Snapshots {
    /// Serves a request for a snapshot of everything that the state machine has been given.
    pub(crate) fn request_snapshot(&mut self, token: Token, member: &mut Member, cx: &mut Context) {
        // Not the applied index: a caller can have its response before the replica learns of it.
        let newest = member.raft.snapshot().index;
        let index = member.raft.snapshot_point().map_or(newest, |point| point.position.index);
        // After a restart, a durable state machine may be ahead of the entries submitted so far.
        let index = index.max(member.stored());
        self.await_snapshot(token, index, false, member, cx);
    }

    /// Starts a backup, or serves one of its chunks.
    pub(crate) fn request_backup(
        &mut self,
        token: Token,
        read: BackupRead,
        member: &mut Member,
        cx: &mut Context,
    ) {
        if read.position.is_some() {
            self.backups.read_chunk(token, read, self.schedule.newest(), &mut self.last_id, cx);
        } else if read.is_local() {
            self.await_snapshot(token, member.submitted().max(member.stored()), true, member, cx);
        } else if cx.space().is_unwritable() && !member.raft.is_leader() {
            // A follower that cannot store entries would never reach the read index.
            cx.refuse(token, Refused::NotLeader { leader: View::of(&member.raft).leader() });
        } else {
            // A backup must contain every acknowledged write, so it needs a read index.
            cx.requests.advance(token, Stage::BackupBarrier);
            member.raft.step(cx.local.now, core::Input::Read { token });
        }
    }

    /// Answers a request once there is a snapshot that includes `index`.
    pub(crate) fn await_snapshot(
        &mut self,
        token: Token,
        index: Index,
        is_backup: bool,
        member: &mut Member,
        cx: &mut Context,
    ) {
        cx.requests.advance(token, Stage::Snapshot);
        // Nothing has changed for the earlier waiters, and there may be many.
        let earlier = self.backups.wait_alone(token, index, is_backup);
        self.serve_waiters(true, member, cx);
        self.backups.resume_waiting(earlier);
    }

    /// Answers the requests that the newest snapshot satisfies, and starts one for the rest.
    /// `existed` tells the callers that no snapshot was taken for them.
    pub(super) fn serve_waiters(&mut self, existed: bool, member: &mut Member, cx: &mut Context) {
        if self.backups.serve(self.schedule.newest(), existed, cx) {
            self.take(true, member, cx);
        }
    }

    pub(super) fn tick_backups(&mut self, member: Option<&mut Member>, cx: &mut Context) {
        let newest = member.as_ref().map(|_| self.schedule.newest());
        if self.backups.tick(newest, &mut self.last_id, cx)
            && let Some(member) = member
        {
            self.serve_waiters(false, member, cx);
        }
    }
}
