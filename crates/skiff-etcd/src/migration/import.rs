//! Reads an etcd snapshot into a store.
//!
//! The snapshot is a bbolt database, followed by its SHA-256 hash. The database has named *buckets*
//! of sorted rows. The bucket `key` is etcd's history: one row for each put or delete that
//! compaction has kept, sorted by *revision*, the store-wide number of the write. Replaying those
//! rows into a `Loader` rebuilds both the keys and their history.

use std::io::{self, BufReader, Read, Seek, SeekFrom, Write};

use bytes::{Buf, Bytes};
use crc32c::Crc32cWriter;
use prost::Message;
use skiff::{
    Index, Snapshots, Term,
    core::Position,
    internal::{BackupEncoder, Lineage, Sessions},
    storage::{SnapshotInfo, SnapshotMeta},
};

use super::{
    AUTH_ENABLED, AUTH_REVISION, COMPACTIONS, EXPORTED_REVISION, HASH_BYTES, ImportError,
    bolt::{self, Reader},
    corrupt,
};
use crate::{
    Store,
    proto::{AlarmMember, AlarmType, KeyValue, Secrets, StoredAuth, StoredLease, User},
    snapshot_file::{BLOCK, Trailer},
    store::{Loader, ROOT},
};

/// Revisions and versions must leave room for further writes.
const COUNTER_MAX: i64 = 3 << 61;

/// The content of an etcd snapshot: keys with their history, leases, users and roles.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Import {
    /// The state. Each lease has its full TTL. As in etcd, common names identify its users only
    /// with [`client_cert_auth`](crate::Config::client_cert_auth).
    pub store: Store,
    /// The number of keys whose lease is missing. As in etcd, they do not expire.
    pub keys_without_lease: u64,
    /// Whether the data comes from etcd itself, and so keeps its revision. Otherwise it is a backup
    /// of Skiff, and the revision jumps as after any restore.
    pub is_move: bool,
}

/// The rows of the bucket `meta` that matter.
struct Meta {
    /// The compacted revision, or -1.
    compacted: i64,
    /// The revision at which Skiff wrote the file.
    exported: Option<i64>,
    /// Whether the file has a log index, which etcd and its tools always write, and Skiff never.
    has_index: bool,
}

/// The names in the row of a user or a role, as bytes. A role has no third field.
#[derive(Message)]
struct Names {
    #[prost(bytes = "vec", tag = "1")]
    own: Vec<u8>,
    #[prost(bytes = "vec", repeated, tag = "3")]
    roles: Vec<Vec<u8>>,
}

impl Import {
    /// The bytes that [`recognizes`](Self::recognizes) needs.
    pub const PREFIX_BYTES: usize = 20;

    /// Whether a file that starts with these bytes has etcd's format.
    #[must_use]
    pub fn recognizes(prefix: &[u8]) -> bool {
        bolt::has_magic(prefix)
    }

