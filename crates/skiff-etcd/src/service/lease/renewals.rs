//! Collects the renewals of a node's clients into batches, and gets each batch answered.
//!
//! A batch goes to the leader's keeper. The leases that the keeper leaves undecided are then renewed
//! through the log. Neither step waits for this node's own disk, and both are repeated until they have
//! a response, so that the next leader can answer for one that hangs.

use std::{
    mem,
    sync::{Arc, Mutex},
    time::Duration,
};

use futures_util::{StreamExt, stream::FuturesUnordered};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot},
    time::{Instant, sleep, sleep_until, timeout},
};

use super::keeper::UNDECIDED;
use crate::{
    Store,
    error::Error,
    lock,
    proto::{self, KeeperRequest, KeeperResponse, LeaseResponse, command::Kind},
    service::{
        User,
        backend::{Backend, RETRY_INTERVAL},
    },
    store::Action,
};

/// The most renewals of all streams that are in flight, besides one for each stream. A renewal stays
/// in memory until its client reads the response.
const PIPELINED_MAX: usize = 32 << 10;
/// The most renewals in one call or log entry. A larger call would queue behind bulk data.
const BATCH_MAX: usize = 1024;
/// The most renewals that wait for a batch.
const QUEUE_MAX: usize = 128 << 10;
/// A batch that is in flight for this long no longer holds back the next one.
const OVERLAP_DELAY: Duration = Duration::from_millis(250);
/// A batch without a response is sent again at this interval, which is below any lease's TTL.
const REPEAT_INTERVAL: Duration = Duration::from_secs(1);
/// It is not repeated while this many of its attempts are in flight, since copies add to an overload.
const ATTEMPTS_MAX: usize = 3;
/// The most batches that are in flight.
const BATCHES_MAX: usize = 32;
/// The limit of the read that confirms a refusal. The other renewals of the batch wait for it.
const RECHECK_TIMEOUT: Duration = Duration::from_millis(500);

type Waiter = oneshot::Sender<Result<LeaseResponse, Error>>;

/// A renewal that waits for a batch.
#[derive(Debug)]
struct Renewal {
    /// The user who requested it.
    user: User,
    /// The ID of the lease.
    id: i64,
    /// Returns the result to the stream.
    waiter: Waiter,
}

/// The renewals of all streams.
#[derive(Debug)]
pub(in crate::service) struct Renewals {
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
    pub(super) async fn place(&self, own: Arc<Semaphore>) -> Option<OwnedSemaphorePermit> {
        match Arc::clone(&self.pipelined).try_acquire_owned() {
            Ok(place) => Some(place),
            Err(_) => own.acquire_owned().await.ok(),
        }
    }

    pub(super) async fn renew(&self, user: User, id: i64) -> Result<LeaseResponse, Error> {
        let (waiter, response) = oneshot::channel();
        match &mut *lock(&self.queue) {
            queue if queue.len() < QUEUE_MAX => queue.push(Renewal { user, id, waiter }),
            _ => return Err(Error::TooManyRequests),
        }
        self.queued.notify_one();
        response.await.unwrap_or(Err(Error::Timeout))
    }

