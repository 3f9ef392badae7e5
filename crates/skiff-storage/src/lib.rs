#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]

pub mod conformance;
mod error;
mod feed;
mod identity;
mod memory;
mod recovered;
mod snapshot;
mod span;
mod store;

#[doc(hidden)]
pub use error::StoreCause;
pub use error::{LockHolder, StoreError};
pub use feed::FeedStore;
pub use identity::{Identity, InstanceId, OnLostData, Opening, Standing, Successor};
pub use memory::MemoryPersistence;
pub use recovered::{Gap, Recovered, Remark};
pub use skiff_core::{Entry, Write};
pub use snapshot::{
    SnapshotContent, SnapshotInfo, SnapshotMeta, SnapshotSink, SnapshotSource, SnapshotStore,
    SnapshotStream, measure,
};
pub use span::Span;
pub use store::{
    DiskSpace, Done, LogReader, LogStore, MissingData, Persistence, Store, StoreReserve, Written,
};