    /// Reads a file twice: for its hash, and for its content. A copy of `member/snap/db` has no
    /// hash, and is accepted only if `requires_hash` is `false`.
    ///
    /// # Errors
    ///
    /// If the file is unreadable, truncated, corrupt or of a newer etcd, lacks a required hash, has
    /// etcd's `CORRUPT` alarm raised, or has a user or role whose name is not UTF-8.
    pub fn read(mut file: impl Read + Seek, requires_hash: bool) -> Result<Self, ImportError> {
        let mut length = file.seek(SeekFrom::End(0))?;
        // A database consists of whole pages, and every page size is a multiple of `BLOCK`, so in
        // an intact file only a hash can leave this remainder.
        let has_hash = length % BLOCK == HASH_BYTES;
        if has_hash {
            length -= HASH_BYTES;
            check_hash(&mut file, length)?;
        }
        let mut database = Reader::open(file, length)?;
        // A truncated or foreign file lacks the hash too. Opening it first gives the more exact
        // error.
        if requires_hash && !has_hash {
            return Err(ImportError::NoHash);
        }
        let meta = read_meta(&mut database)?;
        // An alarm is encoded in its row's key. `CORRUPT` means that etcd's members diverged, so
        // this data may be wrong. `NOSPACE` concerns etcd's quota, and is dropped.
        database.rows("alarm", |key, _| match decode::<AlarmMember>(key)?.alarm() {
            AlarmType::Corrupt => Err(ImportError::CorruptAlarm),
            _ => Ok(()),
        })?;
        let mut loader = Loader::new(meta.compacted, read_auth(&mut database)?);
        // A lease is stored under its ID. The ID 0 means "no lease" in a key, so no lease has it.
        // The third field, which is ignored, is the remaining TTL in etcd. The keys below do not
        // depend on this step: a key attaches to a lease's ID even if that lease is missing.
        database.rows("lease", |key, value| match decode(value)? {
            StoredLease { id, ttl, .. } if id != 0 && *key == id.to_be_bytes() => {
                loader.lease(id, ttl);
                Ok(())
            }
            lease => Err(corrupt(format_args!("lease {:x} has another ID", lease.id))),
        })?;
        let mut last_change = 0;
        database.rows("key", |key, value| {
            let ((revision, is_delete), kv): (_, KeyValue) =
                (parse_revision(&key)?, decode(value)?);
            // The row's key alone marks a deletion. A put repeats its revision in the value, with a
            // `version` that counts the puts since the key was created.
            let is_put = kv.mod_revision == revision && (1..COUNTER_MAX).contains(&kv.version);
            if !kv.key.is_empty() {
                last_change = revision;
            }
            // An empty row changes no key. A restore that raises the revision, so that clients
            // never see it go back, records the new revision in such a row.
            match kv.key.is_empty() {
                true if kv == KeyValue::default() => loader.reach(revision),
                false if is_delete => loader.delete(kv.key, revision),
                false if is_put => loader.put(&kv),
                _ => {
                    return Err(corrupt(format_args!("a key at revision {revision} is malformed")));
                }
            }
            Ok(())
        })?;
        // A later change means that etcd has continued from Skiff's export. A restore that merely
        // raised the revision does not. Earlier releases did not record their exports.
        let is_move = meta.exported.map_or(meta.has_index, |revision| last_change > revision);
        let store = loader.finish(is_move);
        Ok(Self { keys_without_lease: store.leases().orphans(), store, is_move })
    }

    /// Writes the store as a backup of the cluster `skiff`, for [`skiff::backup::restore_from`].
    ///
    /// # Errors
    ///
    /// If `to` fails.
    pub fn write_backup(&self, mut to: impl Write) -> io::Result<()> {
        let content = |to: &mut dyn Write| {
            // A snapshot begins with Skiff's client sessions, of which an import has none.
            let sessions = Sessions::default().head();
            to.write_all(&sessions)?;
            io::Result::Ok(sessions.len() as u64 + self.store.write_to(to)?)
        };
        // The header precedes the content but holds its size and checksum, so a first pass only
        // measures those.
        let mut measured = Crc32cWriter::new(io::sink());
        let size = content(&mut measured)?;
        let checksum = measured.crc32c();
        let meta = SnapshotMeta {
            instance: Lineage::IMPORT_SOURCE,
            // A snapshot at index 1 would count as a cluster's initial state, which is not sent to
            // new members in chunks.
            position: Position { term: Term(1), index: Index(2) },
            machine_version: self.store.snapshot_version(),
            codec: Store::CODEC.to_owned(),
            ..SnapshotMeta::default()
        };
        to.write_all(&BackupEncoder::new(&SnapshotInfo { meta, size, checksum }).header("skiff"))?;
        content(&mut to).map(drop)
    }
}

fn check_hash(file: &mut (impl Read + Seek), length: u64) -> Result<(), ImportError> {
    let mut computed = Trailer::new();
    let mut stored = Vec::new();
    file.rewind()?;
    io::copy(&mut BufReader::with_capacity(64 << 10, file.by_ref().take(length)), &mut computed)?;
    file.read_to_end(&mut stored)?;
    if computed.finish() == stored { Ok(()) } else { Err(corrupt("its SHA-256 hash is wrong")) }
}

