//! Writes a database from start to end. The meta pages come first but describe the rest, so a first
//! pass without output finds the [`Layout`].

use std::{io, mem};

use bytes::BufMut;

use super::{BRANCH, LEAF, MAGIC, UNIT, VERSION, checksum};

const PAGE_SIZE: u32 = 4096;
const META: u16 = 4;
const FREE_LIST: u16 = 16;
/// Marks a leaf element whose value is a bucket.
const BUCKET: u32 = 1;
/// Leaves of several pages waste less space. bbolt splits one when it changes.
const LEAF_BYTES: usize = 32 << 10;
const CHILDREN_MAX: usize = 100;

type Row = (Vec<u8>, Vec<u8>);

/// A page that has been written, as its parent refers to it.
struct Child {
    /// The lowest key in or below the page; empty for a leaf without rows.
    first_key: Vec<u8>,
    /// The page's number.
    page: u64,
}

#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Layout {
    root: u64,
    pages: u64,
}

pub(crate) struct Writer<'a> {
    emit: &'a mut dyn FnMut(&[u8]) -> io::Result<()>,
    pages: u64,
    buckets: Vec<Row>,
}

impl Layout {
    pub(crate) const fn size(self) -> u64 {
        self.pages * PAGE_SIZE as u64
    }
}

fn narrow<T: TryFrom<usize>>(number: usize) -> io::Result<T> {
    number.try_into().map_err(|_| io::Error::other("a row is too large for bbolt"))
}

impl<'a> Writer<'a> {
    pub(crate) fn new(
        layout: Layout,
        emit: &'a mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<Self> {
        let mut writer = Self { emit, pages: 0, buckets: Vec::new() };
        // Pages 0 and 1 are the meta pages. Both name page 2, an empty free list.
        for transaction in 0..2 {
            let mut page = vec![0; UNIT];
            page.extend([MAGIC, VERSION, PAGE_SIZE, 0].map(u32::to_le_bytes).as_flattened());
            let fields = [layout.root, 0, 2, layout.pages, transaction];
            page.extend(fields.map(u64::to_le_bytes).as_flattened());
            page.put_u64_le(checksum(&page[UNIT..]));
            writer.page(META, 0, page)?;
        }
        writer.page(FREE_LIST, 0, vec![0; UNIT])?;
        Ok(writer)
    }

    /// Writes a bucket, whose rows must be in ascending order.
    pub(crate) fn bucket(
        &mut self,
        name: &str,
        rows: impl IntoIterator<Item = Row>,
    ) -> io::Result<()> {
        // The tree is written from the leaves up. `level` has the pages of the highest level so
        // far.
        let mut level = Vec::new();
        let mut leaf = Vec::new();
        let mut bytes = UNIT;
        for row in rows {
            let size = UNIT + row.0.len() + row.1.len();
            if !leaf.is_empty() && bytes + size > LEAF_BYTES {
                level.push(self.leaf(0, &mem::take(&mut leaf))?);
                bytes = UNIT;
            }
            bytes += size;
            leaf.push(row);
        }
        level.push(self.leaf(0, &leaf)?);
        while level.len() > 1 {
            // Divide evenly, because bbolt requires two children in each branch.
            let all = level.len();
            let parts = level.len().div_ceil(CHILDREN_MAX);
            let start = |part: usize| part * (all / parts) + part.min(all % parts);
            let branches = (0..parts).map(|part| self.branch(&level[start(part)..start(part + 1)]));
            level = branches.collect::<io::Result<_>>()?;
        }
        self.buckets.push((name.into(), [level[0].page, 0].map(u64::to_le_bytes).concat()));
        Ok(())
    }

    pub(crate) fn finish(mut self) -> io::Result<Layout> {
        let mut buckets = mem::take(&mut self.buckets);
        buckets.sort();
        Ok(Layout { root: self.leaf(BUCKET, &buckets)?.page, pages: self.pages })
    }

    /// Writes a leaf page with these rows.
    fn leaf(&mut self, flags: u32, rows: &[Row]) -> io::Result<Child> {
        let mut page = vec![0; UNIT + rows.len() * UNIT];
        for (at, (key, value)) in (UNIT..).step_by(UNIT).zip(rows) {
            let element =
                [flags, narrow(page.len() - at)?, narrow(key.len())?, narrow(value.len())?];
            (&mut page[at..]).put_slice(element.map(u32::to_le_bytes).as_flattened());
            page.extend_from_slice(key);
            page.extend_from_slice(value);
        }
        let first_key = rows.first().map(|(key, _)| key.clone()).unwrap_or_default();
        Ok(Child { first_key, page: self.page(LEAF, rows.len(), page)? })
    }

    fn branch(&mut self, children: &[Child]) -> io::Result<Child> {
        let mut page = vec![0; UNIT + children.len() * UNIT];
        for (at, child) in (UNIT..).step_by(UNIT).zip(children) {
            let offset = narrow(page.len() - at)?;
            let mut element = &mut page[at..];
            element.put_u32_le(offset);
            element.put_u32_le(narrow(child.first_key.len())?);
            element.put_u64_le(child.page);
            page.extend_from_slice(&child.first_key);
        }
        let first_key = children[0].first_key.clone();
        Ok(Child { first_key, page: self.page(BRANCH, children.len(), page)? })
    }

    /// Fills in the header, writes the page, and returns its number.
    fn page(&mut self, kind: u16, elements: usize, mut page: Vec<u8>) -> io::Result<u64> {
        let number = self.pages;
        let pages = page.len().div_ceil(PAGE_SIZE as usize);
        page.resize(pages * PAGE_SIZE as usize, 0);
        let mut header = &mut page[..];
        header.put_u64_le(number);
        header.put_u16_le(kind);
        header.put_u16_le(narrow(elements)?);
        header.put_u32_le(narrow(pages - 1)?);
        self.pages += pages as u64;
        (self.emit)(&page).map(|()| number)
    }
}
