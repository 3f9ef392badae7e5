//! Builds responses from a clone of the store, outside the node's lock.
//!
//! A command's outcome has no keys or values. The node that serves the client reads them from its
//! own history, so a large response is neither built on every node nor sent between nodes.

mod counts;
mod range;

use std::slice;

use bytes::Bytes;

pub(crate) use self::{counts::Counts, range::is_streamable};
use crate::{
    error::Error,
    proto::{
        DeleteRangeRequest, DeleteRangeResponse, KeyValue, Outcome, PutRequest, PutResponse,
        ResponseHeader, ResponseOp, TxnRequest, TxnResponse, request_op::Request,
        response_op::Response,
    },
    store::{Change, Plan, Record, Store, Work, validate::requests},
};

/// The most keys and values in one response, in bytes as they count towards the quota.
pub(crate) const RESPONSE_BYTES_MAX: u64 = 1 << 30;

/// Reads one response, within the limits on work and size.
pub(crate) struct Reader<'a> {
    store: &'a Store,
    counts: &'a Counts,
    work: Work,
    bytes: u64,
}

/// The progress through a command that was applied.
struct Replay<'a> {
    /// The history position before the next operation.
    position: u64,
    /// The revision that the store had at that position.
    revision: i64,
    branches: slice::Iter<'a, bool>,
    deleted: slice::Iter<'a, u64>,
}

impl<'a> Reader<'a> {
    pub(crate) const fn new(store: &'a Store, counts: &'a Counts, work: Work) -> Self {
        Self { store, counts, work, bytes: 0 }
    }

    pub(crate) const fn store(&self) -> &'a Store {
        self.store
    }

    /// Counts keys that the caller examines itself.
    pub(crate) fn spend(&mut self, keys: u64) -> Result<(), Error> {
        Ok(self.work.spend(keys)?)
    }

    /// Adds a record to the response.
    pub(crate) fn message(&mut self, record: &Record) -> Result<KeyValue, Error> {
        self.grow(record, record.cost()).map(|()| record.to_message())
    }

    pub(crate) fn message_without_value(&mut self, record: &Record) -> Result<KeyValue, Error> {
        self.grow(record, record.cost() - record.value().len() as u64)?;
        Ok(KeyValue { value: Bytes::new(), ..record.to_message() })
    }

    fn grow(&mut self, record: &Record, bytes: u64) -> Result<(), Error> {
        // The response to a write is so late that a compaction has freed the record.
        if record.is_stub() {
            return Err(Error::Timeout);
        }
        self.bytes += bytes;
        if self.bytes > RESPONSE_BYTES_MAX { Err(Error::ResponseTooLarge) } else { Ok(()) }
    }

    /// Executes a transaction that has no put or delete.
    pub(crate) fn read_txn(&mut self, txn: &TxnRequest) -> Result<TxnResponse, Error> {
        let Plan { branches, .. } = Plan::new(self.store, txn, &mut self.work)?;
        let revision = self.store.revision();
        let first_change = self.store.keys().history().end();
        self.applied_txn(txn, &Outcome { revision, first_change, branches, ..Outcome::default() })
    }

    /// Builds the response to a transaction that was applied. It follows the branches in `outcome`,
    /// and reads each range at the position that the transaction had reached there.
    pub(crate) fn applied_txn(
        &mut self,
        txn: &TxnRequest,
        outcome: &Outcome,
    ) -> Result<TxnResponse, Error> {
        let mut replay = self.replay(outcome)?;
        // Until its first change, a transaction that writes is at the previous revision.
        let first = self.store.keys().history().get(outcome.first_change);
        replay.revision -= i64::from(first.is_some_and(|first| first.revision == outcome.revision));
        self.txn(txn, &mut replay)
    }

    pub(crate) fn applied_put(
        &mut self,
        put: &PutRequest,
        outcome: &Outcome,
    ) -> Result<PutResponse, Error> {
        self.put(put, &mut self.replay(outcome)?)
    }

    pub(crate) fn applied_delete(
        &mut self,
        delete: &DeleteRangeRequest,
        outcome: &Outcome,
    ) -> Result<DeleteRangeResponse, Error> {
        self.delete(delete, &mut self.replay(outcome)?)
    }

    /// Starts at the command's first change. If that has been freed, the result is `Timeout`, the
    /// error that tells the client that its write may have taken effect.
    fn replay<'o>(&self, outcome: &'o Outcome) -> Result<Replay<'o>, Error> {
        if outcome.first_change < self.store.keys().history().first() {
            return Err(Error::Timeout);
        }
        Ok(Replay {
            position: outcome.first_change,
            revision: outcome.revision,
            branches: outcome.branches.iter(),
            deleted: outcome.deleted.iter(),
        })
    }

    fn txn(&mut self, txn: &TxnRequest, replay: &mut Replay<'_>) -> Result<TxnResponse, Error> {
        let succeeded = *replay.branches.next().ok_or(Error::Timeout)?;
        let branch = if succeeded { &txn.success } else { &txn.failure };
        let mut responses = Vec::with_capacity(branch.len());
        for request in requests(branch) {
            self.spend(1)?;
            let response = match request {
                Request::RequestRange(range) => {
                    let response = self.range_at(range, replay.position, replay.revision)?;
                    Response::ResponseRange(response)
                }
                Request::RequestPut(put) => Response::ResponsePut(self.put(put, replay)?),
                Request::RequestDeleteRange(delete) => {
                    Response::ResponseDeleteRange(self.delete(delete, replay)?)
                }
                Request::RequestTxn(nested) => Response::ResponseTxn(self.txn(nested, replay)?),
            };
            responses.push(ResponseOp { response: Some(response) });
        }
        Ok(TxnResponse { header: header(0), succeeded, responses })
    }

    fn put(&mut self, put: &PutRequest, replay: &mut Replay<'_>) -> Result<PutResponse, Error> {
        let prev_kv = self.step(replay, 1, put.prev_kv)?.pop();
        Ok(PutResponse { header: header(replay.revision), prev_kv })
    }

    fn delete(
        &mut self,
        delete: &DeleteRangeRequest,
        replay: &mut Replay<'_>,
    ) -> Result<DeleteRangeResponse, Error> {
        let deleted = *replay.deleted.next().ok_or(Error::Timeout)?;
        let prev_kvs = self.step(replay, deleted, delete.prev_kv)?;
        let deleted = deleted.cast_signed();
        Ok(DeleteRangeResponse { header: header(replay.revision), deleted, prev_kvs })
    }

    /// Moves past `count` changes, and returns the records that they superseded if
    /// `wants_previous`.
    fn step(
        &mut self,
        replay: &mut Replay<'_>,
        count: u64,
        wants_previous: bool,
    ) -> Result<Vec<KeyValue>, Error> {
        let history = self.store.keys().history();
        let start = replay.position;
        if count > 0 {
            replay.revision = history.get(start).ok_or(Error::Timeout)?.revision;
            replay.position += count;
        }
        if !wants_previous {
            return Ok(Vec::new());
        }
        self.spend(count)?;
        let previous = history.between(start..replay.position).filter_map(Change::previous);
        previous.map(|record| self.message(record)).collect()
    }
}

/// The header of a response inside a transaction.
fn header(revision: i64) -> Option<ResponseHeader> {
    Some(ResponseHeader { revision, ..ResponseHeader::default() })
}
