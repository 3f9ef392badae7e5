//! The Lock and Election services.
//!
//! A contender puts the key `NAME/LEASE`. The key with the lowest creation revision holds the lock
//! or leads. etcd's client libraries use the same keys, so they can contend with these services.

use std::sync::Arc;

use bytes::Bytes;
use futures_util::{StreamExt, stream};
use tokio::sync::oneshot;
use tonic::Code;

use super::{Messages, Output, Service, output::blocking, watch::Subscription};
use crate::{
    Store,
    error::Error,
    key_range::KeyRange,
    proto::{
        CampaignRequest, CampaignResponse, Compare, DeleteRangeRequest, HeaderResponse, LeaderKey,
        LeaderRequest, LeaderResponse, LeaseGrantRequest, LockRequest, LockResponse,
        ProclaimRequest, PutRequest, Rejection, RequestOp, ResignRequest, TxnRequest,
        UnlockRequest,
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

/// A transaction on whether `key` was created at `revision`; 0 means that it does not exist.
fn if_created_at(key: &Bytes, revision: i64, then: Request, otherwise: Option<Request>) -> Kind {
    let compare = Compare {
        key: key.clone(),
        target: CompareTarget::Create.into(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    };
    let branch = |request: Option<Request>| {
        request.into_iter().map(|request| RequestOp { request: Some(request) }).collect()
    };
    let (success, failure) = (branch(Some(then)), branch(otherwise));
    Kind::Txn(TxnRequest { compare: vec![compare], success, failure })
}

fn put(key: &Bytes, value: Bytes, lease: i64) -> Request {
    Request::RequestPut(PutRequest { key: key.clone(), value, lease, ..PutRequest::default() })
}

fn withdraw(LeaderKey { key, rev, .. }: &LeaderKey) -> Kind {
    let delete = DeleteRangeRequest { key: key.clone(), ..DeleteRangeRequest::default() };
    if_created_at(key, *rev, Request::RequestDeleteRange(delete), None)
}

fn exists(store: &Store, key: &[u8], created: i64) -> bool {
    store.keys().get(key).is_some_and(|record| record.create_revision() == created)
}

fn required(leader: Option<LeaderKey>) -> Result<LeaderKey, Error> {
    leader.ok_or_else(|| Error::other(Code::Unknown, r#""leader" field must be provided"#))
}

impl Service {
    pub(super) async fn lock(
        self: &Arc<Self>,
        request: LockRequest,
    ) -> Result<LockResponse, Error> {
        let (held, revision) = self.contend(&request.name, request.lease, None).await?;
        Ok(LockResponse { header: self.backend.header(revision), key: held.key })
    }

    pub(super) async fn unlock(&self, request: UnlockRequest) -> Result<HeaderResponse, Error> {
        let delete = DeleteRangeRequest { key: request.key, ..DeleteRangeRequest::default() };
        self.execute(Kind::Delete(delete)).await
    }

    pub(super) async fn campaign(
        self: &Arc<Self>,
        CampaignRequest { name, lease, value }: CampaignRequest,
    ) -> Result<CampaignResponse, Error> {
        let (held, revision) = self.contend(&name, lease, Some(value)).await?;
        let leader = Some(LeaderKey { name, ..held });
        Ok(CampaignResponse { header: self.backend.header(revision), leader })
    }

    pub(super) async fn proclaim(&self, request: ProclaimRequest) -> Result<HeaderResponse, Error> {
        let LeaderKey { key, rev, lease, .. } = required(request.leader)?;
        let not_leader = || Error::other(Code::Unknown, "election: not leader");
        if rev == 0 {
            return Err(not_leader());
        }
        let txn = if_created_at(&key, rev, put(&key, request.value, lease), None);
        match self.backend.execute(txn).await? {
            outcome if outcome.branches == [true] => {
                Ok(HeaderResponse { header: self.backend.header(outcome.revision) })
            }
            _ => Err(not_leader()),
        }
    }

    pub(super) async fn resign(&self, request: ResignRequest) -> Result<HeaderResponse, Error> {
        self.execute(withdraw(&required(request.leader)?)).await
    }

    pub(super) async fn leader(&self, request: LeaderRequest) -> Result<LeaderResponse, Error> {
        let store = self.backend.latest().await?;
        let (header, end) = (self.backend.header(store.revision()), store.keys().history().end());
        match Contenders::of(&request.name).first(store, end).await? {
            Some(leader) => Ok(LeaderResponse { header, kv: Some(leader.to_message()) }),
            None => Err(Error::other(Code::Unknown, "election: no leader")),
        }
    }

    /// Streams the current leader, and then each new leader and each value that one proclaims.
    pub(super) async fn observe(
        self: Arc<Self>,
        request: LeaderRequest,
        output: Output,
    ) -> Result<Messages, Error> {
        let contenders = Contenders::of(&request.name);
        let mut subscription = self.hub.subscribe();
        subscription.add(0, contenders.range())?;
        let position = self.backend.latest().await?.keys().history().end();
        let observer = Observer { service: self, contenders, subscription, position, sent: None };
        let responses =
            stream::try_unfold((observer, output), |(mut observer, output)| async move {
                let response = output.one(observer.next().await?).await?;
                Ok(Some((response, (observer, output))))
            });
        Ok(responses.boxed())
    }

    /// Waits until the lease's key is the first. Returns that key, and the revision then.
    async fn contend(
        self: &Arc<Self>,
        name: &[u8],
        lease: i64,
        value: Option<Bytes>,
    ) -> Result<(LeaderKey, i64), Error> {
        let (service, contenders) = (Arc::clone(self), Contenders::of(name));
        let (mut reply, result) = oneshot::channel();
        // A task, so that the key is removed if the client cancels the call.
        tokio::spawn(async move {
            let (own, is_new) = match service.enter(&contenders, lease, value).await {
                Ok(entered) => entered,
                Err(error) => return drop(reply.send(Err(error))),
            };
            let turn = tokio::select! {
                turn = service.await_turn(&contenders, &own) => turn,
                error = service.health.ended(false) => Err(error),
                () = reply.closed() => Err(Error::Timeout),
            };
            // A key that existed before may be held through an earlier call.
            let withdraws =
                async || is_new && service.backend.execute(withdraw(&own)).await.is_ok();
            let has_failed = turn.is_err();
            if has_failed {
                withdraws().await;
            }
            if reply.send(turn.map(|revision| (own.clone(), revision))).is_err() && !has_failed {
                withdraws().await;
            }
        });
        result.await.unwrap_or(Err(Error::Timeout))
    }

    /// Puts the lease's key. Returns it, and whether it is new. A `value` replaces an existing one.
    async fn enter(
        &self,
        contenders: &Contenders,
        mut lease: i64,
        value: Option<Bytes>,
    ) -> Result<(LeaderKey, bool), Error> {
        if lease == 0 {
            lease = self.grant(LeaseGrantRequest { ttl: DEFAULT_TTL, id: 0 }).await?.id;
        }
        let suffix = format!("{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let key: Bytes = [&contenders.prefix[..], suffix.as_bytes()].concat().into();
        let is_current = self.backend.local().await?.get(&key) == value.as_deref();
        let update = value.clone().filter(|_| !is_current).map(|value| put(&key, value, lease));
        let create = put(&key, value.unwrap_or_default(), lease);
        let outcome = self.backend.execute(if_created_at(&key, 0, create, update)).await?;
        let store = self.backend.after(&outcome).await?;
        let rev = store.keys().get(&key).ok_or(Rejection::LeaseNotFound)?.create_revision();
        Ok((LeaderKey { name: Bytes::new(), key, rev, lease }, outcome.branches == [true]))
    }

    async fn await_turn(&self, contenders: &Contenders, own: &LeaderKey) -> Result<i64, Error> {
        loop {
            let store = self.backend.latest().await?;
            if !exists(&store, &own.key, own.rev) {
                return Err(Error::other(Code::Unknown, "mutex: session is expired"));
            }
            let revision = store.revision();
            let Some(before) = contenders.before(store, own.rev).await? else {
                return Ok(revision);
            };
            let mut subscription = self.hub.subscribe();
            subscription.add(0, KeyRange::new(before.key(), &[]))?;
            subscription.add(1, KeyRange::new(&own.key, &[]))?;
            let must_wait = |store: Store| {
                exists(&store, before.key(), before.create_revision())
                    && exists(&store, &own.key, own.rev)
            };
            while must_wait(self.backend.local().await?) {
                subscription.changed().await;
                subscription.take();
            }
        }
    }
}

/// Follows an election through the history, so that no leader is missed.
struct Observer {
    service: Arc<Service>,
    contenders: Contenders,
    subscription: Subscription,
    /// The next position at which to determine the leader.
    position: u64,
    /// The key and the modification revision of the last leader sent.
    sent: Option<(Vec<u8>, i64)>,
}

impl Observer {
    async fn next(&mut self) -> Result<LeaderResponse, Error> {
        loop {
            let store = self.service.backend.local().await?;
            let history = store.keys().history().clone();
            let position = self.position.max(history.first());
            let last = position.checked_sub(1).and_then(|last| history.get(last));
            let revision = last.map_or_else(|| store.revision(), |last| last.revision);
            let leader = self.contenders.first(store, position).await?;
            let version = leader.as_ref().map(|one| (one.key().to_vec(), one.mod_revision()));
            if let Some(leader) = leader.filter(|_| version != self.sent) {
                self.sent = version;
                let header = self.service.backend.header(revision);
                return Ok(LeaderResponse { header, kv: Some(leader.to_message()) });
            }
            let mut later = history.between(position..history.end());
            let next = later.find(|change| self.contenders.range().contains(change.key()));
            let next = next.map(|change| history.position_at(change.revision));
            let end = history.end();
            drop(later);
            drop(history);
            self.position = match next {
                Some(position) => position,
                None => self.subscription.next_change(end).await,
            };
        }
    }
}
