//! Runs a replica's disk and state machine jobs in memory. `skiff-fuzz` includes this file too.

use skiff_core::LoadError;
use skiff_replica::{
    Applier, FeedResult, FeedTask, Incoming, Input, Job, Queries, Snapshots, read_piece,
    restore_snapshot, write_snapshot,
};
use skiff_storage::{Done, Store, Written};

/// Runs a job without faults, and returns the input that completes it, if there is one. The caller
/// runs `Apply` and `Describe`, which need its clients and its replica.
pub(super) fn execute<M: Snapshots + Queries>(
    job: Job,
    store: &mut Store,
    applier: &mut Applier<M>,
    incoming: &mut Incoming,
) -> Option<Input> {
    let log = &mut store.log;
    let snapshots = &*store.snapshots;
    Some(match job {
        Job::Write(write) => {
            let id = write.id;
            let written = log.write(write, Done::new(|_| unreachable!("the write is synchronous")));
            assert_eq!(written.expect("the write continues the log"), Written::Done);
            Input::Persisted { write: id }
        }
        Job::SaveSnapshot { meta, content } => {
            Input::SnapshotSaved { result: text(snapshots.save(&meta, &content)) }
        }
        Job::Identify(identity) => Input::Identified { result: text(log.identify(&identity)) },
        Job::BeginAnew(identity) => {
            let result = log.begin_anew(&identity).map_err(Into::into);
            let machine = applier.machine().opened_at();
            Input::BegunAnew { result: result.map(|log| (log.remarks, machine)) }
        }
        Job::Mend { prev, entries } => {
            Input::Mended { prev: Some(prev), result: log.mend(prev, &entries).map_err(Into::into) }
        }
        Job::EndWith { entry } => {
            Input::Mended { prev: None, result: log.end_with(&entry).map_err(Into::into) }
        }
        Job::Reload => Input::Reloaded { result: log.load().map_err(Into::into) },
        Job::Load { load, from, to, bytes_max } => {
            let result = log.reader().read(from, to, bytes_max).map_err(|_| LoadError::Failed);
            Input::Loaded { load, result }
        }
        Job::KeepPiece(chunk) => {
            let (upto, result) = incoming.store(snapshots, &chunk);
            Input::PieceKept { reception: chunk.reception, upto, result }
        }
        Job::ForgetPieces => {
            incoming.forget();
            return None;
        }
        Job::ReadPiece { transfer, position, offset, bytes_max, .. } => {
            let result = text(read_piece(snapshots, position, offset, bytes_max));
            Input::PieceRead { transfer, offset, result }
        }
        Job::Capture => Input::Captured { result: applier.capture() },
        Job::Restore { content, mark } => {
            Input::Restored { result: applier.restore(&content, *mark) }
        }
        Job::RestoreSnapshot { position, node } => {
            Input::Restored { result: restore_snapshot(applier, snapshots, position, node) }
        }
        Job::Checkpoint { mark } => {
            Input::Checkpointed { position: mark.position, result: applier.checkpoint(*mark) }
        }
        // The store has space for a stream too.
        Job::TakeSnapshot { meta, .. } => {
            let view = applier.view_for(&meta).expect("the entry is the last applied");
            let result = write_snapshot(snapshots, &meta, view, &|| true);
            Input::SnapshotTaken { position: meta.position, result }
        }
        Job::Digest { index, .. } => Input::Digested { index, result: text(applier.digest(index)) },
        Job::CloseMachine { index, reason } => {
            applier.close(index, reason);
            return None;
        }
        Job::Query { token, query, .. } => {
            Input::Responded { token, result: applier.query(&query) }
        }
        // There is no store for copies of a feed.
        Job::Feed(task) => match *task {
            FeedTask::List { .. } => Input::FeedTaskDone(FeedResult::Listed(None)),
            _ => return None,
        },
        other => panic!("not a disk or state machine job: {other:?}"),
    })
}

fn text<T>(result: Result<T, impl ToString>) -> Result<T, String> {
    result.map_err(|error| error.to_string())
}
