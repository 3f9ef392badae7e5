//! A gRPC client for the few etcd calls that the suites need.

mod messages;

use std::{fs::File, io::Write, net::SocketAddr, path::Path, time::Duration};

use anyhow::{Context, Result, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use http::uri::PathAndQuery;
use tonic::{
    Request, Streaming,
    client::Grpc,
    transport::{Channel, Endpoint},
};
use tonic_prost::ProstCodec;

use self::messages::{
    CompactionRequest, Empty, HashKvResponse, PutRequest, RangeRequest, RangeResponse,
    RangeStreamResponse, RequestOp, SnapshotResponse, StatusResponse, TxnRequest,
    WatchCreateRequest, WatchRequest, WatchResponse,
};
use super::client::{Progress, State};

/// etcd's default limit on the operations in a transaction.
pub(crate) const TXN_PUTS: u64 = 128;
const TIMEOUT: Duration = Duration::from_secs(30);

/// Clones share one connection, which is opened on first use.
#[derive(Clone)]
pub(crate) struct Etcd(Grpc<Channel>);

pub(crate) struct Watch(Streaming<WatchResponse>);

impl Watch {
    /// The value in the next response, which must have exactly one event.
    pub(crate) async fn next(&mut self) -> Result<Bytes> {
        let mut events = self.0.message().await?.context("the watch has ended")?.events;
        ensure!(events.len() == 1, "a response has {} events", events.len());
        Ok(events.pop().and_then(|event| event.kv).context("an event has no key")?.value)
    }
}

impl Etcd {
    pub(super) fn new(address: SocketAddr) -> Result<Self> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))?.timeout(TIMEOUT);
        Ok(Self(Grpc::new(endpoint.connect_lazy())))
    }

    async fn call<Q, A>(&mut self, method: &'static str, request: Q) -> Result<A>
    where
        Q: prost::Message + 'static,
        A: prost::Message + Default + 'static,
    {
        self.0.ready().await?;
        let path = PathAndQuery::from_static(method);
        Ok(self.0.unary(Request::new(request), path, ProstCodec::default()).await?.into_inner())
    }

    pub(crate) async fn put(&mut self, key: String, value: Bytes) -> Result<()> {
        self.call("/etcdserverpb.KV/Put", PutRequest { key, value }).await.map(|Empty {}| ())
    }

    pub(super) async fn put_all(&mut self, pairs: Vec<(String, Bytes)>) -> Result<()> {
        let put = |(key, value)| RequestOp { put: Some(PutRequest { key, value }) };
        let request = TxnRequest { success: pairs.into_iter().map(put).collect() };
        self.call("/etcdserverpb.KV/Txn", request).await.map(|Empty {}| ())
    }

    async fn range(&mut self, request: RangeRequest) -> Result<RangeResponse> {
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
        self.call("/etcdserverpb.KV/Compact", CompactionRequest { revision })
            .await
            .map(|Empty {}| ())
    }

    async fn download<A: prost::Message + Default + 'static>(
        &mut self,
        method: &'static str,
        request: impl prost::Message + 'static,
        mut receive: impl FnMut(A) -> Result<()>,
    ) -> Result<()> {
        self.0.ready().await?;
        let (request, path) = (Request::new(request), PathAndQuery::from_static(method));
        let mut chunks = self.0.server_streaming(request, path, ProstCodec::default()).await?;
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
    pub(crate) async fn watch(mut self, key: String) -> Result<Watch> {
        self.0.ready().await?;
        let create = WatchRequest { create: Some(WatchCreateRequest { key }) };
        let requests = Request::new(stream::iter([create]).chain(stream::pending()));
        let path = PathAndQuery::from_static("/etcdserverpb.Watch/Watch");
        let mut responses: Streaming<WatchResponse> =
            self.0.streaming(requests, path, ProstCodec::default()).await?.into_inner();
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
        let all = RangeRequest { key, range_end, serializable: true, count_only: true };
        let keys = self.range(all).await?.count;
        let hash: HashKvResponse = self.call("/etcdserverpb.Maintenance/HashKV", Empty {}).await?;
        let writes = hash.header.context("the response has no header")?.revision;
        Ok(State { writes, keys, digest: hash.hash.into() })
    }
}
