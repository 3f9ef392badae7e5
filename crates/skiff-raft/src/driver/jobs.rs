//! Hands each of the replica's jobs to a component.
//!
//! The *replica* is the node's logic without I/O. It queues a `Job` for each action, and gets
//! results back as `Input`s. The driver also
//! sends the heartbeats, so it waits for no job. It handles status requests, events and the stop
//! itself, and passes the other jobs to these:
//!
//! - `network` has the connections, called *links*.
//! - `storage` has the log and the snapshots. Its *disk lane* runs blocking jobs in order
//!   (`on_disk`).
//! - `machine` queues `Work` for the state machine's task, which runs it in order (`submit`). A
//!   snapshot, a checkpoint or a digest thus sees exactly the entries that were submitted before
//!   it.
//! - `callers` has the reply channels of local requests, each under a number, its *token*.
//!
//! The *feed* delivers the applied commands to consumers, and a *feed hold* keeps the log for one
//! of them. A *host* runs the nodes of many clusters, called *groups*, in one process.

use std::{mem, time::Duration};

use bytes::Bytes;
use skiff_replica::{
    Event, Input, Job, Outcome, Refused,
    core::Run,
    storage::{LogStore, Successor},
};

use super::{
    Driver,
    machine::{Committed, Query, Work},
};
use crate::{error::NodeError, telemetry::node_span};

impl Driver {
    /// Starts the replica's jobs until none is left, including those that immediate results cause.
    pub(super) fn run_jobs(&mut self) {
        // The entries of a write or an apply job arrive here, shared with the log and not copied.
        let mut entries = Run::default();
        loop {
            let job = self.replica.next_shared_job(&mut entries);
            // Handles read the leadership and the read lease without asking the driver, so publish
            // them before the job runs. For example, the lease must be withdrawn before the message
            // that ends it is sent.
            self.publisher.publish(&self.replica);
            if let Some(job) = job {
                self.run_job(job, &mut entries);
            } else if !self.update_leader_tasks() {
                break;
            }
        }
        // A host must know which part of its logs no snapshot can free.
        if let Some(share) = &mut self.share {
            share.set_held_bytes(self.replica.held_bytes());
        }
        // The periodic check of the files looks for this snapshot.
        self.storage.watch_snapshot(self.replica.raft().map(|raft| raft.snapshot()));
        let committed = self.replica.raft().map(|raft| raft.committed());
        self.telemetry.metrics().committed(committed.unwrap_or_default());
    }

