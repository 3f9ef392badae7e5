//! A gRPC client for the few etcd calls that the suites need.

pub(crate) mod messages;

use std::{fs::File, io::Write, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::{Stream, StreamExt, stream};
use http::uri::PathAndQuery;
use tonic::{
    Request, Streaming,
    client::Grpc,
    metadata::AsciiMetadataValue,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use self::messages::{
    CompactionRequest, Empty, HashKvResponse, PutRequest, RangeRequest, RangeResponse,
    RangeStreamResponse, RequestOp, ResponseHeader, SnapshotResponse, StatusResponse, TxnRequest,
    TxnResponse, WatchCreateRequest, WatchRequest, WatchResponse, WriteResponse,
};
use super::client::{Progress, State};

/// etcd's default limit on the operations in a transaction.
pub(crate) const TXN_PUTS: u64 = 128;
/// etcd takes over half a minute to compact three million changes.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Clones share one connection, which is opened on first use.
#[derive(Clone)]
pub(crate) struct Etcd {
    grpc: Grpc<Channel>,
    /// The token of the user who has logged in, if any.
    token: Option<AsciiMetadataValue>,
}

pub(crate) struct Watch(Streaming<WatchResponse>);

impl Watch {
    /// Waits for exactly `count` events.
    pub(crate) async fn receive(&mut self, count: u64) -> Result<()> {
        let mut received = 0;
        while received < count {
            let events = self.0.message().await?.context("the watch has ended")?.events;
            ensure!(!events.is_empty(), "the watch was cancelled");
            received += events.len() as u64;
        }
        ensure!(received == count, "a watch got {received} events instead of {count}");
        Ok(())
    }

    /// The value in the next response, which must have exactly one event.
    pub(crate) async fn next(&mut self) -> Result<Bytes> {
        let mut events = self.0.message().await?.context("the watch has ended")?.events;
        ensure!(events.len() == 1, "a response has {} events", events.len());
        Ok(events.pop().and_then(|event| event.kv).context("an event has no key")?.value)
    }
}

impl Etcd {
    pub(crate) fn new(address: SocketAddr) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.timeout(TIMEOUT);
        let grpc = Grpc::new(endpoint.connect_lazy()).max_decoding_message_size(usize::MAX);
        Ok(Self { grpc, token: None })
    }

    /// Makes the unary calls as the user who has got `token`.
    pub(crate) fn with_token(self, token: Option<&str>) -> Result<Self> {
        Ok(Self { token: token.map(str::parse).transpose()?, ..self })
    }

    pub(crate) async fn call<Q, A>(&mut self, method: &'static str, request: Q) -> Result<A>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        self.grpc.ready().await?;
        let path = PathAndQuery::from_static(method);
        let mut request = Request::new(request);
        if let Some(token) = &self.token {
            request.metadata_mut().insert("token", token.clone());
        }
        Ok(self.grpc.unary(request, path, ProstCodec::default()).await?.into_inner())
    }

    pub(crate) async fn put(&mut self, key: String, value: Bytes) -> Result<()> {
        self.write(PutRequest { key, value, lease: 0 }).await.map(drop)
    }

    /// Puts a key, and returns the header of the response.
    pub(crate) async fn write(&mut self, put: PutRequest) -> Result<ResponseHeader> {
        self.call("/etcdserverpb.KV/Put", put).await.map(|WriteResponse { header }| header)
    }

    pub(crate) async fn txn(&mut self, request: TxnRequest) -> Result<TxnResponse> {
        self.call("/etcdserverpb.KV/Txn", request).await
    }

    pub(crate) async fn put_all(&mut self, pairs: Vec<(String, Bytes)>) -> Result<()> {
        let put = |(key, value)| RequestOp {
            put: Some(PutRequest { key, value, lease: 0 }),
            ..RequestOp::default()
        };
        let success = pairs.into_iter().map(put).collect();
        self.txn(TxnRequest { success, compare: Vec::new() }).await.map(drop)
    }

    pub(crate) async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse> {
        self.call("/etcdserverpb.KV/Range", request).await
    }

    pub(crate) async fn get(&mut self, key: String, serializable: bool) -> Result<Option<Bytes>> {
        let request = RangeRequest { key, serializable, ..RangeRequest::default() };
        Ok(self.range(request).await?.kvs.pop().map(|pair| pair.value))
    }

    /// Compacts to the current revision.
    pub(crate) async fn compact(&mut self) -> Result<()> {
        let status: StatusResponse =
            self.call("/etcdserverpb.Maintenance/Status", Empty {}).await?;
        let revision = status.header.context("the response has no header")?.revision;
        self.call("/etcdserverpb.KV/Compact", CompactionRequest { revision, physical: false })
            .await
            .map(|Empty {}| ())
    }

    async fn download<A: prost::Message + Default + 'static>(
        &mut self,
        method: &'static str,
        request: impl prost::Message + 'static,
        mut receive: impl FnMut(A) -> Result<()>,
    ) -> Result<()> {
        self.grpc.ready().await?;
        let (request, path) = (Request::new(request), PathAndQuery::from_static(method));
        let mut chunks = self.grpc.server_streaming(request, path, ProstCodec::default()).await?;
        while let Some(chunk) = chunks.get_mut().message().await? {
            receive(chunk)?;
        }
        Ok(())
    }

    pub(crate) async fn save_snapshot(&mut self, path: &Path) -> Result<()> {
        let mut file = File::create(path)?;
        let write = |chunk: SnapshotResponse| Ok(file.write_all(&chunk.blob)?);
        self.download("/etcdserverpb.Maintenance/Snapshot", Empty {}, write).await?;
        Ok(file.sync_all()?)
    }

    /// Passes on the values of all keys, a chunk at a time.
    pub(crate) async fn stream_values(
        &mut self,
        mut receive: impl FnMut(Vec<Bytes>) -> Result<()>,
    ) -> Result<()> {
        let all =
            RangeRequest { key: "\0".into(), range_end: "\0".into(), ..RangeRequest::default() };
        self.download("/etcdserverpb.KV/RangeStream", all, |RangeStreamResponse { chunk }| {
            receive(chunk.kvs.into_iter().map(|pair| pair.value).collect())
        })
        .await
    }

    /// Watches a key on a stream of its own, and returns once the watch exists.
    pub(crate) async fn watch(self, key: String) -> Result<Watch> {
        self.watch_range(WatchCreateRequest { key, ..WatchCreateRequest::default() }).await
    }

    /// Starts a call with a stream of requests and a stream of responses.
    pub(crate) async fn exchange<A: prost::Message + Default + 'static>(
        &mut self,
        method: &'static str,
        requests: impl Stream<Item: prost::Message + 'static> + Send + 'static,
    ) -> Result<Streaming<A>> {
        self.grpc.ready().await?;
        let path = PathAndQuery::from_static(method);
        let response = self.grpc.streaming(Request::new(requests), path, ProstCodec::default());
        Ok(response.await?.into_inner())
    }

    /// Like `watch`, with all options.
    pub(crate) async fn watch_range(mut self, create: WatchCreateRequest) -> Result<Watch> {
        let requests =
            stream::iter([WatchRequest { create: Some(create) }]).chain(stream::pending());
        let mut responses: Streaming<WatchResponse> =
            self.exchange("/etcdserverpb.Watch/Watch", requests).await?;
        ensure!(
            responses.message().await?.is_some_and(|first| first.created),
            "no watch was created"
        );
        Ok(Watch(responses))
    }

    pub(super) async fn progress(&mut self) -> Result<Progress> {
        let status: StatusResponse =
            self.call("/etcdserverpb.Maintenance/Status", Empty {}).await?;
        let member = status.header.context("the response has no header")?.member_id;
        Ok(Progress { is_leader: status.leader == member, applied: status.raft_applied_index })
    }

    pub(super) async fn state(&mut self) -> Result<State> {
        // From the key "\0" to the end "\0" means all keys.
        let (key, range_end) = ("\0".to_owned(), "\0".to_owned());
        let all = RangeRequest {
            key,
            range_end,
            serializable: true,
            count_only: true,
            ..RangeRequest::default()
        };
        let keys = self.range(all).await?.count;
        let hash: HashKvResponse = self.call("/etcdserverpb.Maintenance/HashKV", Empty {}).await?;
        let writes = hash.header.context("the response has no header")?.revision;
        Ok(State { writes, keys, digest: hash.hash.into() })
    }
}
