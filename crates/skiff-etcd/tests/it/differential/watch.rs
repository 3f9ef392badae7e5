//! Compares watch streams.
//!
//! Events arrive asynchronously. A [`History`] of all of etcd's events gives the number to wait
//! for, and then the events of the two servers are compared with each other.

use std::{
    collections::{BTreeMap, VecDeque},
    mem,
    time::{Duration, Instant},
};

use futures_util::stream;
use prost::Message;
use skiff_etcd::proto::{
    Empty, Event, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
    event::EventType, watch_create_request::FilterType, watch_request::RequestUnion,
};
use tokio::{
    sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel},
    task::JoinHandle,
    time::timeout,
};
use tonic::Status;

use super::{Checked, TIMEOUT, api::Client, compare, coverage::Coverage, exemptions, show};

/// The ID of a response that belongs to no single watch.
const NO_WATCH: i64 = -1;
/// etcd's limit on a fragment with more than one event.
const FRAGMENT_BYTES_MAX: usize = 2 << 20;
/// The wait for an answer before a progress request to etcd is repeated.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(20);

fn revision_of(event: &Event) -> i64 {
    event.kv.as_ref().map_or(0, |kv| kv.mod_revision)
}

fn header_revision(response: &WatchResponse) -> i64 {
    response.header.map_or(0, |header| header.revision)
}

/// What one server has sent for one watch.
#[derive(Debug, Default, PartialEq)]
struct Received {
    /// Those that have not been compared yet.
    events: Vec<Event>,
    compaction: Option<WatchResponse>,
    last_revision: i64,
    is_within_fragments: bool,
}

/// A watch stream to one server.
struct Stream {
    server: &'static str,
    requests: UnboundedSender<RequestUnion>,
    responses: UnboundedReceiver<Result<WatchResponse, Status>>,
    reader: JoinHandle<()>,
    watches: BTreeMap<i64, Received>,
    /// The responses to creations and cancellations.
    replies: VecDeque<WatchResponse>,
    progress: Option<WatchResponse>,
    /// The IDs of the watches for which fragments arrived, once per fragment.
    fragments: Vec<i64>,
}

impl Stream {
    fn open(server: &'static str, client: &Client) -> Self {
        let (requests, mut outbox) = unbounded_channel();
        let (inbox, responses) = unbounded_channel();
        let outbox = stream::poll_fn(move |context| {
            let wrap = |request| WatchRequest { request_union: Some(request) };
            outbox.poll_recv(context).map(|request| request.map(wrap))
        });
        let client = client.clone();
        // Reads continuously, because etcd treats the watches of a slow client as behind.
        let reader = tokio::spawn(async move {
            let read = async {
                let mut stream = client.stream("/etcdserverpb.Watch/Watch", outbox).await?;
                while let Some(response) = stream.message().await? {
                    let _closed = inbox.send(Ok(response));
                }
                Ok(())
            };
            if let Err(status) = read.await {
                let _closed = inbox.send(Err(status));
            }
        });
        let (watches, replies, progress, fragments) = Default::default();
        Self { server, requests, responses, reader, watches, replies, progress, fragments }
    }

    fn send(&self, request: RequestUnion) {
        let _reported_by_reader = self.requests.send(request);
    }

    /// Receives until `is_done`. Returns whether that happened without a pause of `pause`.
    async fn wait(&mut self, pause: Duration, is_done: impl Fn(&Self) -> bool) -> Checked<bool> {
        while !is_done(self) {
            match timeout(pause, self.responses.recv()).await {
                Ok(Some(Ok(response))) => self.accept(response)?,
                Ok(end) => return Err(format!("{} ended a watch stream: {end:?}", self.server)),
                Err(_) => return Ok(false),
            }
        }
        Ok(true)
    }

    async fn reply(&mut self) -> Checked<Option<WatchResponse>> {
        self.wait(TIMEOUT, |stream| !stream.replies.is_empty()).await?;
        Ok(self.replies.pop_front())
    }

    fn has_progress_at(&self, revision: i64) -> bool {
        self.progress.as_ref().is_some_and(|response| header_revision(response) >= revision)
    }

