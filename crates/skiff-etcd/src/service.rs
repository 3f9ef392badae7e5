//! The etcd API on one node, independent of the transport.
//!
//! `server` turns a gRPC or JSON request into a `Call`. The service checks the caller, and then
//! either reads a clone of the store or proposes a command through its `Backend`. It encodes the
//! responses through an `Output`, which reserves their memory first.
//!
//! A caller is checked twice. The *role* of its certificate limits the methods that it may call.
//! While authentication is enabled, its *user* also needs permission for the keys.

mod auth;
mod backend;
mod call_metrics;
mod concurrency;
mod download;
mod duties;
mod grpc_health;
mod health;
mod invitations;
mod json;
mod kv;
mod lease;
mod maintenance;
mod members;
mod memory;
pub(crate) mod method;
mod output;
mod peer_port;
mod reads;
mod responses;
mod roster;
mod telemetry;
mod watch;
mod woken;

use std::{borrow::Borrow, pin::pin, sync::Arc, time::Duration};

use bytes::Bytes;
use futures_util::StreamExt;
use hyper::header::HeaderValue;
use prost::{DecodeError, Message};
use skiff::{Node, tls::Role};
use tokio::{
    sync::{Notify, OwnedSemaphorePermit, Semaphore},
    time::{Instant, sleep, sleep_until, timeout},
};
use tonic::Code;

use self::{
    auth::{Passwords, Tokens},
    backend::Backend,
    grpc_health::HealthWatches,
    health::Health,
    lease::{Keeper, Renewals},
    method::{Method, Spec},
    output::Output,
    reads::Reads,
    watch::Hub,
};
pub(crate) use self::{
    call_metrics::{CallMetrics, Traffic},
    duties::Settings,
    maintenance::VERSION,
    output::{FRAME_HEADER, Format, Resources, blocking},
    responses::{Messages, Responses},
};
use crate::{
    AUDIT_TARGET, Store,
    error::Error,
    proto::{Principal, Rejection},
    read::{Counts, Reader},
    store::{Work, validate},
};

/// The default limit on a request message, and the size of a watch response's fragments.
pub(crate) const DEFAULT_REQUEST_BYTES: usize = 3 << 19;
/// The largest message on a stream of requests, whose buffer lasts as long as the stream.
const STREAM_REQUEST_BYTES_MAX: usize = 64 << 10;
/// The time for a client to send a request that is not a stream.
pub(crate) const UPLOAD_TIMEOUT: Duration = Duration::from_secs(30);
/// A larger request may have very many fields, and is decoded on a blocking thread.
pub(crate) const INLINE_REQUEST_BYTES_MAX: usize = 64 << 10;
/// A response that examines more keys is built on a blocking thread.
const INLINE_KEYS_MAX: u64 = 2048;

const UNIDENTIFIED: &str = "skiff: this server has a certificate, but no means to identify its \
    clients, so it serves only its own host; run `etcdctl auth enable` there, or start it with \
    `--trusted-ca-file` or `--etcd-anonymous`";

/// The user of a call; `None` without credentials, and while authentication is disabled.
type User = Option<Principal>;

pub(crate) enum Reply {
    One(Bytes),
    Many(Responses),
}

/// The client of a connection.
#[derive(Debug)]
pub(crate) struct Caller {
    pub(crate) role: Role,
    /// Its address and identity, for the log.
    pub(crate) label: String,
    pub(crate) has_certificate: bool,
    /// Whether only a login could identify the client, so that it is refused while there are none.
    pub(crate) needs_login: bool,
    /// The common name of its certificate, which may identify a user.
    pub(crate) common_name: Option<String>,
    /// Notified if the connection must close because the client does not read.
    pub(crate) evict: Arc<Notify>,
}

