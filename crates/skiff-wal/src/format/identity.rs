//! The IDENTITY file: the directory's owner and the last batch known to be synced.

use std::io;

use bytes::{Buf, BufMut};
use crc32c::crc32c;
use skiff_core::NodeId;
use skiff_storage::{Identity, InstanceId, Standing, StoreError};

use crate::{
    disk::{self, Disk, DiskFile, exhaustion_error},
    format::{location::LogId, segment::FORMAT},
};

pub(crate) const NAME: &str = "IDENTITY";
const MAGIC: &[u8; 8] = b"SKIFFIDE";
/// The format of a host's directory. Host formats start here, so that every node refuses them.
const HOST_FORMAT: u32 = 1001;
const CHECKED_FROM: usize = 12;
/// The read limit in bytes, far above any realistic cluster and node name.
const LENGTH_MAX: u64 = 1 << 20;

/// The contents of the `IDENTITY` file.
#[doc(alias = "identity file")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Kept {
    /// The directory's owner. A boot counter of zero means that its creation never completed.
    pub identity: Identity,
    /// The ID of the directory's log.
    pub log: LogId,
    /// Batches up to this number were synced when the file was written.
    pub synced: u64,
    /// If not zero, the other files belong to a previous node and must be quarantined under this
    /// number.
    #[doc(alias = "quarantine")]
    pub aside: u64,
}

pub(crate) type IdentityFile = Kept;

impl IdentityFile {
    fn encode(&self) -> Vec<u8> {
        let mut out = Vec::new();
        out.put_slice(MAGIC);
        out.put_u32_le(0);
        out.put_u32_le(FORMAT);
        out.put_u128_le(self.log.0);
        out.put_u64_le(self.synced);
        out.put_u64_le(self.identity.boot);
        out.put_u128_le(self.identity.node.0);
        out.put_u8(match self.identity.standing {
            Standing::Fresh => 0,
            Standing::Member => 1,
            Standing::Removed => 2,
            Standing::Differs => 3,
            Standing::Lost => 4,
        });
        out.put_u8(u8::from(self.identity.instance.is_some()));
        out.put_u128_le(self.identity.instance.map_or(0, |instance| instance.0));
        out.put_u64_le(self.aside);
        for text in [&self.identity.cluster, &self.identity.name] {
            out.put_u32_le(u32::try_from(text.len()).unwrap_or(u32::MAX));
            out.put_slice(text.as_bytes());
        }
        let checksum = crc32c(&out[CHECKED_FROM..]);
        out[8..CHECKED_FROM].copy_from_slice(&checksum.to_le_bytes());
        out
    }

    fn decode(bytes: &[u8]) -> Result<(Self, u32), DecodeError> {
        let malformed = || DecodeError::Corrupt("the identity is truncated or malformed");
        let mut from = bytes;
        let magic = bytes.get(..MAGIC.len()).ok_or_else(malformed)?;
        from.advance(MAGIC.len());
        let checksum = from.try_get_u32_le().map_err(|_| malformed())?;
        let format = from.try_get_u32_le().map_err(|_| malformed())?;
        if magic != MAGIC {
            return Err(DecodeError::Corrupt("its magic number is wrong"));
        }
        // In every format the checksum covers the version, so a bit flip cannot fake a newer one.
        if checksum != crc32c(&bytes[CHECKED_FROM..]) {
            return Err(DecodeError::Corrupt("its checksum is wrong"));
        }
        if format > FORMAT {
            return Err(DecodeError::Newer(format));
        }
        Ok((Self::fields(from).ok_or_else(malformed)?, format))
    }

    fn fields(mut from: &[u8]) -> Option<Self> {
        let log = LogId(from.try_get_u128_le().ok()?);
        let synced = from.try_get_u64_le().ok()?;
        let boot = from.try_get_u64_le().ok()?;
        let node = NodeId(from.try_get_u128_le().ok()?);
        let standing = match from.try_get_u8().ok()? {
            0 => Standing::Fresh,
            1 => Standing::Member,
            2 => Standing::Removed,
            3 => Standing::Differs,
            4 => Standing::Lost,
            _ => return None,
        };
        let has_instance = from.try_get_u8().ok()? != 0;
        let instance = InstanceId(from.try_get_u128_le().ok()?);
        let aside = from.try_get_u64_le().ok()?;
        let cluster = take_text(&mut from)?;
        let name = take_text(&mut from)?;
        let instance = has_instance.then_some(instance);
        let identity = Identity { standing, cluster, instance, name, node, boot };
        from.is_empty().then_some(Self { identity, log, synced, aside })
    }
}