    fn accept(&mut self, mut response: WatchResponse) -> Checked {
        exemptions::erase_identity(&mut response.header);
        let id = response.watch_id;
        if response.created || (response.canceled && response.compact_revision == 0) {
            if !response.canceled {
                self.watches.insert(id, Received::default());
            }
            self.replies.push_back(response);
            return Ok(());
        } else if id == NO_WATCH {
            self.progress = Some(response);
            return Ok(());
        }
        let fail = |problem| Err(format!("{} sent {problem}: {}", self.server, show(&response)));
        let Some(watch) = self.watches.get_mut(&id).filter(|one| one.compaction.is_none()) else {
            return fail("a response for no active watch");
        };
        if response.canceled {
            watch.compaction = Some(response);
            return Ok(());
        }
        let (Some(first), Some(last)) = (response.events.first(), response.events.last()) else {
            // No stream lasts for the ten minutes after which a notification is due.
            return fail("an early progress notification");
        };
        if revision_of(first) <= watch.last_revision && !watch.is_within_fragments {
            return fail("a revision in two responses");
        } else if header_revision(&response) < revision_of(last) {
            return fail("a header that is older than its events");
        } else if (response.fragment || watch.is_within_fragments)
            && response.events.len() > 1
            && response.encoded_len() > FRAGMENT_BYTES_MAX
        {
            return fail("too large a fragment");
        }
        self.fragments.extend(response.fragment.then_some(id));
        watch.last_revision = revision_of(last);
        watch.is_within_fragments = response.fragment;
        watch.events.append(&mut response.events);
        Ok(())
    }
}

impl Drop for Stream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// All of etcd's events from the compacted revision on.
pub(crate) struct History {
    stream: Stream,
    events: Vec<Event>,
    revision: i64,
    compacted: i64,
}

impl History {
    /// Starts on an empty store.
    pub(crate) async fn start(etcd: &Client) -> Self {
        let mut stream = Stream::open("etcd", etcd);
        let range_end = vec![0].into();
        stream.send(RequestUnion::CreateRequest(WatchCreateRequest {
            range_end,
            ..WatchCreateRequest::default()
        }));
        stream.reply().await.unwrap().unwrap();
        Self { stream, events: Vec::new(), revision: 1, compacted: 0 }
    }

    pub(crate) async fn advance(&mut self, revision: i64) -> Checked {
        let is_done = |stream: &Stream| stream.watches[&0].last_revision >= revision;
        if revision > self.revision && !self.stream.wait(TIMEOUT, is_done).await? {
            return Err(format!("etcd sent no event for revision {revision}"));
        }
        self.events.append(&mut self.stream.watches.get_mut(&0).unwrap().events);
        self.revision = revision;
        Ok(())
    }

    pub(crate) fn compact(&mut self, revision: i64) {
        self.events.retain(|event| revision_of(event) >= revision);
        self.compacted = revision;
    }

    fn at(&self, revision: i64) -> impl Iterator<Item = &Event> {
        self.since(revision).take_while(move |event| revision_of(event) == revision)
    }

    fn since(&self, revision: i64) -> impl Iterator<Item = &Event> {
        self.events[self.events.partition_point(|event| revision_of(event) < revision)..].iter()
    }
}

struct Watch {
    request: WatchCreateRequest,
    /// The first revision whose events have not been compared.
    next: i64,
    is_compacted: bool,
}

impl Watch {
    fn selects(&self, event: &Event) -> bool {
        let key = &event.kv.as_ref().unwrap().key[..];
        let start = if self.request.key.is_empty() { &[0] } else { &self.request.key[..] };
        let is_in_range = match &self.request.range_end[..] {
            [] => key == start,
            [0] => key >= start,
            end => start <= key && key < end,
        };
        let filter = match event.r#type() {
            EventType::Put => FilterType::Noput,
            EventType::Delete => FilterType::Nodelete,
        };
        is_in_range && !self.request.filters.contains(&filter.into())
    }
}

