//! The Watch service.
//!
//! A client opens a stream, and creates watches on it, each for a range of keys. The store's
//! *history* lists the puts and deletes, called *changes*, until a compaction frees them. A
//! *position* counts the changes since the store was created, whereas a *revision* covers all
//! changes of one write. A `View` is a fixed copy of the history and of the permissions.
//!
//! A watch is a cursor into the history, for past and new events alike. Its stream reads the
//! history only when the client reads the stream, so nothing queues up for a slow client.
//!
//! The `Hub` follows the store for all streams of a node, and tells each stream which of its
//! watches have new changes. Such a watch gets a cursor, a position in the history, and is *behind*
//! until the cursor reaches the end. For example, a watch from an old revision starts behind, and
//! catches up in bounded steps that alternate with those of the stream's other watches. It then
//! loses its cursor, and takes no step until the hub reports it again. A step skips the changes to
//! other keys, so the cost of a watch follows its events, and not the length of the history.
//!
//! A *progress response* has no events. It tells the client that it has all events up to a
//! revision, so that it can resume from there.

mod blocks;
mod cursor;
mod events;
mod hub;
mod index;
#[cfg(test)]
mod tests;

use std::{
    collections::{HashMap, VecDeque},
    future::ready,
    ops::Range,
    sync::Arc,
};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use tokio::{
    task::yield_now,
    time::{Instant, Interval, MissedTickBehavior, interval_at},
};
use tonic::{Code, Status};

pub(super) use self::hub::{Hub, Subscription};
use self::{
    cursor::{Budget, Filter, Step},
    events::Response,
    hub::View,
};
use super::{Messages, Output, Service, User, decode, woken::Woken};
use crate::{
    error::{COMPACTED, Error},
    proto::{
        Rejection, ResponseHeader, WatchCreateRequest, WatchRequest, WatchResponse,
        watch_create_request::FilterType, watch_request::RequestUnion,
    },
    store::{Action, Auth},
};

/// The ID of a response that belongs to no single watch.
const NO_WATCH: i64 = -1;

struct Watch {
    filter: Arc<Filter>,
    /// The position of the next change to examine; `None` while none of them concerns the watch.
    cursor: Option<u64>,
    /// The `start_revision` of the request.
    requested: i64,
    wants_progress: bool,
    /// Whether no event was sent since the last progress interval.
    is_quiet: bool,
    /// A compacted watch keeps its ID until the client cancels it.
    is_compacted: bool,
}

/// Responses that are due. Events are described by their positions, so they take no memory yet.
enum Due {
    Events { filter: Arc<Filter>, positions: Range<u64> },
    Notice(WatchResponse),
}

struct WatchStream {
    service: Arc<Service>,
    user: User,
    output: Output,
    /// `None` once the client has closed its half.
    requests: Option<Woken<Messages>>,
    subscription: Subscription,
    watches: HashMap<i64, Watch>,
    /// The watches that have a cursor, in the order of their next steps.
    behind: VecDeque<i64>,
    next_id: i64,
    /// The [`Auth::changes`] at which the permissions of all watches were last checked.
    checked: u64,
    progress_timer: Interval,
    /// Whether any watch has asked for progress notifications.
    wants_progress: bool,
    /// Whether the progress interval has passed, so that quiet watches are due a notification.
    is_progress_due: bool,
    /// Whether the client awaits a progress response for the whole stream.
    is_progress_requested: bool,
}

pub(super) fn serve(
    service: Arc<Service>,
    user: User,
    requests: Messages,
    output: Output,
) -> impl Stream<Item = Result<Bytes, Error>> {
    let period = service.settings.progress_interval;
    let mut progress_timer = interval_at(Instant::now() + period, period);
    progress_timer.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let stream = WatchStream {
        subscription: service.hub.subscribe(),
        service,
        user,
        checked: 0,
        output,
        requests: Some(Woken::new(requests)),
        watches: HashMap::new(),
        behind: VecDeque::new(),
        next_id: 0,
        progress_timer,
        wants_progress: false,
        is_progress_due: false,
        is_progress_requested: false,
    };
    stream::try_unfold(Box::new(stream), |mut stream| async move {
        let next = stream.next().await.map_err(Error::postponed)?;
        Ok(next.map(|responses| (responses, stream)))
    })
}

