//! Builds key-value requests, and sends them so that the record learns of each.

use bytes::Bytes;
use skiff_etcd::proto::{
    DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse, RangeRequest, RangeResponse,
    RequestOp, ResponseOp, TxnRequest, TxnResponse, request_op::Request, response_op::Response,
};
use tonic::Code;

use super::connection::{Connection, Result, is_refusal, revision};

/// A key, or a range of keys, in etcd's notation.
#[derive(Clone, Debug)]
pub(super) struct Keys {
    pub(super) key: Bytes,
    /// Empty for a single key, and a zero byte for no upper bound.
    pub(super) end: Bytes,
}

impl Keys {
    pub(super) fn new(key: &Bytes, end: &Bytes) -> Self {
        Self { key: key.clone(), end: end.clone() }
    }

    pub(super) fn one(key: impl Into<Bytes>) -> Self {
        Self { key: key.into(), end: Bytes::new() }
    }

    /// The keys that begin with `directory` and a slash.
    pub(super) fn below(directory: &str) -> Self {
        Self { key: format!("{directory}/").into(), end: format!("{directory}0").into() }
    }

    pub(super) fn all() -> Self {
        Self { key: "\0".into(), end: "\0".into() }
    }

    pub(super) fn contains(&self, key: &Bytes) -> bool {
        match &self.end[..] {
            [] => *key == self.key,
            [0] => *key >= self.key,
            _ => *key >= self.key && *key < self.end,
        }
    }

    pub(super) fn range(self) -> RangeRequest {
        RangeRequest { key: self.key, range_end: self.end, ..RangeRequest::default() }
    }

    pub(super) fn delete(self) -> DeleteRangeRequest {
        DeleteRangeRequest { key: self.key, range_end: self.end, prev_kv: true }
    }
}

pub(super) fn txn_of(requests: impl IntoIterator<Item = Request>) -> TxnRequest {
    let success = requests.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
    TxnRequest { success, ..TxnRequest::default() }
}

impl Connection {
    /// A put of a value that no other request writes.
    pub(super) fn new_put(&mut self, key: impl Into<Bytes>) -> PutRequest {
        let length_max = if self.one_in(60) { 60_000 } else { 100 };
        let value = self.world.new_value(self.rng.usize(4..length_max)).encode();
        PutRequest { key: key.into(), value, ..PutRequest::default() }
    }

    pub(super) async fn range(&self, request: RangeRequest) -> Result<RangeResponse> {
        let floor = self.record().floor();
        let result = self.call("KV/Range", request.clone()).await;
        self.record_range(request, floor, result)
    }

    pub(super) fn record_range(
        &self,
        request: RangeRequest,
        floor: super::record::Floor,
        result: Result<RangeResponse>,
    ) -> Result<RangeResponse> {
        let wanted = request.revision;
        if !request.serializable && wanted > 0 {
            match &result {
                Ok(_) => require!(
                    wanted >= floor.compacted,
                    Watches,
                    "revision {wanted} was read after a compaction to {}",
                    floor.compacted
                ),
                Err(status) if status.code() == Code::OutOfRange && wanted <= floor.latest => {
                    let may_be_compacted = self.record().may_be_compacted(self.world, wanted);
                    require!(may_be_compacted, Watches, "revision {wanted}: {}", status.message());
                }
                Err(_) => {}
            }
        }
        let response = result?;
        let least = if request.serializable { 0 } else { floor.latest };
        let request = txn_of([Request::RequestRange(request)]);
        let single = single(revision(response.header), Response::ResponseRange(response.clone()));
        self.record().add_exchange(request, single, least);
        Ok(response)
    }

    pub(super) async fn put(&self, request: PutRequest) -> Result<PutResponse> {
        let least = self.record().latest;
        let result = self.call::<PutResponse>("KV/Put", request.clone()).await;
        let request = txn_of([Request::RequestPut(request)]);
        let response = self.note_refusal(&request, result)?;
        let single = single(revision(response.header), Response::ResponsePut(response.clone()));
        self.record().add_exchange(request, single, least + 1);
        Ok(response)
    }

    pub(super) async fn delete(&self, request: DeleteRangeRequest) -> Result<DeleteRangeResponse> {
        let least = self.record().latest;
        let response: DeleteRangeResponse = self.call("KV/DeleteRange", request.clone()).await?;
        let request = txn_of([Request::RequestDeleteRange(request)]);
        let inner = Response::ResponseDeleteRange(response.clone());
        self.record().add_exchange(request, single(revision(response.header), inner), least);
        Ok(response)
    }

    /// The ranges of the transaction must not be serializable.
    pub(super) async fn txn(&self, request: TxnRequest) -> Result<TxnResponse> {
        let least = self.record().latest;
        let result = self.call::<TxnResponse>("KV/Txn", request.clone()).await;
        let response = self.note_refusal(&request, result)?;
        self.record().add_exchange(request, response.clone(), least);
        Ok(response)
    }

    fn note_refusal<T>(&self, request: &TxnRequest, result: Result<T>) -> Result<T> {
        if let Err(status) = &result
            && is_refusal(status)
        {
            self.record().add_refusal(request, status.message());
        }
        result
    }
}

/// The response of a transaction with one operation.
fn single(revision: i64, response: Response) -> TxnResponse {
    let header = skiff_etcd::proto::ResponseHeader { revision, ..Default::default() };
    let responses = vec![ResponseOp { response: Some(response) }];
    TxnResponse { header: Some(header), succeeded: true, responses }
}
