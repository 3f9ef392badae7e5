//! The retry of a refused write does not let new entries block the removal of old ones.
//!
//! A store refuses a write as a whole. If a compaction or a reset shared its write with entries
//! that do not fit, the space for those entries would never be freed.

use skiff_replica::core::{Write, WriteId};

use crate::failure::{Verdict, must};

#[derive(Debug, Default)]
pub(crate) struct FullDisk {
    /// The node's last write, if the store has refused it.
    refused: Option<WriteId>,
}

impl FullDisk {
    pub(crate) const fn refused(&mut self, write: WriteId) {
        // The core numbers its writes from 1. Write 0 is a repair's, which ends before a core starts.
        self.refused = if write.0 == 0 { None } else { Some(write) };
    }

    pub(crate) fn writes(&mut self, write: &Write) -> Verdict {
        // A core that has restarted within the process numbers its writes from 1 again.
        let is_retry =
            self.refused.take().is_some_and(|id| id.0.checked_add(1) == Some(write.id.0));
        let Some(base) = write.compact_to.or(write.begin_after) else { return Ok(()) };
        must(!is_retry || write.entries.is_empty(), || {
            format!("on a full disk, the write that frees the log up to {base} also has entries")
        })
    }
}
