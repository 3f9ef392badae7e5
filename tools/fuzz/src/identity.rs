//! Fuzzes the identity file, which records the owner of a data directory.

use skiff_core::NodeId;
use skiff_storage::{Identity, InstanceId, Standing};
use skiff_wal::disk::sim::SimDisk;

use crate::{
    directory::{self, IDENTITY},
    source::Source,
};

/// Opens a directory whose identity file is arbitrary, belongs to another node, or is mutated.
pub fn target(data: &[u8]) {
    let mut source = Source::new(data);
    let fixes_checksums = source.flag();
    let alone = source.flag();
    let is_raw = source.flag();
    let disk = if alone { SimDisk::new() } else { directory::example() };
    let mut content = if is_raw {
        [b"SKIFFIDE", source.rest()].concat()
    } else {
        let identity = identity(&mut source);
        let mut content = written(&identity);
        for (at, with) in source.list(4, |source| (source.short(), source.byte())) {
            let at = usize::from(at) % content.len();
            content[at] = with;
        }
        content
    };
    if fixes_checksums {
        directory::seal(&mut content);
    }
    disk.put(IDENTITY, content);
    directory::check(&disk);
}

fn identity(source: &mut Source<'_>) -> Identity {
    Identity {
        standing: source.choose(&[Standing::Fresh, Standing::Member, Standing::Removed]),
        cluster: if source.flag() { "fuzz".to_owned() } else { source.text(60) },
        instance: source.flag().then(|| InstanceId(u128::from_le_bytes(source.array()))),
        name: if source.flag() { "a".to_owned() } else { source.text(60) },
        node: NodeId(u128::from_le_bytes(source.array())),
        // The boot counter never decreases.
        boot: source.number().max(1),
    }
}

/// Returns the file content for `identity`, after checking that it round-trips.
fn written(identity: &Identity) -> Vec<u8> {
    let disk = SimDisk::new();
    let opened = directory::open(&disk);
    let identified = opened.log.identify(identity);
    identified.unwrap_or_else(|error| panic!("an identity cannot be written: {error}"));
    match directory::inspection(&disk).identity() {
        Ok(found) => assert_eq!(found, Some(identity)),
        Err(error) => panic!("a valid identity cannot be read: {error}"),
    }
    disk.content(IDENTITY).unwrap_or_default()
}