    /// Sends the queued renewals, normally one batch at a time. Those that arrive in the meantime
    /// form the next batch. Batches may overtake each other, because a renewal counts from the
    /// moment at which the leader has it.
    pub(in crate::service) async fn run(&self, backend: &Backend) {
        let mut batches = FuturesUnordered::new();
        let mut started = Instant::now();
        loop {
            // A batch that is stuck must not let the leases of later renewals expire.
            let delay = if batches.is_empty() { Duration::ZERO } else { OVERLAP_DELAY };
            tokio::select! {
                biased;
                Some(()) = batches.next() => {}
                queue = self.take_at(started + delay), if batches.len() < BATCHES_MAX => {
                    started = Instant::now();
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

/// A renewal that its user may make.
struct Permitted {
    id: i64,
    waiter: Waiter,
}

/// Answers each renewal of a batch.
async fn renew_batch(backend: &Backend, batch: Vec<Renewal>) {
    let store = backend.local().await;
    // Before the first keeper, the leader may run a release that ignores calls.
    let has_keeper = store.as_ref().is_ok_and(|store| store.leases().last_keeper() > 0);
    let mut renewals = permitted(backend, store, batch).await;
    if has_keeper {
        let ask = |leases| backend.ask_keeper(KeeperRequest { leases, renews: true });
        renewals = renew_with(backend, renewals, ask).await;
    }
    // The leader's response is enough. This node's own disk may be stalled, and a renewal changes
    // nothing that a serializable read or a watch could miss.
    let commit = |leases| async move {
        let outcome = backend.commit_as_root(Kind::Renew(proto::Renewals { leases })).await?;
        Ok(KeeperResponse { revision: outcome.revision, ttls: outcome.ttls })
    };
    renew_with(backend, renewals, commit).await;
}

/// Answers the renewals that `attempt` decides, and returns the others.
async fn renew_with<F: Future<Output = Result<KeeperResponse, Error>>>(
    backend: &Backend,
    renewals: Vec<Permitted>,
    attempt: impl Fn(Vec<i64>) -> F,
) -> Vec<Permitted> {
    let mut wanted = renewals.into_iter().filter(|renewal| !renewal.waiter.is_closed());
    let mut undecided = Vec::new();
    loop {
        let part: Vec<_> = wanted.by_ref().take(BATCH_MAX).collect();
        if part.is_empty() {
            return undecided;
        }
        let leases: Vec<_> = part.iter().map(|renewal| renewal.id).collect();
        let result = repeat(backend, || attempt(leases.clone())).await;
        for (index, renewal) in part.into_iter().enumerate() {
            let response = result.as_ref().map_err(Error::clone).map(|response| LeaseResponse {
                header: backend.header(response.revision),
                id: renewal.id,
                ttl: response.ttls.get(index).copied().unwrap_or(UNDECIDED),
            });
            if response.as_ref().is_ok_and(|response| response.ttl == UNDECIDED) {
                undecided.push(renewal);
            } else {
                let _stream_ended = renewal.waiter.send(response);
            }
        }
    }
}

/// Refuses the renewals that their users may not make. A stream must not check this itself: it is
/// not polled while its client does not read, and could then hold the state machine's lock.
async fn permitted(
    backend: &Backend,
    store: Result<Store, Error>,
    queue: Vec<Renewal>,
) -> Vec<Permitted> {
    let check = |store: &Result<Store, Error>, user: &User, id| {
        let store = store.as_ref().map_err(Error::clone)?;
        Ok(store.auth().grants(user)?.lease(Action::Write, store.leases(), id)?)
    };
    let mut permitted = Vec::new();
    let mut doubtful = Vec::new();
    for Renewal { user, id, waiter } in queue {
        match check(&store, &user, id) {
            Ok(()) => permitted.push(Permitted { id, waiter }),
            Err(_) => doubtful.push(Renewal { user, id, waiter }),
        }
    }
    // The local store may lack a new user or permission, so a refusal needs a current store.
    if !doubtful.is_empty() {
        let store = timeout(RECHECK_TIMEOUT, backend.latest()).await.unwrap_or(Err(Error::Timeout));
        for Renewal { user, id, waiter } in doubtful {
            match check(&store, &user, id) {
                Ok(()) => permitted.push(Permitted { id, waiter }),
                Err(error) => drop(waiter.send(Err(error))),
            }
        }
    }
    permitted
}

/// Renews leases with `attempt`. Unlike any other request, that is repeated if its outcome is unknown:
/// a second renewal only makes a lease end later, while waiting for a hung leader would let the new
/// leader end it.
///
/// It is also repeated while its response is overdue. A leader with a stalled disk commits commands
/// without answering them, and a holder may send no renewal before it has the last response.
async fn repeat<F: Future<Output = Result<KeeperResponse, Error>>>(
    backend: &Backend,
    attempt: impl Fn() -> F,
) -> Result<KeeperResponse, Error> {
    let attempts = async {
        // An earlier attempt may only be slow, so its response still counts.
        let mut pending = FuturesUnordered::new();
        let mut is_due = true;
        loop {
            let term = backend.node.term();
            let mut statuses = backend.node.watch();
            if is_due {
                pending.push(attempt());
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
