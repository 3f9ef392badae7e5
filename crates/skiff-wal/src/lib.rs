#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]

pub mod backup;
mod directory;
pub mod disk;
mod feed;
mod format;
pub mod inspect;
pub mod journal;
mod platform;
pub mod portable;
mod read;
mod recovery;
mod snapshot;
mod threads;
mod write;

pub use self::{
    directory::start_space::NAME as START_SPACE,
    format::{
        batch::BatchHeader,
        identity::Kept,
        location::{LogId, Place},
        record::{RawEntry, Record},
        segment::{FORMAT, SegmentHeader},
    },
    read::reader::Reader,
    recovery::{lost::Lost, open::Opened},
    snapshot::{Snapshots, header::FORMAT as SNAPSHOT_FORMAT},
    write::{
        log::{Appended, Log, Options},
        store::DiskPersistence,
    },
};
