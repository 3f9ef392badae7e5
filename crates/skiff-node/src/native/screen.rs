//! Evaluates `options.requiredVersion` for the commands of clients, which may lack that function.
//!
//! The library hands each request of a client to the *screen*, before the replica sees it. The screen
//! asks JavaScript which version the command requires, and writes the answer into the command's
//! [header](super::versions). From there on, the command is checked as if its sender had declared
//! that version.
//!
//! An old member refuses a new command only if its own function says that it does not know the
//! command, and a program without versions has no function. So a client that sees members of
//! different versions first sends its command to the newest ones, as an *inquiry*. Their screens
//! answer with the version, and the client writes the header. An inquiry bypasses the state machine,
//! so a member answers it even while it replays a long log.
//!
//! For example, member `a` leads with version 0, and `b` has version 1. A client asks `b` about a
//! refund, learns that it requires version 1, and refuses to send it to `a`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use serde::Deserialize;
use serde_json::value::RawValue;
use skiff::{
    Leader,
    internal::{HeldRequest, Refused, SessionAsk},
    transport::Ask,
};
use tokio::{
    sync::mpsc,
    task::{JoinHandle, spawn_blocking},
    time::timeout,
};

use super::{
    NativeOptions,
    job::Job,
    link::Link,
    machine::{LOCK_PREFIX, PIECE_BYTES},
    span,
    versions::{Command, INQUIRY},
};

/// The answer of JavaScript for one command.
#[derive(Deserialize)]
#[serde(untagged)]
enum Verdict {
    Requires(u32),
    Refuses(String),
}

/// A held request with a command.
struct Candidate {
    request: HeldRequest,
    /// The command, with its header.
    command: Bytes,
}

/// Receives the requests on the transport's task, and queues those that need JavaScript.
pub(crate) struct Entrance {
    queue: mpsc::UnboundedSender<Candidate>,
    /// Whether `options.requiredVersion` is set.
    has_function: bool,
}

impl Entrance {
    pub(crate) fn receive(&self, mut request: HeldRequest) {
        let Some(command) = command_of(request.operation()) else { return request.admit() };
        let needs_function = self.has_function && !command.starts_with(LOCK_PREFIX);
        let candidate = Candidate { request, command };
        if needs_function {
            let _stopped = self.queue.send(candidate);
        } else {
            candidate.conclude(0);
        }
    }
}

pub(crate) struct Screen {
    link: Arc<Link>,
    candidates: mpsc::UnboundedReceiver<Candidate>,
    /// The longest that a client waits for the event loop. A blocked follower must not keep a client
    /// from the leader.
    timeout: Duration,
    /// The wait for a job whose candidates were refused, because it took too long.
    overdue: Option<JoinHandle<Option<Vec<Verdict>>>>,
}

impl Screen {
    /// Returns a screen, and its entrance unless the program has no use for one.
    pub(crate) fn new(options: &NativeOptions, link: &Arc<Link>) -> (Self, Option<Entrance>) {
        // The library bounds the memory of held requests.
        let (queue, candidates) = mpsc::unbounded_channel();
        let timeout = span(options.max_election_timeout);
        let screen = Self { link: Arc::clone(link), candidates, timeout, overdue: None };
        let has_function = options.has_required_version;
        // A member above version 0 gets inquiries, even if it has no function.
        let is_needed = has_function || options.version > 0;
        (screen, is_needed.then_some(Entrance { queue, has_function }))
    }

    /// Runs until the node has stopped. `other_leader` gives the leader, unless that is this node.
    pub(crate) async fn run(mut self, other_leader: impl Fn() -> Option<Leader>) {
        while let Some(first) = self.candidates.recv().await {
            let mut bytes = first.command.len();
            let mut batch = vec![first];
            while bytes < PIECE_BYTES
                && let Ok(next) = self.candidates.try_recv()
            {
                bytes += next.command.len();
                batch.push(next);
            }
            // A client tries the leader next, or else the other members and then this one again.
            for undecided in self.examine(batch).await {
                undecided.request.answer(Err(Refused::NotLeader { leader: other_leader() }));
            }
        }
    }

    /// Returns the candidates for which JavaScript has given no verdict.
    async fn examine(&mut self, batch: Vec<Candidate>) -> Vec<Candidate> {
        let mut candidates = Vec::new();
        let mut commands = Vec::new();
        for candidate in batch {
            let Ok(json) = Command::of(&candidate.command).parse() else {
                // The replica refuses such a command, with the reason.
                candidate.conclude(0);
                continue;
            };
            commands.push(json);
            candidates.push(candidate);
        }
        let Some(verdicts) = self.ask(commands).await else {
            // The requests that have arrived meanwhile would each wait for another timeout.
            while let Ok(next) = self.candidates.try_recv() {
                candidates.push(next);
            }
            return candidates;
        };
        for (candidate, verdict) in candidates.into_iter().zip(verdicts) {
            match verdict {
                Verdict::Requires(version) => candidate.conclude(version),
                Verdict::Refuses(reason) => {
                    candidate.request.answer(Err(Refused::UpgradeRequired { reason }));
                }
            }
        }
        Vec::new()
    }

    /// Returns `None` if JavaScript has not answered in time, or has stopped.
    async fn ask(&mut self, commands: Vec<Box<RawValue>>) -> Option<Vec<Verdict>> {
        // While the event loop is blocked, each retry of a client would otherwise queue another job.
        if let Some(overdue) = &mut self.overdue {
            let _discarded = timeout(self.timeout, overdue).await.ok()?;
            self.overdue = None;
        }
        let ticket = self.link.next_ticket();
        let answer = self.link.expect(Some(ticket));
        self.link.put(Job::Screen { commands, ticket });
        let mut waiting = spawn_blocking(|| serde_json::from_str(&answer.wait().ok()?).ok());
        let Ok(verdicts) = timeout(self.timeout, &mut waiting).await else {
            self.overdue = Some(waiting);
            return None;
        };
        verdicts.ok()?
    }
}

impl Candidate {
    /// Answers an inquiry, or admits a command with a header for at least this version.
    fn conclude(mut self, version: u32) {
        let Some(command) = command_mut(self.request.operation()) else {
            return self.request.answer(Ok(version.to_string().into()));
        };
        *command = Command::requiring(version, self.command);
        self.request.admit();
    }
}

/// The command that a request submits or inquires about.
fn command_of(operation: &mut Ask) -> Option<Bytes> {
    match operation {
        Ask::Query { query, .. } => {
            query.starts_with(INQUIRY).then(|| query.slice(INQUIRY.len()..))
        }
        operation => command_mut(operation).cloned(),
    }
}

/// The command that a request submits.
const fn command_mut(operation: &mut Ask) -> Option<&mut Bytes> {
    match operation {
        Ask::Command(command)
        | Ask::IndexedCommand(command)
        | Ask::Session(
            SessionAsk::Command { command, .. }
            | SessionAsk::Single { command, .. }
            | SessionAsk::Keyed { command, .. },
        ) => Some(command),
        _ => None,
    }
}
