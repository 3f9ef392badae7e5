//! Objects that outlive a request: sessions, feeds, relays and the leadership watch. Each is a task that
//! JavaScript names by a number.

use std::{collections::HashMap, future::poll_fn, mem, pin::pin, sync::Arc, task::Poll};

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use skiff::{CommandError, Cursor, EndSignal, FeedItem, Index, Node, Outcome};
use tokio::{
    sync::{mpsc, watch},
    task::JoinHandle,
};

use super::{
    job::Job,
    link::Link,
    machine::{Json, Machine},
    profile::{self, Profile},
    refusal::Refusal,
    relay::relay,
    values::{done, milliseconds, settle, to_json},
    versions::Command,
};

/// A feed answers each request with at most this many items, and stops adding items at this size.
const FEED_BATCH_ITEMS: usize = 512;
const FEED_BATCH_BYTES: usize = 256 << 10;

/// What to open.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Open {
    Session,
    /// A feed from this position. The request that opens it gets the first items.
    Feed(Start),
    /// The request that opens a relay gets its first batch.
    #[serde(rename_all = "camelCase")]
    Relay {
        name: String,
        max_items: usize,
    },
    Leadership,
}

#[derive(Debug, Deserialize)]
#[serde(untagged)]
pub(crate) enum Start {
    Index(u64),
    Cursor(Cursor),
}

/// A request to an open handle.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum Step {
    Command(String),
    Retry,
    End,
    /// The next items of a feed, or of a relay whose last batch is delivered.
    Next,
    /// The next items of a relay whose last batch has failed with this message.
    Failed(String),
}

/// A step that waits for its handle's task.
pub(super) struct QueuedStep {
    /// The token of the reply.
    pub(super) token: u32,
    /// What the handle is to do.
    pub(super) step: Step,
}

pub(super) type Steps = mpsc::UnboundedReceiver<QueuedStep>;

/// The open handles of one node.
#[derive(Default)]
pub(crate) struct Handles {
    open: HashMap<u64, Handle>,
    /// The highest ticket of a `Job::EndRuns` that JavaScript has returned.
    runs_ended: watch::Sender<u64>,
}

struct Handle {
    steps: mpsc::UnboundedSender<QueuedStep>,
    task: JoinHandle<()>,
}

impl Drop for Handle {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Handles {
    pub(crate) fn open<P: Profile>(
        &mut self,
        handle: u64,
        what: Open,
        node: Node<Machine<P>>,
        link: Arc<Link>,
        token: u32,
    ) {
        let (steps, received) = mpsc::unbounded_channel();
        let task = match what {
            Open::Session => tokio::spawn(session(node, link, token, received)),
            Open::Feed(from) => tokio::spawn(feed(node, from, link, token, received)),
            Open::Relay { name, max_items } => {
                tokio::spawn(relay(node, name, max_items, link, token, received))
            }
            Open::Leadership => {
                tokio::spawn(leadership(node, link, token, self.runs_ended.subscribe()))
            }
        };
        self.open.insert(handle, Handle { steps, task });
    }

    pub(crate) fn step(&self, handle: u64, step: Step, link: &Link, token: u32) {
        let queued = QueuedStep { token, step };
        if self.open.get(&handle).is_none_or(|open| open.steps.send(queued).is_err()) {
            let closed = CommandError::Stopped { outcome: Outcome::NotApplied, position: None };
            settle(link, token, Err(closed.into()));
        }
    }

    /// JavaScript's runs have settled, for each `Job::EndRuns` up to this ticket.
    pub(crate) fn runs_ended(&self, ticket: u64) {
        self.runs_ended.send_modify(|highest| *highest = ticket.max(*highest));
    }

