//! The header of a snapshot file: its metadata and the checksum of its content.
//!
//! A *backup* is a snapshot file that also names its cluster. A *stub* is a snapshot without
//! content, which records that a durable state machine has the state in its own files. All share
//! one layout: the fixed fields, the metadata, and then the content.

use std::path::Path;

use bytes::{Buf, BufMut};
use crc32c::crc32c;
use skiff_core::{Index, LogTime, Membership, Position, Term};
use skiff_storage::{InstanceId, SnapshotInfo, SnapshotMeta, StoreError};

use crate::disk::{self, DiskFile};

/// The format version of snapshots and backups.
pub const FORMAT: u32 = 1;
/// The format version of stubs, which earlier releases must not take for snapshots.
const STUB_FORMAT: u32 = 2;
const MAGIC: &[u8; 8] = b"SKIFFSNA";
/// The size of the fixed fields: magic, header checksum, format, content checksum, content length,
/// and length of the rest of the header.
pub(crate) const FIXED: usize = 32;
/// The header's checksum covers everything after the magic and its own field.
const CHECKED_FROM: usize = 12;

/// A decoded header.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Header {
    pub(crate) info: SnapshotInfo,
    /// The cluster name, which only backups contain.
    pub(crate) cluster: Option<String>,
    /// Where the content begins.
    pub(crate) length: u64,
}

/// A failure to read a header. Corruption carries its byte offset.
#[derive(Clone, Debug)]
pub(crate) enum HeaderError {
    Corrupt(u64, &'static str),
    Failed(StoreError),
}

impl HeaderError {
    pub(crate) fn into_error(self, path: &Path) -> StoreError {
        match self {
            Self::Corrupt(offset, reason) => {
                let path = path.to_owned();
                let reason = reason.to_owned();
                StoreError::Corrupt { path, offset, index: None, reason }
            }
            Self::Failed(error) => error,
        }
    }
}

impl Header {
    /// Reads and verifies the header of a file that is `end` bytes long.
    pub(crate) fn read(file: &impl DiskFile, end: u64, path: &Path) -> Result<Self, HeaderError> {
        let failed = |error| HeaderError::Failed(StoreError::io("read", path, error));
        let read = |at: usize, length: usize| {
            // A corrupt length must not cause an allocation larger than the file.
            let mut bytes = vec![0; length.min(usize::try_from(end).unwrap_or(usize::MAX))];
            let read = disk::read_at(file, &mut bytes, at as u64).map_err(failed)?;
            bytes.truncate(read);
            Ok::<_, HeaderError>(bytes)
        };
        Self::read_with(read, path)
    }

    /// Reads and verifies a header through calls of `read(offset, length)`. The ranges are
    /// consecutive, so the input may be a pipe. The content is neither read nor verified.
    ///
    /// `read` returns fewer bytes at the end of the input. It must limit its allocation, because
    /// the second `length` comes from the header before the checksum can be verified.
    pub(crate) fn read_with(
        mut read: impl FnMut(usize, usize) -> Result<Vec<u8>, HeaderError>,
        path: &Path,
    ) -> Result<Self, HeaderError> {
        let corrupt = |offset: usize, reason| Err(HeaderError::Corrupt(offset as u64, reason));
        let fixed = read(0, FIXED)?;
        // This check comes first, so that the error for a compressed backup gives advice instead of
        // blaming the magic number.
        if let Some(reason) = foreign_format(&fixed) {
            return corrupt(0, reason);
        }
        // The `get_` calls below would panic on a shorter input.
        let Some(mut parts) = fixed.get(MAGIC.len()..FIXED) else {
            return corrupt(fixed.len(), "its header is truncated");
        };
        if !fixed.starts_with(MAGIC) {
            return corrupt(
                0,
                "its magic number is wrong, so it is not a snapshot or its first bytes are corrupt",
            );
        }
        let checksum = parts.get_u32_le();
        let format = parts.get_u32_le();
        let content_checksum = parts.get_u32_le();
        let size = parts.get_u64_le();
        let rest = parts.get_u32_le() as usize;
        let head = [fixed, read(FIXED, rest)?].concat();
        if head.len() < FIXED + rest {
            return corrupt(head.len(), "its header is truncated");
        }
        if crc32c(&head[CHECKED_FROM..]) != checksum {
            return corrupt(0, "the checksum of its header is wrong");
        }
        // Checked after the checksum, because the version field may itself be corrupt, and before
        // the metadata, whose layout may have changed. The version has no further use: the codec in
        // the metadata identifies a stub.
        if format > STUB_FORMAT {
            let path = path.to_owned();
            let newer = StoreError::NewerFormat { path, found: format, known: STUB_FORMAT };
            return Err(HeaderError::Failed(newer));
        }
        let Some((meta, cluster)) = decode_meta(&head[FIXED..]) else {
            return corrupt(FIXED, "its header is malformed");
        };
        let info = SnapshotInfo { meta, size, checksum: content_checksum };
        Ok(Self { info, cluster, length: head.len() as u64 })
    }
}

/// Recognises input that is commonly mistaken for a backup.
const fn foreign_format(start: &[u8]) -> Option<&'static str> {
    Some(match start {
        [] => "its header is truncated: it is empty",
        [0x1f, 0x8b, ..] => "it is compressed with gzip; decompress it with `gzip -dc`",
        [0x28, 0xb5, 0x2f, 0xfd, ..] => "it is compressed with zstd; decompress it with `zstd -dc`",
        [0xfd, b'7', b'z', b'X', ..] => "it is compressed with xz; decompress it with `xz -dc`",
        [b'B', b'Z', b'h', ..] => "it is compressed with bzip2; decompress it with `bzip2 -dc`",
        _ => return None,
    })
}

