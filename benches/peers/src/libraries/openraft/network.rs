//! A network for openraft that calls the target node directly, without encoding.

use std::{
    error::Error,
    sync::{Arc, OnceLock},
};

use futures_util::{Stream, StreamExt};
use openraft::{
    EmptyNode, RaftNetworkFactory, RaftNetworkV2,
    base::{BoxFuture, BoxStream},
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::{RPCOption, stream_append_sequential},
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, StreamAppendResult,
        VoteRequest, VoteResponse,
    },
    type_config::alias::VoteOf,
};

use super::{Raft, Types, machine::Snapshot};
use crate::payload::Tally;

type RpcResult<T> = Result<T, RPCError<Types>>;

#[derive(Clone)]
pub(super) struct Network {
    nodes: Arc<OnceLock<Vec<Raft>>>,
    streamed: bool,
}

impl Network {
    pub(super) fn new(streamed: bool) -> Self {
        Self { nodes: Arc::default(), streamed }
    }

    /// Must be called before the cluster is initialized.
    pub(super) fn connect(&self, nodes: &[Raft]) {
        self.nodes.get_or_init(|| nodes.to_vec());
    }
}

impl RaftNetworkFactory<Types> for Network {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Link {
        Link { target: self.nodes.wait()[target as usize].clone(), streamed: self.streamed }
    }
}

pub(super) struct Link {
    target: Raft,
    streamed: bool,
}

fn unreachable(error: impl Error + 'static) -> RPCError<Types> {
    Unreachable::new(&error).into()
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Tally;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<Types>> {
        self.target.append_entries(request).await.map_err(unreachable)
    }

    fn stream_append<'s, S>(
        &'s mut self,
        requests: S,
        option: RPCOption,
    ) -> BoxFuture<'s, RpcResult<BoxStream<'s, RpcResult<StreamAppendResult<Types>>>>>
    where
        S: Stream<Item = AppendEntriesRequest<Types>> + Send + Unpin + 'static,
    {
        if !self.streamed {
            return stream_append_sequential(self, requests, option);
        }
        let results = self.target.stream_append(requests).map(|result| result.map_err(unreachable));
        Box::pin(async { Ok(results.boxed()) })
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        self.target.vote(request).await.map_err(unreachable)
    }

    async fn full_snapshot(
        &mut self,
        vote: VoteOf<Types>,
        snapshot: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        let installed = self.target.install_full_snapshot(vote, snapshot).await;
        installed.map_err(|error| Unreachable::new(&error).into())
    }
}
