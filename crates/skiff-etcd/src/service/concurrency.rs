//! The Lock and Election services.
//!
//! A contender puts the key `NAME/LEASE`. The key with the lowest creation revision holds the lock
//! or leads. etcd's client libraries use the same keys, so they can contend with these services.

mod contender;

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::oneshot;
use tonic::Code;

use super::{Messages, Output, Service, User, output::blocking, watch::Subscription};
use crate::{
    Store,
    error::Error,
    key_range::KeyRange,
    proto::{
        CampaignRequest, CampaignResponse, Compare, DeleteRangeRequest, HeaderResponse, LeaderKey,
        LeaderRequest, LeaderResponse, LeaseGrantRequest, LockRequest, LockResponse,
        ProclaimRequest, PutRequest, RequestOp, ResignRequest, TxnRequest, UnlockRequest,
        command::Kind,
        compare::{CompareTarget, TargetUnion},
        request_op::Request,
    },
    store::Record,
};

/// The TTL in seconds of the lease that a contender without one gets.
const DEFAULT_TTL: i64 = 60;

/// The keys of one lock or election.
#[derive(Clone, Debug)]
struct Contenders {
    prefix: Bytes,
    end: Bytes,
}

impl Contenders {
    fn of(name: &[u8]) -> Self {
        Self { prefix: [name, b"/"].concat().into(), end: [name, b"0"].concat().into() }
    }

    fn range(&self) -> KeyRange<'_> {
        KeyRange::new(&self.prefix, &self.end)
    }

    /// Returns the store if the user may read all contenders.
    fn readable(&self, store: Store, user: &User) -> Result<Store, Error> {
        store.auth().grants(user)?.read(&self.prefix, &self.end)?;
        Ok(store)
    }

    /// Scans the contenders at a position of the history, off the runtime: there may be many.
    async fn pick(
        &self,
        store: Store,
        position: u64,
        pick: impl FnOnce(&mut dyn Iterator<Item = &Record>) -> Option<Record> + Send + 'static,
    ) -> Result<Option<Record>, Error> {
        let all = self.clone();
        blocking(move || Ok(pick(&mut store.keys().scan(all.range(), position).flatten()))).await
    }

    async fn first(&self, store: Store, position: u64) -> Result<Option<Record>, Error> {
        self.pick(store, position, |all| all.min_by_key(|one| one.create_revision()).cloned()).await
    }

    /// The last contender that was created before `revision`.
    async fn before(&self, store: Store, revision: i64) -> Result<Option<Record>, Error> {
        let position = store.keys().history().end();
        self.pick(store, position, move |all| {
            let earlier = all.filter(|one| one.create_revision() < revision);
            earlier.max_by_key(|one| one.create_revision()).cloned()
        })
        .await
    }
}

/// The result of a contender that has won its lock or election.
struct Won {
    /// The contender's key, which is now the first.
    held: LeaderKey,
    /// The store's revision when the contender won.
    revision: i64,
}

/// A transaction that executes `then` if a field of `key` has a value.
fn if_equal(key: &Bytes, target: CompareTarget, value: TargetUnion, then: Request) -> Kind {
    let key = key.clone();
    let target = target.into();
    let target_union = Some(value);
    let compare = vec![Compare { key, target, target_union, ..Compare::default() }];
    let success = vec![RequestOp { request: Some(then) }];
    Kind::Txn(TxnRequest { compare, success, failure: Vec::new() })
}

fn if_created_at(key: &Bytes, revision: i64, then: Request) -> Kind {
    if_equal(key, CompareTarget::Create, TargetUnion::CreateRevision(revision), then)
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> PutRequest {
    PutRequest { key: key.clone(), value, lease, ..PutRequest::default() }
}

fn delete(key: &Bytes) -> DeleteRangeRequest {
    DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() }
}

