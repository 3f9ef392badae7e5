//! Watches that resume on another server, as those of etcd's clients do.
//!
//! Each response claims that the watch has all events up to a revision. An event at or before a
//! claimed revision fails the run at once: it is a repetition, or a notice has overtaken it. An
//! event that never arrives fails the run when the record is checked.

use std::{collections::BTreeSet, mem, time::Duration};

use skiff_etcd::proto::{
    Empty, Event, WatchCancelRequest, WatchCreateRequest, WatchRequest, WatchResponse,
    event::EventType, watch_create_request::FilterType, watch_request::RequestUnion,
};
use tokio::time::{sleep, timeout};
use tonic::Status;

use super::{
    connection::{Connection, Duplex, Result, revision},
    kv::any_keys,
    record::{Change, Delivery},
    requests::Keys,
};

pub(super) type Stream = Duplex<WatchRequest, WatchResponse>;

/// The ID of a progress response for all watches of a stream.
const ALL_WATCHES: i64 = -1;

pub(super) const fn wrap(request: RequestUnion) -> WatchRequest {
    WatchRequest { request_union: Some(request) }
}

pub(super) fn request_for(keys: Keys, start_revision: i64) -> WatchCreateRequest {
    WatchCreateRequest { key: keys.key, range_end: keys.end, start_revision, ..Default::default() }
}

struct Watch {
    /// Its start revision is the one to resume from, or zero until a server has chosen one.
    request: WatchCreateRequest,
    /// The index of its delivery in the record.
    delivery: usize,
    /// The ID in the current stream, once the server has created the watch.
    id: Option<i64>,
    fragments: Vec<Event>,
    /// The revision from which the watch could start again, once a compaction has ended it.
    compacted: Option<i64>,
    /// Whether this watch supplies the history for the model.
    is_auditor: bool,
}

impl Watch {
    fn new(etcd: &Connection, request: WatchCreateRequest) -> Self {
        let has = |filter| request.filters().any(|it| it == filter);
        let mut record = etcd.record();
        record.deliveries.push(Delivery {
            keys: Keys::new(&request.key, &request.range_end),
            skips_puts: has(FilterType::Noput),
            skips_deletions: has(FilterType::Nodelete),
            first: request.start_revision,
            next: request.start_revision,
            changes: BTreeSet::new(),
        });
        let delivery = record.deliveries.len() - 1;
        let fragments = Vec::new();
        Self { request, delivery, id: None, fragments, compacted: None, is_auditor: false }
    }

    fn on_created(&mut self, etcd: &Connection, response: &WatchResponse) {
        self.id = Some(response.watch_id);
        if self.request.start_revision == 0 {
            let first = revision(response.header) + 1;
            self.request.start_revision = first;
            etcd.record().deliveries[self.delivery].first = first;
        }
    }

    fn on_response(&mut self, etcd: &Connection, response: &WatchResponse) {
        let next = self.request.start_revision;
        let mut record = etcd.record();
        if response.canceled {
            let compacted = response.compact_revision;
            let is_true = next < compacted && record.may_be_compacted(etcd.world, next);
            require!(is_true, Watches, "a watch at {next} was cancelled: {response:?}");
            self.compacted = Some(compacted);
            return;
        }
        self.fragments.extend(response.events.iter().cloned());
        if response.fragment {
            return;
        }
        let claimed = revision(response.header);
        let mut least = next;
        for event in mem::take(&mut self.fragments) {
            let is_deletion = event.r#type() == EventType::Delete;
            let Some(kv) = event.kv else { fail!(Watches, "an event has no key") };
            let change = Change { revision: kv.mod_revision, key: kv.key.clone(), is_deletion };
            let is_in_order = (least..=claimed).contains(&change.revision);
            require!(is_in_order, Watches, "expected {least} to {claimed}, but got {change:?}");
            least = change.revision;
            let delivery = &mut record.deliveries[self.delivery];
            require!(delivery.selects(&change), Watches, "{:?} got {change:?}", self.request);
            require!(delivery.changes.insert(change.clone()), Watches, "{change:?} came twice");
            if let Some(previous) = event.prev_kv {
                let revision = previous.mod_revision;
                let is_valid = self.request.prev_kv && revision < change.revision;
                require!(is_valid, Watches, "{change:?} follows revision {revision}");
                let earlier = Change { revision, key: kv.key.clone(), is_deletion: false };
                record.add_version(earlier, Some(previous));
            }
            if self.is_auditor {
                // Every revision after the first has an event.
                let expected = record.audited_until.max(2);
                require!(least <= expected, Watches, "the auditor skips revision {expected}");
                record.audited_until = least + 1;
                if record.complete_through.max(1) + 1 == least {
                    record.complete_through = least;
                }
            }
            record.add_version(change, (!is_deletion).then_some(kv));
        }
        // A server that lags behind an earlier one may report an older revision.
        self.request.start_revision = next.max(claimed + 1);
        record.deliveries[self.delivery].next = self.request.start_revision;
    }
}

