//! Runs the library's relay, with JavaScript as its receiver.
//!
//! JavaScript always has either a request pending or a batch in progress. The relay answers the request
//! with a batch, and JavaScript's next request gives the result of that batch.

use std::sync::Arc;

use bytes::Bytes;
use skiff::Node;
use tokio::sync::Mutex;

use super::{
    handles::{Step, Steps},
    link::Link,
    machine::Machine,
    profile::{Item, Profile, Stored},
    values::{settle, to_json},
};

struct Receiver {
    steps: Steps,
    /// The token of the pending request; `None` while a batch is in progress.
    waiting: Option<u32>,
}

impl Receiver {
    /// Waits for the batch in progress, and returns its result. Cancel safe.
    async fn finish_batch(&mut self) -> Result<(), String> {
        // The handle is closed, which aborts this task.
        let Some(next) = self.steps.recv().await else { return std::future::pending().await };
        self.waiting = Some(next.token);
        match next.step {
            Step::Failed(message) => Err(message),
            _ => Ok(()),
        }
    }

    /// Takes the pending request. A run that lost its leadership may have left a batch in progress.
    async fn take_request(&mut self) -> u32 {
        loop {
            if let Some(token) = self.waiting.take() {
                return token;
            }
            let _of_an_ended_run = self.finish_batch().await;
        }
    }
}

pub(super) async fn relay<P: Profile>(
    node: Node<Machine<P>>,
    name: String,
    max_items: usize,
    link: Arc<Link>,
    token: u32,
    steps: Steps,
) {
    let receiver = &Mutex::new(Receiver { steps, waiting: Some(token) });
    let link = &link;
    let deliver = |batch: Vec<(String, Stored)>| async move {
        let batch: Vec<(String, Item)> =
            batch.into_iter().map(|(key, item)| (key, item.0)).collect();
        let mut receiver = receiver.lock().await;
        settle(link, receiver.take_request().await, Ok(to_json(&batch)));
        receiver.finish_batch().await
    };
    let ended = node.relay_batches(&name, max_items, deliver).await;
    let token = receiver.lock().await.take_request().await;
    settle(link, token, ended.map(|()| Bytes::new()).map_err(Into::into));
}
