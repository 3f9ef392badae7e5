//! The driver's reads of free space and snapshot chunks, which run on blocking threads.

use std::{
    panic::{AssertUnwindSafe, catch_unwind},
    sync::Arc,
};

use skiff_replica::{Input, Position, read_piece};

use super::Driver;
use crate::inbox::Note;

impl Driver {
    /// Checks the free space, and that the store's files are still in place.
    pub(super) fn look_for_room(&mut self) {
        self.looked_at = Some(self.now);
        if std::mem::replace(&mut self.is_looking, true) {
            return;
        }
        let (reader, mailbox) = (self.log.reader(), self.mailbox.clone());
        tokio::task::spawn_blocking(move || {
            let room = catch_unwind(AssertUnwindSafe(|| reader.room())).unwrap_or_default();
            let present = catch_unwind(AssertUnwindSafe(|| reader.check_present()));
            mailbox.put(Note::Detached(present.ok().and_then(Result::err).map(|e| e.to_string())));
            mailbox.input(Input::Room { room });
        });
    }

    pub(super) fn read_chunk(
        &self,
        transfer: u64,
        position: Position,
        offset: u64,
        bytes_max: usize,
    ) {
        let (store, mailbox) = (Arc::clone(&self.snapshots), self.mailbox.clone());
        let streams = self.replica.reads_stream(transfer).then(|| self.streams.clone());
        let sent = self.meters.snapshot_bytes_out.clone();
        tokio::task::spawn_blocking(move || {
            let read = || match streams {
                Some(streams) => streams.read(position, offset, bytes_max),
                None => read_piece(&*store, position, offset, bytes_max).map_err(|e| e.to_string()),
            };
            let result = catch_unwind(AssertUnwindSafe(read))
                .unwrap_or_else(|_| Err("the store panicked".to_owned()));
            sent.increment(result.as_ref().map_or(0, |chunk| chunk.len() as u64));
            mailbox.input(Input::PieceRead { transfer, offset, result });
        });
    }
}
