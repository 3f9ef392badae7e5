//! One Lock or Campaign call, from its put until it wins or withdraws.
//!
//! The contenders for a lock or an election form a queue. Each puts the key `NAME/LEASE`, which is
//! deleted if its lease expires, and the key with the lowest creation revision wins. A contender
//! *withdraws* by deleting its key.
//!
//! A client may repeat a call on another node, and the first node may learn of the cancellation
//! much later. Both calls then share a key, and the withdrawal must not delete it from under the
//! other. So each call puts the key, and puts it again before it wins if another call has put it
//! since. A withdrawal deletes the key only if the call's first put is still the latest.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use tokio::{
    sync::oneshot,
    time::{sleep, timeout},
};
use tonic::Code;

use super::{Contenders, Won, delete, if_created_at, if_equal, put};
use crate::{
    Store,
    error::Error,
    key_range::KeyRange,
    proto::{
        LeaderKey,
        command::Kind,
        compare::{CompareTarget, TargetUnion},
        request_op::Request,
    },
    service::{Service, User},
    store::Record,
};

const WITHDRAWAL_RETRY_INTERVAL: Duration = Duration::from_millis(200);
/// How long a node that has stopped serving tries to withdraw before it responds.
const WITHDRAWAL_TIMEOUT: Duration = Duration::from_secs(1);

struct Contender {
    service: Arc<Service>,
    user: User,
    others: Contenders,
    own: LeaderKey,
    value: Bytes,
    /// The revision of this call's first put.
    entered: i64,
    /// `false` while an earlier call may have won with this key. Deleting the key would then
    /// release a lock that the client holds.
    may_withdraw: bool,
}

/// Puts the contender's key, waits until it is the first, and sends the result to `reply`. If the
/// call fails or its client has gone, withdraws the key. It runs as a task of its own, so that it
/// outlives a cancelled call.
///
/// `is_resumable` is whether the client knows the lease, so that a repeated call would find the
/// same key. Otherwise the server has granted a lease for this call alone.
pub(super) async fn run(
    service: Arc<Service>,
    user: User,
    others: Contenders,
    lease: i64,
    is_resumable: bool,
    value: Bytes,
    mut reply: oneshot::Sender<Result<Won, Error>>,
) {
    let mut contender =
        match Contender::enter(Arc::clone(&service), user, others, lease, value).await {
            Ok(contender) => contender,
            // A withdrawal needs the result of `enter`. If the put took effect, the key lasts as
            // long as its lease, and a repeated call takes it over. The error needs no mapping as
            // below: once the put is committed, the backend reports every failure as `Timeout`.
            Err(error) => return drop(reply.send(Err(error))),
        };
    let result = tokio::select! {
        result = contender.win() => result,
        // The node has left its cluster or is shutting down. With `false`, the mere lack of a
        // leader does not end the wait. `Timeout` tells the client that the outcome is unknown.
        _ = service.health.ended(false) => Err(Error::Timeout),
        () = reply.closed() => Err(Error::Timeout),
    };
    // The node has stopped serving while the client still waits.
    if result.is_err() && !service.is_serving() && !reply.is_closed() {
        if is_resumable {
            // This error makes a gRPC client repeat the call on another node. The key stays, and
            // keeps the client's place in the queue.
            return drop(reply.send(Err(Error::Resumable)));
        }
        // The withdrawal precedes the response, because a node that shuts down stops once its calls
        // have ended. If it fails, the key expires with its lease, which no client renews.
        let _expires_with_its_lease = timeout(WITHDRAWAL_TIMEOUT, contender.withdraw()).await;
    }
    let has_won = result.is_ok();
    let result = result.map(|revision| Won { held: contender.own.clone(), revision });
    let result = result.map_err(|error| match error {
        // These errors tell the client that the call had no effect, but the key was put.
        Error::NoLeader | Error::Stopped | Error::TooManyRequests => Error::Timeout,
        error => error,
    });
    // A contender that has won also withdraws if its client can no longer receive the result. If it
    // won by a second put, that leaves the key in place for the other call that shares it.
    if reply.send(result).is_err() || !has_won {
        // `withdraw` retries until it succeeds, which it may never do once the node has stopped
        // serving.
        tokio::select! {
            () = contender.withdraw() => {}
            _ = service.health.ended(false) => {}
        }
    }
}

