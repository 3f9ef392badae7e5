//! Turns the core's outputs and the queued work into jobs for the driver.
//!
//! The *core* implements Raft, and the *driver* performs the I/O that a *job* describes. A *token*
//! identifies a request, and its *stage* says what it waits for. The *log time* is the clock that
//! leaders record in entries. Members keep counting it between entries, so that a new leader can
//! continue from there.

use skiff_core::{self as core, Apply, Message, Output, Run, StateName, Write};
use skiff_transport::Body;

use super::Replica;
use crate::{
    apply::REFRESH,
    error::Leader,
    event::Event,
    job::Job,
    membership::{changes, removal},
    requests::Stage,
    view::View,
};

impl Replica {
    /// Returns the next job, or `None` if there is none until the next input.
    pub fn next_job(&mut self) -> Option<Job> {
        let mut run = Run::default();
        let mut job = self.next_shared_job(&mut run)?;
        if let Job::Write(Write { entries, .. }) | Job::Apply(Apply { entries, .. }) = &mut job {
            entries.extend_from_slice(&run);
        }
        Some(job)
    }

    /// Like [`next_job`](Self::next_job), but does not copy the entries of a [`Job::Write`] or a
    /// [`Job::Apply`] into it. They go into `entries`, which must be empty, for
    /// [`write_run`](skiff_storage::LogStore::write_run) or [`apply_run`](crate::Applier::apply_run).
    #[inline]
    pub fn next_shared_job(&mut self, entries: &mut Run) -> Option<Job> {
        // The queue is emptied before the core is polled again, so the jobs that one output causes
        // precede those of the next.
        loop {
            if let Some(job) = self.cx.local.pop() {
                return Some(job);
            }
            let Some(output) = self.phase.member()?.raft.poll_shared(entries) else {
                return self.retention.next_task().map(|task| Job::Feed(Box::new(task)));
            };
            if let Some(job) = self.core_output(output, entries) {
                return Some(job);
            }
        }
    }

    /// Handles an output of the core. A job that it returns precedes any that it queues.
    ///
    /// `entries` are those of a `Persist` or an `Apply`, which the core passes separately to avoid
    /// a copy.
    fn core_output(&mut self, output: Output, entries: &Run) -> Option<Job> {
        let member = self.phase.member()?;
        let cx = &mut self.cx;
        match output {
            Output::Persist(write) => {
                // A write may be padded to whole pages. The padding counts towards the next
                // snapshot, or small writes could fill the disk before one is due.
                let padding =
                    cx.log.write_started(&write, entries, member.raft.last(), cx.local.now);
                self.snapshots.count_padding(padding);
                // Retention keeps log for consumers of the change feed, within a bound on its size.
                // Each write adds to that size, and may take the kept log over the bound.
                self.retention.write_started(entries, member, cx);
                return Some(Job::Write(write));
            }
            Output::Load { load, from, to, bytes_max } => {
                // The result names only `load`, but repeated failures are tracked by index.
                cx.log.read_started(load, from);
                return Some(Job::Load { load, from, to, bytes_max });
            }
            Output::Apply(mut apply) => {
                // `commit` drops the tokens of callers that no longer wait. The other calls may
                // queue a digest (a hash of the state), a snapshot or a checkpoint. Those jobs
                // follow the `Apply`, so they see the state after exactly these entries.
                cx.requests.commit(&mut apply.tokens);
                member.submit(entries, cx);
                self.snapshots.entries_submitted(entries, member, cx);
                member.checkpoint_if_due(entries, &mut cx.local);
                return Some(Job::Apply(apply));
            }
            Output::Send { to, term, message } => {
                // Without a connection the message is dropped, which Raft tolerates. A new leader
                // has not seen that connection close, and would wait for the dropped entries.
                let Some(link) = cx.links().path(to) else {
                    if matches!(message, Message::Append(_)) {
                        member.raft.step(cx.local.now, skiff_core::Input::Unreachable { node: to });
                    }
                    return None;
                };
                // These messages can make the receiver the leader, and it needs the current log
                // time before it stamps its first entry. The clock is returned and the message
                // queued, so the clock is sent first.
                let may_elect =
                    matches!(message, Message::VoteReply { granted: true } | Message::TimeoutNow);
                // An empty Append that looks for lost entries would find a false gap if it overtook
                // them.
                let follows_entries = matches!(&message, Message::Append(append)
                    if append.entries.is_empty() && member.raft.is_loss_check(to, append.seq));
                let envelope = cx.local.envelope(to, Body::Raft { term, message });
                let job = Job::Send { link, envelope, follows_entries };
                if may_elect && let Some(clock) = member.share_time(link, cx) {
                    cx.local.push(job);
                    let envelope = cx.local.envelope(to, clock);
                    return Some(Job::Send { link, envelope, follows_entries: false });
                }
                return Some(job);
            }
            Output::RestoreSnapshot { position } => {
                return Some(self.snapshots.restore(position, member, &cx.local));
            }
            Output::SendSnapshot { to, position } => self.snapshots.send(to, position, member, cx),
            // `REFRESH` is the node's own periodic read. Its completion proves how recently the
            // state was current, which reads with bounded staleness and commands after a pause rely on.
            Output::ReadReady { token: REFRESH, .. } => {
                member.refresh_completed();
                if self.pause.is_recent() {
                    self.route_deferred();
                }
            }
            Output::Rejected { token: REFRESH, .. } => member.refresh_failed(),
            // Backups and membership checks also use reads, to learn that this node's state is
            // current. The stage tells which kind of request waits. There is none if the request
            // has expired or was cancelled.
            Output::ReadReady { token, index } => match *cx.requests.stage(token)? {
                // A snapshot that includes `index` has every write acknowledged before the backup.
                // `true` is `is_backup`: the caller will read the snapshot.
                Stage::BackupBarrier => {
                    self.snapshots.await_snapshot(token, index, true, member, cx)
                }
                // A peer was told that it is removed, but ignores that if its log ends before its
                // admission. The read shows that this node's membership is current, so it can now
                // send a notice that is definite.
                Stage::RemovalCheck(node) => removal::confirm(token, node, &member.raft, cx),
                // A removal has named no known member, and the membership might have been outdated.
                Stage::AbsenceCheck(ref change) => {
                    changes::absence_checked(token, change.clone(), &mut member.raft, cx)
                }
                _ => return cx.requests.read_ready(token, index),
            },
            Output::Done { token } => match cx.requests.stage(token) {
                Some(Stage::Confirming(call)) => {
                    let call = call.clone();
                    return self.call_confirmed(token, call);
                }
                // A membership change or a leadership transfer has succeeded.
                _ => changes::finished(token, &mut member.raft, cx),
            },
            Output::Rejected { token, reason } => self.rejected(token, reason),
            Output::Event(event) => {
                let event = self.core_event(event)?;
                self.cx.local.emit(event);
            }
            Output::Stop(fatal) => {
                let error = member.fatal_error(fatal, cx);
                self.stop(Err(error));
            }
        }
        None
    }

