//! The checksum of every page in the database file and in its write-ahead log.
//!
//! SQLite verifies no page that it reads. The [virtual file system](crate::sys) therefore reports
//! each read and write to this table, which all connections to a database share. A read that does
//! not return the written bytes fails.
//!
//! The table exists only in memory, and takes eight bytes for each page. Opening a database
//! rebuilds it from the files, and the [seal](crate::seal) tells whether those are intact.
//!
//! The write-ahead log has a header, and then frames. A frame is a header with a page number,
//! followed by that page's new content. The last frame of a transaction is its commit frame.

use std::{
    mem,
    sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard},
};

use crc32c::crc32c;
use xxhash_rust::xxh3::xxh3_64_with_seed;

const LOG_HEADER_BYTES: u64 = 32;
const FRAME_HEADER_BYTES: usize = 24;
/// SQLite never uses the page at this offset, because it locks those bytes.
const LOCK_OFFSET: u64 = 1 << 30;
/// In place of the checksum of a page that SQLite skipped when it extended the file. It holds no data.
const UNWRITTEN: u32 = 0;

/// One of the two files that hold pages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Part {
    Database,
    Log,
}

#[derive(Debug, Default)]
pub(crate) struct Pages(RwLock<Table>);

#[derive(Debug, Default)]
struct Table {
    /// Zero until the files are loaded. Nothing is recorded or verified before that.
    page_bytes: usize,
    /// The pages of the database file. Page 1 comes first.
    stored: Vec<u32>,
    frames: Vec<Frame>,
    /// The number of frames in use. SQLite overwrites the frames that a rollback has discarded.
    frame_count: usize,
    /// The pages as of the last commit, wherever they are stored.
    committed: Vec<u32>,
    /// The number of frames that `committed` includes.
    committed_frames: usize,
    /// The sum of the [terms](term) of `committed`.
    committed_sum: u64,
    has_mismatch: bool,
}

#[derive(Clone, Copy, Debug, Default)]
struct Frame {
    page: usize,
    is_commit: bool,
    checksum: u32,
}

/// The part of a frame that a read or a write covers.
enum FramePart {
    Header(usize),
    Page(usize),
}

