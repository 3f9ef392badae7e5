//! A log directory on a simulated disk, and the invariants that hold for any file contents.

use std::sync::OnceLock;

use bytes::Bytes;
use crc32c::crc32c;
use skiff_core::{Entry, HardState, Index, LogTime, NodeId, Payload, Position, Term, Write};
use skiff_storage::{LogReader, OnLostData, Opening, SnapshotMeta, SnapshotStore, StoreError};
use skiff_wal::{
    Log, LogId, Opened, Options,
    disk::sim::{PAGE, SECTOR, SimDisk},
    inspect::{Finding, Inspection},
};

/// A small segment size, so that a log spans many segments.
pub(crate) const SEGMENT: u64 = 2_048;

pub(crate) const IDENTITY: &str = "IDENTITY";
/// The offsets of the checksum in a file or batch header, and of the first byte it covers.
const CHECKSUM: (usize, usize) = (8, 12);
/// The magic and length of each fixed-size header that uses this checksum layout.
const HEADS: [(&[u8], usize); 3] = [(b"SKIFFSEG", 64), (b"SKIFFSYN", 64), (b"SKIFFBAT", 160)];
/// The length of the fixed part of a snapshot header.
const SNAPSHOT_HEAD: usize = 32;

pub(crate) fn try_open(disk: &SimDisk) -> Result<Opened<SimDisk>, StoreError> {
    try_open_with(disk, OnLostData::Refuse)
}

fn try_open_with(disk: &SimDisk, on_lost_data: OnLostData) -> Result<Opened<SimDisk>, StoreError> {
    let opening = Opening {
        cluster: "fuzz".to_owned(),
        name: Some("a".to_owned()),
        fresh_name: String::new(),
        fresh_node: NodeId(7),
        on_lost_data,
        rejoin: false,
    };
    let options = Options { segment_size: SEGMENT, fresh_log: LogId(0xabc) };
    Log::open(disk.clone(), &opening, options)
}

pub(crate) fn open(disk: &SimDisk) -> Opened<SimDisk> {
    try_open(disk).unwrap_or_else(|error| panic!("a valid log cannot be opened: {error}"))
}

pub(crate) fn inspection(disk: &SimDisk) -> Inspection<SimDisk> {
    Inspection::of(disk.clone())
        .unwrap_or_else(|error| panic!("the files of a valid disk cannot be listed: {error}"))
}

/// Closes the log and unlocks the directory.
pub(crate) fn close(opened: Opened<SimDisk>) {
    opened.log.close();
}

pub(crate) fn put(opened: &mut Opened<SimDisk>, write: Write) {
    if let Some(error) = opened.log.append(&[write]).error {
        panic!("a valid write failed: {error}");
    }
}

pub(crate) fn segment_name(number: u64) -> String {
    format!("log-{number:020}")
}

/// Maps a small offset into a file of this length. In a file of whole pages, sector `n` stands for
/// the start of page `n`: the rest is mostly padding.
pub(crate) fn page_offset(at: usize, length: usize) -> usize {
    let is_paged = length > 0 && length.is_multiple_of(PAGE);
    if is_paged { at / SECTOR * PAGE + at % SECTOR } else { at }
}

pub(crate) fn snapshot_name(index: u64, term: u64) -> String {
    format!("snapshot-{index:020}-{term:020}")
}