/// A stream to each server, with the same watches. Its methods need a [`History`] and a Skiff node
/// that are at the current revision.
pub(crate) struct Pair {
    etcd: Stream,
    skiff: Stream,
    watches: BTreeMap<i64, Watch>,
    /// Whether a watch has started in the past since the last progress response.
    is_catching_up: bool,
    /// The revision at the last progress request.
    progress_revision: i64,
}

impl Pair {
    pub(crate) fn open(etcd: &Client, skiff: &Client) -> Self {
        let etcd = Stream::open("etcd", etcd);
        let skiff = Stream::open("skiff", skiff);
        Self { etcd, skiff, watches: BTreeMap::new(), is_catching_up: false, progress_revision: 0 }
    }

    pub(crate) fn ids(&self) -> Vec<i64> {
        self.watches.keys().copied().collect()
    }

    fn is_ahead(&self, history: &History) -> bool {
        self.watches.values().any(|watch| watch.request.start_revision > history.revision)
    }

    fn send(&self, request: &RequestUnion) {
        self.etcd.send(request.clone());
        self.skiff.send(request.clone());
    }

    async fn exchange(&mut self, request: RequestUnion) -> Checked<WatchResponse> {
        self.send(&request);
        let etcd = self.etcd.reply().await?;
        let skiff = self.skiff.reply().await?;
        compare(&request, &etcd, &skiff)?;
        etcd.ok_or_else(|| format!("neither server answered {request:?}"))
    }

    /// Sends a request that is refused, so that an answer to an earlier one would arrive first.
    async fn flush(&mut self) -> Checked {
        let key = "b".into();
        let range_end = "a".into();
        let request = WatchCreateRequest { key, range_end, ..WatchCreateRequest::default() };
        self.exchange(RequestUnion::CreateRequest(request)).await.map(drop)
    }

    pub(crate) async fn create(
        &mut self,
        mut request: WatchCreateRequest,
        history: &History,
        coverage: &mut Coverage,
    ) -> Checked {
        let start = &mut request.start_revision;
        if *start == history.compacted && !exemptions::survives_compaction(history.at(*start)) {
            *start += 1;
        }
        // Only a new progress response shows that etcd has caught up, and a watch that starts
        // ahead prevents one.
        let can_catch_up = !self.is_ahead(history) && self.progress_revision < history.revision;
        let readable = history.compacted.max(1)..=history.revision;
        if (readable.contains(start) && !can_catch_up)
            || (*start > history.revision && self.is_catching_up)
        {
            *start = 0;
        }
        let start = *start;
        let reply = self.exchange(RequestUnion::CreateRequest(request.clone())).await?;
        if reply.canceled {
            coverage.add(&format!("watch: refused: {}", reply.cancel_reason), 1);
            return Ok(());
        }
        coverage.add("watch: created", 1);
        coverage.add("watch: starts in the past", readable.contains(&start).into());
        coverage.add("watch: starts ahead", (start > history.revision).into());
        self.is_catching_up |= readable.contains(&start);
        let next = if start == 0 { history.revision + 1 } else { start };
        let is_compacted = next < history.compacted;
        self.watches.insert(reply.watch_id, Watch { request, next, is_compacted });
        Ok(())
    }

    pub(crate) async fn cancel(
        &mut self,
        id: i64,
        history: &History,
        coverage: &mut Coverage,
    ) -> Checked {
        let request = RequestUnion::CancelRequest(WatchCancelRequest { watch_id: id });
        if !self.watches.contains_key(&id) {
            self.send(&request);
            return self.flush().await;
        }
        self.compare_events(id, history, true, coverage).await?;
        self.exchange(request).await?;
        let watch = self.watches.remove(&id).unwrap();
        coverage.add("watch: cancelled", 1);
        coverage.add("watch: compacted", watch.is_compacted.into());
        compare(&watch.request, &self.etcd.watches.remove(&id), &self.skiff.watches.remove(&id))
    }

