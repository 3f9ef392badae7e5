//! The store.

mod restore;

use std::ops::Bound;

use bytes::Bytes;
use imbl::OrdMap;
use serde::{Deserialize, Serialize};
use skiff::{At, Queries, StateMachine};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use crate::{
    command::Command,
    query::{Answer, MAX_PAGE, Query},
    response::Response,
};

/// A page ends once its pairs reach this size.
const PAGE_BYTES: usize = 4 << 20;
/// The memory that a pair takes besides its key and value.
const PAIR_OVERHEAD: usize = 160;

/// An in-memory key-value store, ordered by key.
///
/// Clones share their data and copy on write, so taking a snapshot does not delay writes, whatever
/// the size of the store. The store computes its digest instantly, so a comparison does not delay
/// writes either.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "Pairs")]
pub struct Kv {
    pairs: OrdMap<String, Bytes>,
    /// The sum of the checksums of all pairs: the digest, which follows each change.
    #[serde(skip)]
    sum: u64,
    /// The sum of the sizes of all pairs.
    #[serde(skip)]
    bytes: u64,
}

/// As a store is kept.
#[derive(Deserialize)]
struct Pairs {
    #[serde(deserialize_with = "restore::pairs")]
    pairs: OrdMap<String, Bytes>,
}

impl From<Pairs> for Kv {
    fn from(Pairs { pairs }: Pairs) -> Self {
        let sums = pairs.iter().map(|(key, value)| checksum(key, value));
        let sum = sums.fold(0, u64::wrapping_add);
        let bytes = pairs.iter().map(|(key, value)| size(key.len(), value)).sum();
        Self { pairs, sum, bytes }
    }
}

impl Kv {
    /// Creates an empty store.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the value of a key.
    #[must_use]
    pub fn get(&self, key: &str) -> Option<&Bytes> {
        self.pairs.get(key)
    }

    /// Returns the number of keys.
    #[must_use]
    pub fn len(&self) -> usize {
        self.pairs.len()
    }

    /// Returns `true` if the store has no keys.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.pairs.is_empty()
    }

    /// Iterates in key order over the pairs whose key starts with `prefix` and sorts after `after`.
    pub fn iter_from<'a>(
        &'a self,
        prefix: &'a str,
        after: Option<&'a str>,
    ) -> impl Iterator<Item = (&'a String, &'a Bytes)> {
        let first = match after {
            Some(after) if after >= prefix => Bound::Excluded(after),
            _ => Bound::Included(prefix),
        };
        let range = self.pairs.range::<_, str>((first, Bound::Unbounded));
        range.take_while(move |(key, _)| key.starts_with(prefix))
    }

    fn set(&mut self, key: String, value: Option<Bytes>) -> Response {
        let checksum = checksum_under(&key);
        let added = value.as_deref().map_or(0, &checksum);
        let length = key.len();
        self.bytes += value.as_deref().map_or(0, |value| size(length, value));
        let previous = match value {
            Some(value) => self.pairs.insert(key, value),
            None => self.pairs.remove(&key),
        };
        let held = previous.as_deref().map_or(0, checksum);
        self.sum = self.sum.wrapping_sub(held).wrapping_add(added);
        self.bytes -= previous.as_deref().map_or(0, |value| size(length, value));
        Response::Done { previous }
    }

    fn page(&self, prefix: &str, after: Option<&str>, limit: usize) -> Answer {
        let mut pairs: Vec<(String, Bytes)> = Vec::new();
        let mut bytes = 0;
        for (key, value) in self.iter_from(prefix, after) {
            if pairs.len() == limit.min(MAX_PAGE) || bytes >= PAGE_BYTES {
                return Answer::Page { pairs, more: true };
            }
            bytes += key.len() + value.len();
            pairs.push((key.clone(), value.clone()));
        }
        Answer::Page { pairs, more: false }
    }
}

const fn size(key_length: usize, value: &[u8]) -> u64 {
    (key_length + value.len() + PAIR_OVERHEAD) as u64
}

/// Returns the checksum of a pair. A store's digest is the wrapping sum of these checksums.
///
/// The function is the same in every version of this crate, because nodes compare digests.
#[must_use]
pub fn checksum(key: &str, value: &[u8]) -> u64 {
    checksum_under(key)(value)
}

/// The checksum of a pair with this key, by its value: for the one that comes and the one that goes.
fn checksum_under(key: &str) -> impl Fn(&[u8]) -> u64 + use<> {
    let seed = xxh3_64(key.as_bytes());
    move |value| xxh3_64_with_seed(value, seed)
}

impl StateMachine for Kv {
    type Command = Command;
    type Response = Response;

    /// A map from strings to bytes always decodes, so a snapshot needs no second copy of the store.
    const VERIFY_SNAPSHOTS: bool = false;
    /// Responses and answers hold only strings, bytes and numbers.
    const VERIFY_RESPONSES: bool = false;

    fn apply(&mut self, command: Command, _: At) -> Response {
        if let Err(refusal) = command.within_limits() {
            return refusal.into();
        }
        match command {
            Command::Put { key, value } => self.set(key, Some(value)),
            Command::Delete { key } => self.set(key, None),
            Command::CompareAndSet { key, expected, value } => {
                let found = self.get(&key);
                if found != expected.as_ref() {
                    return Response::Differs { found: found.cloned() };
                }
                self.set(key, value)
            }
        }
    }

    fn quota_usage(&self) -> u64 {
        self.bytes
    }

    fn frees_space(command: &Command) -> bool {
        matches!(command, Command::Delete { .. } | Command::CompareAndSet { value: None, .. })
    }

    fn digest(&self) -> Option<u64> {
        Some(self.sum)
    }
}

impl Queries for Kv {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, query: Query) -> Answer {
        match query {
            Query::Get { key } => Answer::Value(self.get(&key).cloned()),
            Query::List { prefix, after, limit } => self.page(&prefix, after.as_deref(), limit),
            Query::Len => Answer::Len(self.len() as u64),
            Query::Digest => Answer::Digest(self.sum),
        }
    }
}

#[cfg(test)]
mod tests;