    /// Hands one job to its component, without waiting for it. A result that is known at once goes
    /// straight to the replica, and any other arrives later as an input.
    ///
    /// `entries` has the entries of a `Job::Write` or a `Job::Apply`, and is left empty.
    #[inline]
    fn run_job(&mut self, job: Job, entries: &mut Run) {
        match job {
            Job::Connect { link, address } => {
                let failure = self.network.connect(link, &address);
                self.step_if(failure);
            }
            Job::Send { link, envelope, follows_entries: true } => {
                self.network.send_after_entries(link, envelope);
            }
            Job::Send { link, envelope, follows_entries: false } => {
                self.network.send(link, envelope, self.now, &self.replica)
            }
            Job::Close { link } => self.network.close(link),

            Job::Write(write) => {
                if let (Some(last), Some(raft)) = (entries.last(), self.replica.raft()) {
                    self.telemetry.metrics().sent(last.index, raft.is_leader());
                }
                let is_repair = self.replica.is_repairing();
                let result = self.storage.write(write, mem::take(entries), is_repair, self.now);
                self.step_if(result);
            }
            Job::SaveSnapshot { meta, content } => {
                let result = self.storage.save_snapshot(meta, content);
                self.step_if(result);
            }
            Job::Identify(identity) => {
                let result = self.storage.identify(identity);
                self.step_if(result);
            }
            // The node has lost data, and rejoins with a new node ID. The store *quarantines* its
            // files: it keeps their data, but no longer uses it. The state machine's files may be
            // among them, so the state machine is opened only afterwards, through `opener`.
            Job::BeginAnew(identity) => {
                let opener = self.machine.take_opener();
                self.on_disk(move |log| match log.begin_anew(&identity) {
                    // The task that opens the state machine sends `Input::BegunAnew`, with the
                    // store's warnings (`remarks`). That task is gone only if the node has ended.
                    Ok(recovered) => {
                        let _ended = opener?.send(recovered.remarks);
                        None
                    }
                    Err(error) => Some(Input::BegunAnew { result: Err(error.into()) }),
                });
            }
            // The next three jobs repair a corrupt log. They fill a gap with entries from a peer,
            // give the log a new last entry, and scan the repaired log.
            Job::Mend { prev, entries } => self.on_disk(move |log| {
                let result = log.mend(prev, &entries).map_err(Into::into);
                Some(Input::Mended { prev: Some(prev), result })
            }),
            Job::EndWith { entry } => self.on_disk(move |log| {
                Some(Input::Mended { prev: None, result: log.end_with(&entry).map_err(Into::into) })
            }),
            Job::Reload => {
                self.on_disk(|log| Some(Input::Reloaded { result: log.load().map_err(Into::into) }))
            }
            Job::Load { load, from, to, bytes_max } => {
                self.storage.load(load, from, to, bytes_max, node_span(&self.replica))
            }
            // The next three jobs handle the chunks of a snapshot that is received or sent.
            Job::KeepPiece(chunk) => self.storage.store_chunk(chunk),
            Job::ForgetPieces => self.storage.discard_chunks(),
            Job::ReadPiece { transfer, position, offset, bytes_max, is_stream } => {
                self.storage.read_chunk(transfer, position, offset, bytes_max, is_stream);
            }
            Job::Feed(task) => self.run_feed_task(*task),

            Job::Apply(apply) => {
                // The reply channels travel with the batch, so that the state machine's task can
                // answer the callers without a detour through the driver.
                let callers = self.callers.take_batch(&apply.tokens);
                self.machine.apply(
                    Committed { entries: mem::take(entries), tokens: apply.tokens },
                    callers,
                    self.now,
                );
            }
            // Serializes a new node's state, which may become the cluster's initial state. Here and
            // in snapshots, `log` serves to check the free disk space.
            Job::Capture => self.submit(Work::Capture { log: self.storage.reader() }),
            Job::Restore { content, mark } => self.submit(Work::Restore { content, mark }),
            Job::RestoreSnapshot { position, node } => {
                self.submit(Work::RestoreSnapshot { position, node });
            }
            // A durable state machine syncs its data, together with the log position in `mark`.
            // While the feed's history cannot be saved, its task may postpone that for a feed hold,
            // unless the replica honours none of the holds.
            Job::Checkpoint { mark } => {
                let ignores_holds = self.replica.ignores_feed_holds();
                let is_final = self.replica.is_stopped();
                self.submit(Work::Checkpoint { mark, is_final, ignores_holds });
            }
            // Hashes the state, so that the nodes can detect divergence.
            Job::Digest { index, is_requested } => {
                self.submit(Work::Digest { index, is_requested })
            }
            // The state is known to be wrong, so all further reads must fail.
            Job::CloseMachine { index, reason } => {
                self.machine.close_diverged(index, reason, self.now);
            }
            // A backup that cannot be stored is served straight from the state machine.
            Job::TakeSnapshot { meta, is_stream: true } => {
                let log = self.storage.reader();
                let streams = self.storage.streams().clone();
                self.submit(Work::StreamSnapshot { meta, log, streams });
            }
            Job::TakeSnapshot { meta, is_stream: false } => {
                let log = self.storage.reader();
                self.submit(Work::TakeSnapshot { meta, log });
            }
            Job::Query { token, query, until } => {
                // The state machine's task does not have the node's clock, so the deadline is
                // converted to the standard one.
                let until = std::time::Instant::now() + Duration::from_nanos(until.since(self.now));
                self.machine.query(Query { token, bytes: query, until }, self.now);
            }

            Job::LeaderCall { token, term, call } => self.serve_leader_call(token, term, call),
            Job::ReadReady { token, .. } => self.callers.allow_read(token),
            Job::Respond { token, response } => self.callers.respond(token, response),
            Job::Refuse { token, reason } => {
                if self.replica.is_replaying() && matches!(reason, Refused::Timeout { .. }) {
                    self.explain_timeout_during_replay();
                }
                // `refuse` returns the reason if `callers` does not have the token. The reply
                // channel may then have left with a batch that is still being applied.
                if let Some(reason) = self.callers.refuse(token, reason) {
                    self.machine.refuse(token, reason);
                }
            }

            // A remote client or another node asks for the status. `true` adds the costly fields
            // that concern the whole process.
            Job::Describe { token } => {
                let status = self.status(true);
                let result = serde_json::to_vec(&status).map(Bytes::from).map_err(|error| {
                    Refused::Undecodable { reason: error.to_string(), outcome: Outcome::NotApplied }
                });
                self.step(Input::Responded { token, result });
            }
            // A restore or a recovery has created a new *instance* of the cluster, which replaces
            // this node's. Record that on disk, or the node would serve again after a restart.
            Job::Event(event @ Event::Superseded { instance, .. }) => {
                self.on_disk(move |log| {
                    if let Err(error) = log.set_successor(Successor::new(instance)) {
                        let remedy = "do not restart it";
                        tracing::error!(%error, "cannot record the node's successor: {remedy}");
                    }
                    None
                });
                self.emit(event);
            }
            Job::Event(event) => self.emit(event),
            // The driver's loop finds `ended`, and shuts the components down.
            Job::Stop(result) => {
                if let Err(error) = &result {
                    self.emit(Event::Error(error.clone()));
                }
                self.ended = Some(result.map_err(NodeError::from));
            }
        }
    }

    fn submit(&self, work: Work) {
        self.machine.submit(work, self.now);
    }

    /// Runs a job on the disk lane. An in-memory store runs it at once.
    pub(super) fn on_disk(
        &mut self,
        job: impl FnOnce(&mut dyn LogStore) -> Option<Input> + Send + 'static,
    ) {
        let result = self.storage.run(job);
        self.step_if(result);
    }
}
