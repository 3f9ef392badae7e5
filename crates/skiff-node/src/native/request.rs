//! Runs the requests of JavaScript on a started node.

use std::{future::poll_fn, path::PathBuf, sync::Arc, task::Poll, time::Duration};

use bytes::Bytes;
use serde::Serialize;
use serde_json::json;
use skiff::{Consistency, Node};
use tokio::sync::mpsc;

use super::{
    job::{Job, Refusal},
    link::Link,
    machine::{Json, Machine, raw},
};

#[derive(Debug)]
pub(crate) enum Request {
    Join(String),
    Command(Json, Duration),
    Read,
    Status,
    Compare,
    Backup(PathBuf),
    Leave,
    Stop,
}

/// Each request comes with the token of its reply, if JavaScript waits for one.
pub(crate) type Requests = mpsc::UnboundedReceiver<(Option<u32>, Request)>;

/// Starts requests in order, so that commands enter the log in the order of their submission.
pub(crate) async fn serve<const V: u32>(
    node: Node<Machine<V>>,
    link: Arc<Link>,
    mut requests: Requests,
) {
    while let Some((token, request)) = requests.recv().await {
        let (node, link) = (node.clone(), Arc::clone(&link));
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
async fn execute<const V: u32>(
    node: &Node<Machine<V>>,
    request: Request,
) -> Result<Bytes, Refusal> {
    match request {
        Request::Command(command, timeout) => {
            return Ok(node.command_within(command, timeout).await?.0);
        }
        Request::Status => return Ok(to_json(&node.status().await)),
        Request::Compare => return Ok(to_json(&node.compare().await?)),
        Request::Backup(file) => {
            // Boxed to keep the future of every command small.
            let backup = Box::pin(node.backup(&file)).await;
            let backup = backup.map_err(|error| Refusal::new(&error, "EBACKUP", None))?;
            let (index, term) = (backup.index.0, backup.term.0);
            return Ok(to_json(&json!({ "index": index, "term": term, "size": backup.size })));
        }
        Request::Join(peer) => node.join(peer),
        Request::Read => node.read(Consistency::Linearizable, |_| ()).await?,
        Request::Leave => node.leave().await?,
        // A failure is reported when the node ends.
        Request::Stop => drop(node.stop().await),
    }
    Ok(Bytes::new())
}

pub(crate) fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("results are plain data").into()
}

pub(crate) fn settle(link: &Link, token: u32, result: Result<Bytes, Refusal>) {
    let (result, error) = match result {
        Ok(text) if text.is_empty() => (None, None),
        Ok(text) => (raw(&text).ok(), None),
        Err(error) => (None, Some(error)),
    };
    link.put(Job::Settle { token: token.into(), result, error });
}