/// Decodes a request, and keeps each filter once. A request that repeats its filters could
/// otherwise hold eight times its encoded size.
fn decode_request(request: Bytes) -> Result<WatchRequest, Error> {
    let mut request: WatchRequest = decode(request)?;
    if let Some(RequestUnion::CreateRequest(create)) = &mut request.request_union {
        let known = [FilterType::Noput, FilterType::Nodelete].map(i32::from);
        create.filters = known.into_iter().filter(|one| create.filters.contains(one)).collect();
    }
    Ok(request)
}

fn responses(due: &[Due], view: &View, header: ResponseHeader) -> Vec<Response> {
    let mut responses = Vec::new();
    for one in due {
        match one {
            Due::Events { filter, positions } => {
                responses.extend(filter.responses(view, positions.clone(), header));
            }
            Due::Notice(notice) => responses.push(notice.clone().into()),
        }
    }
    responses
}

/// The text of the error in Go, which etcd's clients compare.
fn cancel_reason(rejection: Rejection) -> String {
    let status = Status::from(Error::from(rejection));
    format!("rpc error: code = {:?} desc = {}", status.code(), status.message())
}

impl WatchStream {
    /// The next responses; `None` if there can be no more.
    async fn next(&mut self) -> Result<Option<Bytes>, Error> {
        loop {
            // Requests come first, so that a watch with a long backlog can still be cancelled.
            let request = async { Some(self.requests.as_mut()?.next().await) };
            tokio::select! {
                biased;
                Some(request) = request => match request {
                    Some(request) => {
                        if let Some(response) = Box::pin(self.handle(decode_request(request?)?)).await? {
                            return Box::pin(self.output.one(response)).await.map(Some);
                        }
                    }
                    None => self.requests = None,
                },
                _ = self.progress_timer.tick(), if self.wants_progress => self.is_progress_due = true,
                () = ready(()), if !self.behind.is_empty() => {}
                () = self.subscription.changed() => {}
            }
            if let Some(responses) = self.deliver().await? {
                return Ok(Some(responses));
            }
            if self.requests.is_none() && self.watches.is_empty() {
                return Ok(None);
            }
            // A long history without events, or many requests without a response, would otherwise
            // occupy the thread.
            yield_now().await;
        }
    }

    /// Creates or cancels a watch, or records a progress request. Returns the response, if one is
    /// due at once.
    async fn handle(&mut self, request: WatchRequest) -> Result<Option<WatchResponse>, Error> {
        // The hub may lag behind a write that this node has acknowledged.
        let store = self.service.backend.local().await?;
        self.service.hub.advance(&store);
        let header = self.service.backend.header(store.revision());
        let response = WatchResponse { header, ..WatchResponse::default() };
        Ok(match request.request_union {
            Some(RequestUnion::CreateRequest(request)) => {
                Some(self.create(&request, store.auth()).unwrap_or_else(|reason| WatchResponse {
                    watch_id: NO_WATCH,
                    created: true,
                    canceled: true,
                    cancel_reason: reason,
                    ..response
                }))
            }
            Some(RequestUnion::CancelRequest(cancel)) => {
                let watch_id = cancel.watch_id;
                self.watches.remove(&watch_id).map(|_| {
                    self.subscription.remove(watch_id);
                    self.behind.retain(|id| *id != watch_id);
                    WatchResponse { watch_id, canceled: true, ..response }
                })
            }
            Some(RequestUnion::ProgressRequest(_)) => {
                self.is_progress_requested = true;
                None
            }
            None => None,
        })
    }

