//! The Lease service. Renewals go through the log, so that a change of leader cannot lose them.
//!
//! A follower answers a renewal as soon as the leader has applied it, so a stall of that follower's
//! disk ends no lease. If the leader's disk stalls, the node repeats the renewal at each
//! `REPEAT_INTERVAL`, so that the next leader can answer it.

mod pacer;

use std::{
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep, sleep_until, timeout},
};

use self::pacer::Pacer;
use super::{Backend, Messages, Output, Service, User, backend::RETRY_INTERVAL, decode};
use crate::{
    Store,
    error::Error,
    lock,
    proto::{
        self, HeaderResponse, LeaseGrantRequest, LeaseId, LeaseLeasesResponse, LeaseResponse,
        LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, Outcome, command::Kind,
    },
    store::Action,
};

/// The most renewals of one stream that are in flight.
const PIPELINE: usize = 256;
/// The most renewals of all streams that are in flight, besides one for each stream. A renewal stays
/// in memory until its client reads the response.
const PIPELINED_MAX: usize = 4 * BATCH_MAX;
/// The most renewals in one log entry.
const BATCH_MAX: usize = 8192;
/// The most renewals that wait for an entry.
const QUEUE_MAX: usize = 16 * BATCH_MAX;
/// A batch that is in flight for this long no longer holds back the next one.
const OVERLAP_DELAY: Duration = Duration::from_millis(250);
/// A batch without a response is proposed again at this interval, which is below any lease's TTL.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// It is not repeated while this many of its commands are in flight, since copies add to an overload.
const ATTEMPTS_MAX: usize = 3;
/// The most batches that are in flight.
const BATCHES_MAX: usize = 32;
/// The limit of the read that confirms a refusal. The other renewals of the batch wait for it.
const RECHECK_TIMEOUT: Duration = Duration::from_millis(500);

type Waiter = oneshot::Sender<Result<LeaseResponse, Error>>;

/// A renewal that waits for a log entry.
#[derive(Debug)]
struct Renewal {
    /// The user who requested it.
    user: User,
    /// The ID of the lease.
    id: i64,
    /// Returns the result to the stream.
    waiter: Waiter,
}

/// Collects the renewals of all streams into few commands.
#[derive(Debug)]
pub(super) struct Renewals {
    queue: Mutex<Vec<Renewal>>,
    queued: Notify,
    pipelined: Arc<Semaphore>,
}

impl Default for Renewals {
    fn default() -> Self {
        let pipelined = Arc::new(Semaphore::new(PIPELINED_MAX));
        Self { queue: Mutex::default(), queued: Notify::new(), pipelined }
    }
}

impl Renewals {
    /// Waits until a stream may start another renewal. `own` is the stream's single place, so that
    /// clients that do not read can slow the other streams, but never stop them.
    async fn place(&self, own: Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        match Arc::clone(&self.pipelined).try_acquire_owned() {
            Ok(place) => Some(place),
            Err(_) => own.acquire_owned().await.ok(),
        }
    }

    async fn renew(&self, user: User, id: i64) -> Result<LeaseResponse, Error> {
        let (waiter, response) = oneshot::channel();
        match &mut *lock(&self.queue) {
            queue if queue.len() < QUEUE_MAX => queue.push(Renewal { user, id, waiter }),
            _ => return Err(Error::TooManyRequests),
        }
        self.queued.notify_one();
        response.await.unwrap_or(Err(Error::Timeout))
    }

    /// Proposes the queued renewals, normally one batch at a time. Those that arrive in the meantime
    /// form the next batch. Batches may overtake each other, because a renewal counts from the
    /// moment at which it is applied.
    pub(super) async fn run(&self, backend: &Backend) {
        let mut batches = FuturesUnordered::new();
        let mut started = Instant::now();
        let mut pause = Duration::ZERO;
        let mut pacer = Pacer::new(started);
        loop {
            // A command that is stuck must not let the leases of later renewals expire.
            let delay = if batches.is_empty() { pause } else { pause.max(OVERLAP_DELAY) };
            tokio::select! {
                biased;
                Some(()) = batches.next() => {}
                queue = self.take_at(started + delay), if batches.len() < BATCHES_MAX => {
                    started = Instant::now();
                    pause = pacer.record(queue.len(), started);
                    batches.push(renew_batch(backend, queue));
                }
            }
        }
    }

