//! openraft's remote calls, as messages on the connections that all groups share.

use std::{
    collections::HashMap,
    io,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use anyhow::Result;
use openraft::{
    EmptyNode, RaftNetworkFactory, RaftNetworkV2,
    errors::{RPCError, ReplicationClosed, StreamingError, Unreachable},
    network::RPCOption,
    raft::{
        AppendEntriesRequest, AppendEntriesResponse, SnapshotResponse, VoteRequest, VoteResponse,
    },
    type_config::alias::VoteOf,
};
use serde::{Deserialize, Serialize};
use tokio::sync::{mpsc::UnboundedReceiver, oneshot};

use super::{Raft, Types, io::Writer, machine::Snapshot};
use crate::{frame, payload::Tally};

type RpcResult<T> = Result<T, RPCError<Types>>;

#[derive(Serialize, Deserialize)]
pub(super) enum Message {
    Request { from: usize, id: u64, request: Request },
    Response { id: u64, response: Response },
}

#[derive(Serialize, Deserialize)]
pub(super) enum Request {
    Append(AppendEntriesRequest<Types>),
    Vote(VoteRequest<Types>),
}

#[derive(Serialize, Deserialize)]
pub(super) enum Response {
    Append(AppendEntriesResponse<Types>),
    Vote(VoteResponse<Types>),
}

/// The calls of all groups of this host.
pub(super) struct Links {
    position: usize,
    writer: Writer,
    calls: Mutex<Calls>,
}

#[derive(Default)]
struct Calls {
    last_id: u64,
    in_flight: HashMap<u64, oneshot::Sender<Response>>,
}

impl Links {
    pub(super) fn new(position: usize, writer: Writer) -> Arc<Self> {
        Arc::new(Self { position, writer, calls: Mutex::default() })
    }

    pub(super) fn of(self: &Arc<Self>, group: usize) -> GroupLinks {
        GroupLinks { links: Arc::clone(self), group }
    }

    fn calls(&self) -> MutexGuard<'_, Calls> {
        self.calls.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Serves the peers' requests, and delivers their responses.
    pub(super) async fn receive(
        self: Arc<Self>,
        mut frames: UnboundedReceiver<Vec<u8>>,
        groups: Vec<Raft>,
    ) {
        while let Some(records) = frames.recv().await {
            if let Err(error) = self.dispatch(&records, &groups) {
                return eprintln!("a frame for openraft is invalid: {error:#}");
            }
        }
    }

    fn dispatch(&self, mut records: &[u8], groups: &[Raft]) -> Result<()> {
        while !records.is_empty() {
            let (group, message) = frame::take_record(&mut records)?;
            match rmp_serde::from_slice(message)? {
                Message::Request { from, id, request } => {
                    let raft = groups[group].clone();
                    let writer = self.writer.clone();
                    tokio::spawn(async move {
                        match serve(&raft, request).await {
                            Ok(response) => {
                                writer.send(from, group, Message::Response { id, response })
                            }
                            Err(error) => eprintln!("openraft's group {group} failed: {error:#}"),
                        }
                    });
                }
                Message::Response { id, response } => {
                    if let Some(caller) = self.calls().in_flight.remove(&id) {
                        _ = caller.send(response);
                    }
                }
            }
        }
        Ok(())
    }
}

async fn serve(raft: &Raft, request: Request) -> Result<Response> {
    Ok(match request {
        Request::Append(request) => Response::Append(raft.append_entries(request).await?),
        Request::Vote(request) => Response::Vote(raft.vote(request).await?),
    })
}

#[derive(Clone)]
pub(super) struct GroupLinks {
    links: Arc<Links>,
    group: usize,
}

impl RaftNetworkFactory<Types> for GroupLinks {
    type Network = Link;

    async fn new_client(&mut self, target: u64, _: &EmptyNode) -> Link {
        Link { from: self.clone(), to: target as usize }
    }
}

pub(super) struct Link {
    from: GroupLinks,
    to: usize,
}

impl Link {
    async fn call(&self, request: Request) -> Option<Response> {
        let GroupLinks { links, group } = &self.from;
        let (caller, response) = oneshot::channel();
        let id = {
            let calls = &mut *links.calls();
            calls.last_id += 1;
            calls.in_flight.insert(calls.last_id, caller);
            calls.last_id
        };
        links.writer.send(self.to, *group, Message::Request { from: links.position, id, request });
        response.await.ok()
    }
}

fn unreachable(reason: &str) -> Unreachable<Types> {
    Unreachable::new(&io::Error::other(reason))
}

impl RaftNetworkV2<Types> for Link {
    type SnapshotData = Tally;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<AppendEntriesResponse<Types>> {
        match self.call(Request::Append(request)).await {
            Some(Response::Append(response)) => Ok(response),
            _ => Err(unreachable("an append got no response").into()),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<Types>,
        _: RPCOption,
    ) -> RpcResult<VoteResponse<Types>> {
        match self.call(Request::Vote(request)).await {
            Some(Response::Vote(response)) => Ok(response),
            _ => Err(unreachable("a vote got no response").into()),
        }
    }

    /// A follower that needs a snapshot stays behind, which fails the trial.
    async fn full_snapshot(
        &mut self,
        _: VoteOf<Types>,
        _: Snapshot,
        _: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<Types>, StreamingError<Types>> {
        Err(unreachable("this host transfers no snapshots").into())
    }
}
