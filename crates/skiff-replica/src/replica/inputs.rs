//! Dispatches each [`Input`] to the component that it concerns.
//!
//! `dispatch` takes the inputs that mean the same in every phase. `complete` takes the results of
//! jobs, whose meaning depends on the phase, and `tick` runs the timers.
//!
//! A *job* is work that the replica has asked its driver to perform. The *phases* are `New` (in no
//! cluster), `Joining` (storing or loading a snapshot to start from), `Repairing` (replacing
//! corrupt entries or a lost state), `Member` (the Raft core runs), `Exiting` (the node takes no
//! further part) and `Stopped`.
//!
//! A *hello* is the handshake message, which a node repeats to update its peers. Among other
//! things, it says whether the node's disk is full, and carries its latest *digest*: a hash of the
//! state machine, by which members detect divergence. *Retention* keeps the part of the log that
//! consumers of the change feed hold, within a size limit.

use skiff_core::{self as core, Fault, Raft};

use super::{Phase, Replica};
use crate::{
    error::ReplicaError,
    input::Input,
    membership::replacement,
    repair::RepairServer,
    requests::Stage,
    types::{MachineErrorKind, is_remote},
};

impl Replica {
    /// Passes `input` to its component. An error stops the node.
    pub(super) fn dispatch(&mut self, input: Input) -> Result<(), ReplicaError> {
        let cx = &mut self.cx;
        match input {
            Input::Timeout => self.tick()?,
            // A graceful shutdown begins. `finish_step` continues it after each step.
            Input::Leave => self.begin_shutdown(),
            Input::Stop => self.stop(Ok(())),
            // The node is superseded: a recovered or restored cluster has replaced its own. It has
            // stopped dialling for good.
            Input::Join { .. } if self.phase.superseded_by().is_some() => {}
            Input::Join { address } => {
                if cx.peers.add_listed(&address, &mut cx.local) {
                    self.bootstrap.peer_added(cx.local.now);
                }
            }
            // The user's peer list is complete. A new node may now agree to a bootstrap. A
            // restarted member later warns if the list differs from its membership.
            Input::CloseList => {
                self.bootstrap.close_peer_list();
                self.peer_list.schedule(&cx.local);
            }
            Input::Bootstrap => self.bootstrap_requested(),
            Input::Signal { link, signal } => self.signal(link, signal)?,
            Input::ConnectFailed { link, reason } => {
                cx.peers.connect_failed(link, reason, &mut cx.local)
            }
            Input::Cancel { token } => self.cancel(token),
            // The driver has produced the response for a request that arrived over a connection, or
            // for a call to this leader. It answers other local callers itself.
            Input::Responded { token, result }
                if is_remote(token)
                    || matches!(cx.requests.stage(token), Some(Stage::Responding)) =>
            {
                match result {
                    Ok(response) => cx.respond(token, response),
                    Err(refused) => cx.refuse(token, refused),
                }
                // A request that was abandoned in `Stage::Responding`, for example at its timeout,
                // has kept counting towards the memory limit until now.
                cx.requests.served(token);
            }
            // The driver has measured the free disk space.
            Input::Room { room } => {
                // Retention needs the store's own figures, before `cx.log` adjusts them below.
                if let Some((room, member)) = room.as_ref().zip(self.phase.member()) {
                    self.retention.space_measured(room, member, cx);
                }
                // A durable state machine shares the disk, and still needs space for the entries
                // since its last checkpoint, which it may only have cached.
                let uncheckpointed =
                    self.phase.member().map_or(0, |member| member.uncheckpointed_bytes());
                if cx.log.space_measured(room, uncheckpointed, &mut cx.local) {
                    // The disk became full or free. Hellos carry that, and a leader refuses
                    // commands while its quorum needs a full member.
                    self.broadcast_hello();
                    self.report_space_in_group();
                }
                self.snapshots.space_measured(self.cx.space());
                if let Some(member) = self.phase.member() {
                    if self.cx.space().needs_checkpoint(self.cx.local.settings.reserve_bytes) {
                        member.checkpoint(&mut self.cx.local);
                    }
                    // A member that is short of space follows the holds of its peers.
                    self.retention.tick(member, &mut self.cx);
                }
                // A leader with a full disk transfers leadership to a voter that has space.
                self.seek_successor();
            }
            // This read was made for a peer's repair, not for the core.
            Input::Loaded { load, result } if RepairServer::owns(load) => {
                // `from` is an entry that has failed to load twice, which counts as corruption.
                if let Some(from) = self.repair_server.loaded(load, result, self.phase.log(), cx) {
                    self.log_unreadable(from)?;
                }
            }
            // A chunk of a snapshot was read for sending, or stored after its receipt.
            Input::PieceRead { transfer, offset, result } => {
                self.snapshots.chunk_read(transfer, offset, result, self.phase.member(), cx);
            }
            Input::PieceKept { reception, upto, result } => {
                let receiver = &mut self.snapshots.receiver;
                if let Some(stored) =
                    receiver.chunk_stored(reception, upto, result, &mut cx.local)?
                {
                    // The final acknowledgement lets the leader resume replication after the
                    // snapshot, so the core gets the snapshot first.
                    stored.complete.into_iter().for_each(|info| self.snapshot_received(info));
                    self.cx.peers.send_to(stored.sender, stored.ack, &mut self.cx.local);
                }
            }
            // Members copy held parts of the feed to each other. The next task may be due.
            Input::FeedTaskDone(result) => {
                self.retention.task_done(result, cx);
                self.update_retention();
            }
            // The store has quarantined the files of a node that rejoins under a new ID.
            Input::BegunAnew { result } => {
                let (remarks, machine) = result?;
                if self.bootstrap.quarantined(remarks, machine, &mut cx.local)? {
                    self.broadcast_hello();
                }
            }
            // The state machine has found its own files corrupt. That is not the fault of an entry,
            // so the error must not name one, as it would in `complete`.
            Input::MachineFailed(failure) if failure.cause.kind == MachineErrorKind::Corruption => {
                return Err(ReplicaError::machine_state("read", failure.cause));
            }
            input => self.complete(input)?,
        }
        Ok(())
    }

