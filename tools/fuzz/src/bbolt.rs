//! The database in an etcd snapshot, as `skiff restore --skip-hash-check` reads it.

use std::io::{Cursor, sink};

use skiff::{At, StateMachine};
use skiff_etcd::{
    Export, Import, Store,
    proto::{auth_change::Change, command::Kind, *},
};

use crate::trace::trace;

const PAGE: usize = 4096;

/// Reads the input as a file, and as edits of a valid database: a page, an offset and a byte each.
/// The result is refused, or is a store that a further export and import leave unchanged.
pub fn target(data: &[u8]) {
    let mut edited = export(&sample());
    let pages = edited.len() / PAGE;
    edited.truncate(pages * PAGE);
    for &[page, offset, byte] in data.as_chunks().0 {
        edited[usize::from(page) % pages * PAGE + usize::from(offset)] = byte;
    }
    for file in [data, &edited] {
        let import = Import::read(Cursor::new(file), false);
        trace(&import);
        let Ok(import) = import else { continue };
        import.write_backup(sink()).expect("a sink takes everything");
        let exported = export(&import.store);
        let copy = Import::read(Cursor::new(&exported), true).expect("an export is valid").store;
        assert!(export(&copy) == exported, "a round trip changed {:?}", import.store);
    }
}

fn export(store: &Store) -> Vec<u8> {
    let mut file = Vec::new();
    Export::new(store).and_then(|export| export.write(&mut file)).expect("the values are small");
    file
}

/// A store with rows in every bucket that is imported, a branch page and overflow pages.
fn sample() -> Store {
    let put = |key: &'static str, size| {
        let key = key.into();
        let value = vec![1; size].into();
        Kind::Put(PutRequest { key, value, lease: 1, ..PutRequest::default() })
    };
    let perm = Some(Permission { perm_type: 2, key: "a".into(), range_end: "b".into() });
    let mut store = Store::new();
    for command in [
        Kind::Grant(LeaseGrantRequest { ttl: 60, id: 1 }),
        put("a", 1),
        put("b", 1),
        Kind::Delete(DeleteRangeRequest { key: "a".into(), ..DeleteRangeRequest::default() }),
        Kind::Compact(CompactionRequest { revision: 4, physical: false }),
        put("b", 2),
        put("c", 8 * PAGE),
        Change::AddUser(User { name: "root".into(), ..User::default() }).into(),
        Change::GrantRole(GrantRoleRequest { user: "root".into(), role: "root".into() }).into(),
        Change::AddRole(NameRequest { name: "r".into() }).into(),
        Change::GrantPermission(GrantPermissionRequest { name: "r".into(), perm }).into(),
    ] {
        store.apply(command.into(), At::default());
    }
    store
}
