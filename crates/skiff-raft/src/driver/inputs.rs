//! Passes the mailbox's messages and requests to the replica.

use std::{mem, time::Duration};

use skiff_replica::{
    Input, LinkId, LocalCommand, LocalRequest, Notice, Token,
    transport::{Envelope, Signal},
};

use super::{
    Driver,
    callers::Caller,
    feed_copy,
    mailbox::{Command, Message, Receiver, Request},
};
use crate::clock::nanos;

impl Driver {
    /// Handles the inputs that have not woken the driver, each at the time of its arrival. A write
    /// would otherwise seem to have lasted until this wake-up.
    pub(super) fn handle_unawaited(&mut self, inbox: &mut Receiver) {
        while let Some((arrived_at, count)) = inbox.first_unawaited() {
            self.now = self.now.max(arrived_at);
            for _ in 0..count {
                let Some(message) = inbox.next_message() else { break };
                self.handle(message);
            }
        }
    }

    /// Handles up to `limit` messages, and then about as many requests.
    ///
    /// Messages come first, so that a backlog of commands delays no heartbeat. The replica also
    /// needs a waiting `Input::Applied` before any later request.
    pub(super) fn handle_batch(&mut self, inbox: &mut Receiver, limit: usize) {
        for _ in 0..limit {
            let Some(message) = inbox.next_message() else { break };
            self.handle(message);
        }
        if inbox.requests() > 0 {
            self.last_batch = inbox.requests();
        }
        let mut served = 0;
        while served < limit
            && let Some(request) = inbox.next_request()
        {
            served += if let Request::Commands(count) = request { count } else { 1 };
            self.serve(request, inbox);
        }
    }

    /// Passes a message to the replica, or to the component that it concerns.
    pub(super) fn handle(&mut self, message: Message) {
        match message {
            Message::Input(Input::Signal { link, signal: Signal::Received(envelope) }) => {
                self.receive(link, envelope);
            }
            Message::Unawaited(_, input) => self.handle(Message::Input(input)),
            Message::FromClient(message) => self.receive(message.link, message.envelope),
            Message::Screened(request, answer) => {
                self.network.answer(request.link, answer, self.now, &self.replica);
            }
            Message::ClientTooFast(link) => self.network.cut_off(link, &self.replica),
            // A stopped replica would ignore the failure of the disk job that is still running.
            Message::Input(stop @ (Input::Stop | Input::Leave)) if self.storage.is_busy() => {
                self.storage.stop_retrying();
                self.deferred_stops.push(stop);
            }
            Message::Input(input) => self.step(input),
            Message::Notice(Notice::Available(is_available)) => {
                self.leader_tasks.set_available(is_available, &mut self.replica, self.now);
            }
            Message::Notice(notice) => self.notify(notice),
            Message::ServeLeaderCalls(sender) => self.leader_calls = Some(sender),
            Message::CheckSpace => self.storage.check_space(self.now),
            // The sender waits for this drop, which shows that its earlier messages are handled.
            Message::Barrier(reply) => drop(reply),
            Message::Conditions(source, conditions) => {
                self.telemetry.report(source, conditions);
                self.publish_status();
            }
            Message::RunByServer => {
                self.is_server = true;
                self.publish_status();
            }
            Message::Accepted(connection) => self.network.accept(connection),
        }
    }

    /// Passes a notice from another task to the replica.
    fn notify(&mut self, notice: Notice) {
        if let Notice::DiskHung(is_hung) = notice {
            self.storage.set_disk_hung(is_hung);
            // This makes up for the checks that were skipped, also in a sleeping group.
            self.storage.check_space(self.now);
        }
        // These notices change a condition, but cause no event that would publish it.
        let changes_status = matches!(notice, Notice::DiskHung(_) | Notice::DataFault(_));
        self.replica.notify(self.now, notice);
        if changes_status {
            self.publish_status();
        }
    }

    /// Passes an envelope to the replica, unless the network queues or rejects it.
    fn receive(&mut self, link: LinkId, envelope: Envelope) {
        if let Some(input) = self.network.receive(link, envelope, self.now, &self.replica) {
            self.replica.step(self.now, input);
        }
    }

    /// Submits commands as one run. Dropping a caller cancels its command while that is possible.
    /// The receiver of an ordered command is detached, so it never cancels.
    #[inline(never)]
    fn submit_run(&mut self, commands: impl Iterator<Item = Command>) {
        let mut run = mem::take(&mut self.run);
        // Tokens are consecutive, so the first one identifies those of the whole run.
        let first = self.callers.next_token();
        for Command { bytes, mode, timeout, reply } in commands {
            if !reply.is_cancelled() {
                self.callers.insert(Caller::Command(reply));
                run.push(LocalCommand::new(bytes, mode, self.now.after(timeout)));
            }
        }
        // Commands that were appended together cannot be cancelled, so their callers need no watch.
        // Any others may have to wait, for example for a leader.
        if !self.advance(|replica, now| replica.request_run(now, first, &mut run)) {
            (first.0..self.callers.next_token().0).for_each(|token| self.watch(Token(token)));
        }
        self.run = run;
    }

    /// Starts one request of the application. A feed's reads bypass the replica, and their
    /// background jobs reply to the feed directly.
    fn serve(&mut self, request: Request, inbox: &mut Receiver) {
        match request {
            Request::Commands(count) => self.submit_run(inbox.commands(count)),
            Request::Session { ask, timeout, reply } => {
                self.request(Caller::Session(reply), LocalRequest::Session(ask), timeout);
            }
            Request::Hold { change, timeout, reply } => {
                self.request(Caller::Session(reply), LocalRequest::Hold(change), timeout);
            }
            Request::Read { consistency, timeout, reply } => {
                self.request(Caller::Read(reply), LocalRequest::Read(consistency), timeout);
            }
            Request::Admin { request, timeout, reply } => {
                self.request(Caller::Admin(reply), *request, timeout);
            }
            Request::Entries { from, to, reply } => self.storage.read_entries(from, to, reply),
            Request::History { index, reply } => {
                let log = self.machine.applied_log();
                let store = self.storage.feed();
                self.storage.workers().spawn_blocking(move || {
                    let _gone = reply.send(log.history.read(&*store, index));
                });
            }
            Request::FeedCopy { index, reply } => {
                let store = self.storage.feed().copies();
                let instance = self.replica.identity().instance.unwrap_or_default();
                self.storage.workers().spawn_blocking(move || {
                    let _gone = reply.send(feed_copy::find(store, instance, index));
                });
            }
            Request::Status(reply) => {
                // A sleeping replica takes no steps, so its clock is out of date. This updates it.
                if self.replica.is_asleep() {
                    self.step(Input::Timeout);
                }
                self.publish(true);
                let _gone = reply.send(self.telemetry.status());
            }
            Request::Input(input) => self.handle(Message::Input(*input)),
        }
    }

    /// Submits a local request. Dropping the caller cancels it while that is still possible.
    fn request(&mut self, caller: Caller, request: LocalRequest, timeout: Duration) {
        if caller.is_gone() {
            return;
        }
        let token = self.callers.insert(caller);
        let deadline = self.now.after(nanos(timeout));
        self.advance(|replica, now| replica.request(now, token, request, deadline));
        self.watch(token);
    }

    /// Has a request cancelled when its caller goes away, unless it is already too late for that.
    fn watch(&self, token: Token) {
        if self.replica.can_cancel(token) {
            self.callers.watch(token, &self.mailbox);
        }
    }
}
