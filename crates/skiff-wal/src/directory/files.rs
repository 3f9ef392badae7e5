//! Lists and classifies the files in a log's directory.

use std::{collections::BTreeMap, io};

use skiff_storage::StoreError;

use crate::{
    directory::{former_members, quarantine::QUARANTINE, start_space, stopped, successor},
    disk::{self, Disk, DiskFile},
    feed,
    format::{
        identity,
        location::{Alignment, Place, whole_pages},
        segment::{self, BadHeader, FORMAT, RESERVE, SegmentHeader},
        synced,
    },
    journal::{is_reserve, origin},
    recovery::tail_copy,
    snapshot,
};

/// A segment or repair file found in the directory.
#[derive(Debug)]
pub(crate) struct LogFile {
    pub(crate) name: String,
    /// The file's length in bytes.
    pub(crate) size: u64,
    pub(crate) header: Result<SegmentHeader, BadHeader>,
    /// `Sector` if the header is corrupt, which finds batches of either alignment.
    pub(crate) alignment: Alignment,
}

impl LogFile {
    /// Returns the offset limit for batches. The file's length may differ from its original size.
    pub(crate) fn end(&self) -> u64 {
        let limit = |header: SegmentHeader| match self.alignment {
            Alignment::Page => header.size,
            // Format 1 reserved only a sector for the batch that names the next segment.
            Alignment::Sector => whole_pages(header.size).saturating_add(RESERVE),
        };
        self.header.map_or(self.size, limit).min(self.size)
    }
}

/// Returns the expected location of a segment's first batch.
pub(crate) fn first_batch(segments: &BTreeMap<u64, LogFile>, segment: u64) -> Place {
    let alignment = segments.get(&segment).map_or(Alignment::Page, |found| found.alignment);
    Place { segment, offset: alignment.first_batch() }
}

/// The contents of the directory.
#[derive(Debug, Default)]
pub(crate) struct Files {
    /// The segments, by number.
    pub(crate) segments: BTreeMap<u64, LogFile>,
    /// The repair files, by number.
    pub(crate) repairs: BTreeMap<u64, LogFile>,
    /// Temporary files left by interrupted writes.
    pub(crate) unfinished: Vec<String>,
    pub(crate) snapshots: Vec<snapshot::Name>,
    /// Files that do not belong to Skiff.
    pub(crate) foreign: Vec<String>,
    has_synced_file: bool,
}

impl Files {
    /// Lists the directory, and reads the header of each segment and repair file. A corrupt header
    /// is not an error, because the batches behind it may be intact.
    pub(crate) fn find<D: Disk>(disk: &D) -> Result<Self, StoreError> {
        let mut names =
            disk.list().map_err(|error| StoreError::io("list", disk.path(""), error))?;
        names.sort_unstable();
        let has_synced_file = names.iter().any(|name| name == synced::NAME);
        let mut found = Self { has_synced_file, ..Self::default() };
        for name in names {
            if let Some(number) = segment::number(&name) {
                found
                    .segments
                    .extend(stat_segment(disk, name, number)?.map(|segment| (number, segment)));
            } else if let Some(number) = segment::repair_number(&name) {
                found.repairs.extend(stat_segment(disk, name, number)?.map(|file| (number, file)));
            } else if let Some(name) = snapshot::Name::parse(&name) {
                found.snapshots.push(name);
            } else if is_unfinished(&name) {
                found.unfinished.push(name);
            } else if !holds_node_data(&name) && !is_auxiliary(&name) {
                found.foreign.push(name);
            }
        }
        Ok(found)
    }

    /// Whether a log was ever created here.
    pub(crate) fn was_used(&self) -> bool {
        self.has_synced_file || !self.segments.is_empty() || !self.snapshots.is_empty()
    }

    /// Fails if any file has a newer format.
    pub(crate) fn check_format<D: Disk>(&self, disk: &D) -> Result<(), StoreError> {
        for segment in self.segments.values().chain(self.repairs.values()) {
            if let Err(BadHeader::Newer(found)) = segment.header {
                let path = disk.path(&segment.name);
                return Err(StoreError::NewerFormat { path, found, known: FORMAT });
            }
        }
        for name in &self.snapshots {
            // Other errors matter only when the snapshot is needed.
            if let Err(error @ StoreError::NewerFormat { .. }) = snapshot::Source::open(disk, *name)
            {
                return Err(error);
            }
        }
        synced::check_format(disk)?;
        tail_copy::read(disk).map(drop)
    }
}

const LOCK: &str = "LOCK";
/// The file name prefix of the state machine's own files.
pub(crate) const MACHINE_PREFIX: &str = "machine-";
const FIXED_NAMES: [&str; 6] = [
    former_members::NAME,
    identity::NAME,
    stopped::NAME,
    successor::NAME,
    synced::NAME,
    tail_copy::NAME,
];

/// Whether the file is Skiff's, but holds no data of the current node.
fn is_auxiliary(name: &str) -> bool {
    /// The server's etcd mode keeps etcd's files, and a file that stops etcd, under these names.
    const ETCD_NAMES: [&str; 3] = ["member", "member.importing", "member.imported"];
    name == LOCK
        || name == origin::NAME
        || name == start_space::NAME
        || name.starts_with(QUARANTINE)
        || is_reserve(name)
        || ETCD_NAMES.contains(&name)
}

/// Whether the file belongs to the current node: to Skiff or to the state machine. The lock file
/// and quarantined files do not.
pub(crate) fn holds_node_data(name: &str) -> bool {
    FIXED_NAMES.contains(&name)
        || is_outside_log(name)
        || segment::number(name).or_else(|| segment::repair_number(name)).is_some()
        || is_unfinished(name)
}

/// Whether the file holds a node's data other than its log and identity.
pub(crate) fn is_outside_log(name: &str) -> bool {
    name == successor::NAME
        || name == stopped::NAME
        || name == former_members::NAME
        || name.starts_with(MACHINE_PREFIX)
        || feed::is_segment(name)
        || snapshot::Name::parse(name).is_some()
}

/// Whether the file is the temporary file of one of Skiff's atomic writes.
pub(crate) fn is_unfinished(name: &str) -> bool {
    name.strip_suffix(identity::UNFINISHED).is_some_and(|name| {
        FIXED_NAMES.contains(&name)
            || snapshot::Name::parse(name).is_some()
            || segment::repair_number(name).is_some()
    })
}

/// Reads a file's size and header; `None` if a running node removed the file after the listing.
fn stat_segment<D: Disk>(
    disk: &D,
    name: String,
    number: u64,
) -> Result<Option<LogFile>, StoreError> {
    let failed = |error| StoreError::io("read", disk.path(&name), error);
    let file = match disk.open(&name) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        opened => opened.map_err(failed)?,
    };
    let size = file.size().map_err(failed)?;
    let mut start = [0; 64];
    let header = match disk::read_at(&file, &mut start, 0) {
        Ok(read) => SegmentHeader::decode(&start[..read]),
        Err(_) => Err(BadHeader::Corrupt("the segment header cannot be read")),
    };
    // A header with another number describes another segment, so its alignment cannot be trusted.
    let own = header.ok().filter(|(header, _)| header.number == number);
    let alignment = own.map_or(Alignment::Sector, |(_, alignment)| alignment);
    Ok(Some(LogFile { name, size, header: header.map(|(header, _)| header), alignment }))
}
