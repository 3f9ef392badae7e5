//! The file format of bbolt: B+ trees in pages, with little-endian numbers.
//!
//! | Structure | Fields, with their bytes |
//! |---|---|
//! | Page | number 8, kind 2, elements 2, further pages 4; then the elements and their data |
//! | Leaf element | flags 4, offset of the key from the element 4, key size 4, value size 4 |
//! | Branch element | offset of the key 4, key size 4, child page 8 |
//! | Meta, in pages 0 and 1 | magic 4, version 4, page size 4, flags 4, root bucket 16, free list 8, pages 8, transaction 8, checksum 8 |
//! | Bucket | root page 8, sequence 8; then a leaf if the root page is 0 |

mod reader;
mod writer;

pub(super) use self::{
    reader::Reader,
    writer::{Layout, Writer},
};

/// The size of a page's header, of an element and of a bucket.
const UNIT: usize = 16;
const MAGIC: u32 = 0xED0C_DAED;
const VERSION: u32 = 2;
const BRANCH: u16 = 1;
const LEAF: u16 = 2;

pub(super) fn has_magic(start: &[u8]) -> bool {
    start.get(UNIT..).is_some_and(|meta| meta.starts_with(&MAGIC.to_le_bytes()))
}

/// FNV-1a.
fn checksum(bytes: &[u8]) -> u64 {
    let step = |hash: u64, byte: &u8| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3);
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, step)
}