/// Opens a stream, and requests the watches on it.
async fn open(etcd: &mut Connection, watches: &mut [Watch]) -> Result<Stream> {
    let first = WatchRequest::default();
    let stream: Stream = etcd.open("Watch/Watch", first, true).await?;
    for watch in watches {
        watch.id = None;
        watch.fragments.clear();
        stream.send(wrap(RequestUnion::CreateRequest(watch.request.clone())));
    }
    Ok(stream)
}

async fn dispatch(etcd: &Connection, watches: &mut [Watch], response: WatchResponse) -> Result {
    let id = response.watch_id;
    note!(
        "watch {id} at server {}: revision {}, {} events, created {}, cancelled {}",
        etcd.server,
        revision(response.header),
        response.events.len(),
        response.created,
        response.canceled
    );
    if response.created && response.canceled {
        etcd.log_in_as_root().await;
        return Err(Status::permission_denied(response.cancel_reason));
    }
    if response.created {
        // The server answers the requests in their order.
        let watch = watches.iter_mut().find(|watch| watch.id.is_none());
        let Some(watch) = watch else { fail!(Watches, "nobody has requested watch {id}") };
        watch.on_created(etcd, &response);
        return Ok(());
    }
    for watch in watches.iter_mut().filter(|watch| watch.compacted.is_none()) {
        if watch.id.is_some_and(|own| id == own || id == ALL_WATCHES) {
            watch.on_response(etcd, &response);
        }
    }
    Ok(())
}

fn any_watch(etcd: &mut Connection, number: i64) -> Watch {
    let start_revision = if etcd.one_in(3) { 0 } else { etcd.any_revision() };
    let request = WatchCreateRequest {
        progress_notify: etcd.rng.bool(),
        filters: (0..2).filter(|_| etcd.one_in(6)).collect(),
        prev_kv: etcd.rng.bool(),
        watch_id: if etcd.rng.bool() { 0 } else { 100 + number },
        fragment: etcd.rng.bool(),
        ..request_for(any_keys(etcd), start_revision)
    };
    Watch::new(etcd, request)
}

/// Follows a few watches on one stream, and moves them to other servers.
pub(super) async fn watch(etcd: &mut Connection) -> Result {
    let mut watches: Vec<_> = (0..etcd.rng.i64(1..4)).map(|it| any_watch(etcd, it)).collect();
    for _ in 0..etcd.rng.u32(1..4) {
        if let Err(status) = follow(etcd, &mut watches).await {
            note!("a watch stream has failed: {}", status.message());
            etcd.pause(1_000).await;
        }
        watches.retain(|watch| watch.compacted.is_none());
        etcd.switch_server();
    }
    Ok(())
}

async fn follow(etcd: &mut Connection, watches: &mut [Watch]) -> Result {
    let mut stream = open(etcd, watches).await?;
    for _ in 0..etcd.rng.u32(1..5) {
        // A request right after the creation finds the watches still behind.
        if etcd.rng.bool() {
            stream.send(wrap(RequestUnion::ProgressRequest(Empty {})));
        }
        if etcd.one_in(12) {
            stream.requests = None;
        }
        if etcd.one_in(6) {
            // A slow client lets a backlog grow.
            etcd.pause(2_000).await;
        }
        let end = tokio::time::Instant::now() + etcd.duration(2_000);
        while let Ok(response) = tokio::time::timeout_at(end, stream.expect()).await {
            dispatch(etcd, watches, response?).await?;
        }
    }
    // The other watches end with the dropped stream.
    let Some(watch_id) = watches.first().and_then(|watch| watch.id) else { return Ok(()) };
    stream.send(wrap(RequestUnion::CancelRequest(WatchCancelRequest { watch_id })));
    while let Ok(response) = timeout(Duration::from_millis(50), stream.expect()).await {
        let response = response?;
        if response.canceled && response.watch_id == watch_id && response.compact_revision == 0 {
            break;
        }
        dispatch(etcd, watches, response).await?;
    }
    Ok(())
}

/// Watches all keys for the whole run.
pub(super) async fn audit(mut etcd: Connection) {
    let mut start = 1;
    loop {
        let request = WatchCreateRequest { fragment: true, ..request_for(Keys::all(), start) };
        let mut watches = [Watch { is_auditor: true, ..Watch::new(&etcd, request) }];
        etcd.record().audited_until = start;
        start = loop {
            if let Err(status) = audit_stream(&mut etcd, &mut watches).await {
                note!("the auditor's stream has failed: {}", status.message());
                etcd.disconnect();
            }
            if let Some(compacted) = watches[0].compacted {
                break compacted;
            }
            etcd.switch_server();
            sleep(Duration::from_millis(200)).await;
        };
    }
}

/// Returns after a compaction, or if the server is silent while other clients see new revisions.
async fn audit_stream(etcd: &mut Connection, watches: &mut [Watch; 1]) -> Result {
    let mut stream = open(etcd, watches).await?;
    while watches[0].compacted.is_none() {
        let latest = etcd.record().latest;
        match timeout(Duration::from_secs(2), stream.expect()).await {
            Ok(response) => dispatch(etcd, watches, response?).await?,
            Err(_) if latest.max(1) >= watches[0].request.start_revision.max(2) => break,
            Err(_) => {}
        }
    }
    Ok(())
}
