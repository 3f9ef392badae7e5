//! Applies a batch, answers its callers, and tells the driver what the batch has changed.
//!
//! This runs on the state machine's task. The *driver* is the task that owns the *replica*, the
//! node's protocol logic. The replica knows each request by a *token*. A local caller gets its
//! response straight from this task. The response to a remote request is encoded, and returns
//! through the driver. A *session entry* belongs to a client's session, which lets it retry a
//! command without executing it twice.
//!
//! Besides the applied index, a batch can change:
//!
//! - The *history* of the *feed*, the stream of applied commands that a consumer can follow. It
//!   records which entries executed no command, and the *items* that commands emitted for the feed.
//! - The *feed holds*, which keep the log from being compacted before a consumer has read it.
//! - The *timer*: a command that the state machine wants the leader to append at a given time.

use std::{
    mem,
    sync::{Arc, PoisonError, atomic::Ordering},
    time::Instant,
};

use skiff_replica::{
    ApplyError, Emitted, Environment, Event, FeedHold, Index, Input, MachineErrorKind, Notice,
    Outcome, RESTART_REJECTIONS, Refused, SessionEntry, Sessions, core::Payload, is_remote,
};

use super::MachineTask;
use crate::{
    driver::{
        callers::{BatchWaiters, Caller, take_waiters},
        machine::erased::{Applied, Committed, Machine, Waiting},
        mailbox::{Message, Timer},
    },
    telemetry::Since,
};

/// Emitted items are reported in steps of this size, so that they rarely wake the driver.
const EMITTED_REPORT_BYTES: u64 = 256 << 10;

