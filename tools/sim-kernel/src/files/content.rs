//! The bytes of one file, and the earlier versions that a power cut can bring back.
//!
//! The kernel may write a dirty page to the disk at any time. After a power cut, a page may
//! therefore have any content that it had since its last sync, and each of its sectors may be from
//! another of those versions. The same holds for the file's length.

use std::{collections::BTreeMap, mem, ops::Range, sync::Arc};

use fastrand::Rng;

pub(crate) const PAGE: usize = 4_096;
const SECTOR: usize = 512;
static ZEROS: [u8; PAGE] = [0; PAGE];

#[derive(Clone, Debug, Default)]
enum Page {
    /// Reads as zeros, and takes no space on the volume.
    #[default]
    Unallocated,
    /// Preallocated log segments consist of these, which need no memory.
    Zeros,
    Data(Arc<[u8; PAGE]>),
}

impl Page {
    fn bytes(&self) -> &[u8; PAGE] {
        match self {
            Self::Unallocated | Self::Zeros => &ZEROS,
            Self::Data(bytes) => bytes,
        }
    }

    const fn is_allocated(&self) -> bool {
        !matches!(self, Self::Unallocated)
    }
}

/// A value that the change with the number `change` has replaced.
#[derive(Clone, Debug)]
struct Replaced<T> {
    change: u64,
    value: T,
}

#[derive(Debug, Default)]
pub(crate) struct Content {
    length: usize,
    pages: Vec<Page>,
    allocated: usize,
    /// The number of the latest change.
    changes: u64,
    /// The earlier versions of each dirty page. The first is the durable one.
    old_pages: BTreeMap<usize, Vec<Replaced<Page>>>,
    old_lengths: Vec<Replaced<usize>>,
}

/// The part of a byte range that lies in one page.
struct Part {
    page: usize,
    in_page: Range<usize>,
    in_range: Range<usize>,
}

fn parts(offset: usize, length: usize) -> impl Iterator<Item = Part> {
    let end = offset + length;
    let pages = if length == 0 { 0..0 } else { offset / PAGE..end.div_ceil(PAGE) };
    pages.map(move |page| {
        let from = offset.max(page * PAGE);
        let to = end.min((page + 1) * PAGE);
        let in_page = from - page * PAGE..to - page * PAGE;
        Part { page, in_page, in_range: from - offset..to - offset }
    })
}

impl Content {
    pub(crate) const fn len(&self) -> usize {
        self.length
    }

    /// The pages that the file takes on its volume.
    pub(crate) const fn allocated(&self) -> usize {
        self.allocated
    }

    pub(crate) const fn changes(&self) -> u64 {
        self.changes
    }

    pub(crate) fn read(&self, offset: usize, into: &mut [u8]) -> usize {
        let length = into.len().min(self.length.saturating_sub(offset));
        for part in parts(offset, length) {
            into[part.in_range].copy_from_slice(&self.pages[part.page].bytes()[part.in_page]);
        }
        length
    }

    /// How many of `length` bytes at `offset` can be stored with `free` more pages.
    pub(crate) fn fitting(&self, offset: usize, length: usize, mut free: usize) -> usize {
        for part in parts(offset, length) {
            if self.pages.get(part.page).is_some_and(Page::is_allocated) {
                continue;
            }
            if free == 0 {
                return part.in_range.start;
            }
            free -= 1;
        }
        length
    }

    pub(crate) fn write(&mut self, offset: usize, bytes: &[u8]) {
        self.set_len(self.length.max(offset + bytes.len()));
        for part in parts(offset, bytes.len()) {
            self.write_in_page(part.page, part.in_page, &bytes[part.in_range]);
        }
    }

    fn write_in_page(&mut self, index: usize, range: Range<usize>, bytes: &[u8]) {
        let has_data = matches!(self.pages[index], Page::Data(_));
        if !has_data && bytes == &ZEROS[..bytes.len()] {
            return self.replace_page(index, Page::Zeros);
        }
        let mut page = *self.pages[index].bytes();
        page[range].copy_from_slice(bytes);
        self.replace_page(index, Page::Data(Arc::new(page)));
    }

    pub(crate) fn allocate(&mut self, offset: usize, length: usize) {
        self.set_len(self.length.max(offset + length));
        for part in parts(offset, length) {
            if !self.pages[part.page].is_allocated() {
                self.replace_page(part.page, Page::Zeros);
            }
        }
    }

    pub(crate) fn set_len(&mut self, length: usize) {
        if length == self.length {
            return;
        }
        for index in length.div_ceil(PAGE)..self.pages.len() {
            self.replace_page(index, Page::Unallocated);
        }
        // A later extension must read zeros behind the new end.
        let rest = length % PAGE..PAGE;
        if length < self.length && rest.start > 0 && self.pages[length / PAGE].is_allocated() {
            self.write_in_page(length / PAGE, rest.clone(), &ZEROS[rest]);
        }
        self.pages.resize(length.div_ceil(PAGE), Page::Unallocated);
        self.changes += 1;
        let value = mem::replace(&mut self.length, length);
        self.old_lengths.push(Replaced { change: self.changes, value });
    }

    fn replace_page(&mut self, index: usize, page: Page) {
        let value = mem::replace(&mut self.pages[index], page);
        self.allocated += usize::from(self.pages[index].is_allocated());
        self.allocated -= usize::from(value.is_allocated());
        // A change of the allocation alone is not worth undoing: both versions read as zeros.
        if matches!(value, Page::Data(_)) || matches!(self.pages[index], Page::Data(_)) {
            self.changes += 1;
            self.old_pages.entry(index).or_default().push(Replaced { change: self.changes, value });
        }
    }

    /// Makes the changes up to the given one durable.
    pub(crate) fn sync(&mut self, through: u64) {
        self.old_lengths.retain(|old| old.change > through);
        self.old_pages.retain(|_, versions| {
            versions.retain(|old| old.change > through);
            !versions.is_empty()
        });
    }

    /// Keeps all unsynced changes, none of them, or a random part.
    pub(crate) fn lose_unsynced(&mut self, rng: &mut Rng) {
        let old_lengths = mem::take(&mut self.old_lengths);
        let old_pages = mem::take(&mut self.old_pages);
        if old_lengths.is_empty() && old_pages.is_empty() {
            return;
        }
        let outcome = rng.u8(..4);
        let unit = if rng.bool() { SECTOR } else { PAGE };
        // Chooses among `count` earlier versions. The index `count` stands for the current one.
        let mut choose = |count: usize| match outcome {
            0 => count,
            1 => 0,
            _ => rng.usize(..=count),
        };
        if let Some(old) = old_lengths.get(choose(old_lengths.len())) {
            self.length = old.value;
        }
        self.pages.resize(self.length.div_ceil(PAGE), Page::Unallocated);
        for (index, versions) in old_pages.range(..self.pages.len()) {
            let mut bytes = *self.pages[*index].bytes();
            for start in (0..PAGE).step_by(unit) {
                if let Some(old) = versions.get(choose(versions.len())) {
                    bytes[start..start + unit].copy_from_slice(&old.value.bytes()[start..][..unit]);
                }
            }
            bytes[(self.length - index * PAGE).min(PAGE)..].fill(0);
            self.pages[*index] = Page::Data(Arc::new(bytes));
        }
        self.allocated = self.pages.iter().filter(|page| page.is_allocated()).count();
    }
}
