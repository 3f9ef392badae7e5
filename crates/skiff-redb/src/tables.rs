//! The tables of the database, and the commands and queries on them.

use std::ops::Bound;

use bytes::Bytes;
use redb::{ReadableTable, ReadableTableMetadata, Table, TableDefinition, WriteTransaction};
use skiff::MachineError;
use skiff_kv::{Answer, Command, MAX_PAGE, Response, checksum};

use crate::DbResult;

pub(crate) const PAIRS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("pairs");
/// The sum of the checksums of all pairs: the digest, known without reading them.
pub(crate) const SUM: TableDefinition<'_, &str, u64> = TableDefinition::new("sum");
/// The last checkpoint.
pub(crate) const MARK: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("mark");
/// The record of each batch since the last checkpoint, keyed by the batch's last index.
pub(crate) const STORED: TableDefinition<'_, u64, &[u8]> = TableDefinition::new("stored");

/// A page ends once its pairs reach this size.
const PAGE_BYTES: usize = 4 << 20;

/// The pairs, and their sum, in a transaction.
pub(crate) struct Pairs<'t> {
    pairs: Table<'t, &'static str, &'static [u8]>,
    sums: Table<'t, &'static str, u64>,
    /// The current sum. It reaches `sums` only through `keep_sum`.
    sum: u64,
}

impl<'t> Pairs<'t> {
    pub(crate) fn open(transaction: &'t WriteTransaction) -> DbResult<Self> {
        let pairs = transaction.open_table(PAIRS)?;
        let sums = transaction.open_table(SUM)?;
        let sum = sum(&sums)?;
        Ok(Self { pairs, sums, sum })
    }

    /// Opens the tables after the pairs were deleted, and ignores the stored sum of the old pairs.
    pub(crate) fn open_empty(transaction: &'t WriteTransaction) -> DbResult<Self> {
        Ok(Self { sum: 0, ..Self::open(transaction)? })
    }

    /// Checks that every pair can be found by its key, and that all match the stored count and sum.
    /// Page checksums are not enough: earlier releases renewed them when writing to a corrupt page.
    pub(crate) fn verify(&self) -> DbResult<()> {
        let mut count = 0;
        let mut sum = 0_u64;
        for pair in self.pairs.iter()? {
            let (key, value) = pair?;
            count += u64::from(self.pairs.get(key.value())?.is_some());
            sum = sum.wrapping_add(checksum(key.value(), value.value()));
        }
        let stored = self.pairs.len()?;
        if count != stored {
            return Err(redb::Error::Corrupted(format!("{count} of {stored} keys can be found")));
        }
        compare_sums(sum, self.sum).map_err(redb::Error::Corrupted)
    }

    /// Stores the sum. It must precede the commit, or the next start reports the file as corrupt.
    pub(crate) fn keep_sum(&mut self) -> DbResult<()> {
        self.sums.insert("sum", self.sum)?;
        Ok(())
    }

    pub(crate) fn apply(&mut self, command: Command) -> Result<Response, MachineError> {
        if let Err(refusal) = command.within_limits() {
            return Ok(refusal.into());
        }
        let told = match command {
            Command::Put { key, value } => self.set(&key, Some(&value)),
            Command::Delete { key } => self.set(&key, None),
            Command::CompareAndSet { key, expected, value } => {
                self.compare_and_set(&key, expected, value.as_ref())
            }
            command => return Err(MachineError::new(format!("unsupported command {command:?}"))),
        };
        told.map_err(MachineError::new)
    }

    fn compare_and_set(
        &mut self,
        key: &str,
        expected: Option<Bytes>,
        value: Option<&Bytes>,
    ) -> DbResult<Response> {
        let found = get(&self.pairs, key)?;
        if found != expected {
            return Ok(Response::Differs { found });
        }
        self.set(key, value)
    }

    fn set(&mut self, key: &str, value: Option<&Bytes>) -> DbResult<Response> {
        let previous = match value {
            Some(value) => self.put(key, value)?,
            None => {
                let previous = self.pairs.remove(key)?;
                previous.map(|value| Bytes::copy_from_slice(value.value()))
            }
        };
        // `put` adjusts the sum itself, so only a removal is left.
        if let (None, Some(previous)) = (value, &previous) {
            self.sum = self.sum.wrapping_sub(checksum(key, previous));
        }
        Ok(Response::Done { previous })
    }

    /// Inserts a pair and returns the previous value.
    pub(crate) fn put(&mut self, key: &str, value: &[u8]) -> DbResult<Option<Bytes>> {
        let previous = self.pairs.insert(key, value)?;
        let previous = previous.map(|value| Bytes::copy_from_slice(value.value()));
        let before = previous.as_ref().map_or(0, |previous| checksum(key, previous));
        self.sum = self.sum.wrapping_sub(before).wrapping_add(checksum(key, value));
        Ok(previous)
    }
}

pub(crate) fn compare_sums(computed: u64, stored: u64) -> Result<(), String> {
    if computed == stored {
        return Ok(());
    }
    Err(format!("the keys and values have checksum {computed:016x}, but {stored:016x} is stored"))
}

/// The value of a key.
pub(crate) fn get(
    pairs: &impl ReadableTable<&'static str, &'static [u8]>,
    key: &str,
) -> DbResult<Option<Bytes>> {
    Ok(pairs.get(key)?.map(|value| Bytes::copy_from_slice(value.value())))
}

pub(crate) fn len(pairs: &impl ReadableTableMetadata) -> DbResult<u64> {
    Ok(pairs.len()?)
}

pub(crate) fn sum(sums: &impl ReadableTable<&'static str, u64>) -> DbResult<u64> {
    Ok(sums.get("sum")?.map_or(0, |sum| sum.value()))
}

pub(crate) fn mark(
    marks: &impl ReadableTable<&'static str, &'static [u8]>,
) -> DbResult<Option<Bytes>> {
    Ok(marks.get("mark")?.map(|mark| Bytes::copy_from_slice(mark.value())))
}

pub(crate) fn stored(batches: &impl ReadableTable<u64, &'static [u8]>) -> DbResult<Vec<Bytes>> {
    let rows = batches.iter()?;
    rows.map(|row| Ok(Bytes::copy_from_slice(row?.1.value()))).collect()
}

/// The pairs whose key begins with `prefix` and comes after `after`, as many as a page holds.
pub(crate) fn page(
    pairs: &impl ReadableTable<&'static str, &'static [u8]>,
    prefix: &str,
    after: Option<&str>,
    limit: usize,
) -> DbResult<Answer> {
    let first = match after {
        Some(after) if after >= prefix => Bound::Excluded(after),
        _ => Bound::Included(prefix),
    };
    let mut found = Vec::new();
    let mut bytes = 0;
    for pair in pairs.range::<&str>((first, Bound::Unbounded))? {
        let (key, value) = pair?;
        let key = key.value();
        let value = value.value();
        if !key.starts_with(prefix) {
            break;
        }
        if found.len() == limit.min(MAX_PAGE) || bytes >= PAGE_BYTES {
            return Ok(Answer::Page { pairs: found, more: true });
        }
        bytes += key.len() + value.len();
        found.push((key.to_owned(), Bytes::copy_from_slice(value)));
    }
    Ok(Answer::Page { pairs: found, more: false })
}
