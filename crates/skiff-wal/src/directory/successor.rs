//! The file SUCCESSOR: the instance that has superseded this node's. It holds one line of text.

use std::io;

use skiff_storage::{InstanceId, StoreError, Successor};

use crate::{
    disk::{self, Disk},
    format::identity,
};

pub(crate) const NAME: &str = "SUCCESSOR";
const SUPERSEDED: &str = "SKIFF superseded-by";
const OVERRIDDEN: &str = "SKIFF overridden";

/// Reads the file. A corrupt one still means that the node is superseded.
pub(crate) fn read<D: Disk>(disk: &D) -> Result<Option<Successor>, StoreError> {
    let mut bytes = [0; 64];
    let length = match disk.open(NAME).and_then(|file| disk::read_at(&file, &mut bytes, 0)) {
        Ok(length) => length,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(StoreError::io("read", disk.path(NAME), error)),
    };
    let text = String::from_utf8_lossy(&bytes[..length]);
    let (state, id) = text.trim_end().rsplit_once(' ').unwrap_or_default();
    let instance = u128::from_str_radix(id, 16).map_or(InstanceId::UNKNOWN, InstanceId);
    let mut successor = Successor::new(instance);
    successor.is_overridden = state == OVERRIDDEN;
    Ok(Some(successor))
}

pub(crate) fn write<D: Disk>(disk: &D, successor: Successor) -> Result<(), StoreError> {
    let state = if successor.is_overridden { OVERRIDDEN } else { SUPERSEDED };
    let line = format!("{state} {:032x}\n", successor.instance.0);
    identity::replace(disk, NAME, &[line.as_bytes()])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::sim::SimDisk;

    #[test]
    fn a_corrupt_file_keeps_the_node_superseded() {
        let disk = SimDisk::new();
        let mut successor = Successor::new(InstanceId(u128::MAX));
        assert_eq!(read(&disk).unwrap(), None);
        for is_overridden in [false, true] {
            successor.is_overridden = is_overridden;
            write(&disk, successor).unwrap();
            assert_eq!(read(&disk).unwrap(), Some(successor));
        }
        for content in [&b""[..], &[0xff; 100], b"superseded-by x"] {
            identity::replace(&disk, NAME, &[content]).unwrap();
            assert_eq!(read(&disk).unwrap(), Some(Successor::new(InstanceId::UNKNOWN)));
        }
    }
}
