//! One version of one key.

use std::{borrow::Borrow, cmp::Ordering, fmt, sync::Arc};

use branches::prefetch_read_data;
use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::proto::KeyValue;

/// The approximate memory of a record besides its key and value, with its index and history
/// entries. It counts towards the quota, so it must be equal on all nodes.
const OVERHEAD: u64 = 192;

// The fields of the header, each of 8 bytes. The checksum covers everything after it.
const SINCE: usize = 0;
const CHECKSUM: usize = 8;
const CREATE_REVISION: usize = 16;
const MOD_REVISION: usize = 24;
const VERSION: usize = 32;
const LEASE: usize = 40;
const KEY_LENGTH: usize = 48;
const HEADER: usize = 56;

/// A header, a key and a value in one allocation, which the indexes, the history and responses
/// share. It is a copy, so it does not keep a network buffer alive.
#[derive(Clone)]
pub(crate) struct Record(Arc<[u8]>);

impl Record {
    /// `since` is the first history position at which the record is visible.
    pub(super) fn new(kv: &KeyValue, since: u64) -> Self {
        let mut bytes = Vec::with_capacity(HEADER + kv.key.len() + kv.value.len());
        bytes.extend_from_slice(&since.to_le_bytes());
        for field in [0, kv.create_revision, kv.mod_revision, kv.version, kv.lease] {
            bytes.extend_from_slice(&field.to_le_bytes());
        }
        bytes.extend_from_slice(&(kv.key.len() as u64).to_le_bytes());
        bytes.extend_from_slice(&kv.key);
        bytes.extend_from_slice(&kv.value);
        let checksum = xxh3_64(&bytes[CREATE_REVISION..]);
        bytes[CHECKSUM..CREATE_REVISION].copy_from_slice(&checksum.to_le_bytes());
        Self(bytes.into())
    }

    /// The bytes that a record with a key and value of this total length counts towards the quota.
    pub(super) const fn cost_of(length: usize) -> u64 {
        length as u64 + OVERHEAD
    }

    /// The record without its value, for a compacted version whose key a watch event still needs.
    pub(super) fn to_stub(&self) -> Self {
        Self::new(
            &KeyValue { value: Bytes::new(), version: 0, lease: 0, ..self.to_message() },
            self.since(),
        )
    }

    pub(crate) fn is_stub(&self) -> bool {
        self.version() == 0
    }

    fn field(&self, offset: usize) -> [u8; 8] {
        let mut field = [0; 8];
        field.copy_from_slice(&self.0[offset..offset + 8]);
        field
    }

    #[expect(clippy::cast_possible_truncation, reason = "it was stored from a usize")]
    fn key_length(&self) -> usize {
        u64::from_le_bytes(self.field(KEY_LENGTH)) as usize
    }

    pub(crate) fn key(&self) -> &[u8] {
        &self.0[HEADER..HEADER + self.key_length()]
    }

    pub(crate) fn value(&self) -> &[u8] {
        &self.0[HEADER + self.key_length()..]
    }

    pub(crate) fn create_revision(&self) -> i64 {
        i64::from_le_bytes(self.field(CREATE_REVISION))
    }

    pub(crate) fn mod_revision(&self) -> i64 {
        i64::from_le_bytes(self.field(MOD_REVISION))
    }

    pub(crate) fn version(&self) -> i64 {
        i64::from_le_bytes(self.field(VERSION))
    }

    pub(crate) fn lease(&self) -> i64 {
        i64::from_le_bytes(self.field(LEASE))
    }

    pub(super) fn since(&self) -> u64 {
        u64::from_le_bytes(self.field(SINCE))
    }

    pub(super) fn checksum(&self) -> u64 {
        u64::from_le_bytes(self.field(CHECKSUM))
    }

    pub(crate) fn cost(&self) -> u64 {
        Self::cost_of(self.0.len() - HEADER)
    }

    /// Requests the cache line with the reference count, which a comparison of keys does not read.
    /// [`Self::to_message`] raises the count atomically, so its cache misses cannot overlap.
    pub(crate) fn prefetch(&self) {
        const NEAREST_CACHE: i32 = 0;
        prefetch_read_data::<u8, NEAREST_CACHE>(self.0.as_ptr());
    }

    /// The record as a message that shares its memory.
    pub(crate) fn to_message(&self) -> KeyValue {
        let mut value = Bytes::from_owner(Arc::clone(&self.0)).split_off(HEADER);
        KeyValue {
            key: value.split_to(self.key_length()),
            create_revision: self.create_revision(),
            mod_revision: self.mod_revision(),
            version: self.version(),
            value,
            lease: self.lease(),
        }
    }
}

impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}@{}", self.key().escape_ascii(), self.mod_revision())
    }
}

/// A record that is compared by its key alone.
#[derive(Clone, Debug)]
pub(super) struct ByKey(pub(super) Record);

impl Borrow<[u8]> for ByKey {
    fn borrow(&self) -> &[u8] {
        self.0.key()
    }
}

impl Ord for ByKey {
    fn cmp(&self, other: &Self) -> Ordering {
        self.0.key().cmp(other.0.key())
    }
}

impl PartialOrd for ByKey {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for ByKey {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for ByKey {}