fn expired() -> Error {
    Error::other(Code::Unknown, "mutex: session is expired")
}

fn find<'a>(store: &'a Store, key: &[u8], created: i64) -> Option<&'a Record> {
    store.keys().get(key).filter(|record| record.create_revision() == created)
}

impl Contender {
    /// Puts the key, and reads its creation revision, which is its place in the queue. The key is
    /// older than this put if an earlier call with the same lease has created it.
    async fn enter(
        service: Arc<Service>,
        user: User,
        others: Contenders,
        lease: i64,
        value: Bytes,
    ) -> Result<Self, Error> {
        let suffix = format!("{}{:x}", if lease < 0 { "-" } else { "" }, lease.unsigned_abs());
        let key: Bytes = [&others.prefix[..], suffix.as_bytes()].concat().into();
        let outcome =
            service.backend.execute(&user, Kind::Put(put(&key, value.clone(), lease))).await?;
        let store = service.backend.after(&outcome).await?;
        let rev = store.keys().get(&key).ok_or_else(expired)?.create_revision();
        let own = LeaderKey { name: Bytes::new(), key, rev, lease };
        let entered = outcome.revision;
        Ok(Self { service, user, others, own, value, entered, may_withdraw: rev == entered })
    }

    /// Waits until no earlier key is left, and returns the revision then.
    async fn win(&mut self) -> Result<i64, Error> {
        let backend = &self.service.backend;
        let LeaderKey { key, rev, lease, .. } = &self.own;
        loop {
            let store = self.others.readable(backend.latest().await?, &self.user)?;
            let is_latest =
                find(&store, key, *rev).ok_or_else(expired)?.mod_revision() == self.entered;
            let revision = store.revision();
            match self.others.before(store, *rev).await? {
                Some(before) => {
                    // With a key ahead of it, this key cannot be held through an earlier call.
                    self.may_withdraw = true;
                    self.await_deletion(&before).await?;
                }
                None if is_latest => return Ok(revision),
                None => {
                    // Another call has put the key since, and its withdrawal would delete the key.
                    // A further put makes the condition of that withdrawal fail.
                    let claim = Request::RequestPut(put(key, self.value.clone(), *lease));
                    let outcome =
                        backend.execute(&self.user, if_created_at(key, *rev, claim)).await?;
                    return (outcome.branches == [true])
                        .then_some(outcome.revision)
                        .ok_or_else(expired);
                }
            }
        }
    }

    /// Waits until `before` or this contender's key is deleted.
    async fn await_deletion(&self, before: &Record) -> Result<(), Error> {
        let mut subscription = self.service.hub.subscribe();
        subscription.add(0, KeyRange::new(before.key(), &[]))?;
        subscription.add(1, KeyRange::new(&self.own.key, &[]))?;
        let has_both = |store: Store| {
            find(&store, before.key(), before.create_revision()).is_some()
                && find(&store, &self.own.key, self.own.rev).is_some()
        };
        // The store is read after subscribing, so that no deletion falls between the two.
        while has_both(self.service.backend.local().await?) {
            subscription.changed().await;
            subscription.take();
        }
        Ok(())
    }

    /// Deletes the key unless another call has put it. A key that stays would block the lock for as
    /// long as its lease is renewed, and the condition makes it safe to try again.
    async fn withdraw(&self) {
        let key = &self.own.key;
        let entered = TargetUnion::ModRevision(self.entered);
        let txn =
            if_equal(key, CompareTarget::Mod, entered, Request::RequestDeleteRange(delete(key)));
        while self.may_withdraw && self.service.backend.execute_as_root(txn.clone()).await.is_err()
        {
            sleep(WITHDRAWAL_RETRY_INTERVAL).await;
        }
    }
}