/// Returns an entry whose payload is derived from its term and index.
pub(crate) fn entry(term: u64, index: u64, size: usize) -> Entry {
    let seed = index.wrapping_mul(31).wrapping_add(term.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    let payload: Vec<u8> = seed.to_le_bytes().into_iter().cycle().take(size).collect();
    let payload = Payload::Command(Bytes::from(payload));
    Entry { term: Term(term), index: Index(index), time: LogTime(index), payload }
}

pub(crate) fn save_snapshot(opened: &mut Opened<SimDisk>, position: Position) {
    let meta = SnapshotMeta { position, codec: "codec".to_owned(), ..SnapshotMeta::default() };
    let saved = opened.snapshots.save(&meta, b"the state of a machine");
    saved.unwrap_or_else(|error| panic!("a valid snapshot cannot be saved: {error}"));
}

/// Returns a directory that covers every feature: several segments, a log reset, a truncation, a
/// vote and a snapshot.
pub(crate) fn example() -> SimDisk {
    static EXAMPLE: OnceLock<SimDisk> = OnceLock::new();
    EXAMPLE.get_or_init(make_example).fork()
}

fn make_example() -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk);
    let base = Position::new(1, 1);
    save_snapshot(&mut opened, base);
    let append = |term, from, to| Write {
        hard_state: HardState { term: Term(term), vote: None },
        entries: (from..to).map(|index| entry(term, index, 30)).collect(),
        ..Write::default()
    };
    put(&mut opened, Write { begin_after: Some(base), ..append(1, 2, 9) });
    put(&mut opened, Write { truncate_from: Some(Index(5)), ..append(2, 5, 12) });
    let hard_state = HardState { term: Term(3), vote: Some(NodeId(1)) };
    put(&mut opened, Write { hard_state, ..Write::default() });
    close(opened);
    disk
}

/// Recomputes the checksums of all recognizable headers in a file, so that mutated content passes
/// checksum validation.
pub(crate) fn seal(content: &mut [u8]) {
    if content.starts_with(b"SKIFFIDE") || content.starts_with(b"SKIFFTAI") {
        seal_head(content);
    } else if content.starts_with(b"SKIFFSNA") {
        seal_snapshot(content);
    } else {
        for sector in (0..content.len()).step_by(SECTOR) {
            let rest = &mut content[sector..];
            let head = HEADS
                .iter()
                .find(|(magic, length)| rest.starts_with(magic) && rest.len() >= *length);
            if let Some((_, length)) = head {
                seal_head(&mut rest[..*length]);
            }
        }
    }
}

fn seal_head(head: &mut [u8]) {
    let (at, from) = CHECKSUM;
    if head.len() >= from {
        let checksum = crc32c(&head[from..]).to_le_bytes();
        head[at..from].copy_from_slice(&checksum);
    }
}

/// Recomputes a snapshot's content checksum and length as well as its header checksum.
fn seal_snapshot(bytes: &mut [u8]) {
    if bytes.len() < SNAPSHOT_HEAD {
        return;
    }
    let rest = u32::from_le_bytes([bytes[28], bytes[29], bytes[30], bytes[31]]);
    let end = SNAPSHOT_HEAD.saturating_add(usize::try_from(rest).unwrap_or(usize::MAX));
    let Some(content) = bytes.get(end..) else { return };
    let checksum = crc32c(content);
    let length = content.len() as u64;
    bytes[16..20].copy_from_slice(&checksum.to_le_bytes());
    bytes[20..28].copy_from_slice(&length.to_le_bytes());
    seal_head(&mut bytes[..end]);
}

/// The contents of an open log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct State {
    pub(crate) hard_state: HardState,
    pub(crate) base: Position,
    pub(crate) entries: Vec<Entry>,
}

impl State {
    /// Reads the log and checks that it matches the state reported by recovery.
    pub(crate) fn of(opened: &Opened<SimDisk>) -> Self {
        let recovered = &opened.recovered;
        let base = recovered.base;
        let last = recovered.last;
        let entries = if base.index == last.index {
            Vec::new()
        } else {
            let read = opened.log.reader().read(base.index.next(), last.index.next(), usize::MAX);
            read.unwrap_or_else(|error| panic!("cannot read the recovered entries: {error}"))
        };
        let state = Self { hard_state: recovered.hard_state, base, entries };
        assert_eq!(state.last(), last, "the last position");
        assert_eq!(state.terms(), recovered.terms, "the term history");
        assert!(state.hard_state.term >= last.term, "an entry is above the current term");
        state
    }

    pub(crate) fn last(&self) -> Position {
        self.entries.last().map_or(self.base, Entry::position)
    }

    fn terms(&self) -> Vec<(Index, Term)> {
        let mut terms: Vec<(Index, Term)> = Vec::new();
        for entry in &self.entries {
            if terms.last().is_none_or(|(_, term)| *term != entry.term) {
                terms.push((entry.index, entry.term));
            }
        }
        terms
    }