    /// Reacts to an event of the core, and returns the event to emit for it, if any.
    fn core_event(&mut self, event: core::Event) -> Option<Event> {
        let member = self.phase.member()?;
        let cx = &mut self.cx;
        // The target of a transfer may have left the membership, so its ID stands in for a name.
        let named = |view: View<'_>, id: core::NodeId| {
            view.contact(id)
                .unwrap_or_else(|| Leader { name: id.to_string(), address: String::new() })
        };
        Some(match event {
            core::Event::State(state @ StateName::Leader) => {
                // A leader has all committed entries, and must not replace its log with a snapshot.
                self.snapshots.receiver.abort("this node became the leader", &mut cx.local);
                // The call records the election in the clock, and sets the log time for this term.
                member.log_time(&cx.local);
                Event::State(state.into())
            }
            core::Event::State(state) => {
                // If the node was leading, its snapshot transfers to followers end, and the
                // requests to compare the members' states wait for the next leader or are refused.
                self.snapshots.stepped_down(member, cx);
                self.retry_comparisons();
                Event::State(state.into())
            }
            core::Event::Leader { leader, term } => {
                if let Some(leader) = leader {
                    self.timing.leader_known(leader, term, cx);
                }
                // The `REFRESH` read needs a leader, so it starts as soon as there is one.
                if cx.local.settings.tracks_staleness() {
                    member.refresh(cx.local.now);
                }
                // A node that was just elected may already have a reason to transfer leadership.
                self.seek_successor();
                // Requests that waited for a leader can be routed if one is known.
                self.route_deferred();
                self.known_leader.set(leader, term, self.phase.view())?
            }
            // A follower has lost entries that it acknowledged. It may have lost a vote too, so it
            // must learn that its data directory is stale.
            core::Event::Reverted { node, matched, last } => {
                if let Some(link) = cx.links().path(node) {
                    let reason = format!(
                        "it acknowledged entries up to index {matched}, but its log ends at \
                             index {last}"
                    );
                    self.report_stale(link, reason);
                }
                Event::Reverted { node, matched, last }
            }
            core::Event::Removed { .. } => {
                // The core runs on for at most one election timeout, so that the commands in flight
                // get their responses. `exit_recorded` emits `MemberLeft` once the store has
                // recorded the removal.
                self.removal = Some(cx.local.now.after(cx.local.timeouts.election));
                self.continue_removal();
                return None;
            }
            core::Event::WriteRefused { write } => {
                // The core retries the write, so only the first refusal in a row has an event.
                let event = cx.log.write_refused(write);
                // A sole voter that cannot write cannot be elected, so waiting would not help.
                self.refuse_deferred_commands();
                event?
            }
            core::Event::TransferStarted { to } => {
                Event::TransferStarted { to: named(self.phase.view(), to) }
            }
            core::Event::TransferDone { to } => {
                Event::TransferDone { to: named(self.phase.view(), to) }
            }
            // The commands that were deferred for the next leader must be routed again.
            core::Event::TransferAborted { to, why } => {
                self.route_deferred();
                Event::TransferAborted { to: named(self.phase.view(), to), why }
            }
            core::Event::ElectionTimeout => Event::ElectionTimeout,
            core::Event::NeedsSnapshot { node, next } => Event::NeedsSnapshot { node, next },
            core::Event::LogCompacted { base } => Event::LogCompacted { base },
            core::Event::SnapshotInstalled { position } => Event::SnapshotInstalled { position },
            core::Event::SlowDisk { write } => Event::SlowDisk { write },
            core::Event::LoadFailed { from } => Event::LoadFailed { from },
        })
    }
}
