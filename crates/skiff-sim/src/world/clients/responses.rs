//! Routes each reply of a node to the client that awaits it.

use bytes::Bytes;
use skiff_replica::{CommandError, Consistency, Index, Outcome, Refused, Token};

use super::{
    Clients,
    attempts::{Attempt, Purpose, WorkloadCall},
    backup, changes,
    commands::Commands,
    history::Effect,
    reads,
};
use crate::{
    plan::{MS, Request},
    world::{
        cluster::Cluster,
        context::{Context, Reply, Response, Step},
        driver::Callers,
        queue::{ClientEvent, PlannedTry},
    },
};

/// Retry limit for a request that was rejected without effect.
const RETRIES_MAX: u32 = 3;

impl Callers for Clients {
    fn receive(&mut self, cluster: &mut Cluster<'_>, node: usize, reply: Reply) -> Step {
        let attempts = &self.attempts;
        let (token, index, response) = match reply {
            Reply::Response(token, response) => (token, None, response),
            Reply::Applied(token, index, mut response) => {
                // A request that was rejected in the meantime is no longer waiting.
                let waiting = attempts.find(node, token).filter(|it| attempts.is_waiting(*it));
                let Some(number) = waiting else { return Ok(()) };
                // An indexed command that completes locally gets the form of a forwarded one.
                if let Purpose::Workload(sent) = &self.attempt(number).purpose
                    && sent.call.request == Request::IndexedCommand
                {
                    response = response.map(|it| [&index.0.to_le_bytes(), &it[..]].concat().into());
                }
                (token, Some(index), response)
            }
            Reply::ReadReady(token, index) => {
                let Some(number) = attempts.find(node, token) else { return Ok(()) };
                let value = reads::serve(cluster, &attempts.all()[number], index)?;
                (token, cluster.nodes[node].applied(), Ok(value))
            }
            Reply::Exited => {
                self.process_ended(&mut cluster.cx, node);
                return Ok(());
            }
        };
        self.route(cluster, node, token, index, response)
    }
}

impl Clients {
    /// Checks a response according to the purpose of its attempt, and passes it to its client.
    /// `index` is where the request took effect, if the local state machine responded.
    fn route(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        token: Token,
        index: Option<Index>,
        response: Response,
    ) -> Step {
        let number = self.attempts.find(node, token);
        cluster.cx.hash.number(number.map_or(u64::MAX, |number| number as u64));
        cluster.cx.trace(node, || format!("responds to {token}: {response:?}"));
        // Only membership changes have a token without an attempt.
        let Some(number) = number else {
            return self.changes.responded(cluster, node, token, response.is_ok());
        };
        if !self.attempts.respond(cluster, number, &response)? {
            return Ok(());
        }
        let attempt = &self.attempt(number).clone();
        if let Some((Consistency::Lease, _)) = attempt.read {
            reads::check_lease_read(cluster, node, &response)?;
        }
        let cx = &mut cluster.cx;
        match (&attempt.purpose, response) {
            (Purpose::Workload(sent), Ok(mut value)) => {
                if attempt.read.is_none() {
                    value = self.commands[node].succeeded(cluster, attempt, sent, index, value)?;
                }
                self.record(&cluster.cx, attempt, index, Some(value));
                self.presumed_leader = node;
                Ok(())
            }
            (Purpose::Workload(sent), Err(refused)) => self.refused(cx, attempt, sent, refused),
            // Closing a session returns an empty response.
            (Purpose::Session(sent), Ok(it)) if sent.command.is_none() && it.is_empty() => Ok(()),
            (&Purpose::Session(sent), Ok(value)) => {
                self.presumed_leader = node;
                self.sessions[sent.client].succeeded(cx, sent, value)
            }
            (&Purpose::Session(sent), Err(refused)) => {
                self.redirect(node, Some(&refused.clone().into()));
                let session = &mut self.sessions[sent.client];
                session.refused(cx, &self.attempts, &mut self.history, sent, refused)
            }
            (&Purpose::Transfer { to, term }, it) => {
                changes::check_transfer(cx, node, to, term, it)
            }
            (&Purpose::CommitStatus(id), it) => self.in_doubt.responded(cluster, node, id, it),
            (&Purpose::Snapshot { floor }, it) => backup::check_snapshot(cluster, node, floor, it),
            (&Purpose::Backup(id), it) => self.backups[id].responded(cluster, it),
            (Purpose::Other, _) => Ok(()),
        }
    }

    /// Handles a failed command or read of the workload. It is retried only if it certainly had no
    /// effect, because a command without a session could otherwise be executed twice.
    fn refused(
        &mut self,
        cx: &mut Context<'_>,
        attempt: &Attempt,
        sent: &WorkloadCall,
        refused: Refused,
    ) -> Step {
        cx.reached.busy += u64::from(matches!(refused, Refused::Busy { .. }));
        cx.reached.no_room += u64::from(matches!(refused, Refused::Full { .. }));
        let error = CommandError::from(refused);
        let is_command = attempt.read.is_none();
        if error.outcome() != Outcome::NotApplied {
            cx.reached.unknown += 1;
            if error.outcome() == Outcome::AppliedResponseLost {
                cx.checkers
                    .strict("answers", cx.checkers.responses.response_lost(&sent.command))?;
            }
            if let Some(position) = error.position().filter(|_| is_command) {
                self.in_doubt.add(cx, position, sent.command.clone());
            }
            self.record(cx, attempt, None, None);
            return Ok(());
        }
        cx.reached.refused += 1;
        if is_command {
            let verdict = cx.checkers.responses.refused(&sent.command);
            cx.checkers.strict("answers", verdict)?;
        }
        self.redirect(attempt.node, Some(&error));
        if let Some(PlannedTry { number, tries: tries @ ..RETRIES_MAX }) = sent.retry {
            let delay = cx.random.client.u64(0..50 * MS);
            cx.queue.after(delay, 0, ClientEvent::Retry(PlannedTry { number, tries: tries + 1 }));
        }
        Ok(())
    }

    /// Abandons the pending attempts of a process. Their commands may still be committed.
    fn process_ended(&mut self, cx: &mut Context<'_>, node: usize) {
        self.commands[node] = Commands::default();
        self.changes.process_ended(node);
        for number in self.attempts.process_ended(node) {
            let attempt = self.attempt(number).clone();
            match attempt.purpose {
                Purpose::Session(sent) => self.sessions[sent.client].lost(sent),
                Purpose::Backup(number) => self.backups[number].retry(cx),
                Purpose::Workload(_) if attempt.read.is_none() => cx.reached.unknown += 1,
                _ => {}
            }
            self.record(cx, &attempt, None, None);
        }
    }

    /// Adds a command of the workload, or a successful linearizable read, to the history.
    pub(super) fn record(
        &mut self,
        cx: &Context<'_>,
        attempt: &Attempt,
        index: Option<Index>,
        response: Option<Bytes>,
    ) {
        use Consistency::{Lease, Linearizable};
        let Purpose::Workload(sent) = &attempt.purpose else { return };
        let effect = match attempt.read {
            None => Effect::Command(sent.command.clone()),
            Some((Linearizable | Lease, _)) if response.is_some() => Effect::Read(index),
            // A failed read has no effect, and a weaker read need not be linearizable.
            Some(_) => return,
        };
        self.history.record(sent.call.seed, attempt.invoked, cx.now(), effect, response);
    }
}