impl Pages {
    /// Rebuilds the table. `read` fills a buffer from an offset in one of the files. It must not
    /// report to this table.
    pub(crate) fn load<E>(
        &self,
        layout: Layout,
        mut read: impl FnMut(Part, u64, &mut [u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        const CHUNK_BYTES: usize = 64 << 10;
        let Layout { page_bytes, page_count, frame_count } = layout;
        let mut table = Table { page_bytes, ..Table::default() };
        let mut chunk = vec![0; CHUNK_BYTES];
        while table.stored.len() < page_count {
            read(Part::Database, table.stored.len() as u64 * page_bytes as u64, &mut chunk)?;
            table.stored.extend(chunk.chunks(page_bytes).map(crc32c));
        }
        table.stored.truncate(page_count);
        for (page, checksum) in (1..).zip(table.stored.clone()) {
            table.commit_page(page, checksum);
        }

        let mut frame = vec![0; FRAME_HEADER_BYTES + page_bytes];
        for number in 0..frame_count {
            let offset = LOG_HEADER_BYTES + number as u64 * frame.len() as u64;
            read(Part::Log, offset, &mut frame)?;
            let (header, page) = frame.split_at(FRAME_HEADER_BYTES);
            table.log_written(offset, header);
            table.log_written(offset + FRAME_HEADER_BYTES as u64, page);
        }
        table.commit(page_count);
        *self.write() = table;
        Ok(())
    }

    /// Whether the table can record this write. If another version of SQLite divided its writes in
    /// another way, they must fail, because they would make an intact database look corrupt.
    pub(crate) fn can_record(&self, part: Part, offset: u64, length: usize) -> bool {
        let table = self.read();
        match part {
            _ if table.page_bytes == 0 => true,
            Part::Database => table.page_at(offset, length).is_some(),
            Part::Log if offset == 0 => length as u64 == LOG_HEADER_BYTES,
            Part::Log => table.frame_at(offset, length).is_some(),
        }
    }

    /// Records bytes that were written.
    pub(crate) fn written(&self, part: Part, offset: u64, bytes: &[u8]) {
        let mut table = self.write();
        match part {
            _ if table.page_bytes == 0 => {}
            Part::Database => table.database_written(offset, bytes),
            Part::Log => table.log_written(offset, bytes),
        }
    }

    /// SQLite has shortened the database file. It may later read beyond the end, and get zeros.
    pub(crate) fn database_truncated(&self, size: u64) {
        let mut table = self.write();
        if let Some(pages) = size.checked_div(table.page_bytes as u64) {
            table.stored.truncate(usize::try_from(pages).unwrap_or(usize::MAX));
        }
    }

    /// Returns whether these bytes are the ones that were written. Only whole pages are checked.
    pub(crate) fn verify(&self, part: Part, offset: u64, bytes: &[u8]) -> bool {
        let expected = self.read().expected(part, offset, bytes.len());
        let is_intact = expected.is_none_or(|expected| expected == crc32c(bytes));
        if !is_intact {
            self.write().has_mismatch = true;
        }
        is_intact
    }

    /// Whether the database file has the committed content of page 1.
    pub(crate) fn is_first_page_current(&self) -> bool {
        let table = self.read();
        table.stored.first() == table.committed.first()
    }

    /// Whether any connection has read a changed page.
    pub(crate) fn has_mismatch(&self) -> bool {
        self.read().has_mismatch
    }

    /// Discards the frames of a transaction that did not commit.
    pub(crate) fn begin(&self) {
        let mut table = self.write();
        table.frame_count = table.committed_frames;
    }

    /// A transaction has committed, and left the database with this many pages.
    pub(crate) fn commit(&self, page_count: usize) {
        self.write().commit(page_count);
    }

    /// A checkpoint has moved the whole log into the database file, and emptied it.
    pub(crate) fn log_truncated(&self) {
        self.write().restart_log();
    }

    /// The size of the committed frames.
    pub(crate) fn log_bytes(&self) -> u64 {
        let table = self.read();
        table.committed_frames as u64 * (FRAME_HEADER_BYTES + table.page_bytes) as u64
    }

    /// A checksum of the first `page_count` pages, including the frames of the open transaction.
    /// It leaves out page 1, which SQLite writes only during a commit, and the page `except`.
    pub(crate) fn sum(&self, page_count: usize, except: usize) -> u64 {
        let table = self.read();
        let lock_page = usize::try_from(LOCK_OFFSET / table.page_bytes as u64 + 1).unwrap_or(0);
        let is_left_out = |page| page == 1 || page == except || page == lock_page;
        let committed_term = |page: usize| {
            let checksum = page.checked_sub(1).and_then(|at| table.committed.get(at));
            checksum.map_or(0, |checksum| term(page, *checksum))
        };

        let mut sum = table.committed_sum;
        let truncated = (page_count + 1..=table.committed.len()).filter(|page| !is_left_out(*page));
        for page in truncated.chain([1, except, lock_page]) {
            sum = sum.wrapping_sub(committed_term(page));
        }
        // A page's last frame counts. The sort is stable, so that frame ends its page's group.
        let mut frames = table.frames[table.committed_frames..table.frame_count].to_vec();
        frames.sort_by_key(|frame| frame.page);
        for group in frames.chunk_by(|one, other| one.page == other.page) {
            let Frame { page, checksum, .. } = group[group.len() - 1];
            if page <= page_count && !is_left_out(page) {
                sum = sum.wrapping_sub(committed_term(page)).wrapping_add(term(page, checksum));
            }
        }
        sum
    }

    fn read(&self) -> RwLockReadGuard<'_, Table> {
        self.0.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn write(&self) -> RwLockWriteGuard<'_, Table> {
        self.0.write().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The sizes that SQLite reports for a database.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Layout {
    pub(crate) page_bytes: usize,
    pub(crate) page_count: usize,
    /// The committed frames of the write-ahead log.
    pub(crate) frame_count: usize,
}

impl Table {
    fn expected(&self, part: Part, offset: u64, length: usize) -> Option<u32> {
        if self.page_bytes == 0 {
            return None;
        }
        match part {
            Part::Database => {
                let checksum = self.stored.get(self.page_at(offset, length)?)?;
                (*checksum != UNWRITTEN).then_some(*checksum)
            }
            Part::Log => match self.frame_at(offset, length)? {
                FramePart::Page(number) => Some(self.frames.get(number)?.checksum),
                FramePart::Header(_) => None,
            },
        }
    }

    fn database_written(&mut self, offset: u64, bytes: &[u8]) {
        let Some(at) = self.page_at(offset, bytes.len()) else { return };
        if self.stored.len() <= at {
            self.stored.resize(at + 1, UNWRITTEN);
        }
        self.stored[at] = crc32c(bytes);
    }

    fn log_written(&mut self, offset: u64, bytes: &[u8]) {
        if offset == 0 {
            return self.restart_log();
        }
        // A frame's header and its page are written separately, in either order.
        match self.frame_at(offset, bytes.len()) {
            Some(FramePart::Header(number)) => {
                let field = |at: usize| {
                    u32::from_be_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
                };
                let frame = self.frame_mut(number);
                frame.page = field(0) as usize;
                frame.is_commit = field(4) != 0;
                // SQLite writes headers in order, and none for a frame that it updates in place.
                self.frame_count = number + 1;
                self.committed_frames = self.committed_frames.min(number);
            }
            Some(FramePart::Page(number)) => self.frame_mut(number).checksum = crc32c(bytes),
            None => {}
        }
    }

    fn frame_mut(&mut self, number: usize) -> &mut Frame {
        if self.frames.len() <= number {
            self.frames.resize(number + 1, Frame::default());
        }
        &mut self.frames[number]
    }

    fn restart_log(&mut self) {
        self.frames.clear();
        self.frame_count = 0;
        self.committed_frames = 0;
    }

    fn commit(&mut self, page_count: usize) {
        // A transaction without changes has no commit frame, but may have left discarded ones.
        if self.frames[..self.frame_count].last().is_some_and(|frame| frame.is_commit) {
            for number in self.committed_frames..self.frame_count {
                let Frame { page, checksum, .. } = self.frames[number];
                if (1..=page_count).contains(&page) {
                    self.commit_page(page, checksum);
                }
            }
            self.committed_frames = self.frame_count;
        }
        self.frame_count = self.committed_frames;
        while self.committed.len() > page_count {
            self.commit_page(self.committed.len(), 0);
            self.committed.pop();
        }
    }

    fn commit_page(&mut self, page: usize, checksum: u32) {
        if self.committed.len() < page {
            self.committed.resize(page, 0);
        }
        let old = mem::replace(&mut self.committed[page - 1], checksum);
        self.committed_sum = self.committed_sum.wrapping_sub(term(page, old));
        self.committed_sum = self.committed_sum.wrapping_add(term(page, checksum));
    }

    /// The position in `stored`, if the range is exactly one page of the database file.
    fn page_at(&self, offset: u64, length: usize) -> Option<usize> {
        let page_bytes = self.page_bytes as u64;
        let is_page = length == self.page_bytes && offset.is_multiple_of(page_bytes);
        usize::try_from(offset / page_bytes).ok().filter(|_| is_page)
    }

    fn frame_at(&self, offset: u64, length: usize) -> Option<FramePart> {
        let frame_bytes = (FRAME_HEADER_BYTES + self.page_bytes) as u64;
        let from_first = offset.checked_sub(LOG_HEADER_BYTES)?;
        let number = usize::try_from(from_first / frame_bytes).ok()?;
        let within = from_first % frame_bytes;
        if within == 0 && length == FRAME_HEADER_BYTES {
            Some(FramePart::Header(number))
        } else if within == FRAME_HEADER_BYTES as u64 && length == self.page_bytes {
            Some(FramePart::Page(number))
        } else {
            None
        }
    }
}

/// A page's share of the sum. It depends on the page number, so that swapped pages change the sum.
/// A checksum of zero adds nothing, and so also stands for a page that is not written yet.
fn term(page: usize, checksum: u32) -> u64 {
    if checksum == 0 { 0 } else { xxh3_64_with_seed(&checksum.to_le_bytes(), page as u64) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_sqlites_own_truncation_ends_the_verification_of_a_page() {
        let pages = Pages::default();
        let layout = Layout { page_bytes: 512, page_count: 4, frame_count: 0 };
        let read = |_, _, buffer: &mut [u8]| {
            buffer.fill(1);
            Ok::<(), ()>(())
        };
        assert_eq!(pages.load(layout, read), Ok(()));
        let accepts_zeros = |page: u64| pages.verify(Part::Database, (page - 1) * 512, &[0; 512]);
        assert!(!accepts_zeros(3));

        pages.database_truncated(2 * 512);
        assert!(accepts_zeros(3) && !accepts_zeros(2));
        pages.written(Part::Database, 3 * 512, &[1; 512]);
        assert!(accepts_zeros(3) && !accepts_zeros(4));
    }
}