impl MachineTask {
    /// Applies a batch of committed entries, reports the result, and answers the batch's requests.
    ///
    /// `callers` has the reply channels of the local requests. A batch succeeds or fails as a
    /// whole: a failed one yields no response, not even for the entries before the failure. All its
    /// local callers get an unknown outcome, because their entries are committed and other nodes
    /// may apply them. The replica is then told to stop the node, and refuses the remote requests
    /// as it stops.
    ///
    /// Returns the rest of a slow batch that has ended early. That rest counts as the next batch.
    ///
    /// `self.results` and `self.wakeups` only collect. The task's loop flushes them after this job.
    pub(super) async fn apply(
        &mut self,
        apply: Committed,
        callers: Option<&BatchWaiters>,
    ) -> Option<Committed> {
        let mut machine = Arc::clone(&self.machine).write_owned().await;
        let began = Instant::now();
        // A batch with a slow command is offloaded, so that it does not block a thread that the
        // driver may share. It takes the lock to a blocking thread, and returns it with the result.
        // On either path, `interrupt` lets the state machine notice that the node is stopping.
        let (applied, machine, mut apply) = if self.offloads(&apply) {
            let interrupt = self.interrupt.clone();
            let work = move || (interrupt.during(|| machine.apply(&apply, began)), machine, apply);
            match tokio::task::spawn_blocking(work).await {
                Ok(done) => done,
                Err(error) if error.is_panic() => std::panic::resume_unwind(error.into_panic()),
                // The runtime is shutting down and did not apply the batch, so no other may follow.
                // The callers stay in the list that the driver shares, and the driver refuses or
                // drops them as it ends.
                Err(_) => {
                    self.is_abandoned.store(true, Ordering::Relaxed);
                    return None;
                }
            }
        } else {
            (self.interrupt.during(|| machine.apply(&apply, began)), machine, apply)
        };
        // `responses` are those to plain commands, and `None` if no request awaits one. `answers`
        // are the results of session entries.
        let Applied { result, mut responses, answers } = applied;
        let result = result.map_err(|error| self.blame_timer(error, &apply));
        let rest = result.as_ref().ok().and_then(|last| apply.split_off(*last));
        self.measure(machine.sessions());
        let mut is_save_due = false;
        // Record the progress under the write lock, so that a reader sees the index, and the
        // position in the feed, of exactly the state that it reads. After a failure, no entry of
        // the batch counts as applied. The usage is the size that counts towards the node's quota.
        if result.is_ok() {
            self.applied.record_usage(machine.quota_usage());
            self.applied.record_index(machine.applied());
            self.applied.record_secret(machine.sessions());
            is_save_due = self.applied.history.record_batch(
                &apply.entries,
                machine.unexecuted(),
                machine.emitted(),
            );
            self.report_emitted(machine.emitted());
            self.report_results(&*machine);
            self.report_login(&*machine);
        }
        // Holds and timer are reported after a failure too. A failed state machine has no timer, so
        // that withdraws the old one. The holds no longer matter, because the node stops.
        self.report_holds(machine.sessions().feed_holds());
        let timer = self.timer_of(&*machine);
        drop(machine);
        self.report_timer(timer);
        self.latency.record(Since(began));
        // Report the applied index before any response is sent, so that a caller who then asks for
        // the node's status finds its command applied.
        if let Ok(index) = result {
            self.emit_applied(&apply);
            self.mailbox.applied(index);
            // This wakes the reads and the feeds that wait for an index.
            self.applied.notify();
        }
        // The driver shares this list, and removes a caller that times out. Taking the list only
        // now keeps those timeouts working while a slow batch is applied.
        let callers = match callers {
            Some(all) if rest.is_some() => take_waiters(all, &apply.tokens),
            Some(all) => mem::take(&mut *all.lock().unwrap_or_else(PoisonError::into_inner)),
            None => Vec::new(),
        };
        // This metric counts the local requests that get a response.
        self.done.increment(if result.is_ok() { callers.len() as u64 } else { 0 });
        let mut waiting = Waiting { tokens: &apply.tokens, callers: callers.into_iter() };
        // An answer without a token belongs to a session entry that no request on this node awaits.
        let mut answers = answers.into_iter().filter(|one| one.token.is_some()).peekable();
        // The tokens, the responses, the answers and the callers are all in log order, so one pass
        // matches them. Each of the last three lists advances only if its next item has the current
        // token. A caller that has timed out is thus simply missing, and its result is dropped. A
        // token has no result if the batch failed, or if the state already included its entry.
        //
        // `send_local` serves the common case in bulk, and consumes those tokens. It stops at a
        // remote request, whose response `encode_next` takes, or at a session entry.
        loop {
            if let Some(responses) = &mut responses {
                responses.send_local(&mut waiting, &mut self.wakeups);
            }
            let Some(&(_, token)) = waiting.tokens.split_off_first() else { break };
            if let Some(result) = responses.as_mut().and_then(|all| all.encode_next(token)) {
                self.respond(token, result).await;
            } else if let Some(answer) = answers.next_if(|one| one.token == Some(token)) {
                if is_remote(token) {
                    self.respond(token, answer.result).await;
                } else if let Some(Caller::Session(reply)) = waiting.take_caller(token) {
                    self.wakeups.push(reply.send(answer.result.map_err(Into::into)));
                }
            }
        }
        if let Err(failure) = result {
            for waiter in waiting.callers {
                let error = Refused::Stopped { outcome: Outcome::Unknown, position: None };
                self.wakeups.push(waiter.caller.refuse(error));
            }
            self.results.push(Message::Input(Input::MachineFailed(failure)));
        }
        // Saving waits for the disk, so it comes after the responses.
        if is_save_due {
            self.save_history().await;
        }
        rest
    }

    /// Whether a batch has a command that must be applied on a blocking thread.
    fn offloads(&self, apply: &Committed) -> bool {
        let Some(offload) = &self.hooks.offload else { return false };
        apply.entries.iter().any(|entry| match &entry.payload {
            Payload::Command(command) => offload(command),
            Payload::Session(bytes) => {
                SessionEntry::command_in(bytes).is_some_and(|it| offload(&it))
            }
            _ => false,
        })
    }

    /// The state machine's timer; none if the node's options have turned timers off.
    fn timer_of(&self, machine: &dyn Machine) -> Timer {
        if self.runs_timers { machine.timer() } else { Ok(None) }
    }

