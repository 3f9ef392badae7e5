#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]

mod allocator;
pub mod backup;
mod batch;
mod directory;
pub mod disk;
mod feed;
mod file_watch;
mod files;
mod group_commit;
mod identity;
pub mod inspect;
pub mod journal;
mod location;
mod log;
mod lost;
mod monitor;
mod open;
mod platform;
mod quarantine;
mod read_buffer;
mod reader;
mod record;
mod recovery;
mod repair;
mod replay;
mod segment;
mod segment_starts;
mod snapshot;
mod start_space;
mod store;
mod successor;
mod synced;
mod tail;
mod tail_copy;
mod walk;

pub use batch::BatchHeader;
pub use identity::Kept;
pub use location::{LogId, Place};
pub use log::{Appended, Log, Options};
pub use lost::Lost;
pub use open::Opened;
pub use reader::Reader;
pub use record::{RawEntry, Record};
pub use segment::{FORMAT, SegmentHeader};
pub use snapshot::{Snapshots, header::FORMAT as SNAPSHOT_FORMAT};
#[doc(hidden)]
pub use start_space::NAME as START_SPACE;
pub use store::DiskPersistence;
