//! Streams the pairs of a database into a snapshot.

use std::io::{self, Write};

use redb::{ReadTransaction, ReadableTable, ReadableTableMetadata};
use skiff_kv::{checksum, content};

use crate::{
    health::Health,
    tables::{self, PAIRS, SUM},
};

/// Writes all pairs that a transaction sees, and fails if they do not match the stored sum.
pub(crate) fn write(from: &ReadTransaction, health: &Health, to: &mut dyn Write) -> io::Result<()> {
    let pairs = from.open_table(PAIRS).map_err(io::Error::other)?;
    let count = pairs.len().map_err(io::Error::other)?;
    let count = usize::try_from(count).map_err(io::Error::other)?;
    let sums = from.open_table(SUM).map_err(io::Error::other)?;
    let stored = tables::sum(&sums).map_err(io::Error::other)?;
    let mut sum = 0_u64;
    content::write(to, count, |tell| {
        for pair in pairs.iter().map_err(io::Error::other)? {
            let (key, value) = pair.map_err(io::Error::other)?;
            sum = sum.wrapping_add(checksum(key.value(), value.value()));
            tell(key.value(), value.value())?;
        }
        // The snapshot gets a checksum of its own, so corrupt pairs would look intact to other
        // members.
        tables::compare_sums(sum, stored)
            .map_err(|problem| io::Error::other(health.corrupt(problem)))
    })
}
