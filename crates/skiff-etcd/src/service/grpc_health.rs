//! gRPC's health service: the node's readiness, once or as a stream of its changes.
//!
//! Readiness includes a linearizable read, so no event announces its changes. While any stream is
//! open, the node probes itself periodically, and all streams share the result.
//! A stream thus sends the result of `Check`, and then each change within about a second.
//!
//! When the node stops or is removed, a stream reports `NOT_SERVING` and ends with `Unavailable`.
//! The only service has the empty name; a stream for any other name gets `SERVICE_UNKNOWN`.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use tokio::{
    sync::{Notify, Semaphore, watch},
    time::{Instant, sleep},
};
use tonic::Code;

use super::{Messages, Reply, Responses, Service, exceeded, first};
use crate::error::Error;

const PROBE_INTERVAL: Duration = Duration::from_secs(1);

/// The values of `HealthCheckResponse.ServingStatus`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ServingStatus {
    Serving = 1,
    NotServing = 2,
    ServiceUnknown = 3,
}

#[derive(Clone, Copy, Debug)]
struct Probed {
    status: ServingStatus,
    began_at: Instant,
}

/// The limit and the probes that the streams share.
#[derive(Debug)]
pub(super) struct HealthWatches {
    /// One permit for each stream. A stream needs no login and has no time limit, so it must not
    /// take the place of a call.
    slots: Arc<Semaphore>,
    latest: watch::Sender<Option<Probed>>,
    subscribed: Notify,
}

impl HealthWatches {
    pub(super) fn new(streams_max: usize) -> Self {
        Self {
            slots: Arc::new(Semaphore::new(streams_max)),
            latest: watch::Sender::default(),
            subscribed: Notify::new(),
        }
    }
}

impl ServingStatus {
    /// The gRPC header, and a response with this status as its first field.
    fn message(self) -> Bytes {
        Bytes::copy_from_slice(&[0, 0, 0, 0, 2, 0x08, self as u8])
    }
}

impl Service {
    /// Serves `Check`. The server as a whole is the only service, and its name is empty.
    pub(crate) async fn check_health(&self, mut requests: Messages) -> Result<Reply, Error> {
        if !first(&mut requests).await?.is_empty() {
            return Err(Error::other(Code::NotFound, "unknown service"));
        }
        Ok(Reply::One(self.serving_status().await.message()))
    }

    /// Serves `Watch`. Like any other stream, it ends when clients should move to another node.
    pub(crate) async fn watch_health(
        &self,
        mut requests: Messages,
        deadline: Option<Instant>,
    ) -> Result<Reply, Error> {
        let slot = Arc::clone(&self.health_watches.slots).try_acquire_owned();
        let slot = slot.map_err(|_| Error::Postponed)?;
        let start = async {
            if first(&mut requests).await?.is_empty() {
                return Ok(self.status_changes(self.serving_status().await).boxed());
            }
            // The protocol keeps this stream open, in case the service appears later.
            let unknown = stream::iter([Ok(ServingStatus::ServiceUnknown.message())]);
            let ended = stream::once(self.health.ended(false)).map(Err);
            Ok::<Messages, Error>(unknown.chain(ended).boxed())
        };
        let responses = tokio::select! {
            biased;
            responses = start => responses?,
            error = exceeded(deadline) => return Err(error),
        };
        Ok(Reply::Many(Responses::new(responses, exceeded(deadline), slot)))
    }

    /// Probes the node while any stream is open. It never completes.
    pub(super) async fn probe_for_health_watches(&self) {
        let HealthWatches { latest, subscribed, .. } = &self.health_watches;
        loop {
            subscribed.notified().await;
            while latest.receiver_count() > 0 {
                let began_at = Instant::now();
                let status = self.serving_status().await;
                latest.send_replace(Some(Probed { status, began_at }));
                sleep(PROBE_INTERVAL).await;
            }
        }
    }

    async fn serving_status(&self) -> ServingStatus {
        match self.readiness().await {
            Ok(_) => ServingStatus::Serving,
            Err(_) => ServingStatus::NotServing,
        }
    }

    /// The `current` status, each change of it, and finally the error that ends the stream.
    fn status_changes(
        &self,
        current: ServingStatus,
    ) -> impl Stream<Item = Result<Bytes, Error>> + use<> {
        let since = Instant::now();
        let latest = self.health_watches.latest.subscribe();
        self.health_watches.subscribed.notify_one();
        let probes = stream::unfold(latest, move |mut latest| async move {
            loop {
                latest.changed().await.ok()?;
                let probed = *latest.borrow_and_update();
                // A probe that began earlier could take the stream back to an outdated status.
                if let Some(probed) = probed.filter(|probed| probed.began_at >= since) {
                    return Some((probed.status, latest));
                }
            }
        });
        let probes = probes.take_until(self.health.ended(false));
        // A client keeps using a connection until it receives another status than `Serving`.
        let last = stream::iter([ServingStatus::NotServing]);
        let mut sent = None;
        let is_change = move |status: &ServingStatus| {
            let previous = sent.replace(*status);
            std::future::ready(previous != sent)
        };
        let changes = stream::iter([current]).chain(probes).chain(last).filter(is_change);
        changes.map(|status| Ok(status.message())).chain(stream::iter([Err(Error::Stopped)]))
    }
}
