//! The file STOPPED: the last entry that the node had applied at a graceful stop.
//!
//! The file holds the node ID, the boot counter, the entry's term and index, and their CRC-32C. It
//! counts only at the next boot, so a start need not delete it.

use bytes::{Buf, BufMut};
use skiff_core::{Index, Position, Term};
use skiff_storage::{Identity, StoreError};

use crate::{
    disk::{self, Disk},
    format::identity,
};

pub(crate) const NAME: &str = "STOPPED";
const LENGTH: usize = 44;

/// Reads the file. An unreadable one counts as absent, because no data depends on it.
pub(crate) fn read<D: Disk>(disk: &D, now: &Identity) -> Option<Position> {
    let mut bytes = [0; LENGTH];
    disk::read_at(&disk.open(NAME).ok()?, &mut bytes, 0).ok()?;
    let (mut fields, checksum) = bytes.split_last_chunk()?;
    let is_intact = crc32c::crc32c(fields) == u32::from_le_bytes(*checksum);
    let node = fields.get_u128_le();
    let boot = fields.get_u64_le();
    let position = Position { term: Term(fields.get_u64_le()), index: Index(fields.get_u64_le()) };
    let is_previous = node == now.node.0 && boot.checked_add(1) == Some(now.boot);
    (is_intact && is_previous).then_some(position)
}

pub(crate) fn write<D: Disk>(
    disk: &D,
    now: &Identity,
    applied: Position,
) -> Result<(), StoreError> {
    let mut fields = Vec::with_capacity(LENGTH);
    fields.put_u128_le(now.node.0);
    for number in [now.boot, applied.term.0, applied.index.0] {
        fields.put_u64_le(number);
    }
    identity::replace(disk, NAME, &[&fields, &crc32c::crc32c(&fields).to_le_bytes()])
}

#[cfg(test)]
mod tests {
    use skiff_core::NodeId;

    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn the_record_counts_only_intact_and_at_the_next_boot_of_its_node() {
        let disk = SimDisk::new();
        let boot = |node, boot| Identity { node: NodeId(node), boot, ..Identity::default() };
        let applied = Position::new(3, 40);
        assert_eq!(read(&disk, &boot(1, 6)), None);
        write(&disk, &boot(1, 5), applied).unwrap();
        assert_eq!(read(&disk, &boot(1, 6)), Some(applied));
        for other in [boot(1, 5), boot(1, 7), boot(2, 6)] {
            assert_eq!(read(&disk, &other), None, "{other:?}");
        }
        for content in [&b""[..], &[0xff; 100]] {
            identity::replace(&disk, NAME, &[content]).unwrap();
            assert_eq!(read(&disk, &boot(0, 1)), None);
        }
    }
}