    fn check(&self, auth: &Auth, filter: &Filter) -> Result<(), Rejection> {
        auth.grants(&self.user)?.range(Action::Read, filter.range())
    }

    /// Ends the stream if a watch is no longer permitted. Some clients would ignore the
    /// cancellation of that one watch. After `Unavailable` they log in again, resume their watches,
    /// and report the one that is refused.
    fn check_all(&mut self, auth: &Auth) -> Result<(), Error> {
        let has_changed = std::mem::replace(&mut self.checked, auth.changes()) != auth.changes();
        if has_changed && self.watches.values().any(|one| self.check(auth, &one.filter).is_err()) {
            let reason = "skiff: the credentials or permissions have changed; log in again";
            return Err(Error::other(Code::Unavailable, reason));
        }
        Ok(())
    }

    /// Adds a watch. Returns the `created` response, or the reason for a refusal, which leaves the
    /// stream open. The reasons that do not begin with `skiff:` are etcd's texts.
    ///
    /// The caller has advanced the hub, so a watch without a start revision begins after every
    /// write that this node acknowledged before the request.
    fn create(
        &mut self,
        request: &WatchCreateRequest,
        auth: &Auth,
    ) -> Result<WatchResponse, String> {
        let mut filter = Filter::new(request);
        // 0 means "from now on". A positive revision that is compacted is accepted here, and
        // `deliver` then cancels the watch.
        if request.start_revision < 0 {
            return Err(COMPACTED.into());
        }
        self.check(auth, &filter).map_err(cancel_reason)?;
        if filter.range().is_empty() {
            return Err("mvcc: watcher range is empty".into());
        }
        if request.watch_id != 0 && self.watches.contains_key(&request.watch_id) {
            return Err("mvcc: duplicate watch ID provided on the WatchStream".into());
        }
        // The ID 0 asks the server to choose. It skips the IDs that the client has chosen.
        let mut id = request.watch_id;
        if id == 0 {
            id = (self.next_id..).find(|id| !self.watches.contains_key(id)).unwrap_or_default();
            self.next_id = id + 1;
        }
        // The hub reports all changes after this view. A watch that starts in the past gets a
        // cursor for those before it, so that none is missed.
        let view = self.subscription.add(id, filter.range());
        let view = view.map_err(|_| "skiff: the node has too many watches; cancel some")?;
        let cursor = filter.start(id, request.start_revision, &view);
        let watch = Watch {
            filter: Arc::new(filter),
            cursor,
            requested: request.start_revision,
            wants_progress: request.progress_notify,
            is_quiet: true,
            is_compacted: false,
        };
        // The timer is not polled until the first watch wants progress, so it may be overdue.
        if request.progress_notify && !std::mem::replace(&mut self.wants_progress, true) {
            self.progress_timer.reset();
        }
        self.watches.insert(id, watch);
        self.behind.extend(cursor.map(|_| id));
        let header = self.service.backend.header(view.revision);
        Ok(WatchResponse { header, watch_id: id, created: true, ..WatchResponse::default() })
    }

