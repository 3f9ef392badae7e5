//! A process's snapshot writes, which run in order beside the log's, and its chunk reads.

use std::collections::{BTreeMap, VecDeque};

use bytes::Bytes;
use skiff_replica::{
    Chunk, Incoming, Index, Input, NotKept, Position, read_piece,
    storage::{SnapshotInfo, SnapshotMeta, SnapshotStore, measure},
    write_snapshot,
};

use super::disk::Disk;
use crate::world::{context::Context, queue::ProcessEvent};

/// The size of each write to a snapshot file.
const WRITE_BYTES: usize = 700;

pub(super) enum SnapshotJob {
    StoreChunk(Chunk),
    DiscardChunks,
    Write {
        meta: Box<SnapshotMeta>,
        content: Vec<u8>,
    },
    /// Prepares a backup that is served from memory, because no snapshot can be stored.
    Stream {
        meta: Box<SnapshotMeta>,
        content: Bytes,
    },
}

pub(super) struct ChunkRead {
    pub(super) transfer: u64,
    pub(super) position: Position,
    pub(super) offset: u64,
    pub(super) bytes_max: usize,
    pub(super) is_stream: bool,
}

#[derive(Default)]
pub(super) struct SnapshotIo {
    node: usize,
    incoming: Incoming,
    writes: VecDeque<SnapshotJob>,
    reads: Vec<ChunkRead>,
    /// The content of each streamed backup, by its last index.
    streams: BTreeMap<Index, Bytes>,
}

impl SnapshotIo {
    pub(super) fn new(node: usize) -> Self {
        Self { node, ..Self::default() }
    }

    pub(super) fn enqueue(&mut self, cx: &mut Context<'_>, disk: &Disk, job: SnapshotJob) {
        let latency = disk.read_latency(cx);
        if self.writes.is_empty() {
            cx.queue.after(latency, self.node, ProcessEvent::SnapshotJobDone);
        }
        self.writes.push_back(job);
    }

    pub(super) fn take_write(&mut self) -> Option<SnapshotJob> {
        self.writes.pop_front()
    }

    pub(super) fn schedule_next_write(&self, cx: &mut Context<'_>, disk: &Disk) {
        if !self.writes.is_empty() {
            let latency = disk.read_latency(cx);
            cx.queue.after(latency, self.node, ProcessEvent::SnapshotJobDone);
        }
    }

    pub(super) fn drop_writes(&mut self) {
        self.writes.clear();
    }

    pub(super) fn begin_read(&mut self, cx: &mut Context<'_>, disk: &Disk, read: ChunkRead) {
        let latency = disk.read_latency(cx);
        let event = ProcessEvent::ChunkRead { transfer: read.transfer, offset: read.offset };
        cx.queue.after(latency, self.node, event);
        self.reads.push(read);
    }

    pub(super) fn finish_read(
        &mut self,
        store: &dyn SnapshotStore,
        transfer: u64,
        offset: u64,
    ) -> Option<Input> {
        let read = self
            .reads
            .extract_if(.., |it| it.transfer == transfer && it.offset == offset)
            .next()?;
        Some(self.read(store, &read))
    }

    /// Reads a chunk at once.
    pub(super) fn read(&self, store: &dyn SnapshotStore, read: &ChunkRead) -> Input {
        let &ChunkRead { transfer, position, offset, bytes_max, is_stream } = read;
        let result = if is_stream {
            let content = self.streams.get(&position.index);
            let chunk = content.map(|content| chunk_at(content, offset, bytes_max));
            chunk.ok_or_else(|| format!("there is no stream at {position}"))
        } else {
            read_piece(store, position, offset, bytes_max).map_err(|it| it.to_string())
        };
        Input::PieceRead { transfer, offset, result }
    }

    /// Executes a job at once.
    pub(super) fn execute(
        &mut self,
        store: &dyn SnapshotStore,
        job: &SnapshotJob,
    ) -> Option<Input> {
        match job {
            SnapshotJob::StoreChunk(chunk) => {
                let (upto, result) = self.incoming.store(store, chunk);
                Some(Input::PieceKept { reception: chunk.reception, upto, result })
            }
            SnapshotJob::DiscardChunks => {
                self.incoming.forget();
                None
            }
            SnapshotJob::Write { meta, .. } if meta.is_stub() => {
                let result = write_snapshot(store, meta, Box::new(|_| Ok(())), &|| true);
                Some(Input::SnapshotTaken { position: meta.position, result })
            }
            SnapshotJob::Write { meta, content } => {
                let written = store.create(meta).and_then(|mut sink| {
                    content.chunks(WRITE_BYTES).try_for_each(|chunk| sink.write(chunk))?;
                    sink.finish(None)
                });
                let result = written.map(Box::new).map_err(NotKept::from);
                Some(Input::SnapshotTaken { position: meta.position, result })
            }
            SnapshotJob::Stream { meta, content } => {
                self.streams.insert(meta.position.index, content.clone());
                let measured = measure(|offset| Ok(chunk_at(content, offset, usize::MAX)));
                let result = measured.map(|(size, checksum)| {
                    Box::new(SnapshotInfo { meta: (**meta).clone(), size, checksum })
                });
                Some(Input::SnapshotTaken { position: meta.position, result })
            }
        }
    }
}

fn chunk_at(content: &Bytes, offset: u64, bytes_max: usize) -> Bytes {
    let start = usize::try_from(offset).unwrap_or(usize::MAX).min(content.len());
    let end = start.saturating_add(bytes_max).min(content.len());
    content.slice(start..end)
}

impl SnapshotJob {
    /// The job that completes a `Job::TakeSnapshot` with this content.
    pub(super) fn taking(meta: Box<SnapshotMeta>, content: Vec<u8>, is_stream: bool) -> Self {
        if is_stream {
            Self::Stream { meta, content: content.into() }
        } else {
            Self::Write { meta, content }
        }
    }

    /// The position of the snapshot that this job made durable, if any.
    pub(super) fn made_durable(&self, result: &Input) -> Option<Position> {
        match (self, result) {
            (Self::StoreChunk(chunk), Input::PieceKept { result: Ok(()), .. }) => {
                chunk.is_last().then_some(chunk.info.meta.position)
            }
            (Self::Write { .. }, Input::SnapshotTaken { position, result: Ok(_) }) => {
                Some(*position)
            }
            _ => None,
        }
    }
}
