//! The etcd API on one node, independent of the transport.

mod backend;
mod concurrency;
mod duties;
mod health;
mod kv;
mod lease;
mod maintenance;
mod members;
mod memory;
pub(crate) mod method;
mod output;
mod reads;
mod telemetry;
mod watch;

use std::{borrow::Borrow, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::{
    Stream, StreamExt,
    stream::{self, BoxStream},
};
use prost::{DecodeError, Message};
use skiff::{Node, tls::Role};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep_until, timeout},
};
use tonic::Code;

use self::{
    backend::Backend,
    health::Health,
    lease::Renewals,
    method::{Method, Spec},
    output::{Output, Resources},
    reads::Reads,
    watch::Hub,
};
pub(crate) use self::{
    duties::Settings,
    maintenance::VERSION,
    output::{FRAME_HEADER, Format, blocking},
};
use crate::{
    AUDIT_TARGET, Store,
    error::Error,
    proto::{AuthStatusResponse, Empty, Rejection},
    read::{Counts, Reader},
    store::{Work, validate},
};

/// The largest request message.
pub(crate) const REQUEST_BYTES_MAX: usize = 3 << 19;
/// The largest message on a stream of requests, whose buffer lasts as long as the stream.
const STREAM_REQUEST_BYTES_MAX: usize = 64 << 10;
/// The time for a client to send a request that is not a stream.
pub(crate) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// A larger request may have very many fields, and is decoded on a blocking thread.
pub(crate) const INLINE_REQUEST_BYTES_MAX: usize = 64 << 10;
/// A response that examines more keys is built on a blocking thread.
const INLINE_KEYS_MAX: u64 = 2048;

/// Encoded messages.
pub(crate) type Messages = BoxStream<'static, Result<Bytes, Error>>;

pub(crate) enum Reply {
    One(Bytes),
    Many(Messages),
}

/// The client of a connection.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) role: Role,
    /// Its address and identity, for the log.
    pub(crate) label: String,
    /// Notified if the connection must close because the client does not read.
    pub(crate) evict: Arc<Notify>,
}

impl Caller {
    fn authorize(&self, needed: Role, request: &str) -> Result<(), Error> {
        if self.role < needed {
            return Err(Error::PermissionDenied);
        }
        if needed == Role::Admin {
            tracing::info!(target: AUDIT_TARGET, client = self.label, request, "etcd admin request");
        }
        Ok(())
    }
}

/// One call of a method.
pub(crate) struct Call {
    pub(crate) spec: &'static Spec,
    pub(crate) caller: Arc<Caller>,
    pub(crate) format: Format,
    /// Whether the client set `hasleader`.
    pub(crate) needs_leader: bool,
    pub(crate) deadline: Option<Instant>,
    pub(crate) requests: Messages,
}

#[derive(Debug)]
pub(crate) struct Service {
    backend: Backend,
    health: Health,
    hub: Arc<Hub>,
    reads: Reads,
    renewals: Renewals,
    counts: Arc<Counts>,
    resources: Arc<Resources>,
    calls: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
    settings: Settings,
}

impl Service {
    pub(crate) fn new(node: Node<Store>, settings: Settings) -> Arc<Self> {
        Arc::new(Self {
            backend: Backend::new(node),
            health: Health::new(),
            hub: Arc::default(),
            reads: Reads::default(),
            renewals: Renewals::default(),
            counts: Arc::default(),
            resources: Resources::new(),
            calls: Arc::new(Semaphore::new(settings.calls_max)),
            downloads: Arc::new(Semaphore::new(maintenance::DOWNLOADS_MAX)),
            settings,
        })
    }

    /// Runs the background work until the node stops, then ends all streams.
    pub(crate) async fn run(&self) {
        let work = async {
            tokio::join!(
                duties::run(&self.backend, &self.settings),
                telemetry::run(&self.backend),
                self.health.follow(&self.backend),
                self.hub.follow(&self.backend),
                self.renewals.run(&self.backend),
            )
        };
        tokio::select! {
            _ = self.backend.node.stopped() => {}
            _ = work => {}
        }
        self.health.stop();
    }

