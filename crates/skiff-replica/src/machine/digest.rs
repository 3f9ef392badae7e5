//! The digest of a state, and the means to compute one from a serialized value.
//!
//! # The problem
//!
//! A state machine without a digest of its own is compared by the value of its snapshot. Correct
//! members must never differ, although that value varies in two ways:
//!
//! - Hash maps and sets have no fixed order, and a serialized set looks like any other sequence.
//! - During a deployment, the upgraded members have an added field, and the others do not.
//!
//! # The design
//!
//! The hash of a [`Collection`] is a sum over its elements, so their order does not matter.
//!
//! A digest consists of *parts*, each with an ID and a hash, and members compare the parts that all
//! of them have. A *record* is a value with named fields, such as a struct. The parts are:
//!
//! - The *outline* of the state, and of each field. An outline covers numbers, text, variants and
//!   collections, but not the fields of records. The ID of a field's part covers its path, and how
//!   often the field occurs.
//! - The hash of the *whole* state. Its ID describes the records that occur, so members compare it
//!   unless their records differ.
//!
//! # An example
//!
//! The old program has `{ stock: 7 }`, and the new one has `{ stock: 7, limit: 100 }`. Their common
//! parts are the outlines of the state and of `stock`. They agree, unless `stock` differs. Two
//! members with the new program also compare `limit` and the whole state.

use std::collections::BTreeMap;

use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The most fields with a part of their own, because each hello carries the digest. The fields
/// nearest to the root are kept.
const FIELDS_MAX: usize = 64;
/// An object of JavaScript with more names is taken for a map, whose keys are data.
const RECORD_FIELDS_MAX: u64 = 100;

/// What a digest was computed from. Digests of different sources are not comparable.
///
/// The number is the ID of the digest's first part. A release that changes how a source is hashed
/// must give that source a new number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DigestSource {
    /// The state machine's own [digest](crate::StateMachine::digest), which is the only part.
    Own = 0,
    /// A serde state.
    Serde = 1,
    /// The result of `snapshot` in Node.js.
    JsSnapshot = 2,
    /// The result of `digest` in Node.js.
    JsDigest = 3,
    /// The locks of a node in Node.js that has no other state.
    JsLocks = 4,
}

/// The hashes by which members compare their states. Internal; not a stable API.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StateDigest {
    /// The hash of each part, by ID.
    pub(crate) parts: BTreeMap<u64, u64>,
}

impl StateDigest {
    /// The digest of a state machine that hashes itself.
    #[must_use]
    pub fn own(hash: u64) -> Self {
        Self { parts: BTreeMap::from([(DigestSource::Own as u64, hash)]) }
    }

    /// The inverse of [`own`](Self::own).
    pub(crate) fn as_own(&self) -> Option<u64> {
        self.parts.get(&(DigestSource::Own as u64)).copied()
    }

    /// Replaces the hash of the first part, which all comparable digests have.
    pub(crate) fn map_first(mut self, change: impl FnOnce(u64) -> u64) -> Self {
        if let Some(hash) = self.parts.values_mut().next() {
            *hash = change(*hash);
        }
        self
    }

    pub(crate) fn is_comparable(&self, other: &Self) -> bool {
        self.parts.keys().next() == other.parts.keys().next()
    }

    /// Combines the parts that each of `all` has too.
    pub(crate) fn common_hash(&self, all: &[&Self]) -> u64 {
        let is_common = |id: &u64| all.iter().all(|other| other.parts.contains_key(id));
        let common = self.parts.iter().filter(|(id, _)| is_common(id));
        common.fold(0, |sum, (id, hash)| sum.wrapping_add(mix(*id, *hash)))
    }
}

/// The two hashes of a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueHash {
    whole: u64,
    outline: u64,
    is_empty: bool,
}

impl ValueHash {
    const fn new(whole: u64, outline: u64) -> Self {
        Self { whole, outline, is_empty: false }
    }

    /// The hash that covers the whole value.
    pub(crate) const fn whole(self) -> u64 {
        self.whole
    }

    /// Marks a value that, in a field, counts for the whole state as if the field were absent.
    #[must_use]
    pub const fn empty_if(self, is_empty: bool) -> Self {
        Self { is_empty, ..self }
    }

    /// Hashes a number, text or the like. `kind` distinguishes types that have the same bytes.
    #[must_use]
    pub fn scalar(kind: u8, bytes: &[u8]) -> Self {
        let hash = xxh3_64_with_seed(bytes, kind.into());
        Self::new(hash, hash)
    }

