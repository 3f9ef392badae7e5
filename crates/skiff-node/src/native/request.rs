//! Runs the requests of JavaScript on a started node.

use std::{future::poll_fn, path::PathBuf, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use serde::Deserialize;
use skiff::{Cursor, Node, Term};
use tokio::sync::mpsc;

use super::{
    handles::{Handles, Open, Step},
    link::Link,
    machine::{Json, Machine},
    profile::Profile,
    refusal::Refusal,
    span,
    values::{self, Position, ReadConsistency, done, settle, to_json},
    watchdog::Watchdog,
};

#[derive(Debug)]
pub(crate) enum Request {
    Join(String),
    Command(Json, Duration),
    CommandOnce { command: Json, key: Option<String>, timeout: Duration },
    Call(Box<Call>),
    Stop,
}

/// A request that JavaScript sends as JSON. Durations are in milliseconds.
#[derive(Debug, Deserialize)]
#[serde(tag = "do", rename_all = "camelCase")]
pub(crate) enum Call {
    Read { consistency: ReadConsistency, timeout: f64 },
    Replayed,
    Readiness { timeout: f64 },
    Status,
    Outcome { position: Position },
    Compare,
    Snapshot,
    Backup { file: PathBuf },
    Transfer { to: Option<String> },
    AddLearner { address: String },
    AddVoter { address: String },
    Promote { name: String },
    Demote { name: String },
    Remove { name: String },
    Replace { name: String, address: String },
    Leave,
    SetPriority { priority: u32 },
    SetLastResort { value: bool },
    SetAvailable { value: bool },
    SetTaskStuck { value: bool },
    RunsEnded { ticket: u64 },
    Resign { term: u64 },
    HoldFeed { name: String, cursor: Cursor },
    ReleaseFeed { name: String },
    FeedHolds,
    Open { handle: u64, what: Open },
    Step { handle: u64, step: Step },
    Close { handle: u64 },
}

/// A request that JavaScript has submitted.
#[derive(Debug)]
pub(crate) struct Submitted {
    /// The token of the reply, if JavaScript waits for one.
    pub(crate) token: Option<u32>,
    /// What the node is to do.
    pub(crate) request: Request,
}

/// Batches of requests, in the order of their submission.
pub(crate) type Requests = mpsc::UnboundedReceiver<Vec<Submitted>>;

/// Starts requests in order, so that commands enter the log in the order of their submission.
pub(crate) async fn serve<P: Profile>(
    node: Node<Machine<P>>,
    link: Arc<Link>,
    first: Vec<Submitted>,
    mut requests: Requests,
) {
    let mut handles = Handles::default();
    let mut watchdog = Watchdog::new(node.clone());
    let mut batch = first.into_iter();
    loop {
        let Some(Submitted { token, request }) = batch.next() else {
            let next = tokio::select! {
                biased;
                next = requests.recv() => next,
                () = watchdog.probe(&link) => continue,
            };
            let Some(next) = next else { return };
            batch = next.into_iter();
            continue;
        };
        // A long batch must not delay the heartbeats, which share this thread.
        tokio::task::coop::consume_budget().await;
        let node = node.clone();
        let link = Arc::clone(&link);
        let request = match (token, request) {
            (Some(token), Request::Call(call)) => match *call {
                Call::Open { handle, what } => {
                    handles.open(handle, what, node, link, token);
                    continue;
                }
                Call::Step { handle, step } => {
                    handles.step(handle, step, &link, token);
                    continue;
                }
                Call::Close { handle } => {
                    handles.close(handle);
                    settle(&link, token, Ok(Bytes::new()));
                    continue;
                }
                Call::SetAvailable { value } => {
                    watchdog.set_available(value);
                    settle(&link, token, Ok(Bytes::new()));
                    continue;
                }
                Call::SetTaskStuck { value } => {
                    watchdog.set_task_stuck(value);
                    settle(&link, token, Ok(Bytes::new()));
                    continue;
                }
                Call::RunsEnded { ticket } => {
                    handles.runs_ended(ticket);
                    settle(&link, token, Ok(Bytes::new()));
                    continue;
                }
                _ => Request::Call(call),
            },
            // JavaScript has already waited for its runs, or has ended. It returns no more tickets.
            (_, Request::Stop) => {
                handles.runs_ended(u64::MAX);
                Request::Stop
            }
            (_, request) => request,
        };
        let mut running = Box::pin(async move {
            let result = execute(&node, request).await;
            if let Some(token) = token {
                settle(&link, token, result);
            }
        });
        if poll_fn(|context| Poll::Ready(running.as_mut().poll(context))).await.is_pending() {
            tokio::spawn(running);
        }
    }
}

/// Returns the result as JSON, or no bytes for `undefined`.
async fn execute<P: Profile>(node: &Node<Machine<P>>, request: Request) -> Result<Bytes, Refusal> {
    match request {
        Request::Command(command, timeout) => {
            return Ok(node.command_within(command, timeout).await?.0);
        }
        // Boxed to keep the future of every command small.
        Request::CommandOnce { command, key, timeout } => {
            let key = key.as_ref().map(String::as_bytes);
            return Ok(Box::pin(node.command_once_within(command, key, timeout)).await?.0);
        }
        Request::Call(call) => return Box::pin(execute_call(node, *call)).await,
        Request::Join(peer) => node.join(peer),
        // A failure is reported when the node ends.
        Request::Stop => drop(node.stop().await),
    }
    Ok(Bytes::new())
}

async fn execute_call<P: Profile>(node: &Node<Machine<P>>, call: Call) -> Result<Bytes, Refusal> {
    match call {
        Call::Read { consistency, timeout } => {
            let applied = node.read_within(consistency.into(), span(timeout), |_| node.applied());
            Ok(to_json(&applied.await?.0))
        }
        Call::Replayed => done(node.replayed().await),
        Call::Readiness { timeout } => match node.readiness(span(timeout)).await {
            Ok(conditions) => Ok(to_json(&conditions)),
            Err(error) => Err(Refusal::new(&error, "EUNREADY", None)),
        },
        Call::Status => Ok(to_json(&node.status().await)),
        Call::Outcome { position } => {
            Ok(to_json(&node.outcome(position.try_into()?).await?.as_str()))
        }
        Call::Compare => Ok(to_json(&node.compare().await?)),
        Call::Snapshot => Ok(values::snapshot(node.snapshot().await?)),
        Call::Backup { file } => Ok(values::backup(&node.backup(&file).await?)),
        Call::Transfer { to } => done(node.transfer_leadership(to.as_deref()).await),
        Call::AddLearner { address } => done(node.add_learner(address).await),
        Call::AddVoter { address } => done(node.add_voter(address).await),
        Call::Promote { name } => done(node.promote(name).await),
        Call::Demote { name } => done(node.demote(name).await),
        Call::Remove { name } => done(node.remove(name).await),
        Call::Replace { name, address } => done(node.replace(name, address).await),
        Call::Leave => done(node.leave().await),
        Call::SetPriority { priority } => {
            node.set_priority(priority);
            Ok(Bytes::new())
        }
        Call::SetLastResort { value } => {
            node.set_last_resort(value);
            Ok(Bytes::new())
        }
        Call::Resign { term } => {
            node.resign(Term(term)).await;
            Ok(Bytes::new())
        }
        Call::HoldFeed { name, cursor } => done(node.hold_feed(&name, cursor).await),
        Call::ReleaseFeed { name } => done(node.release_feed(&name).await),
        Call::FeedHolds => Ok(to_json(&node.feed_holds().await?)),
        // `serve` has handled these.
        Call::SetAvailable { .. }
        | Call::SetTaskStuck { .. }
        | Call::RunsEnded { .. }
        | Call::Open { .. }
        | Call::Step { .. }
        | Call::Close { .. } => Ok(Bytes::new()),
    }
}