    pub(crate) async fn call(self: Arc<Self>, call: Call) -> Result<Reply, Error> {
        let deadline = call.deadline;
        tokio::select! {
            biased;
            reply = self.execute_call(call) => reply,
            error = exceeded(deadline) => Err(error),
        }
    }

    async fn execute_call(self: Arc<Self>, call: Call) -> Result<Reply, Error> {
        let Call { spec, caller, format, needs_leader, deadline, mut requests } = call;
        caller.authorize(spec.role, spec.grpc)?;
        let slot = Arc::clone(&self.calls).try_acquire_owned();
        let slot = slot.map_err(|_| Error::TooManyRequests)?;
        if needs_leader && self.backend.node.leader().is_none() {
            Box::pin(self.health.await_leader(&self.backend)).await?;
        }
        self.backend.check_serving().await?;
        let (resources, evict) = (Arc::clone(&self.resources), Arc::clone(&caller.evict));
        let output = Output { resources, format, evict };
        if !spec.method.is_stream() {
            // The request stream holds the memory reservation of the request, so it is kept.
            let request = first(&mut requests).await?;
            return self.unary(spec, &caller, request, &output).await.map(Reply::One);
        }
        let ended = self.health.ended(needs_leader);
        let ended = async move {
            tokio::select! {
                error = ended => error,
                error = exceeded(deadline) => error,
            }
        };
        let responses = Box::pin(self.stream(spec.method, requests, output)).await?;
        Ok(Reply::Many(until(responses, ended, slot).boxed()))
    }

    async fn stream(
        self: Arc<Self>,
        method: Method,
        mut requests: Messages,
        output: Output,
    ) -> Result<Messages, Error> {
        Ok(match method {
            Method::Watch => watch::serve(self, requests, output).boxed(),
            Method::LeaseKeepAlive => self.keep_alive(requests, output).boxed(),
            Method::Observe => self.observe(decode(first(&mut requests).await?)?, output).await?,
            _ => self.snapshot(output).await?,
        })
    }

    /// Most arms are boxed, so that the future of every call is not as large as the largest.
    async fn unary(
        self: &Arc<Self>,
        spec: &Spec,
        caller: &Caller,
        request: Bytes,
        output: &Output,
    ) -> Result<Bytes, Error> {
        match spec.method {
            Method::Range => self.range(decode(request)?, output).await,
            Method::Put => self.put(decode(request)?, output).await,
            Method::DeleteRange => Box::pin(self.delete(decode(request)?, output)).await,
            Method::Txn if request.len() > INLINE_REQUEST_BYTES_MAX => {
                let checked = blocking(|| {
                    let txn = decode(request)?;
                    Ok(validate::txn(&txn).map(|()| txn)?)
                });
                Box::pin(self.txn(checked.await?, caller, output)).await
            }
            Method::Txn => Box::pin(self.txn(decode(request)?, caller, output)).await,
            _ => Box::pin(self.infrequent(spec, caller, request, output)).await,
        }
    }

