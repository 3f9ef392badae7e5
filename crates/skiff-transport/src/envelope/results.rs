//! The message by which members compare the results of their commands and migrations. Internal; not
//! a stable API.

use skiff_core::Index;

use super::Digest;

/// The body of `Body::Results`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Results {
    /// The last entry that `rejections` reflects.
    pub applied: Index,
    /// The entry after which the sender has hashed its rejections; zero if it has no such record.
    pub since: Index,
    /// Some values of that running hash, in log order. The last range ends at `applied`.
    pub rejections: Vec<HashRange>,
    /// The hash of the latest migration's result.
    pub migration: Option<Digest>,
}

/// The value of a running hash after each of the entries from `first` to `last`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HashRange {
    /// The entry that gave the hash this value.
    pub first: Index,
    /// The last entry that is known to have left it unchanged.
    pub last: Index,
    /// The value.
    pub hash: u64,
}
