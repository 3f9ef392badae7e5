//! The file FORMER-MEMBERS: the membership of the cluster that this directory was restored or
//! recovered from. The node looks at those addresses for a second restore or recovery, until its
//! cluster has as many members as before. A second restore at a new address, or a second import of
//! etcd's snapshot, is found only through the peer list.
//!
//! The file holds an encoded membership, followed by its CRC-32C.

use std::io;

use skiff_core::Membership;
use skiff_storage::StoreError;

use crate::{
    disk::{self, Disk, DiskFile},
    format::identity,
};

pub(crate) const NAME: &str = "FORMER-MEMBERS";
/// Bounds the memory that a corrupt file can take.
const LENGTH_MAX: u64 = 1 << 20;

/// Reads the file. A corrupt one counts as absent, because no data depends on it.
pub(crate) fn read<D: Disk>(disk: &D) -> Result<Option<Membership>, StoreError> {
    match content(disk) {
        Ok(bytes) => Ok(decode(&bytes)),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(error) => Err(StoreError::io("read", disk.path(NAME), error)),
    }
}

/// Writes the file, if there were several `former` members.
pub(crate) fn record<D: Disk>(disk: &D, former: &Membership) -> Result<(), StoreError> {
    if former.nodes.len() < 2 {
        return Ok(());
    }
    let encoded = former.encode();
    identity::replace(disk, NAME, &[&encoded, &crc32c::crc32c(&encoded).to_le_bytes()])
}

fn content<D: Disk>(disk: &D) -> io::Result<Vec<u8>> {
    let file = disk.open(NAME)?;
    let length = file.size()?.min(LENGTH_MAX);
    let mut bytes = vec![0; usize::try_from(length).unwrap_or(0)];
    let read = disk::read_at(&file, &mut bytes, 0)?;
    bytes.truncate(read);
    Ok(bytes)
}

fn decode(bytes: &[u8]) -> Option<Membership> {
    let (encoded, checksum) = bytes.split_last_chunk()?;
    if crc32c::crc32c(encoded) != u32::from_le_bytes(*checksum) {
        return None;
    }
    Membership::decode(encoded).ok()
}

#[cfg(test)]
mod tests {
    use skiff_core::NodeId;

    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn several_former_members_are_kept_and_ignored_if_corrupt() {
        let disk = SimDisk::new();
        record(&disk, &Membership::of([NodeId(1)])).unwrap();
        assert_eq!(read(&disk).unwrap(), None);
        let former = Membership::of([NodeId(1), NodeId(2)]);
        record(&disk, &former).unwrap();
        assert_eq!(read(&disk).unwrap(), Some(former));

        let intact = content(&disk).unwrap();
        for at in 0..intact.len() {
            let mut flipped = intact.clone();
            flipped[at] ^= 1;
            assert_eq!(decode(&flipped), None);
            assert_eq!(decode(&intact[..at]), None);
        }
    }
}