    /// Dispatches the result of a job by the current phase, which may have changed since the job
    /// began.
    fn complete(&mut self, input: Input) -> Result<(), ReplicaError> {
        let now = self.cx.local.now;
        let cx = &mut self.cx;
        match (&mut self.phase, input) {
            (Phase::Member(member), Input::Persisted { write }) => {
                member.raft.step(now, core::Input::Persisted { write });
                let was_unwritable = cx.space().is_unwritable();
                cx.log.write_done(&mut cx.local);
                // The store takes writes again. A leader whose quorum needs this member refuses
                // commands until a hello says so.
                if was_unwritable && !cx.space().is_unwritable() {
                    self.broadcast_hello();
                    // Without measurements, this is the only sign that the space has returned.
                    self.snapshots.space_measured(self.cx.space());
                }
                // The leader could use up the rest of the space before the next periodic profile.
                if self.cx.space().is_reserve_spent() {
                    self.broadcast_profile();
                }
            }
            (Phase::Member(member), Input::WriteFailed { write, cause, reason }) => {
                // The core's fault carries no text, so the reason is kept for the later event or
                // error.
                cx.log.write_failed(cause, reason);
                self.retention.write_refused();
                // The core retries a refused write, such as one on a full disk. Any other failure
                // stops the node.
                let fault = if cause.is_recoverable() {
                    Fault::WriteRefused { write }
                } else {
                    Fault::StoreFailed
                };
                member.raft.step(now, core::Input::Fault(fault));
            }
            (Phase::Member(member), Input::Loaded { load, result }) => {
                let has_failed = result == Err(core::LoadError::Failed);
                let from = cx.log.read_done(load);
                // The core retries a failed read. A second failure in a row counts as corruption,
                // unless the store's files are gone. `log_unreadable` then replaces the entry with
                // a snapshot, or stops the node if none can cover it.
                let unreadable = from.filter(|from| cx.log.is_unreadable(*from, has_failed));
                member.raft.step(now, core::Input::Loaded { load, result });
                if let Some(from) = unreadable {
                    self.log_unreadable(from)?;
                }
            }
            // The state machine may finish its queued entries after the core is gone. Requests are
            // therefore updated in every phase, here and in the next arm.
            (phase, Input::Applied { index }) => {
                let mut is_awaited = false;
                if let Some(member) = phase.member() {
                    let previous = member.applied();
                    member.entries_applied(index, &mut cx.local);
                    is_awaited = replacement::has_just_applied(previous, index, &member.raft);
                }
                self.results.applied(index);
                cx.requests.applied(index);
                // Otherwise a replacement would wait for the periodic profile.
                if is_awaited {
                    self.broadcast_profile();
                }
            }
            (phase, Input::MachineFailed(failure)) => {
                // From now on, a committed command is not certain to be applied.
                cx.requests.machine_failed();
                if let Some(member) = phase.member() {
                    member.machine_failed(failure, now);
                }
            }
            (Phase::Member(member), Input::Checkpointed { position, result }) => {
                member.checkpointed(position, result, &mut cx.local)?;
            }
            // The driver has skipped a sync of the state machine, so it must be requested again.
            (Phase::Member(member), Input::CheckpointPostponed { index }) => {
                member.checkpoint_postponed(index, &cx.local);
            }
            (Phase::Member(member), Input::SnapshotTaken { position, result }) => {
                self.snapshots.taken(position, result, member, cx)?;
            }
            (Phase::Member(member), Input::Restored { result }) => {
                self.snapshots.restored(result, member, cx)?
            }
            (Phase::Member(member), Input::Digested { index, result }) => {
                if member.digested(index, result, cx) {
                    // The new digest goes out at once. Digests can be frequent, so each node gets
                    // the hello on only one connection, and clients get none.
                    for link in cx.links().peers().map(|(link, _)| link).collect::<Vec<_>>() {
                        self.send_hello(link);
                    }
                }
                self.check_digests();
            }
            (Phase::Joining(_), input) => self.continue_joining(input)?,
            // The core does not run during a repair. The only write is the repair's own compaction
            // of the log up to a snapshot.
            (Phase::Repairing(repair), Input::Persisted { .. }) => repair.compacted(&mut cx.local),
            (Phase::Repairing(repair), Input::WriteFailed { cause, reason, .. }) => {
                repair.compaction_failed(cause.is_recoverable(), reason, &mut cx.local)?;
            }
            (Phase::Repairing(repair), Input::Mended { prev, result }) => {
                let next = repair.written(prev, result, &mut cx.local)?;
                self.continue_repair(next)?;
            }
            (Phase::Repairing(repair), Input::Reloaded { result }) => {
                let next = repair.reloaded(result?, &mut cx.local);
                self.continue_repair(next)?;
            }
            // The store has recorded why the node exits.
            (Phase::Exiting(..), Input::Identified { result }) => self.exit_recorded(result)?,
            // This write began before the exit. Only the accounting is left to do.
            (Phase::Exiting(..), Input::Persisted { .. }) => cx.log.write_done(&mut cx.local),
            // The job was started in an earlier phase, and its result is no longer needed.
            _ => {}
        }
        Ok(())
    }

    /// Handles every timer that is due.
    fn tick(&mut self) -> Result<(), ReplicaError> {
        let now = self.cx.local.now;
        while let Some(token) = self.cx.requests.take_expired(now) {
            self.expire(token);
        }
        self.cx.peers.tick(self.phase.view(), &mut self.cx.local);
        if self.cx.peers.next_hello_at() <= now {
            // A diverged node has stayed up for one hello interval, so that its peers got its
            // digest.
            self.stop_if_diverged()?;
            self.hello_interval();
        }
        self.request_repair();
        self.snapshots.tick(self.phase.member(), &mut self.cx);
        if let Some(member) = self.phase.member() {
            self.retention.tick(member, &mut self.cx);
            member.checkpoint_if_idle(&mut self.cx.local);
            member.check_stall(&mut self.cx);
        }
        if self.cx.requests.is_retry_due(now) {
            self.route_deferred();
        }
        // Other timers can fire during sleep, but must cause no heartbeat or election.
        if !self.is_asleep() && self.raft().and_then(Raft::deadline).is_some_and(|at| at <= now) {
            self.phase.step_core(now, core::Input::Timeout);
        }
        self.check_replication();
        self.seek_successor();
        Ok(())
    }
}