    async fn infrequent(
        self: &Arc<Self>,
        spec: &Spec,
        caller: &Caller,
        request: Bytes,
        output: &Output,
    ) -> Result<Bytes, Error> {
        match spec.method {
            Method::Compact => output.one(self.compact(decode(request)?).await?).await,
            Method::LeaseGrant => output.one(self.grant(decode(request)?).await?).await,
            Method::LeaseRevoke => output.one(self.revoke(decode(request)?).await?).await,
            Method::LeaseTimeToLive => self.time_to_live(decode(request)?, output).await,
            Method::LeaseLeases => self.leases(output).await,
            Method::MemberList => output.one(self.list_members(decode(request)?).await?).await,
            Method::MemberRemove => output.one(self.remove_member(decode(request)?).await?).await,
            Method::MoveLeader => output.one(self.move_leader(decode(request)?).await?).await,
            Method::Alarm => output.one(self.alarm(decode(request)?, caller).await?).await,
            Method::Status => output.one(self.status().await?).await,
            Method::Defragment => output.one(self.defragment().await?).await,
            Method::Hash => output.one(self.hash().await?).await,
            Method::HashKV => output.one(self.hash_kv(decode(request)?).await?).await,
            Method::Lock => output.one(self.lock(decode(request)?).await?).await,
            Method::Unlock => output.one(self.unlock(decode(request)?).await?).await,
            Method::Campaign => output.one(self.campaign(decode(request)?).await?).await,
            Method::Proclaim => output.one(self.proclaim(decode(request)?).await?).await,
            Method::Leader => output.one(self.leader(decode(request)?).await?).await,
            Method::Resign => output.one(self.resign(decode(request)?).await?).await,
            Method::AuthStatus => {
                let Empty {} = decode(request)?;
                let header = self.backend.local_header().await?;
                output.one(AuthStatusResponse { header, enabled: false, auth_revision: 1 }).await
            }
            Method::Authenticate => Err(Error::other(
                Code::FailedPrecondition,
                "etcdserver: authentication is not enabled",
            )),
            _ => Err(Error::other(Code::Internal, "skiff: the method is not a unary one")),
        }
    }

    /// Builds and encodes a response. One that takes much work moves to a blocking thread, because
    /// the node may share this runtime.
    async fn respond<M: Message + 'static>(
        &self,
        store: impl Borrow<Store> + Send + 'static,
        output: &Output,
        build: impl Fn(&mut Reader<'_>) -> Result<M, Error> + Send + 'static,
    ) -> Result<Bytes, Error> {
        let inline = build(&mut Reader::new(store.borrow(), &self.counts, Work(INLINE_KEYS_MAX)));
        if !matches!(inline, Err(Error::Rejected(Rejection::TooManyKeys))) {
            drop(store);
            return output.one(inline?).await;
        }
        let counts = Arc::clone(&self.counts);
        let work = store.borrow().work_limit();
        Box::pin(
            output.large(move || Ok(vec![build(&mut Reader::new(store.borrow(), &counts, work))?])),
        )
        .await
    }
}

async fn exceeded(deadline: Option<Instant>) -> Error {
    let Some(deadline) = deadline else { return std::future::pending().await };
    sleep_until(deadline).await;
    Error::other(Code::DeadlineExceeded, "context deadline exceeded")
}

pub(crate) async fn first(requests: &mut Messages) -> Result<Bytes, Error> {
    match timeout(UPLOAD_TIMEOUT, requests.next()).await {
        Ok(Some(request)) => request,
        Ok(None) => Err(Error::other(Code::InvalidArgument, "skiff: the call has no request")),
        Err(_) => Err(Error::other(Code::DeadlineExceeded, "skiff: no request within 30 s")),
    }
}

fn decode<M: Message + Default>(request: Bytes) -> Result<M, Error> {
    M::decode(request).map_err(|error: DecodeError| match error.to_string() {
        // Only transactions can nest.
        reason if reason.ends_with("recursion limit reached") => {
            Rejection::TooManyOperations.into()
        }
        reason => Error::other(Code::InvalidArgument, format_args!("skiff: {reason}")),
    })
}

/// Ends a stream after its first error, or with the error from `ended`. Holds `slot` until then.
fn until(
    responses: Messages,
    ended: impl Future<Output = Error> + Send + 'static,
    slot: OwnedSemaphorePermit,
) -> impl Stream<Item = Result<Bytes, Error>> {
    stream::unfold(Some((responses, Box::pin(ended), slot)), |state| async move {
        let (mut responses, mut ended, slot) = state?;
        let response = tokio::select! {
            biased;
            response = responses.next() => response?,
            error = &mut ended => Err(error),
        };
        let state = response.is_ok().then_some((responses, ended, slot));
        Some((response, state))
    })
}