impl Caller {
    fn authorize(&self, needed: Role, user: &User, request: &str) -> Result<(), Error> {
        if self.role < needed {
            return Err(Rejection::PermissionDenied.into());
        }
        if needed == Role::Admin {
            let user = user.as_ref().map(|user| &user.name);
            tracing::info!(target: AUDIT_TARGET, client = self.label, user, request, "etcd admin request");
        }
        Ok(())
    }
}

/// One call of a method.
pub(crate) struct Call {
    pub(crate) spec: &'static Spec,
    pub(crate) caller: Arc<Caller>,
    pub(crate) token: Option<HeaderValue>,
    pub(crate) format: Format,
    /// Whether the client set `hasleader`.
    pub(crate) needs_leader: bool,
    pub(crate) deadline: Option<Instant>,
    pub(crate) requests: Messages,
}

/// A response that keeps its call's place until it is written. A small response has no reservation,
/// so only the limit on calls bounds those that a client leaves unread.
struct Unsent {
    response: Bytes,
    _slot: OwnedSemaphorePermit,
}

impl AsRef<[u8]> for Unsent {
    fn as_ref(&self) -> &[u8] {
        &self.response
    }
}

#[derive(Debug)]
pub(crate) struct Service {
    backend: Backend,
    health: Health,
    health_watches: HealthWatches,
    hub: Arc<Hub>,
    reads: Reads,
    renewals: Renewals,
    keeper: Keeper,
    counts: Arc<Counts>,
    pub(crate) resources: Arc<Resources>,
    /// One permit for each call or stream, held until its last response is written or it ends.
    calls: Arc<Semaphore>,
    downloads: Arc<Semaphore>,
    tokens: Tokens,
    passwords: Passwords,
    pub(crate) metrics: CallMetrics,
    pub(crate) settings: Settings,
}

impl Service {
    pub(crate) fn new(node: Node<Store>, settings: Settings) -> Arc<Self> {
        peer_port::guard(&node, &settings);
        Arc::new(Self {
            backend: Backend::new(node),
            health: Health::new(),
            health_watches: HealthWatches::new(settings.health_watches_max),
            hub: Arc::default(),
            reads: Reads::default(),
            renewals: Renewals::default(),
            keeper: Keeper::default(),
            counts: Arc::default(),
            resources: Resources::new(),
            calls: Arc::new(Semaphore::new(settings.calls_max)),
            downloads: Arc::new(Semaphore::new(download::SNAPSHOTS_MAX)),
            tokens: Tokens::new(settings.token_ttl, settings.token_lifetime),
            passwords: Passwords::new(),
            metrics: CallMetrics::new(),
            settings,
        })
    }

    /// Runs the background work until the node stops, then ends all streams.
    pub(crate) async fn run(&self) {
        let work = async {
            tokio::join!(
                duties::run(&self.backend, &self.settings),
                telemetry::run(&self.backend, &self.settings),
                self.health.follow(&self.backend),
                self.hub.follow(&self.backend),
                self.renewals.run(&self.backend),
                self.keeper.run(&self.backend),
                self.passwords.sweep(),
                self.probe_for_health_watches(),
            )
        };
        tokio::select! {
            _ = self.backend.node.stopped() => {}
            _ = work => {}
        }
        self.health.stop();
    }

    /// Executes a call within its deadline, and counts it in the metrics.
    pub(crate) async fn call(self: Arc<Self>, call: Call) -> Result<Reply, Error> {
        let deadline = call.deadline;
        let method = call.spec.method;
        let measured = self.metrics.start(method);
        // `select!` would copy this large future.
        let execution = pin!(self.execute_call(call));
        let mut reply = tokio::select! {
            biased;
            reply = execution => reply,
            error = exceeded(deadline) => Err(error),
        };
        if method.is_needed_to_watch() {
            reply = reply.map_err(Error::postponed);
        }
        match &mut reply {
            Ok(Reply::Many(responses)) => responses.measure(measured),
            reply => measured.end(reply.as_ref().err()),
        }
        reply
    }

