//! Queries of remote clients.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The maximum number of pairs in an answer to [`Query::List`]. A page also ends once it reaches 4
/// MiB.
pub const MAX_PAGE: usize = 10_000;

/// A read-only query to a [`Kv`](crate::Kv).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Query {
    /// Gets the value of a key.
    Get {
        /// The key.
        key: String,
    },
    /// Lists the pairs whose key starts with `prefix`, in key order.
    List {
        /// The key prefix; empty to match all keys.
        prefix: String,
        /// Lists only keys after this one, usually the last key of the previous page.
        after: Option<String>,
        /// The maximum number of pairs, capped at [`MAX_PAGE`].
        limit: usize,
    },
    /// Counts the keys.
    Len,
    /// Gets the digest, which is equal for stores with equal contents.
    Digest,
}

/// The answer to a [`Query`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Answer {
    /// Answers [`Query::Get`]; `None` if the key is absent.
    Value(Option<Bytes>),
    /// Answers [`Query::List`].
    Page {
        /// The pairs.
        pairs: Vec<(String, Bytes)>,
        /// `true` if more matching pairs follow this page.
        more: bool,
    },
    /// Answers [`Query::Len`].
    Len(u64),
    /// Answers [`Query::Digest`].
    Digest(u64),
}
