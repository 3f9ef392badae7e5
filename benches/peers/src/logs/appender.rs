//! The interface of a measured log, and its load.

use anyhow::Result;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub(crate) trait Appender {
    /// Durably appends one entry per payload, starting at `index`.
    fn append(&mut self, index: u64, payloads: &[Bytes]) -> Result<()>;
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Load {
    /// Bytes per payload.
    pub(crate) bytes: usize,
    /// Entries per batch.
    pub(crate) entries: usize,
    pub(crate) batches: usize,
}

impl Load {
    /// The payloads of a batch. They are random, so that compression gains nothing.
    pub(super) fn payloads(&self) -> Vec<Bytes> {
        let mut rng = fastrand::Rng::with_seed(1);
        (0..self.entries).map(|_| (0..self.bytes).map(|_| rng.u8(..)).collect()).collect()
    }
}