enum DecodeError {
    Corrupt(&'static str),
    Newer(u32),
}

fn take_text(from: &mut &[u8]) -> Option<String> {
    let length = usize::try_from(from.try_get_u32_le().ok()?).ok()?;
    let (text, rest) = from.split_at_checked(length)?;
    *from = rest;
    std::str::from_utf8(text).ok().map(String::from)
}

/// Reads the directory's IDENTITY file; `None` if it does not exist.
pub(crate) fn read<D: Disk>(disk: &D) -> Result<Option<IdentityFile>, StoreError> {
    Ok(read_with_format(disk)?.map(|(stored, _)| stored))
}

/// Like [`read`], with the format version of the directory.
pub(crate) fn read_with_format<D: Disk>(
    disk: &D,
) -> Result<Option<(IdentityFile, u32)>, StoreError> {
    let path = disk.path(NAME);
    let bytes = match content(disk) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StoreError::io("read", path, error)),
    };
    IdentityFile::decode(&bytes).map(Some).map_err(|unreadable| match unreadable {
        DecodeError::Newer(HOST_FORMAT) => StoreError::Other(format!(
            "{} belongs to a host of groups: open it with `Host`, or name a group with --group",
            disk.path("").display()
        )),
        DecodeError::Newer(found) => StoreError::NewerFormat { path, found, known: FORMAT },
        DecodeError::Corrupt(reason) => {
            StoreError::Corrupt { path, offset: 0, index: None, reason: reason.to_owned() }
        }
    })
}

/// Whether IDENTITY marks the directory as a host's. Fails for a newer host format.
pub(crate) fn is_host<D: Disk>(disk: &D) -> Result<bool, StoreError> {
    match content(disk).map(|bytes| IdentityFile::decode(&bytes)) {
        Ok(Err(DecodeError::Newer(found))) if found > HOST_FORMAT => {
            Err(StoreError::NewerFormat { path: disk.path(NAME), found, known: HOST_FORMAT })
        }
        found => Ok(matches!(found, Ok(Err(DecodeError::Newer(HOST_FORMAT))))),
    }
}

/// Writes a host's IDENTITY, which holds only the magic number, the checksum and the format.
pub(crate) fn mark_host<D: Disk>(disk: &D) -> Result<(), StoreError> {
    let format = HOST_FORMAT.to_le_bytes();
    replace(disk, NAME, &[MAGIC, &crc32c(&format).to_le_bytes(), &format])
}

/// Returns the raw bytes of IDENTITY.
pub(crate) fn content<D: Disk>(disk: &D) -> io::Result<Vec<u8>> {
    let file = disk.open(NAME)?;
    let length = file.size()?.min(LENGTH_MAX);
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    let read = disk::read_at(&file, &mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

/// Replaces the identity durably.
pub(crate) fn write<D: Disk>(disk: &D, stored: &IdentityFile) -> Result<(), StoreError> {
    replace(disk, NAME, &[&stored.encode()])
}

/// The file name suffix of an incomplete file.
pub(crate) const UNFINISHED: &str = ".tmp";

/// Replaces a file atomically: a crash leaves either the old or the new version.
///
/// A [resource shortage](exhaustion_error) leaves the old version; after any other error, either
/// version may be present.
pub(crate) fn replace<D: Disk>(disk: &D, name: &str, content: &[&[u8]]) -> Result<(), StoreError> {
    let unfinished = format!("{name}{UNFINISHED}");
    let written = || {
        let file = disk.create(&unfinished)?;
        let mut at = 0;
        for part in content {
            file.write_at(part, at)?;
            at += part.len() as u64;
        }
        file.sync()
    };
    written().map_err(|error| {
        let _ = disk.remove(&unfinished);
        exhaustion_error(&error, disk.path(name))
            .unwrap_or_else(|| StoreError::io("write", disk.path(&unfinished), error))
    })?;
    // The content is synced before the rename, or a power cut could leave an incomplete file under
    // the real name. The rename is synced before success is reported, or a power cut could bring
    // the old version back.
    let renamed = disk.rename(&unfinished, name);
    if renamed.is_err() && (disk.is_held_open(name) || disk.is_held_open(&unfinished)) {
        return Err(StoreError::HeldOpen { path: disk.path(name) });
    }
    let moved = renamed.and_then(|()| disk.sync_dir());
    moved.map_err(|error| StoreError::io("replace", disk.path(name), error))
}