/// Encodes a header.
pub(crate) fn encode(
    meta: &SnapshotMeta,
    cluster: Option<&str>,
    size: u64,
    checksum: u32,
) -> Vec<u8> {
    let mut out = vec![0; FIXED];
    out.put_u128_le(meta.instance.0);
    out.put_u64_le(meta.position.index.0);
    out.put_u64_le(meta.position.term.0);
    out.put_u32_le(meta.machine_version);
    for part in [meta.codec.as_bytes(), &meta.membership.encode()] {
        put_part(&mut out, part);
    }
    // The optional parts have no tags, so a cluster name needs the history before it, even if
    // empty.
    if meta.time > LogTime::ZERO || !meta.terms.is_empty() || cluster.is_some() {
        put_history(&mut out, meta);
    }
    if let Some(cluster) = cluster {
        put_part(&mut out, cluster.as_bytes());
    }
    let rest = u32::try_from(out.len() - FIXED).unwrap_or(u32::MAX);
    let mut fixed = &mut out[..FIXED];
    fixed.put_slice(MAGIC);
    fixed.put_u32_le(0);
    fixed.put_u32_le(if meta.is_stub() { STUB_FORMAT } else { FORMAT });
    fixed.put_u32_le(checksum);
    fixed.put_u64_le(size);
    fixed.put_u32_le(rest);
    let checksum = crc32c(&out[CHECKED_FROM..]);
    out[8..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
    out
}

/// Appends the last entry's time and the term history. Both are optional in a header.
fn put_history(out: &mut Vec<u8>, meta: &SnapshotMeta) {
    out.put_u64_le(meta.time.0);
    let mut terms = Vec::with_capacity(16 * meta.terms.len());
    for (index, term) in &meta.terms {
        terms.put_u64_le(index.0);
        terms.put_u64_le(term.0);
    }
    put_part(out, &terms);
}

fn put_part(out: &mut Vec<u8>, part: &[u8]) {
    out.put_u32_le(u32::try_from(part.len()).unwrap_or(u32::MAX));
    out.put_slice(part);
}

fn decode_meta(mut from: &[u8]) -> Option<(SnapshotMeta, Option<String>)> {
    let instance = InstanceId(from.try_get_u128_le().ok()?);
    let index = Index(from.try_get_u64_le().ok()?);
    let term = Term(from.try_get_u64_le().ok()?);
    let machine_version = from.try_get_u32_le().ok()?;
    let codec = String::from_utf8(take(&mut from)?.to_vec()).ok()?;
    let membership = Membership::decode(take(&mut from)?).ok()?;
    let position = Position { term, index };
    let (time, terms) = if from.is_empty() { Default::default() } else { history(&mut from)? };
    let cluster = match from.is_empty() {
        true => None,
        false => Some(String::from_utf8(take(&mut from)?.to_vec()).ok()?),
    };
    let meta = SnapshotMeta { instance, position, time, membership, terms, machine_version, codec };
    from.is_empty().then_some((meta, cluster))
}

fn history(from: &mut &[u8]) -> Option<(LogTime, Vec<(Index, Term)>)> {
    let time = LogTime(from.try_get_u64_le().ok()?);
    let mut runs = take(from)?;
    let mut terms = Vec::with_capacity(runs.len() / 16);
    while !runs.is_empty() {
        terms.push((Index(runs.try_get_u64_le().ok()?), Term(runs.try_get_u64_le().ok()?)));
    }
    Some((time, terms))
}

fn take<'a>(from: &mut &'a [u8]) -> Option<&'a [u8]> {
    let length = usize::try_from(from.try_get_u32_le().ok()?).ok()?;
    let (part, rest) = from.split_at_checked(length)?;
    *from = rest;
    Some(part)
}
