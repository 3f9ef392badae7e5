//! Status, alarms, hashes and snapshots.

use std::{sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use skiff::tls::Role;
use tokio::{io::AsyncReadExt, sync::mpsc};
use tonic::Code;

use super::{Caller, Messages, Output, Service, members::member_id};
use crate::{
    error::Error,
    proto::{
        AlarmMember, AlarmRequest, AlarmResponse, AlarmType, HashKvRequest, HashKvResponse,
        HashResponse, HeaderResponse, ResponseHeader, SnapshotResponse, StatusResponse,
        alarm_request::AlarmAction, command::Kind,
    },
    snapshot_file::{Trailer, backup_length},
};

/// The etcd release whose behaviour is implemented. Clients choose features by it.
pub(crate) const VERSION: &str = "3.5.30";
/// The most snapshot downloads from one node.
pub(super) const DOWNLOADS_MAX: usize = 4;
/// A download ends if its client reads nothing for this long.
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(30);
const CHUNK_BYTES: usize = 256 << 10;

impl Service {
    pub(super) async fn status(&self) -> Result<StatusResponse, Error> {
        let store = self.backend.local().await?;
        let status = self.backend.node.status().await;
        let leader = status.members.iter().find(|one| Some(&one.name) == status.leader.as_ref());
        let describe = |alarm: &AlarmMember| {
            format!("memberID:{} alarm:{} ", alarm.member_id, alarm.alarm().as_str_name())
        };
        let alarms = store.alarms().list(AlarmType::None, self.backend.ids().member);
        let no_leader = leader.is_none().then(|| "etcdserver: no leader".to_owned());
        // Clients divide by the size.
        let size = store.used_bytes().max(1).cast_signed();
        Ok(StatusResponse {
            header: self.backend.header(store.revision()),
            version: VERSION.to_owned(),
            db_size: size,
            db_size_in_use: size,
            leader: leader.map_or(0, member_id),
            raft_index: status.committed,
            raft_term: status.term,
            raft_applied_index: status.applied,
            errors: no_leader.into_iter().chain(alarms.iter().map(describe)).collect(),
            is_learner: !status.voter,
        })
    }

    pub(super) async fn alarm(
        &self,
        request: AlarmRequest,
        caller: &Caller,
    ) -> Result<AlarmResponse, Error> {
        let (revision, alarms) = if request.action() == AlarmAction::Get {
            let store = self.backend.latest().await?;
            (store.revision(), store.alarms().list(request.alarm(), self.backend.ids().member))
        } else {
            caller.authorize(Role::Admin, "/etcdserverpb.Maintenance/Alarm")?;
            let outcome = self.backend.execute(Kind::Alarm(request)).await?;
            (outcome.revision, outcome.alarms)
        };
        Ok(AlarmResponse { header: self.backend.header(revision), alarms })
    }

    /// The store has no file to defragment: compaction frees its memory.
    pub(super) async fn defragment(&self) -> Result<HeaderResponse, Error> {
        Ok(HeaderResponse { header: self.backend.local_header().await? })
    }

    pub(super) async fn hash(&self) -> Result<HashResponse, Error> {
        let HashKvResponse { header, hash, .. } = self.hash_kv(HashKvRequest::default()).await?;
        Ok(HashResponse { header, hash })
    }

    pub(super) async fn hash_kv(&self, request: HashKvRequest) -> Result<HashKvResponse, Error> {
        let store = self.backend.local().await?;
        Ok(HashKvResponse {
            header: self.backend.header(store.revision()),
            // JSON would omit a zero.
            hash: ((store.hash_at(request.revision)? >> 32) as u32).max(1),
            compact_revision: store.compacted(),
        })
    }

    /// Streams a backup, followed by the trailer that etcd's clients expect.
    pub(super) async fn snapshot(&self, output: Output) -> Result<Messages, Error> {
        let turn = Arc::clone(&self.downloads).try_acquire_owned();
        let turn = turn.map_err(|_| Error::TooManyRequests)?;
        let header = self.backend.local_header().await?;
        let (node, (chunks, mut received)) = (self.backend.node.clone(), mpsc::channel(1));
        // A task, so that a download ends even if its stream is never polled again.
        let download = tokio::spawn(async move {
            let (writer, reader) = tokio::io::duplex(CHUNK_BYTES);
            let backup = async { node.backup_to(writer).await.map_err(download_error) };
            tokio::try_join!(backup, forward(reader, header, chunks)).map(|_| drop(turn))
        });
        let responses = stream::poll_fn(move |cx| received.poll_recv(cx)).then(move |response| {
            let output = output.clone();
            async move { output.one(response).await }
        });
        let failure = stream::once(download).filter_map(|result| async move {
            result.unwrap_or(Err(Error::Stopped)).err().map(Err)
        });
        Ok(responses.chain(failure).boxed())
    }
}

async fn forward(
    mut backup: impl AsyncReadExt + Unpin,
    header: Option<ResponseHeader>,
    chunks: mpsc::Sender<SnapshotResponse>,
) -> Result<(), Error> {
    let (mut trailer, mut remaining) = (Trailer::new(), None);
    let send = async |blob: Vec<u8>, remaining_bytes| {
        let response = SnapshotResponse { header, remaining_bytes, blob: blob.into() };
        chunks.send_timeout(response, DOWNLOAD_TIMEOUT).await.map_err(|_| Error::Timeout)
    };
    while remaining != Some(0) {
        let mut chunk = Vec::new();
        let mut next = (&mut backup).take(CHUNK_BYTES as u64);
        if next.read_to_end(&mut chunk).await.map_err(download_error)? == 0 {
            return Err(download_error("it ended early"));
        }
        let before =
            remaining.map_or_else(|| backup_length(&chunk[..]).map_err(download_error), Ok)?;
        let after = before.saturating_sub(chunk.len() as u64);
        trailer.record(&chunk);
        send(chunk, after).await?;
        remaining = Some(after);
    }
    send(trailer.finish(), 0).await
}

fn download_error(reason: impl std::fmt::Display) -> Error {
    Error::other(Code::Unavailable, format_args!("skiff: the backup failed: {reason}"))
}