    /// Ends the handle's task. Its pending requests get no answer.
    pub(crate) fn close(&mut self, handle: u64) {
        self.open.remove(&handle);
    }
}

async fn session<P: Profile>(
    node: Node<Machine<P>>,
    link: Arc<Link>,
    token: u32,
    mut steps: Steps,
) {
    let mut session = match node.session().await {
        Ok(session) => session,
        Err(error) => return settle(&link, token, Err(error.into())),
    };
    settle(&link, token, Ok(Bytes::new()));
    while let Some(QueuedStep { token, step }) = steps.recv().await {
        let result = match step {
            Step::Command(command) => session.command(Json(command.into())).await,
            Step::Retry => session.retry().await,
            Step::End | Step::Next | Step::Failed(_) => {
                return settle(&link, token, done(session.end().await));
            }
        };
        settle(&link, token, result.map(|response| response.0).map_err(Into::into));
    }
}

#[derive(Serialize)]
#[serde(tag = "type", rename_all = "camelCase")]
enum Item {
    Command {
        command: Box<RawValue>,
        index: u64,
        term: u64,
        time: u64,
        cursor: Option<Cursor>,
        emitted: Vec<profile::Item>,
    },
    Progress {
        cursor: Cursor,
    },
    Skipped {
        from: u64,
        through: u64,
    },
}

/// Reads only while JavaScript waits for items, so a slow consumer costs one batch of memory.
async fn feed<P: Profile>(
    node: Node<Machine<P>>,
    from: Start,
    link: Arc<Link>,
    mut token: u32,
    mut steps: Steps,
) {
    let (feed, has_cursor) = match from {
        Start::Index(index) => (node.feed_at_index(Index(index)).await, false),
        Start::Cursor(cursor) => (node.feed_from(cursor).await, true),
    };
    let mut feed = match feed {
        Ok(feed) => feed,
        Err(error) => return settle(&link, token, Err(error.into())),
    };
    let mut items = Vec::new();
    let mut bytes = 0;
    loop {
        let item = {
            let mut next = pin!(feed.next());
            let mut polled = Poll::Pending;
            if items.len() < FEED_BATCH_ITEMS && bytes < FEED_BATCH_BYTES {
                polled = poll_fn(|context| Poll::Ready(next.as_mut().poll(context))).await;
            }
            if !items.is_empty() && !matches!(polled, Poll::Ready(Ok(Some(_)))) {
                settle(&link, token, Ok(to_json(&mem::take(&mut items))));
                let Some(QueuedStep { token: next_token, .. }) = steps.recv().await else { return };
                token = next_token;
                bytes = 0;
            }
            match polled {
                Poll::Ready(item) => item,
                Poll::Pending => next.await,
            }
        };
        match item {
            Ok(Some(FeedItem::Command { command, at, emitted, .. })) => {
                let cursor = has_cursor.then(|| feed.cursor());
                let emitted = emitted.filter(|_| has_cursor).unwrap_or_default();
                bytes += command.0.len() + emitted.0.len();
                let emitted = match emitted.decode::<profile::Stored>() {
                    Ok(all) => all.into_iter().map(|item| item.0).collect(),
                    Err(error) => vec![profile::Item::Dropped(error.reason)],
                };
                let index = at.index.0;
                let term = at.term.0;
                let time = milliseconds(at.time);
                match Command::of(&command.0).parse() {
                    Ok(command) => {
                        items.push(Item::Command { command, index, term, time, cursor, emitted })
                    }
                    Err(error) => {
                        let refusal = Refusal::new(&error, "EUNDECODABLE", None);
                        return settle(&link, token, Err(refusal));
                    }
                }
            }
            Ok(Some(FeedItem::Skipped { from, through, .. })) => {
                items.push(Item::Skipped { from: from.0, through: through.0 });
            }
            Ok(Some(FeedItem::Progress)) => items.push(Item::Progress { cursor: feed.cursor() }),
            Ok(Some(_)) => {}
            Ok(None) => return settle(&link, token, Ok(Bytes::new())),
            Err(error) => return settle(&link, token, Err(error.into())),
        }
    }
}

/// Reports when this node starts to lead with a current state machine, and when that ends.
async fn leadership<P: Profile>(
    node: Node<Machine<P>>,
    link: Arc<Link>,
    token: u32,
    runs_ended: watch::Receiver<u64>,
) {
    struct Leading(Arc<Link>);

    impl Drop for Leading {
        fn drop(&mut self) {
            self.0.put(Job::Lead { token: None });
        }
    }

    settle(&link, token, Ok(Bytes::new()));
    let mut ticket = 0;
    let lead = |leadership: skiff::Leadership, end: EndSignal| {
        link.put(Job::Lead { token: Some(leadership.token) });
        let leading = Leading(Arc::clone(&link));
        let mut runs_ended = runs_ended.clone();
        // A term can have several runs, and a late answer must not end the wait of the next one.
        ticket += 1;
        async move {
            end.requested().await;
            leading.0.put(Job::EndRuns { ticket });
            drop(runs_ended.wait_for(|ended| *ended >= ticket).await);
            drop(leading);
        }
    };
    // A failure is reported when the node ends.
    let _stopped = node.while_leader_graceful(lead).await;
}
