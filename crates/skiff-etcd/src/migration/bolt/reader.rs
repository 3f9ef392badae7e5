//! Reads the rows of a database. No byte belongs to two rows, so the work is linear in its size.

use std::{
    collections::BTreeMap,
    io::{Read, Seek, SeekFrom},
    mem,
};

use bytes::{Buf, Bytes};

use super::{BRANCH, LEAF, UNIT, VERSION, checksum, has_magic};
use crate::migration::{ImportError, corrupt};

type Result<T = ()> = std::result::Result<T, ImportError>;

const META_BYTES: usize = 80;
const PAGE_SIZES: [u64; 8] = [4096, 512, 1024, 2048, 8192, 16_384, 32_768, 65_536];

pub(crate) struct Reader<R> {
    file: R,
    page_size: u64,
    /// For each page, whether it has been read. A second visit means a cycle or a shared page.
    is_visited: Vec<bool>,
    /// The buckets that have not been read yet, by name.
    buckets: BTreeMap<Bytes, Bytes>,
}

struct Meta {
    page_size: u64,
    root: Bytes,
    pages: u64,
    transaction: u64,
}

fn read_at(file: &mut (impl Read + Seek), offset: u64, size: u64) -> Result<Bytes> {
    let mut bytes = vec![0; usize::try_from(size).map_err(corrupt)?];
    file.seek(SeekFrom::Start(offset))?;
    file.read_exact(&mut bytes)?;
    Ok(bytes.into())
}

impl Meta {
    /// `None` if there is no intact meta page at `offset`.
    fn read(file: &mut (impl Read + Seek), offset: u64, length: u64) -> Result<Option<Self>> {
        if offset + META_BYTES as u64 > length {
            return Ok(None);
        }
        let page = read_at(file, offset, META_BYTES as u64)?;
        let mut fields = page.slice(UNIT + 4..);
        let [version, page_size, _flags] = [(); 3].map(|()| fields.get_u32_le());
        let root = fields.split_to(UNIT);
        let page_size = page_size.into();
        let [_free_list, pages, transaction, sum] = [(); 4].map(|()| fields.get_u64_le());
        if !has_magic(&page) || sum != checksum(&page[UNIT..META_BYTES - 8]) {
            return Ok(None);
        } else if version != VERSION {
            return Err(ImportError::Newer { format: format!("bbolt format {version}") });
        }
        let is_placed = PAGE_SIZES.contains(&page_size) && [0, page_size].contains(&offset);
        Ok(is_placed.then_some(Self { page_size, root, pages, transaction }))
    }
}

impl<R: Read + Seek> Reader<R> {
    /// Opens the database in the first `length` bytes of `file`, as of its last transaction.
    pub(crate) fn open(mut file: R, length: u64) -> Result<Self> {
        let first = Meta::read(&mut file, 0, length)?;
        // The second meta page starts one page into the file. If the first is corrupt, the page
        // size is unknown, so each size is tried.
        let mut second = None;
        for size in PAGE_SIZES {
            if second.is_none() && first.as_ref().is_none_or(|meta| meta.page_size == size) {
                second = Meta::read(&mut file, size, length)?;
            }
        }
        let newest = second.into_iter().chain(first).max_by_key(|meta| meta.transaction);
        let Meta { page_size, root, pages, .. } =
            newest.ok_or_else(|| corrupt("it has no valid meta page"))?;
        let needed = pages.saturating_mul(page_size);
        if needed > length {
            return Err(corrupt(format_args!("it is truncated to {length} of {needed} bytes")));
        }
        let is_visited = vec![false; usize::try_from(pages).map_err(corrupt)?];
        let mut reader = Self { file, page_size, is_visited, buckets: BTreeMap::new() };
        let mut buckets = BTreeMap::new();
        reader.walk(root, &mut |name, bucket| {
            buckets.insert(name, bucket);
            Ok(())
        })?;
        Ok(Self { buckets, ..reader })
    }

    /// Visits the rows of a bucket in order. Each bucket can be read once.
    pub(crate) fn rows(
        &mut self,
        name: &str,
        mut visit: impl FnMut(Bytes, Bytes) -> Result,
    ) -> Result {
        let bucket = self.buckets.remove(name.as_bytes());
        self.walk(
            bucket.ok_or_else(|| corrupt(format_args!("it has no bucket `{name}`")))?,
            &mut visit,
        )
    }

    /// Visits the rows of a bucket's B+ tree in the order of their keys. The file is not trusted:
    /// every offset is checked, and the tree's depth cannot overflow the stack.
    fn walk(&mut self, bucket: Bytes, visit: &mut dyn FnMut(Bytes, Bytes) -> Result) -> Result {
        let root = bucket.get(..UNIT).ok_or_else(|| corrupt("a bucket is too short"))?.get_u64_le();
        let mut pending = vec![root];
        let mut last_key = Bytes::new();
        while let Some(number) = pending.pop() {
            // A bucket without a root page holds its only leaf inline.
            let page = if root == 0 { bucket.slice(UNIT..) } else { self.page(number)? };
            let invalid = || corrupt(format_args!("page {number} is malformed"));
            let mut header = page.get(8..UNIT).ok_or_else(invalid)?;
            let kind = header.get_u16_le();
            let count = usize::from(header.get_u16_le());
            let mut used = UNIT + count * UNIT;
            let elements = page.get(UNIT..used).ok_or_else(invalid)?.chunks(UNIT);
            if kind == BRANCH && root != 0 && count > 0 {
                // In reverse, so that the first child is popped first.
                pending.extend(elements.rev().map(|element| (&element[8..]).get_u64_le()));
                continue;
            } else if kind != LEAF {
                return Err(invalid());
            }
            for (index, mut element) in elements.enumerate() {
                let [_flags, offset, key, value] = [(); 4].map(|()| element.get_u32_le() as usize);
                let start = offset.saturating_add(UNIT + index * UNIT);
                let end = start.saturating_add(key).saturating_add(value);
                // Rows must not overlap, or a small file could expand into a huge store.
                if start < mem::replace(&mut used, end) || end > page.len() {
                    return Err(invalid());
                }
                let mut value = page.slice(start..end);
                let key = value.split_to(key);
                if key <= mem::replace(&mut last_key, key.clone()) {
                    return Err(corrupt(format_args!(
                        "the keys of page {number} are out of order"
                    )));
                }
                visit(key, value)?;
            }
        }
        Ok(())
    }

    /// Reads a page with its overflow.
    fn page(&mut self, number: u64) -> Result<Bytes> {
        self.claim(number)?;
        let offset = number * self.page_size;
        let page = read_at(&mut self.file, offset, self.page_size)?;
        if (&page[..]).get_u64_le() != number {
            return Err(corrupt(format_args!("page {number} has another number")));
        }
        let overflow = u64::from((&page[12..]).get_u32_le());
        if overflow == 0 {
            return Ok(page);
        }
        (1..=overflow).try_for_each(|further| self.claim(number + further))?;
        read_at(&mut self.file, offset, (1 + overflow) * self.page_size)
    }

    fn claim(&mut self, number: u64) -> Result {
        let place = usize::try_from(number).ok().and_then(|at| self.is_visited.get_mut(at));
        match place.map(|is_visited| mem::replace(is_visited, true)) {
            Some(false) => Ok(()),
            Some(true) => Err(corrupt(format_args!("page {number} is used twice"))),
            None => Err(corrupt(format_args!("page {number} is outside the database"))),
        }
    }
}