    /// Encodes the events of the watches that are behind, and then any progress responses, which
    /// therefore never overtake an event. `None` if there is nothing to send, although watches may
    /// still be behind.
    ///
    /// The watches take steps in turn. A step never splits a revision, because a client resumes
    /// after the revision of its last event. A `Budget` limits the changes and bytes of one call,
    /// so that a backlog neither occupies the runtime nor makes a huge response. The last revision
    /// may exceed it.
    async fn deliver(&mut self) -> Result<Option<Bytes>, Error> {
        let view = self.take_changes();
        let header = self.service.backend.header(view.revision).unwrap_or_default();
        // The permissions come from the same view as the events, so a watch gets no events from a
        // view that does not permit it.
        self.check_all(&view.auth)?;
        let mut due = Vec::new();
        let mut budget = Budget::new();
        while !budget.is_spent()
            && let Some(id) = self.behind.pop_front()
        {
            // The next two checks are only safeguards: `behind` lists existing watches with a
            // cursor.
            let Some(watch) = self.watches.get_mut(&id) else { continue };
            // The watch gets its cursor back below, unless it has caught up or is compacted.
            let Some(position) = watch.cursor.take() else { continue };
            let filter = &watch.filter;
            let until = match filter.step(&view, position, &mut budget) {
                Step::Changes { positions, has_events } => {
                    if has_events {
                        watch.is_quiet = false;
                        due.push(Due::Events {
                            filter: Arc::clone(filter),
                            positions: positions.clone(),
                        });
                    }
                    positions.end
                }
                // This revision has too many changes to examine on the runtime, and cannot be
                // split. It is built alone, on a blocking thread.
                Step::LargeRevision(positions) if due.is_empty() => {
                    watch.cursor = Some(positions.end);
                    watch.is_quiet = false;
                    self.behind.push_back(id);
                    let filter = Arc::clone(filter);
                    let build = move || Ok(filter.responses(&view, positions, header));
                    return Box::pin(self.output.large(build)).await.map(Some);
                }
                // The responses so far are sent first, and the next call starts with this watch.
                Step::LargeRevision(positions) => {
                    watch.cursor = Some(positions.start);
                    self.behind.push_front(id);
                    break;
                }
                // Changes that the watch needs are compacted, so it is cancelled.
                // `compact_revision` tells the client the oldest revision from which it can watch.
                Step::Compacted => {
                    watch.is_compacted = true;
                    due.push(Due::Notice(WatchResponse {
                        // Revision 0, as in etcd. A client that resumed after the current revision
                        // would skip the missed events without noticing.
                        header: self.service.backend.header(0),
                        watch_id: id,
                        canceled: true,
                        compact_revision: view.compacted,
                        ..WatchResponse::default()
                    }));
                    continue;
                }
            };
            if until < view.history.end() {
                watch.cursor = Some(until);
                self.behind.push_back(id);
            }
        }
        let progress =
            |watch_id| WatchResponse { header: Some(header), watch_id, ..WatchResponse::default() };
        due.extend(self.progress(view.revision).into_iter().map(progress).map(Due::Notice));
        if due.is_empty() {
            return Ok(None);
        }
        // `built` takes a closure, so that it can drop the responses while it waits for memory, and
        // build them again.
        self.output.built(|| responses(&due, &view, header)).await.map(Some)
    }

    /// Gives a cursor to each watch that has new changes, and returns a view that contains them.
    fn take_changes(&mut self) -> Arc<View> {
        let (view, changed) = self.subscription.take();
        for (id, position) in changed {
            // A watch that has a cursor keeps it, and reaches the new changes from there.
            let watch = self.watches.get_mut(&id);
            if let Some(watch) = watch.filter(|one| one.cursor.is_none() && !one.is_compacted) {
                watch.cursor = Some(position);
                self.behind.push_back(id);
            }
        }
        view
    }

    /// The IDs of the progress responses to send. Each promises all events up to `revision`, so a
    /// watch that is behind or starts later gets none.
    fn progress(&mut self, revision: i64) -> Vec<i64> {
        let is_current = |watch: &Watch| watch.cursor.is_none() && watch.requested <= revision;
        let mut ids = Vec::new();
        if std::mem::take(&mut self.is_progress_due) {
            for (id, watch) in self.watches.iter_mut().filter(|(_, one)| one.wants_progress) {
                let was_quiet = std::mem::replace(&mut watch.is_quiet, true);
                ids.extend((was_quiet && !watch.is_compacted && is_current(watch)).then_some(*id));
            }
        }
        if self.behind.is_empty() && std::mem::take(&mut self.is_progress_requested) {
            let mut active = self.watches.values().filter(|watch| !watch.is_compacted).peekable();
            ids.extend((active.peek().is_some() && active.all(is_current)).then_some(NO_WATCH));
        }
        ids
    }
}