    /// Admits a call, and returns its response or its stream of responses.
    async fn execute_call(self: Arc<Self>, call: Call) -> Result<Reply, Error> {
        let Call { spec, caller, token, format, needs_leader, deadline, mut requests } = call;
        // The slot is taken first, so that the limit also bounds the calls that wait below.
        let slot = Arc::clone(&self.calls).try_acquire_owned();
        let slot = slot.map_err(|_| Error::TooManyRequests)?;
        self.health.check_not_split()?;
        if needs_leader && self.backend.node.leader().is_none() {
            Box::pin(self.health.await_leader(&self.backend)).await?;
        }
        self.backend.check_serving().await?;
        if caller.needs_login && self.backend.local_auth().await?.secrets().is_none() {
            return Err(Error::other(Code::PermissionDenied, UNIDENTIFIED));
        }
        let user = self.admit(spec.access, &caller, &format, token.as_ref()).await?;
        caller.authorize(spec.role, &user, spec.grpc)?;
        let resources = Arc::clone(&self.resources);
        let evict = Arc::clone(&caller.evict);
        let output = Output { resources, format, evict };
        if !spec.method.is_stream() {
            // The request stream holds the memory reservation of the request, so it is kept.
            let request = first(&mut requests).await?;
            let response = self.unary(spec, &caller, &user, request, deadline, &output).await?;
            return Ok(Reply::One(Bytes::from_owner(Unsent { response, _slot: slot })));
        }
        if spec.method.has_request_stream() {
            requests = self.renew_token_on_requests(&user, token.as_ref(), requests);
        }
        // A stream outlives this function, so it must follow the deadline and the node's health
        // itself.
        let ended = self.health.ended(needs_leader);
        let ended = async move {
            tokio::select! {
                error = ended => error,
                error = exceeded(deadline) => error,
            }
        };
        let responses = Box::pin(self.stream(spec.method, user, requests, output)).await?;
        Ok(Reply::Many(Responses::new(responses, ended, slot)))
    }

    /// Starts a method whose response is a stream.
    async fn stream(
        self: Arc<Self>,
        method: Method,
        user: User,
        mut requests: Messages,
        output: Output,
    ) -> Result<Messages, Error> {
        Ok(match method {
            // Such a stream only receives refusals, and must not keep its place among the calls.
            Method::Watch if self.backend.local_auth().await?.grants(&user).is_err() => {
                watch::serve(self, user, requests, output).take_until(sleep(UPLOAD_TIMEOUT)).boxed()
            }
            Method::Watch => watch::serve(self, user, requests, output).boxed(),
            Method::LeaseKeepAlive => self.keep_alive(user, requests, output).boxed(),
            Method::Observe => {
                let request = decode(first(&mut requests).await?)?;
                let responses = self.observe(user, request, output).await?;
                // The request stream holds the reservation for the observer's copies of the name.
                let keep_reserved = move |_: &_| {
                    let _reservation = &requests;
                };
                responses.inspect(keep_reserved).boxed()
            }
            Method::RangeStream => {
                let range = decode(first(&mut requests).await?)?;
                self.range_stream(&user, range, requests, output).await?
            }
            _ => self.snapshot(&user, output).await?,
        })
    }

    /// Most arms are boxed, so that the future of every call is not as large as the largest.
    async fn unary(
        self: &Arc<Self>,
        spec: &Spec,
        caller: &Caller,
        user: &User,
        request: Bytes,
        deadline: Option<Instant>,
        output: &Output,
    ) -> Result<Bytes, Error> {
        match spec.method {
            Method::Range => self.range(user, decode(request)?, output).await,
            Method::Put => self.put(user, decode(request)?, deadline, output).await,
            Method::DeleteRange => {
                Box::pin(self.delete(user, decode(request)?, deadline, output)).await
            }
            Method::Txn if request.len() > INLINE_REQUEST_BYTES_MAX => {
                let limit = self.settings.max_txn_ops;
                let checked = self.resources.convert(move || {
                    let txn = decode(request)?;
                    Ok(validate::txn(&txn, limit).map(|()| txn)?)
                });
                Box::pin(self.txn(user, checked.await?, caller, deadline, output)).await
            }
            Method::Txn => {
                Box::pin(self.txn(user, decode(request)?, caller, deadline, output)).await
            }
            _ => Box::pin(self.infrequent(spec, caller, user, request, deadline, output)).await,
        }
    }