    /// Returns every state that a crash during `write` may leave. The last is the complete write.
    pub(crate) fn during(&self, write: &Write) -> Vec<Self> {
        let mut states = vec![self.clone()];
        let mut now = self.clone();
        if let Some(base) = write.begin_after {
            now.base = base;
            now.entries = Vec::new();
            states.push(now.with_raised_term());
        }
        if let Some(from) = write.truncate_from {
            now.entries.retain(|entry| entry.index < from);
            states.push(now.with_raised_term());
        }
        for entry in &write.entries {
            now.entries.push(entry.clone());
            states.push(now.with_raised_term());
        }
        now.hard_state = write.hard_state;
        states.push(now.with_raised_term());
        states
    }

    /// Raises the hard state to the last entry's term, since an entry proves its term was reached.
    fn with_raised_term(&self) -> Self {
        let mut with_raised_term = self.clone();
        let term = self.last().term;
        if with_raised_term.hard_state.term < term {
            with_raised_term.hard_state = HardState { term, vote: None };
        }
        with_raised_term
    }
}

/// Checks that verifying and opening a directory both terminate and agree on its validity. An
/// opened log must accept a write and retain all data when reopened.
pub(crate) fn check(disk: &SimDisk) -> Option<State> {
    let verified = inspect(disk);
    let mut opened = match (try_open(disk), &verified) {
        (Ok(opened), true) => opened,
        (Err(_), false) => return None,
        (Ok(_), false) => panic!("opened, but not verified"),
        // Only opening checks which node and cluster own the directory.
        (Err(StoreError::Foreign { .. }), true) => return None,
        (Err(error), true) => panic!("verified, but not opened: {error}"),
    };
    let found = State::of(&opened);
    let index = found.last().index;
    // No real log reaches such an index or term.
    if index.0 >= u64::MAX >> 1 || found.hard_state.term.0 >= u64::MAX >> 1 {
        return Some(found);
    }
    let term = found.hard_state.term.next();
    let next = Write {
        hard_state: HardState { term, vote: None },
        entries: vec![entry(term.0, index.0 + 1, 40)],
        ..Write::default()
    };
    let after = found.during(&next).pop();
    put(&mut opened, next);
    drop(opened);
    assert_eq!(Some(State::of(&open(disk))), after, "a write after recovery was lost");
    Some(found)
}

/// Opens a rejected directory in repair mode and checks that every entry outside the reported gaps
/// is readable. Returns the hard state and the last log position.
pub(crate) fn check_with_gaps(disk: &SimDisk) -> Option<(HardState, Position)> {
    let Opened { recovered, log, .. } = try_open_with(disk, OnLostData::Mend).ok()?;
    let reader = log.reader();
    let first = recovered.base.index.next();
    let last = recovered.last.index;
    // A directory of this size cannot hold more entries.
    for index in (first.0..=last.0).take(10_000).map(Index) {
        let read = reader.read(index, index.next(), 0);
        let is_lost = recovered.holes.iter().any(|h| (h.first..=h.last.index).contains(&index));
        assert!(read.is_ok() || is_lost, "{index} cannot be read: {read:?}");
    }
    Some((recovered.hard_state, recovered.last))
}

/// Exercises every inspection method and returns `true` if the directory passes verification.
fn inspect(disk: &SimDisk) -> bool {
    let inspection = inspection(disk);
    drop((inspection.segments(), inspection.snapshots(), inspection.strangers().len()));
    let bytes: u64 = inspection.segments().iter().map(|segment| segment.size).sum();
    let mut batches = 0;
    let walked = inspection.walk(|finding| {
        batches += u64::from(matches!(finding, Finding::Batch { .. }));
    });
    // Each batch takes at least a sector. A batch next to corruption may be reported twice.
    assert!(walked.is_err() || batches <= 2 * (1 + bytes / SECTOR as u64), "{batches} in {bytes}");
    drop(inspection.identity());
    inspection.verify().is_ok()
}
