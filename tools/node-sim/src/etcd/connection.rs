//! A gRPC client of one server at a time, which logs in as `root` when a server asks for a user.

use std::{
    collections::BTreeMap,
    net::SocketAddr,
    sync::{Arc, Mutex, MutexGuard},
    time::Duration,
};

use fastrand::Rng;
use futures_util::stream;
use prost::Message;
use skiff_etcd::proto::{AuthenticateRequest, AuthenticateResponse, ResponseHeader};
use tokio::{
    sync::mpsc,
    time::{sleep, timeout},
};
use tonic::{
    Code, Request, Status, Streaming,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use super::{PORT, Record, auth::FIRST_PASSWORD};
use crate::{
    client::ClientProgram,
    world::{World, lock},
};

/// A client gives up after this time, because its server may have vanished.
pub(super) const TIMEOUT: Duration = Duration::from_secs(8);

pub(super) type Result<T = ()> = std::result::Result<T, Status>;

/// The HTTP/2 connections of a client machine, by server.
#[derive(Default)]
pub(crate) struct Channels(Mutex<BTreeMap<usize, Channel>>);

pub(super) struct Connection {
    pub(super) world: &'static World,
    pub(super) rng: Rng,
    pub(super) server: usize,
    pub(super) identity: Identity,
    program: Arc<ClientProgram>,
    needs_leader: bool,
    deadline: Option<Duration>,
}

#[derive(Clone)]
pub(super) enum Identity {
    Root,
    Token(String),
    Anonymous,
}

/// A call with streams in both directions.
pub(super) struct Duplex<Q, A> {
    /// `None` once the client has closed its half.
    pub(super) requests: Option<mpsc::UnboundedSender<Q>>,
    responses: Streaming<A>,
}

impl<Q, A> Duplex<Q, A> {
    pub(super) fn send(&self, request: Q) {
        if let Some(requests) = &self.requests {
            let _reported_by_next = requests.send(request);
        }
    }

    pub(super) async fn next(&mut self) -> Result<Option<A>> {
        timeout(TIMEOUT, self.responses.message()).await.map_err(|_| timed_out())?
    }

    pub(super) async fn expect(&mut self) -> Result<A> {
        self.next().await?.ok_or_else(|| Status::unavailable("the stream has ended"))
    }
}

pub(super) fn timed_out() -> Status {
    Status::deadline_exceeded("the client has stopped waiting")
}

/// Whether an error promises that its request had no effect. etcd's protocol has no typed cause:
/// its clients compare these texts.
pub(super) fn is_refusal(status: &Status) -> bool {
    match status.message().strip_prefix("etcdserver: ") {
        Some(text) => status.code() != Code::Unavailable || text == "no leader",
        None => false,
    }
}

pub(super) fn revision(header: Option<ResponseHeader>) -> i64 {
    let Some(header) = header else { fail!(Outcomes, "a response has no header") };
    header.revision
}

impl Connection {
    pub(super) fn new(program: Arc<ClientProgram>, rng: Rng) -> Self {
        let world = program.world;
        let identity = Identity::Root;
        let mut new =
            Self { world, rng, server: 0, identity, program, needs_leader: false, deadline: None };
        new.switch_server();
        new
    }

    /// Another client of the same server.
    pub(super) fn fork(&mut self) -> Self {
        let rng = self.rng.fork();
        Self { rng, identity: self.identity.clone(), program: Arc::clone(&self.program), ..*self }
    }

    pub(super) fn draw_metadata(&mut self) {
        self.needs_leader = self.one_in(4);
        self.deadline = self.one_in(10).then(|| self.duration(3_000));
    }

    /// Usually chooses a member, but sometimes a server that is a spare or was removed.
    pub(super) fn switch_server(&mut self) {
        let member = self.rng.choice(self.world.groups[&1].servers());
        let any = self.rng.usize(..self.world.servers.len());
        self.server = if self.one_in(16) { any } else { member.unwrap_or(any) };
    }

    pub(super) fn address(&self) -> SocketAddr {
        SocketAddr::new(self.world.servers[self.server].machine.ip().into(), PORT)
    }

    pub(super) fn record(&self) -> MutexGuard<'static, Record> {
        lock(&self.world.etcd)
    }

    pub(super) fn one_in(&mut self, cases: u32) -> bool {
        self.rng.u32(..cases) == 0
    }

    /// A duration of up to `max_ms`, which is usually far shorter.
    pub(super) fn duration(&mut self, max_ms: u64) -> Duration {
        Duration::from_micros(self.rng.u64(..=max_ms * 1_000) >> self.rng.u32(..6))
    }

    pub(super) async fn pause(&mut self, max_ms: u64) {
        sleep(self.duration(max_ms)).await;
    }

    /// A revision that is usually recent, and sometimes compacted or in the future.
    pub(super) fn any_revision(&mut self) -> i64 {
        let latest = self.record().latest;
        let age = self.rng.i64(0..=latest) >> self.rng.u32(..5);
        (latest + 1 - age).max(1)
    }

    pub(super) fn token(&self) -> Option<String> {
        match &self.identity {
            Identity::Root => self.record().root_token.clone(),
            Identity::Token(token) => Some(token.clone()),
            Identity::Anonymous => None,
        }
    }

    fn channel(&self) -> Channel {
        let channels = &self.program.etcd.0;
        if let Some(channel) = lock(channels).get(&self.server) {
            return channel.clone();
        }
        let endpoint = Endpoint::from_shared(format!("http://{}", self.address()));
        let endpoint = endpoint.expect("the URL is valid");
        // A stream that is not read must fill up soon, and must not block the other streams.
        let endpoint = endpoint.initial_stream_window_size(1 << 14);
        let channel = endpoint.initial_connection_window_size(1 << 30).connect_lazy();
        let replaced = lock(channels).insert(self.server, channel.clone());
        drop(replaced);
        channel
    }

    /// Makes the next call connect again. The calls in flight keep the old connection.
    pub(super) fn disconnect(&self) {
        let channel = lock(&self.program.etcd.0).remove(&self.server);
        drop(channel);
    }

    /// Begins a call. `method` is a path such as `KV/Put`, or a path with its package.
    pub(super) async fn open<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &str,
        first: Q,
        stays_open: bool,
    ) -> Result<Duplex<Q, A>> {
        let (requests, mut queue) = mpsc::unbounded_channel();
        requests.send(first).expect("the queue is open");
        let requests = stays_open.then_some(requests);
        let mut request = Request::new(stream::poll_fn(move |cx| queue.poll_recv(cx)));
        if let Some(token) = self.token() {
            request.metadata_mut().insert("token", token.parse().expect("a token is text"));
        }
        if self.needs_leader {
            request.metadata_mut().insert("hasleader", "true".parse().expect("it is text"));
        }
        if let Some(deadline) = self.deadline {
            request.set_timeout(deadline);
        }
        let package = if method.contains('.') { "" } else { "etcdserverpb." };
        let path = format!("/{package}{method}").parse().expect("the path is valid");
        let mut grpc = Grpc::new(self.channel()).max_decoding_message_size(usize::MAX);
        let call = Box::pin(async {
            grpc.ready().await.map_err(|error| Status::unavailable(error.to_string()))?;
            grpc.streaming(request, path, ProstCodec::default()).await
        });
        let Ok(response) = timeout(TIMEOUT, call).await else {
            self.disconnect();
            return Err(timed_out());
        };
        Ok(Duplex { requests, responses: response?.into_inner() })
    }

    /// Makes a unary call. After a refusal for want of a valid token, it logs in and tries again.
    pub(super) async fn call<A: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + Clone + 'static,
    ) -> Result<A> {
        let mut result = self.call_once(method, request.clone()).await;
        let needs_login = result.as_ref().is_err_and(|status| {
            status.code() == Code::Unauthenticated
                || status.message() == "etcdserver: user name is empty"
        });
        if needs_login && matches!(self.identity, Identity::Root) {
            self.log_in_as_root().await;
            result = self.call_once(method, request).await;
        }
        match &result {
            Ok(_) => note!("{method} at server {} succeeded", self.server),
            Err(status) => note!("{method} at server {}: {}", self.server, status.message()),
        }
        result
    }

    async fn call_once<A: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<A> {
        self.open(method, request, false).await?.expect().await
    }

    pub(super) async fn log_in(&self, name: &str, password: &str) -> Result<String> {
        let request = AuthenticateRequest { name: name.into(), password: password.into() };
        let response: AuthenticateResponse = self.call_once("Auth/Authenticate", request).await?;
        Ok(response.token)
    }

    pub(super) async fn log_in_as_root(&self) {
        match self.log_in("root", FIRST_PASSWORD.text).await {
            Ok(token) => self.record().root_token = Some(token),
            // Authentication is disabled.
            Err(status) if status.code() == Code::FailedPrecondition => {
                self.record().root_token = None;
            }
            Err(_) => {}
        }
    }
}