    /// Waits until `earliest` has passed and a renewal is queued, and then takes the whole queue.
    async fn take_at(&self, earliest: Instant) -> Vec<Renewal> {
        // Even an expired timer can wait for the runtime's next millisecond.
        if earliest > Instant::now() {
            sleep_until(earliest).await;
        }
        loop {
            let queue = mem::take(&mut *lock(&self.queue));
            if !queue.is_empty() {
                return queue;
            }
            self.queued.notified().await;
        }
    }
}

/// Executes a batch of renewals in as few commands as possible, and answers each renewal.
async fn renew_batch(backend: &Backend, batch: Vec<Renewal>) {
    let mut queue = permitted(backend, batch).await.into_iter();
    loop {
        let wanted = queue.by_ref().filter(|(_, waiter)| !waiter.is_closed());
        let (leases, waiters): (Vec<_>, Vec<_>) = wanted.take(BATCH_MAX).unzip();
        if leases.is_empty() {
            return;
        }
        let result = renew_all(backend, &leases).await;
        for (index, (id, waiter)) in leases.into_iter().zip(waiters).enumerate() {
            let response = result.as_ref().map_err(Error::clone).map(|outcome| {
                let ttl = outcome.ttls.get(index).copied().unwrap_or(0);
                LeaseResponse { header: backend.header(outcome.revision), id, ttl }
            });
            let _stream_ended = waiter.send(response);
        }
    }
}

/// Refuses the renewals that their users may not make. A stream must not check this itself: it is
/// not polled while its client does not read, and could then hold the state machine's lock.
async fn permitted(backend: &Backend, queue: Vec<Renewal>) -> Vec<(i64, Waiter)> {
    let check = |store: &Result<Store, Error>, user: &User, id| {
        let store = store.as_ref().map_err(Error::clone)?;
        Ok(store.auth().grants(user)?.lease(Action::Write, store.leases(), id)?)
    };
    let store = backend.local().await;
    let mut permitted = Vec::new();
    let mut doubtful = Vec::new();
    for Renewal { user, id, waiter } in queue {
        match check(&store, &user, id) {
            Ok(()) => permitted.push((id, waiter)),
            Err(_) => doubtful.push(Renewal { user, id, waiter }),
        }
    }
    // The local store may lack a new user or permission, so a refusal needs a current store.
    if !doubtful.is_empty() {
        let store = timeout(RECHECK_TIMEOUT, backend.latest()).await.unwrap_or(Err(Error::Timeout));
        for Renewal { user, id, waiter } in doubtful {
            match check(&store, &user, id) {
                Ok(()) => permitted.push((id, waiter)),
                Err(error) => drop(waiter.send(Err(error))),
            }
        }
    }
    permitted
}

/// Renews leases in one command. Unlike any other command, it is repeated if its outcome is
/// unknown: a second renewal only makes a lease end later, while waiting for a hung leader would
/// let the new leader end it.
///
/// The command is also repeated while its response is overdue. A leader with a stalled disk commits
/// commands without answering them, and a holder may send no renewal before it has the last response.
///
/// The leader's response is enough. This node's own disk may be stalled, and a renewal changes
/// nothing that a serializable read or a watch could miss.
async fn renew_all(backend: &Backend, leases: &[i64]) -> Result<Outcome, Error> {
    let attempts = async {
        // An earlier attempt may only be slow, so its response still counts.
        let mut pending = FuturesUnordered::new();
        let mut is_due = true;
        loop {
            let term = backend.node.term();
            let mut statuses = backend.node.watch();
            if is_due {
                let command = Kind::Renew(proto::Renewals { leases: leases.to_vec() });
                pending.push(backend.commit_as_root(command));
            }
            is_due = tokio::select! {
                biased;
                Some(result) = pending.next() => match result {
                    Err(Error::Timeout) => {
                        sleep(RETRY_INTERVAL).await;
                        true
                    }
                    // A copy may be refused as overload, although the original succeeds.
                    Err(_) if !pending.is_empty() => false,
                    result => return result,
                },
                Some(_) = statuses.wait_for(|status| status.term != term) => true,
                () = sleep(REPEAT_INTERVAL) => {
                    pending.len() < ATTEMPTS_MAX && backend.node.leader().is_some()
                }
            };
        }
    };
    timeout(backend.timeout(), attempts).await.unwrap_or(Err(Error::Timeout))
}

