//! Writes a store in the schema of etcd 3.5, which later releases also restore.

use std::io::{self, Write};

use bytes::Bytes;
use prost::Message;

use super::{
    AUTH_ENABLED, AUTH_REVISION, COMPACTIONS, EXPORTED_REVISION, HASH_BYTES,
    bolt::{Layout, Writer},
    revision_key,
};
use crate::{
    Store,
    key_range::KeyRange,
    proto::{AlarmType, KeyValue, StoredLease, User},
    snapshot_file::Trailer,
    store::Record,
};

/// A store as a file for `etcdutl snapshot restore`.
#[derive(Debug)]
pub struct Export<'a> {
    store: &'a Store,
    /// The versions from before the compacted revision that can still be read, oldest first.
    base: Vec<&'a Record>,
    has_passwords: bool,
    layout: Layout,
}

impl<'a> Export<'a> {
    /// Lays out the file, which takes one pass over the store.
    ///
    /// # Errors
    ///
    /// If a value is too large for etcd's database.
    pub fn new(store: &'a Store) -> io::Result<Self> {
        Self::lay_out(store, true)
    }

    pub(super) fn without_passwords(store: &'a Store) -> io::Result<Self> {
        Self::lay_out(store, false)
    }

    fn lay_out(store: &'a Store, has_passwords: bool) -> io::Result<Self> {
        let keys = store.keys();
        let compacted = store.compacted();
        let base = keys.scan(KeyRange::ALL, keys.history().position_at(compacted)).flatten();
        let mut base: Vec<_> = base.filter(|record| record.mod_revision() < compacted).collect();
        base.sort_by_cached_key(|record| record.mod_revision());
        let export = Self { store, base, has_passwords, layout: Layout::default() };
        Ok(Self { layout: export.database(&mut |_| Ok(()))?, ..export })
    }

    /// The size of the file in bytes.
    #[must_use]
    pub const fn size(&self) -> u64 {
        self.layout.size() + HASH_BYTES
    }

    /// Writes the file from start to end, and flushes `to`.
    ///
    /// # Errors
    ///
    /// If `to` fails.
    pub fn write(&self, mut to: impl Write) -> io::Result<()> {
        let mut trailer = Trailer::new();
        self.database(&mut |page| to.write_all(page).map(|()| trailer.record(page)))?;
        to.write_all(&trailer.finish())?;
        to.flush()
    }

    /// Passes the pages of the database to `emit`, and returns their layout. The meta pages are
    /// right only on the second pass, when `self.layout` is the result of the first.
    fn database(&self, emit: &mut dyn FnMut(&[u8]) -> io::Result<()>) -> io::Result<Layout> {
        let store = self.store;
        let auth = self.store.auth();
        let mut writer = Writer::new(self.layout, emit)?;
        writer.bucket("key", self.versions())?;

        let compacted =
            COMPACTIONS.map(|key| (key.into(), revision_key(store.compacted(), 0, false)));
        let compacted = compacted.into_iter().filter(|_| store.compacted() >= 0);
        let exported = (EXPORTED_REVISION.into(), revision_key(store.revision(), 0, false));
        writer.bucket("meta", compacted.chain([exported]))?;

        // In etcd, the third field is the remaining TTL. Without it, a lease has its full TTL.
        let mut leases: Vec<_> = store
            .leases()
            .iter()
            .map(|one| StoredLease { deadline: 0, extensions: 0, ..one })
            .collect();
        // Rows are ordered by their big-endian keys, in which negative IDs come last.
        leases.sort_by_key(|lease| lease.id.cast_unsigned());
        let leases = leases.iter().map(|one| (one.id.to_be_bytes().into(), one.encode_to_vec()));
        writer.bucket("lease", leases)?;

        let enabled = (AUTH_ENABLED.into(), vec![auth.secrets().is_some().into()]);
        writer.bucket(
            "auth",
            [enabled, (AUTH_REVISION.into(), auth.revision().to_be_bytes().into())],
        )?;
        let users = auth.users().map(|user| {
            let password_hash =
                if self.has_passwords { user.password_hash.clone() } else { Bytes::new() };
            User { password_hash, generation: 0, ..user.clone() }
        });
        writer
            .bucket("authUsers", users.map(|one| (one.name.clone().into(), one.encode_to_vec())))?;
        let roles = auth.roles().map(|one| (one.name.clone().into(), one.encode_to_vec()));
        writer.bucket("authRoles", roles)?;

        let alarm = store.alarms().list(AlarmType::Corrupt, 0).pop();
        writer.bucket("alarm", alarm.map(|one| (one.encode_to_vec(), Vec::new())))?;
        for name in ["cluster", "members", "members_removed"] {
            writer.bucket(name, [])?;
        }
        writer.finish()
    }

    /// The rows of the bucket `key`, oldest first: the versions in `base`, then the changes from
    /// the compacted revision on.
    fn versions(&self) -> impl Iterator<Item = (Vec<u8>, Vec<u8>)> {
        let history = self.store.keys().history();
        let current = self.store.revision();
        let base = self.base.iter().map(|one| (one.mod_revision(), false, one.to_message()));
        let changes =
            history.between(history.position_at(self.store.compacted() - 1)..history.end());
        let changes = changes.map(|change| {
            let kv = change.to_event().kv.unwrap_or_default();
            let is_delete = change.is_delete();
            (
                change.revision,
                is_delete,
                if is_delete { KeyValue { mod_revision: 0, ..kv } } else { kv },
            )
        });
        // `etcdutl` takes the revision from the last row, and marks a bumped one by an empty row.
        let is_bumped = current > 1 && history.position_at(current - 1) == history.end();
        let bump = is_bumped.then(|| (current, false, KeyValue::default()));
        // The revision of the previous row, and that row's number within the revision.
        let mut last = (0, 0);
        base.chain(changes).chain(bump).map(move |(revision, is_delete, kv)| {
            last = (revision, if last.0 == revision { last.1 + 1 } else { 0 });
            (revision_key(revision, last.1, is_delete), kv.encode_to_vec())
        })
    }
}
