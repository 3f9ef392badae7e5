//! The JSON form of the arguments and results that nodes and clients have in common.

use bytes::Bytes;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use serde_json::json;
use skiff::{
    Consistency, EntryPosition, Index, InstanceId, LogTime, TakenSnapshot, Term, backup::BackedUp,
};

use super::{job::Job, link::Link, machine::raw, refusal::Refusal};

/// JavaScript counts log time in whole milliseconds.
const NANOS_PER_MILLISECOND: u64 = 1_000_000;

/// The position of a log entry.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Position {
    /// 32 hexadecimal digits, as in the status.
    instance: String,
    term: u64,
    index: u64,
}

impl From<EntryPosition> for Position {
    fn from(EntryPosition { instance, term, index }: EntryPosition) -> Self {
        Self { instance: hex(instance.0), term: term.0, index: index.0 }
    }
}

impl TryFrom<Position> for EntryPosition {
    type Error = Refusal;

    fn try_from(Position { instance, term, index }: Position) -> Result<Self, Refusal> {
        let instance = u128::from_str_radix(&instance, 16).map_err(Refusal::invalid)?;
        Ok(Self { instance: InstanceId(instance), term: Term(term), index: Index(index) })
    }
}

/// The `consistency` option of a read.
#[derive(Clone, Copy, Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) enum ReadConsistency {
    Linearizable,
    Lease,
    Local,
    MaxStaleness(u64),
    AtLeast(u64),
}

impl From<ReadConsistency> for Consistency {
    fn from(consistency: ReadConsistency) -> Self {
        match consistency {
            ReadConsistency::Linearizable => Self::Linearizable,
            ReadConsistency::Lease => Self::Lease,
            ReadConsistency::Local => Self::Local,
            ReadConsistency::MaxStaleness(milliseconds) => Self::BoundedStale(milliseconds),
            ReadConsistency::AtLeast(index) => Self::AtLeast(Index(index)),
        }
    }
}

pub(crate) fn hex(id: u128) -> String {
    format!("{id:032x}")
}

pub(crate) const fn milliseconds(time: LogTime) -> u64 {
    time.0 / NANOS_PER_MILLISECOND
}

pub(crate) const fn log_time(milliseconds: u64) -> LogTime {
    LogTime(milliseconds.saturating_mul(NANOS_PER_MILLISECOND))
}

pub(crate) fn snapshot(taken: TakenSnapshot) -> Bytes {
    to_json(&json!({ "index": taken.index.0, "term": taken.term.0, "size": taken.size }))
}

pub(crate) fn backup(backup: &BackedUp) -> Bytes {
    to_json(&json!({ "index": backup.index.0, "term": backup.term.0, "size": backup.size }))
}

/// The result of a request that returns nothing.
pub(crate) fn done(result: Result<(), impl Into<Refusal>>) -> Result<Bytes, Refusal> {
    result.map(|()| Bytes::new()).map_err(Into::into)
}

pub(crate) fn from_json<T: DeserializeOwned>(text: &str) -> Result<T, Refusal> {
    serde_json::from_str(text).map_err(Refusal::invalid)
}

pub(crate) fn to_json(value: &impl Serialize) -> Bytes {
    serde_json::to_vec(value).expect("results are plain data").into()
}

/// Answers a request with JSON, or with no bytes for `undefined`.
pub(crate) fn settle(link: &Link, token: u32, result: Result<Bytes, Refusal>) {
    let (result, error) = match result {
        Ok(text) if text.is_empty() => (None, None),
        Ok(text) => (raw(&text).ok(), None),
        Err(error) => (None, Some(error.with_stop_reason(link.incompatibility()))),
    };
    link.put(Job::Settle { token: token.into(), result, error });
}