    /// Hashes an ordered pair.
    #[must_use]
    pub fn then(self, next: Self) -> Self {
        Self::new(mix(self.whole, next.whole), mix(self.outline, next.outline))
    }
}

/// The names of the fields that lead to a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct FieldPath {
    /// The number of names. It comes first, so that the paths nearest to the root sort first.
    length: u32,
    hash: u64,
}

impl FieldPath {
    /// The path of a field of the value at this path.
    #[must_use]
    pub fn field(self, name: ValueHash) -> Self {
        Self { length: self.length + 1, hash: mix(self.hash, name.whole) }
    }
}

/// A sequence, map or record whose content is being hashed.
#[derive(Debug, Default)]
pub struct Collection {
    sum: ValueHash,
    /// The number of elements, without the fields.
    elements: u64,
    fields: u64,
    /// The sum of the hashes of the fields' names.
    names: u64,
}

impl Collection {
    /// Adds an element whose position does not matter.
    pub fn add(&mut self, element: ValueHash) {
        self.sum.whole = self.sum.whole.wrapping_add(element.whole);
        self.sum.outline = self.sum.outline.wrapping_add(element.outline);
        self.elements += 1;
    }

    /// Adds an element together with its position.
    pub fn push(&mut self, element: ValueHash) {
        let position = ValueHash::new(self.elements, self.elements);
        self.add(position.then(element));
    }

    /// The number of elements and fields so far.
    #[must_use]
    pub const fn count(&self) -> u64 {
        self.elements + self.fields
    }
}

/// Collects the parts of a digest while a value is traversed.
#[derive(Debug)]
pub struct DigestBuilder {
    source: DigestSource,
    fields: BTreeMap<FieldPath, FieldSum>,
    /// The number of fields of each kind of record, by the hash of their names.
    records: BTreeMap<u64, u64>,
}

/// All occurrences of one field.
#[derive(Debug, Default)]
struct FieldSum {
    count: u64,
    outline: u64,
}

impl DigestBuilder {
    /// Begins a digest.
    #[must_use]
    pub const fn new(source: DigestSource) -> Self {
        Self { source, fields: BTreeMap::new(), records: BTreeMap::new() }
    }

    /// Adds a field to a record. `path` is the field's own path.
    pub fn add_field(
        &mut self,
        record: &mut Collection,
        path: FieldPath,
        name: ValueHash,
        value: ValueHash,
    ) {
        // A new program in JavaScript may add `pinned: false` only to the records that it creates.
        if !value.is_empty {
            record.sum.whole = record.sum.whole.wrapping_add(name.then(value).whole);
        }
        record.names = record.names.wrapping_add(name.whole);
        record.fields += 1;

        let sum = self.fields.entry(path).or_default();
        sum.count += 1;
        sum.outline = sum.outline.wrapping_add(value.outline);
        // The result does not depend on the order of the calls: the last path that is kept only
        // falls, so a path that was dropped once is dropped each time.
        if self.fields.len() > FIELDS_MAX {
            self.fields.pop_last();
        }
    }

    /// Completes a collection.
    pub fn end(&mut self, collection: &Collection) -> ValueHash {
        let mut sum = collection.sum;
        let is_map = self.source != DigestSource::Serde && collection.fields > RECORD_FIELDS_MAX;
        if is_map {
            sum.outline = sum.outline.wrapping_add(collection.names);
        } else if collection.fields > 0 {
            self.records.insert(collection.names, collection.fields);
        }
        // Without this step, the sums of nested collections would merge into one.
        ValueHash::new(collection.elements, collection.elements).then(sum)
    }

    /// Completes the digest of a state.
    #[must_use]
    pub fn finish(self, state: ValueHash) -> StateDigest {
        let mut layout = 0_u64;
        for (names, count) in self.records {
            // A name in JavaScript may be data, as in `{ Mon: 1 }`, so only an added name shows
            // another program. In Rust, a field may also be renamed, with an alias.
            let feature = if self.source == DigestSource::Serde { names } else { count };
            layout = layout.wrapping_add(mix(0, feature));
        }
        let mut parts = BTreeMap::new();
        parts.insert(self.source as u64, state.outline);
        parts.insert(mix(0, layout), state.whole);
        for (path, sum) in self.fields {
            parts.insert(mix(path.hash, sum.count), sum.outline);
        }
        StateDigest { parts }
    }
}

fn mix(first: u64, second: u64) -> u64 {
    let bytes = (u128::from(first) << 64 | u128::from(second)).to_le_bytes();
    xxh3_64_with_seed(&bytes, 0)
}
