//! The Lease service. `renewals` collects the renewals of a node's clients, and the leader's `keeper`
//! answers them.

mod deadlines;
mod keeper;
mod renewals;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{FutureExt, Stream, StreamExt};
use tokio::{sync::Semaphore, time::Instant};

use self::keeper::UNDECIDED;
pub(super) use self::{keeper::Keeper, renewals::Renewals};
use super::{Messages, Output, Service, User, decode};
use crate::{
    error::Error,
    proto::{
        HeaderResponse, KeeperRequest, LeaseGrantRequest, LeaseId, LeaseLeasesResponse,
        LeaseResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse, command::Kind,
    },
    store::Action,
};

/// The most renewals of one stream that are in flight.
const PIPELINE: usize = 256;

impl Service {
    pub(super) async fn grant(
        &self,
        user: &User,
        request: LeaseGrantRequest,
        deadline: Option<Instant>,
    ) -> Result<LeaseResponse, Error> {
        let outcome = self.backend.execute_until(user, Kind::Grant(request), deadline).await?;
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
        let (granted_ttl, mut ttl) = store.leases().time_to_live(id).unwrap_or((0, -1));
        // Only the keeper knows of the latest renewal. Without its answer, the store has a bound.
        if granted_ttl > 0 && store.leases().keeper().is_some() {
            let request = KeeperRequest { leases: vec![id], renews: false };
            let response = self.backend.ask_keeper(request).await.unwrap_or_default();
            ttl = response.ttls.first().copied().filter(|left| *left != UNDECIDED).unwrap_or(ttl);
        }
        self.respond(store, output, move |reader| {
            let leases = reader.store().leases();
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