    /// Serves the methods with one response, other than the four that read and write keys.
    async fn infrequent(
        self: &Arc<Self>,
        spec: &Spec,
        caller: &Caller,
        user: &User,
        request: Bytes,
        deadline: Option<Instant>,
        output: &Output,
    ) -> Result<Bytes, Error> {
        match spec.method {
            Method::Compact => output.one(self.compact(user, decode(request)?).await?).await,
            Method::LeaseGrant => {
                output.one(self.grant(user, decode(request)?, deadline).await?).await
            }
            Method::LeaseRevoke => output.one(self.revoke(user, decode(request)?).await?).await,
            Method::LeaseTimeToLive => self.time_to_live(user, decode(request)?, output).await,
            Method::LeaseLeases => self.leases(user, output).await,
            Method::MemberList => output.one(self.list_members(decode(request)?).await?).await,
            Method::MemberAdd => output.one(self.add_member(user, decode(request)?).await?).await,
            Method::MemberPromote => {
                output.one(self.promote_member(user, decode(request)?).await?).await
            }
            Method::MemberRemove => {
                output.one(self.remove_member(user, decode(request)?).await?).await
            }
            Method::MoveLeader => output.one(self.move_leader(user, decode(request)?).await?).await,
            Method::Alarm => output.one(self.alarm(user, decode(request)?, caller).await?).await,
            Method::Status => output.one(self.status().await?).await,
            Method::Defragment => output.one(self.defragment().await?).await,
            Method::Hash => output.one(self.hash().await?).await,
            Method::HashKV => output.one(self.hash_kv(decode(request)?).await?).await,
            Method::Lock => output.one(self.lock(user, decode(request)?).await?).await,
            Method::Unlock => output.one(self.unlock(user, decode(request)?).await?).await,
            Method::Campaign => output.one(self.campaign(user, decode(request)?).await?).await,
            Method::Proclaim => output.one(self.proclaim(user, decode(request)?).await?).await,
            Method::Leader => output.one(self.leader(user, decode(request)?).await?).await,
            Method::Resign => output.one(self.resign(user, decode(request)?).await?).await,
            Method::Authenticate => {
                output.one(self.authenticate(decode(request)?, caller).await?).await
            }
            method => self.manage(method, user, request, output).await,
        }
    }

    /// Builds and encodes a response. One that takes much work moves to a blocking thread, because
    /// the node may share this runtime.
    async fn respond<M: Message + 'static>(
        &self,
        store: impl Borrow<Store> + Send + Sync + 'static,
        output: &Output,
        build: impl Fn(&mut Reader<'_>) -> Result<M, Error> + Send + Sync + 'static,
    ) -> Result<Bytes, Error> {
        // The cost of a response is not known in advance. The first attempt has a small limit on
        // work, and `TooManyKeys` moves it to a blocking thread with the full limit.
        let build_inline = || {
            let mut reader = Reader::new(store.borrow(), &self.counts, Work(INLINE_KEYS_MAX));
            build(&mut reader).map(|message| [message])
        };
        // A second build, after a wait for memory, can exceed the limit although the first did not:
        // a cached count may be gone by then.
        let inline = match build_inline() {
            Ok(messages) => output.rebuildable(messages, build_inline).await,
            Err(error) => Err(error),
        };
        if !matches!(inline, Err(Error::Rejected(Rejection::TooManyKeys))) {
            return inline;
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

async fn first(requests: &mut Messages) -> Result<Bytes, Error> {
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