    /// Adds a remedy to the error if the failed entry is the timer's command. `self.timer` must
    /// still be the timer from before the batch. The usual remedy, a recovery that skips the entry,
    /// would not be enough: the timer would fire again.
    fn blame_timer(&self, mut error: ApplyError, apply: &Committed) -> ApplyError {
        if let Ok(Some((due, command))) = &self.timer
            && let Some(entry) = apply.entries.iter().find(|entry| entry.index == error.index)
            && *due <= entry.time
            && matches!(&entry.payload, Payload::Command(failed) if failed == command)
            && error.cause.kind != MachineErrorKind::Corruption
        {
            error.cause.reason.push_str(
                " (the entry came from the state machine's timer, which fires again after a skip \
                 unless the node is started with `Builder::timers(false)` or --no-timers)",
            );
        }
        error
    }

    /// Sends the timer to the driver if it has changed. It must arrive before the applied index, or
    /// the replica would act on that index with the old timer.
    fn report_timer(&mut self, timer: Timer) {
        if timer != self.timer {
            self.timer = timer.clone();
            self.mailbox.notify(Notice::Timer(timer));
        }
    }

    /// Reports the size of the emitted items. They take disk space until the state machine's next
    /// checkpoint (a sync of its own files) and the log's next compaction, so the replica counts
    /// them towards the thresholds of both.
    fn report_emitted(&mut self, emitted: &[(Index, Emitted)]) {
        let bytes: usize = emitted.iter().map(|(_, items)| items.0.len()).sum();
        self.unreported_items += bytes as u64;
        if let Some(&(index, _)) = emitted.last()
            && self.unreported_items >= EMITTED_REPORT_BYTES
        {
            let bytes = mem::take(&mut self.unreported_items);
            self.results.push(Message::Notice(Notice::Emitted { index, bytes }));
        }
    }

    /// Sends the feed holds to the driver if they have changed. They must arrive before the applied
    /// index, which may start a compaction.
    fn report_holds(&mut self, holds: &[FeedHold]) {
        if self.holds.as_deref() != Some(holds) {
            self.holds = Some(holds.to_vec());
            if !holds.is_empty() {
                // The hold's consumer may resume its feed on this node, which needs a saved
                // history.
                self.applied.history.require();
            }
            self.mailbox.notify(Notice::FeedHolds(holds.to_vec()));
        }
    }

    /// Sends the rejections and the latest migration to the driver if they have changed. They must
    /// arrive before the applied index, or the replica would take a rejected command for accepted.
    fn report_results(&mut self, machine: &dyn Machine) {
        if let Some(results) = machine.changed_results(&mut self.reported_results) {
            self.mailbox.notify_later(Notice::Results(Box::new(results)));
        }
    }

    /// Tells the driver if a login has become required, or no longer is. That must arrive before the
    /// applied index, which may end the replay.
    fn report_login(&mut self, machine: &dyn Machine) {
        let is_required = machine.requires_login();
        if mem::replace(&mut self.requires_login, is_required) != is_required {
            self.mailbox.notify(Notice::RequiresLogin(is_required));
        }
    }

    /// Publishes a state that was opened or restored. The state machine is locked for writing.
    pub(super) fn state_replaced(&mut self, machine: &dyn Machine) {
        self.applied.record_usage(machine.quota_usage());
        self.applied.record_index(machine.applied());
        self.applied.record_secret(machine.sessions());
        self.applied.history.record_state(machine.sessions_at());
        self.applied.notify();
        self.report_timer(self.timer_of(machine));
        // The same results may now belong to another index.
        self.reported_results = None;
        self.report_results(machine);
        self.report_login(machine);
        self.report_holds(machine.sessions().feed_holds());
    }

    #[expect(clippy::cast_precision_loss, reason = "metrics are floating point")]
    fn measure(&self, sessions: &Sessions) {
        let [count, bytes] = &self.sessions;
        count.set(sessions.len() as f64);
        bytes.set(sessions.bytes() as f64);
    }

    fn emit_applied(&self, apply: &Committed) {
        if !self.events.has_subscribers() {
            return;
        }
        let is_command = |payload: &Payload| match payload {
            Payload::Command(_) => true,
            // Two internal kinds of entry share this payload type.
            Payload::Session(bytes) => {
                Environment::decode(bytes).is_none() && bytes != RESTART_REJECTIONS
            }
            _ => false,
        };
        for entry in apply.entries.iter().filter(|entry| is_command(&entry.payload)) {
            self.events.send(Event::AppliedLog(entry.index));
        }
    }
}
