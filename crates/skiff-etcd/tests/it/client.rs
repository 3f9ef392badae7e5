//! A gRPC client.

use std::{net::SocketAddr, time::Duration};

use futures_util::stream;
use prost::Message;
use skiff_etcd::proto::{watch_request::RequestUnion, *};
use tokio::{sync::mpsc, time::timeout};
use tonic::{
    Code, Request, Status, Streaming,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use crate::requests;

/// The limit on every wait that must end.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(Clone)]
pub(crate) struct Client {
    grpc: Grpc<Channel>,
    pub(crate) needs_leader: bool,
    pub(crate) token: Option<String>,
}

/// A stream in both directions.
pub(crate) struct Duplex<Q, A> {
    pub(crate) requests: mpsc::UnboundedSender<Q>,
    responses: Streaming<A>,
}

pub(crate) type Watcher = Duplex<WatchRequest, WatchResponse>;

#[track_caller]
pub(crate) fn assert_error<T: std::fmt::Debug>(result: Result<T, Status>, code: Code, text: &str) {
    let status = result.unwrap_err();
    assert!(status.code() == code && status.message().contains(text), "{status}");
}

pub(crate) fn revision(header: Option<ResponseHeader>) -> i64 {
    header.unwrap().revision
}

impl Client {
    pub(crate) fn new(address: SocketAddr) -> Self {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).unwrap().timeout(TIMEOUT);
        // A stream that is not read must not block the other streams of its connection.
        let endpoint =
            endpoint.initial_stream_window_size(1 << 16).initial_connection_window_size(1 << 30);
        let grpc = Grpc::new(endpoint.connect_lazy()).max_decoding_message_size(usize::MAX);
        Self { grpc, needs_leader: false, token: None }
    }

    pub(crate) fn with_token(&self, token: Option<String>) -> Self {
        Self { token, ..self.clone() }
    }

    /// `method` is a path such as `KV/Put`, or one with its package.
    pub(crate) async fn stream<Q: Message + 'static, A: Message + Default + 'static>(
        &self,
        method: &str,
        first: Q,
        stays_open: bool,
    ) -> Result<Duplex<Q, A>, Status> {
        let package = if method.contains('.') { "" } else { "etcdserverpb." };
        let (requests, mut queue) = mpsc::unbounded_channel();
        requests.send(first).unwrap();
        if !stays_open {
            queue.close();
        }
        let mut request = Request::new(stream::poll_fn(move |cx| queue.poll_recv(cx)));
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.parse().unwrap());
        }
        if self.needs_leader {
            request.metadata_mut().insert("hasleader", "true".parse().unwrap());
        }
        let mut grpc = self.grpc.clone();
        let path = format!("/{package}{method}").parse().unwrap();
        grpc.ready().await.unwrap();
        let responses = grpc.streaming(request, path, ProstCodec::default()).await?.into_inner();
        Ok(Duplex { requests, responses })
    }

    pub(crate) async fn call<A: Message + Default + 'static>(
        &self,
        method: &str,
        request: impl Message + 'static,
    ) -> Result<A, Status> {
        Ok(self.stream(method, request, false).await?.try_next().await?.unwrap())
    }

    pub(crate) async fn try_put(&self, request: PutRequest) -> Result<i64, Status> {
        self.call("KV/Put", request).await.map(|done: PutResponse| revision(done.header))
    }

    /// Returns the revision.
    pub(crate) async fn put(&self, key: &str, value: impl AsRef<[u8]>) -> i64 {
        self.try_put(requests::put(key, value)).await.unwrap()
    }

    pub(crate) async fn range(&self, request: RangeRequest) -> Result<RangeResponse, Status> {
        self.call("KV/Range", request).await
    }

    pub(crate) async fn get(&self, keys: &str) -> RangeResponse {
        self.range(requests::range(keys)).await.unwrap()
    }

    pub(crate) async fn delete(&self, keys: &str) -> DeleteRangeResponse {
        self.call("KV/DeleteRange", requests::delete(keys)).await.unwrap()
    }

    pub(crate) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse, Status> {
        self.call("KV/Txn", request).await
    }

    pub(crate) async fn compact(&self, revision: i64) {
        let request = CompactionRequest { revision, physical: false };
        self.call::<HeaderResponse>("KV/Compact", request).await.unwrap();
    }

    pub(crate) async fn grant(&self, ttl: i64) -> i64 {
        let request = LeaseGrantRequest { ttl, id: 0 };
        self.call::<LeaseResponse>("Lease/LeaseGrant", request).await.unwrap().id
    }

    pub(crate) async fn revoke(&self, id: i64) {
        self.call::<HeaderResponse>("Lease/LeaseRevoke", LeaseId { id }).await.unwrap();
    }

    pub(crate) async fn status(&self) -> StatusResponse {
        self.call("Maintenance/Status", Empty {}).await.unwrap()
    }

    /// Opens a stream with one watch, and waits until that is created.
    pub(crate) async fn watch(&self, request: WatchCreateRequest) -> Watcher {
        let request = WatchRequest { request_union: Some(RequestUnion::CreateRequest(request)) };
        let mut watcher: Watcher = self.stream("Watch/Watch", request, true).await.unwrap();
        let created = watcher.next().await;
        assert!(created.created && !created.canceled, "{created:?}");
        watcher
    }

    /// The file that `etcdctl snapshot save` would write.
    pub(crate) async fn snapshot(&self) -> Vec<u8> {
        let mut chunks: Duplex<_, SnapshotResponse> =
            self.stream("Maintenance/Snapshot", Empty {}, false).await.unwrap();
        let mut file = Vec::new();
        while let Some(chunk) = chunks.try_next().await.unwrap() {
            file.extend_from_slice(&chunk.blob);
        }
        file
    }
}

impl<Q, A> Duplex<Q, A> {
    pub(crate) async fn try_next(&mut self) -> Result<Option<A>, Status> {
        timeout(TIMEOUT, self.responses.message()).await.expect("a response")
    }

    pub(crate) async fn next(&mut self) -> A {
        self.try_next().await.unwrap().unwrap()
    }
}

impl Watcher {
    pub(crate) fn send(&self, request: RequestUnion) {
        self.requests.send(WatchRequest { request_union: Some(request) }).unwrap();
    }

    pub(crate) fn request_progress(&self) {
        self.send(RequestUnion::ProgressRequest(Empty {}));
    }

    /// Reads events up to a revision, and returns the revision of each.
    pub(crate) async fn revisions_through(&mut self, last: i64) -> Vec<i64> {
        let mut revisions = Vec::new();
        while revisions.last() < Some(&last) {
            let response = self.next().await;
            assert!(!response.canceled, "{response:?}");
            revisions
                .extend(response.events.iter().map(|one| one.kv.as_ref().unwrap().mod_revision));
        }
        revisions
    }
}