/// Checks the version of the schema, and reads the other rows of `meta`.
fn read_meta(database: &mut Reader<impl Read + Seek>) -> Result<Meta, ImportError> {
    let mut meta = Meta { compacted: -1, exported: None, has_index: false };
    database.rows("meta", |key, value| {
        if COMPACTIONS.contains(&&key[..]) {
            meta.compacted = meta.compacted.max(parse_revision(&value)?.0);
        } else if key == EXPORTED_REVISION {
            meta.exported = Some(parse_revision(&value)?.0);
        } else if key == "consistent_index" {
            meta.has_index = true;
        } else if key == "storageVersion"
            && !matches!(value[..], [b'3', b'.', b'5'..=b'7', b'.', ..])
        {
            let version = value[..value.len().min(32)].escape_ascii();
            return Err(ImportError::Newer { format: format!("storage version {version}") });
        }
        Ok(())
    })?;
    Ok(meta)
}

fn read_auth(database: &mut Reader<impl Read + Seek>) -> Result<StoredAuth, ImportError> {
    // A store whose count of `changes` is 0 leaves its users and roles out of its snapshots.
    let mut auth = StoredAuth { changes: 1, is_imported: true, ..StoredAuth::default() };
    database.rows("auth", |key, mut value| {
        match (&key[..], &value[..]) {
            (AUTH_ENABLED, [0]) => {}
            // Authentication is enabled while there are secrets, which sign Skiff's tokens. These
            // name no cluster (0), so the restored cluster replaces them.
            (AUTH_ENABLED, [1]) => auth.secrets = Some(Secrets::generate(0)?),
            (AUTH_REVISION, bytes) if bytes.len() == 8 => {
                // The store keeps etcd's number less one.
                auth.revisions = value.get_u64().saturating_sub(1);
            }
            _ => return Err(corrupt("the bucket `auth` has an unknown row")),
        }
        Ok(())
    })?;
    database.rows("authUsers", |_, value| {
        let Names { own, roles } = decode(value.clone())?;
        check_name("user", own)?;
        for role in roles {
            check_name("role", role)?;
        }
        auth.users.push(User { generation: 0, ..decode(value)? });
        Ok(())
    })?;
    database.rows("authRoles", |_, value| {
        check_name("role", decode::<Names>(value.clone())?.own)?;
        auth.roles.push(decode(value)?);
        Ok(())
    })?;
    let users = auth.users.iter().map(|user| &user.name);
    if users.chain(auth.roles.iter().map(|role| &role.name)).any(String::is_empty) {
        return Err(corrupt("a user or role has no name"));
    }
    let root = auth.users.iter().rfind(|user| user.name == ROOT);
    if auth.secrets.is_some() && !root.is_some_and(|root| root.has_role(ROOT)) {
        return Err(corrupt("authentication is enabled without a root user"));
    }
    Ok(auth)
}

/// Without this check, such a name would fail to decode, and an intact file would count as corrupt.
fn check_name(kind: &'static str, name: Vec<u8>) -> Result<(), ImportError> {
    match str::from_utf8(&name) {
        Ok(_) => Ok(()),
        Err(_) => Err(ImportError::NameNotUtf8 { kind, name }),
    }
}

/// The revision in a row's key, and whether the row is a deletion. The key has 8 bytes of revision,
/// `_`, 8 bytes that number the change within the revision, and a `t` for a deletion.
fn parse_revision(key: &[u8]) -> Result<(i64, bool), ImportError> {
    match key.split_first_chunk().map(|(main, rest)| (i64::from_be_bytes(*main), rest.get(9..))) {
        Some((revision @ 0..COUNTER_MAX, Some(suffix @ (b"" | b"t")))) => {
            Ok((revision, !suffix.is_empty()))
        }
        _ => Err(corrupt("a revision is malformed")),
    }
}

fn decode<M: Message + Default>(row: Bytes) -> Result<M, ImportError> {
    M::decode(row).map_err(corrupt)
}