fn required(leader: Option<LeaderKey>) -> Result<LeaderKey, Error> {
    leader.ok_or_else(|| Error::other(Code::Unknown, r#""leader" field must be provided"#))
}

impl Service {
    pub(super) async fn lock(
        self: &Arc<Self>,
        user: &User,
        request: LockRequest,
    ) -> Result<LockResponse, Error> {
        let Won { held, revision } =
            self.contend(user, &request.name, request.lease, Bytes::new()).await?;
        Ok(LockResponse { header: self.backend.header(revision), key: held.key })
    }

    pub(super) async fn unlock(
        &self,
        user: &User,
        request: UnlockRequest,
    ) -> Result<HeaderResponse, Error> {
        self.execute(user, Kind::Delete(delete(&request.key))).await
    }

    pub(super) async fn campaign(
        self: &Arc<Self>,
        user: &User,
        CampaignRequest { name, lease, value }: CampaignRequest,
    ) -> Result<CampaignResponse, Error> {
        let Won { held, revision } = self.contend(user, &name, lease, value).await?;
        let leader = Some(LeaderKey { name, ..held });
        Ok(CampaignResponse { header: self.backend.header(revision), leader })
    }

    pub(super) async fn proclaim(
        &self,
        user: &User,
        request: ProclaimRequest,
    ) -> Result<HeaderResponse, Error> {
        let LeaderKey { key, rev, lease, .. } = required(request.leader)?;
        let not_leader = || Error::other(Code::Unknown, "election: not leader");
        if rev == 0 {
            return Err(not_leader());
        }
        let txn = if_created_at(&key, rev, Request::RequestPut(put(&key, request.value, lease)));
        match self.backend.execute(user, txn).await? {
            outcome if outcome.branches == [true] => {
                Ok(HeaderResponse { header: self.backend.header(outcome.revision) })
            }
            _ => Err(not_leader()),
        }
    }

    pub(super) async fn resign(
        &self,
        user: &User,
        request: ResignRequest,
    ) -> Result<HeaderResponse, Error> {
        let LeaderKey { key, rev, .. } = required(request.leader)?;
        self.execute(user, if_created_at(&key, rev, Request::RequestDeleteRange(delete(&key))))
            .await
    }

    pub(super) async fn leader(
        &self,
        user: &User,
        request: LeaderRequest,
    ) -> Result<LeaderResponse, Error> {
        let contenders = Contenders::of(&request.name);
        let store = contenders.readable(self.backend.latest().await?, user)?;
        let header = self.backend.header(store.revision());
        let end = store.keys().history().end();
        match contenders.first(store, end).await? {
            Some(leader) => Ok(LeaderResponse { header, kv: Some(leader.to_message()) }),
            None => Err(Error::other(Code::Unknown, "election: no leader")),
        }
    }

    /// Streams the current leader, and then each new leader and each value that one proclaims.
    pub(super) async fn observe(
        self: Arc<Self>,
        user: User,
        request: LeaderRequest,
        output: Output,
    ) -> Result<Messages, Error> {
        let contenders = Contenders::of(&request.name);
        // The subscription precedes the read, so that no change falls between the two.
        let mut subscription = self.hub.subscribe();
        subscription.add(0, contenders.range())?;
        let position =
            contenders.readable(self.backend.latest().await?, &user)?.keys().history().end();
        let observer =
            Observer { service: self, user, contenders, subscription, position, sent: None };
        let responses =
            stream::try_unfold((observer, output), |(mut observer, output)| async move {
                let response = output.one(observer.next().await?).await?;
                Ok(Some((response, (observer, output))))
            });
        Ok(responses.boxed())
    }

    /// Waits until the lease's key is the first.
    async fn contend(
        self: &Arc<Self>,
        user: &User,
        name: &[u8],
        mut lease: i64,
        value: Bytes,
    ) -> Result<Won, Error> {
        let contenders = Contenders::of(name);
        // A contender must be able to read the others. That is checked before a lease or a key is
        // created for it.
        if user.is_some() {
            contenders.readable(self.backend.latest().await?, user)?;
        }
        // A repeated call finds its key only if the client knows the lease.
        let is_resumable = lease != 0;
        if lease == 0 {
            lease = self.grant(user, LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }, None).await?.id;
        }
        let (reply, result) = oneshot::channel();
        // A task, so that the key is removed if the client cancels the call.
        tokio::spawn(contender::run(
            Arc::clone(self),
            user.clone(),
            contenders,
            lease,
            is_resumable,
            value,
            reply,
        ));
        result.await.unwrap_or(Err(Error::Timeout))
    }
}

/// Follows an election through the history, so that no leader is missed.
struct Observer {
    service: Arc<Service>,
    user: User,
    contenders: Contenders,
    subscription: Subscription,
    /// The next position at which to determine the leader.
    position: u64,
    /// The last leader sent.
    sent: Option<LeaderVersion>,
}

/// Identifies a leader and the value that it has proclaimed.
#[derive(PartialEq, Eq)]
struct LeaderVersion {
    /// The leader's key.
    key: Vec<u8>,
    /// The revision at which that key was last put.
    mod_revision: i64,
}

impl Observer {
    /// Waits for the next leader, or the next value of the current one. It determines the leader
    /// after each revision that changes a contender.
    async fn next(&mut self) -> Result<LeaderResponse, Error> {
        loop {
            let store =
                self.contenders.readable(self.service.backend.local().await?, &self.user)?;
            let history = store.keys().history().clone();
            // An observer that compaction has overtaken continues at the oldest position.
            let position = self.position.max(history.first());
            let last = position.checked_sub(1).and_then(|last| history.get(last));
            let revision = last.map_or_else(|| store.revision(), |last| last.revision);
            let leader = self.contenders.first(store, position).await?;
            let version = leader.as_ref().map(|one| LeaderVersion {
                key: one.key().to_vec(),
                mod_revision: one.mod_revision(),
            });
            // A stub is a compacted record, whose value is gone.
            if let Some(leader) = leader.filter(|one| version != self.sent && !one.is_stub()) {
                self.sent = version;
                let header = self.service.backend.header(revision);
                return Ok(LeaderResponse { header, kv: Some(leader.to_message()) });
            }
            let mut later = history.between(position..history.end());
            let next = later.find(|change| self.contenders.range().contains(change.key()));
            let next = next.map(|change| history.position_at(change.revision));
            let end = history.end();
            // The wait can be long, and a clone of the history keeps compacted data alive.
            drop(later);
            drop(history);
            self.position = match next {
                Some(position) => position,
                None => self.subscription.next_change(end).await,
            };
            // Many revisions without a new leader would otherwise occupy the thread.
            tokio::task::yield_now().await;
        }
    }
}