impl Service {
    pub(super) async fn grant(
        &self,
        user: &User,
        request: LeaseGrantRequest,
    ) -> Result<LeaseResponse, Error> {
        let outcome = self.backend.execute(user, Kind::Grant(request)).await?;
        let id = outcome.lease;
        let ttl = outcome.ttls.first().copied().unwrap_or(0);
        Ok(LeaseResponse { header: self.backend.header(outcome.revision), id, ttl })
    }

    pub(super) async fn revoke(
        &self,
        user: &User,
        lease: LeaseId,
    ) -> Result<HeaderResponse, Error> {
        self.execute(user, Kind::Revoke(lease)).await
    }

    /// Serves a KeepAlive stream. Several renewals can be in flight, and their responses keep the
    /// order of the requests.
    pub(super) fn keep_alive(
        self: Arc<Self>,
        user: User,
        requests: Messages,
        output: Output,
    ) -> impl Stream<Item = Result<Bytes, Error>> {
        let own = Arc::new(Semaphore::new(1));
        let service = Arc::clone(&self);
        let admit = move |request: Result<Bytes, Error>| {
            let service = Arc::clone(&service);
            let own = Arc::clone(&own);
            let lease = request.and_then(decode::<LeaseId>);
            async move { (lease, service.renewals.place(own).await) }
        };
        let renew = move |(lease, place): (Result<LeaseId, Error>, _)| {
            let service = Arc::clone(&self);
            let user = user.clone();
            let output = output.clone();
            let renewal =
                async move { output.one(service.renewals.renew(user, lease?.id).await?).await };
            // A finished renewal keeps its place while it waits in the pipeline.
            renewal.map(move |response| (response, place))
        };
        requests.then(admit).map(renew).buffered(PIPELINE).map(|(response, _place)| response)
    }

    pub(super) async fn time_to_live(
        &self,
        user: &User,
        LeaseTimeToLiveRequest { id, keys: wants_keys }: LeaseTimeToLiveRequest,
        output: &Output,
    ) -> Result<Bytes, Error> {
        let store = self.backend.latest().await?;
        let header = self.backend.header(store.revision());
        let grants = store.auth().grants(user)?;
        if wants_keys {
            grants.lease(Action::Read, store.leases(), id)?;
        }
        self.respond(store, output, move |reader| {
            let leases = reader.store().leases();
            let (granted_ttl, ttl) = leases.time_to_live(id).unwrap_or((0, -1));
            let mut keys = Vec::new();
            for record in leases.keys(id).take_while(|_| wants_keys) {
                reader.spend(1)?;
                keys.push(reader.message_without_value(record)?.key);
            }
            Ok(LeaseTimeToLiveResponse { header, id, ttl, granted_ttl, keys })
        })
        .await
    }

    pub(super) async fn leases(&self, user: &User, output: &Output) -> Result<Bytes, Error> {
        let store = self.backend.latest().await?;
        let header = self.backend.header(store.revision());
        let user = user.clone();
        self.respond(store, output, move |reader| {
            let all = reader.store().leases();
            let grants = reader.store().auth().grants(&user)?;
            let leases = all.by_expiry().map(|id| {
                grants.lease(Action::Read, all, id)?;
                reader.spend(1).map(|()| LeaseId { id })
            });
            Ok(LeaseLeasesResponse { header, leases: leases.collect::<Result<_, _>>()? })
        })
        .await
    }
}