    /// Sends a progress request, and compares the answers and all events so far.
    pub(crate) async fn progress(&mut self, history: &History, coverage: &mut Coverage) -> Checked {
        self.cancel_compacted(history, coverage).await?;
        let request = RequestUnion::ProgressRequest(Empty {});
        let revision = history.revision;
        let is_answered = |stream: &Stream| stream.has_progress_at(revision);
        // etcd may still answer repetitions of the last request.
        if mem::replace(&mut self.progress_revision, revision) == revision {
            return self.compare_all(history, true, coverage).await;
        }
        if self.watches.is_empty() || self.is_ahead(history) {
            self.compare_all(history, true, coverage).await?;
            self.send(&request);
            self.flush().await?;
            self.is_catching_up = false;
            coverage.add("watch: progress withheld", 1);
            return compare(&request, &is_answered(&self.etcd), &is_answered(&self.skiff));
        }
        self.send(&request);
        let began = Instant::now();
        while !self.etcd.wait(PROGRESS_INTERVAL, is_answered).await? && began.elapsed() < TIMEOUT {
            self.etcd.send(request.clone());
        }
        self.skiff.wait(TIMEOUT, is_answered).await?;
        compare(&request, &self.etcd.progress, &self.skiff.progress)?;
        self.is_catching_up = false;
        coverage.add("watch: progress", 1);
        // The answer promises that all events have been sent.
        self.compare_all(history, false, coverage).await
    }

    /// Waits until no watch has anything left to read, so that a compaction cannot affect one.
    pub(crate) async fn settle(&mut self, history: &History, coverage: &mut Coverage) -> Checked {
        if self.is_catching_up {
            return self.progress(history, coverage).await;
        }
        self.compare_all(history, true, coverage).await
    }

    pub(crate) async fn close(mut self, history: &History, coverage: &mut Coverage) -> Checked {
        for id in self.ids() {
            self.cancel(id, history, coverage).await?;
        }
        Ok(())
    }

    async fn cancel_compacted(&mut self, history: &History, coverage: &mut Coverage) -> Checked {
        for id in self.ids() {
            if self.watches[&id].is_compacted {
                self.cancel(id, history, coverage).await?;
            }
        }
        Ok(())
    }

    async fn compare_all(
        &mut self,
        history: &History,
        may_wait: bool,
        coverage: &mut Coverage,
    ) -> Checked {
        for id in self.ids() {
            self.compare_events(id, history, may_wait, coverage).await?;
        }
        Ok(())
    }

    async fn compare_events(
        &mut self,
        id: i64,
        history: &History,
        may_wait: bool,
        coverage: &mut Coverage,
    ) -> Checked {
        let watch = self.watches.get_mut(&id).unwrap();
        let expected = history.since(watch.next).filter(|event| watch.selects(event)).count();
        let is_complete = |stream: &Stream| {
            let received = &stream.watches[&id];
            received.compaction.is_some()
                || (!watch.is_compacted && received.events.len() >= expected)
        };
        for stream in [&mut self.etcd, &mut self.skiff] {
            if may_wait {
                stream.wait(TIMEOUT, is_complete).await?;
            }
            let fragments = stream.fragments.extract_if(.., |one| *one == id).count();
            if fragments > 0 && !watch.request.fragment {
                return Err(format!("{} sent fragments for {:?}", stream.server, watch.request));
            }
            coverage.add(&format!("watch: fragment from {}", stream.server), fragments);
        }
        let was_complete = is_complete(&self.etcd);
        let [etcd, skiff] =
            [&mut self.etcd, &mut self.skiff].map(|one| one.watches.get_mut(&id).unwrap());
        for event in
            etcd.events.iter_mut().chain(&mut skiff.events).filter(|_| watch.request.prev_kv)
        {
            exemptions::erase_transient_previous(event, history.at(revision_of(event)));
        }
        let same = etcd.events.iter().zip(&skiff.events).take_while(|(a, b)| a == b).count();
        for event in etcd.events.drain(..same) {
            let is_put = event.r#type() == EventType::Put;
            coverage.add(if is_put { "watch: put event" } else { "watch: delete event" }, 1);
            coverage.add("watch: event with prev_kv", event.prev_kv.is_some().into());
        }
        skiff.events.drain(..same);
        compare(&watch.request, etcd, skiff)?;
        if !was_complete {
            return Err(format!("both servers sent too little for {:?}", watch.request));
        }
        watch.next = watch.next.max(history.revision + 1);
        Ok(())
    }
}
