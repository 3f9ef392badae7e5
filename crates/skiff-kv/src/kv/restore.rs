//! Decodes the pairs of a snapshot.
//!
//! The thread that applies commands allocates the pairs, because only it can reuse their memory once
//! commands have replaced them.

use std::{fmt, mem};

use bytes::Bytes;
use imbl::OrdMap;
use serde::de::{Deserializer, Error, MapAccess, Visitor};
use skiff::internal::on_applying_thread;

use super::size;

/// The pairs that are added at a time, by their size in memory. That takes about a millisecond.
const BATCH_BYTES: u64 = 512 << 10;

type Map = OrdMap<String, Bytes>;

pub(super) fn pairs<'de, D: Deserializer<'de>>(from: D) -> Result<Map, D::Error> {
    from.deserialize_map(InBatches)
}

struct InBatches;

impl<'de> Visitor<'de> for InBatches {
    type Value = Map;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a map from strings to bytes")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut entries: A) -> Result<Map, A::Error> {
        let mut pairs = Map::new();
        let mut batch = Vec::new();
        let mut bytes = 0;
        while let Some((key, value)) = entries.next_entry::<String, Bytes>()? {
            bytes += size(key.len(), &value);
            batch.push((key, value));
            if bytes >= BATCH_BYTES {
                let full = mem::take(&mut batch);
                pairs = on_applying_thread(|| add_copies(pairs, full)).map_err(A::Error::custom)?;
                bytes = 0;
            }
        }
        // The rest is too small to matter, and a small snapshot then needs no other thread.
        pairs.extend(batch);
        Ok(pairs)
    }
}

fn add_copies(mut pairs: Map, batch: Vec<(String, Bytes)>) -> Map {
    // The originals are freed only afterwards, or the allocator would reuse them for the copies.
    for (key, value) in &batch {
        pairs.insert(key.clone(), Bytes::copy_from_slice(value));
    }
    drop(batch);
    pairs
}
