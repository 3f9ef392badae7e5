//! The write path: from a queued write to a synced batch.
//!
//! The [`store`] puts writes into the [`queue`] of its thread, and [`group_commit`] combines those
//! that wait into one batch. The [`log`] writes and syncs that batch, in a segment from the
//! [`allocator`]. The [`tail`] then records where each entry lies, and [`segment_starts`] which
//! segments a compaction frees.
//!
//! A failed sync is never retried, and the next start rewrites the last batch. A write that stores
//! only some of its bytes is not a failure: the log writes the rest.

pub(crate) mod allocator;
pub(crate) mod group_commit;
pub(crate) mod log;
pub(crate) mod queue;
pub(crate) mod segment_starts;
pub(crate) mod store;
pub(crate) mod tail;
