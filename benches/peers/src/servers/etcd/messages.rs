//! The fields of etcd's `rpc.proto` that the client uses. Counters are never negative, so `int64`
//! fields are declared as `uint64`, which has the same encoding.

use bytes::Bytes;
use prost::Message;

/// Also stands for a request with default fields, or a response whose fields are ignored.
#[derive(Message)]
pub(crate) struct Empty {}

#[derive(Message)]
pub(crate) struct ResponseHeader {
    #[prost(uint64, tag = "2")]
    pub(crate) member_id: u64,
    #[prost(uint64, tag = "3")]
    pub(crate) revision: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) raft_term: u64,
}

#[derive(Message)]
pub(crate) struct PutRequest {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(crate) value: Bytes,
    #[prost(uint64, tag = "3")]
    pub(crate) lease: u64,
}

#[derive(Message)]
pub(crate) struct RequestOp {
    #[prost(message, optional, tag = "2")]
    pub(crate) put: Option<PutRequest>,
    #[prost(message, optional, tag = "1")]
    pub(crate) range: Option<RangeRequest>,
    #[prost(message, optional, tag = "3")]
    pub(crate) delete: Option<DeleteRangeRequest>,
}

#[derive(Message)]
pub(crate) struct TxnRequest {
    #[prost(message, repeated, tag = "2")]
    pub(crate) success: Vec<RequestOp>,
    #[prost(message, repeated, tag = "1")]
    pub(crate) compare: Vec<Compare>,
}

#[derive(Message)]
pub(crate) struct RangeRequest {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) range_end: String,
    #[prost(bool, tag = "7")]
    pub(crate) serializable: bool,
    #[prost(bool, tag = "9")]
    pub(crate) count_only: bool,
    #[prost(uint64, tag = "3")]
    pub(crate) limit: u64,
    #[prost(uint64, tag = "4")]
    pub(crate) revision: u64,
    #[prost(uint64, tag = "5")]
    pub(crate) sort_order: u64,
    #[prost(uint64, tag = "6")]
    pub(crate) sort_target: u64,
    #[prost(bool, tag = "8")]
    pub(crate) keys_only: bool,
}

#[derive(Message)]
pub(crate) struct KeyValue {
    #[prost(bytes = "bytes", tag = "5")]
    pub(crate) value: Bytes,
    #[prost(string, tag = "1")]
    pub(crate) key: String,
}

#[derive(Message)]
pub(crate) struct RangeResponse {
    #[prost(message, repeated, tag = "2")]
    pub(crate) kvs: Vec<KeyValue>,
    #[prost(uint64, tag = "4")]
    pub(crate) count: u64,
    #[prost(bool, tag = "3")]
    pub(crate) more: bool,
}

#[derive(Message)]
pub(crate) struct StatusResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint64, tag = "4")]
    pub(crate) leader: u64,
    #[prost(uint64, tag = "7")]
    pub(crate) raft_applied_index: u64,
}

#[derive(Message)]
pub(crate) struct HashKvResponse {
    #[prost(message, optional, tag = "1")]
    pub(crate) header: Option<ResponseHeader>,
    #[prost(uint32, tag = "2")]
    pub(crate) hash: u32,
}

#[derive(Message)]
pub(crate) struct WatchCreateRequest {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) range_end: String,
    #[prost(uint64, tag = "3")]
    pub(crate) start_revision: u64,
    #[prost(bool, tag = "6")]
    pub(crate) prev_kv: bool,
}

#[derive(Message)]
pub(crate) struct WatchRequest {
    #[prost(message, optional, tag = "1")]
    pub(crate) create: Option<WatchCreateRequest>,
}

#[derive(Message)]
pub(crate) struct Event {
    #[prost(message, optional, tag = "2")]
    pub(crate) kv: Option<KeyValue>,
}

#[derive(Message)]
pub(crate) struct WatchResponse {
    #[prost(bool, tag = "3")]
    pub(crate) created: bool,
    #[prost(message, repeated, tag = "11")]
    pub(crate) events: Vec<Event>,
}

#[derive(Message)]
pub(crate) struct CompactionRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) revision: u64,
    #[prost(bool, tag = "2")]
    pub(crate) physical: bool,
}

#[derive(Message)]
pub(crate) struct RangeStreamResponse {
    #[prost(message, required, tag = "1")]
    pub(crate) chunk: RangeResponse,
}

#[derive(Message)]
pub(crate) struct SnapshotResponse {
    #[prost(bytes = "bytes", tag = "3")]
    pub(crate) blob: Bytes,
}

/// The response to a put.
#[derive(Message)]
pub(crate) struct WriteResponse {
    #[prost(message, required, tag = "1")]
    pub(crate) header: ResponseHeader,
}

/// A test for equality. `target` selects one of the two revisions.
#[derive(Message)]
pub(crate) struct Compare {
    #[prost(uint64, tag = "2")]
    pub(crate) target: u64,
    #[prost(string, tag = "3")]
    pub(crate) key: String,
    #[prost(uint64, optional, tag = "5")]
    pub(crate) create_revision: Option<u64>,
    #[prost(uint64, optional, tag = "6")]
    pub(crate) mod_revision: Option<u64>,
}

#[derive(Message)]
pub(crate) struct TxnResponse {
    #[prost(message, required, tag = "1")]
    pub(crate) header: ResponseHeader,
    #[prost(bool, tag = "2")]
    pub(crate) succeeded: bool,
}

#[derive(Message)]
pub(crate) struct DeleteRangeRequest {
    #[prost(string, tag = "1")]
    pub(crate) key: String,
    #[prost(string, tag = "2")]
    pub(crate) range_end: String,
}

#[derive(Message)]
pub(crate) struct DeleteRangeResponse {
    #[prost(uint64, tag = "2")]
    pub(crate) deleted: u64,
}

#[derive(Message)]
pub(crate) struct LeaseGrantRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) ttl: u64,
    #[prost(uint64, tag = "2")]
    pub(crate) id: u64,
}

#[derive(Message)]
pub(crate) struct LeaseKeepAliveRequest {
    #[prost(uint64, tag = "1")]
    pub(crate) id: u64,
}

#[derive(Message)]
pub(crate) struct LeaseKeepAliveResponse {
    #[prost(uint64, tag = "3")]
    pub(crate) ttl: u64,
}

/// Adds a user or a role, grants a role, or logs in. `argument` is the password or the granted role.
#[derive(Message)]
pub(crate) struct AuthRequest {
    #[prost(string, tag = "1")]
    pub(crate) name: String,
    #[prost(string, tag = "2")]
    pub(crate) argument: String,
}

#[derive(Message)]
pub(crate) struct AuthenticateResponse {
    #[prost(string, tag = "2")]
    pub(crate) token: String,
}

#[derive(Message)]
pub(crate) struct GrantPermissionRequest {
    #[prost(string, tag = "1")]
    pub(crate) role: String,
    #[prost(message, optional, tag = "2")]
    pub(crate) permission: Option<Permission>,
}

#[derive(Message)]
pub(crate) struct Permission {
    #[prost(uint64, tag = "1")]
    pub(crate) kind: u64,
    #[prost(string, tag = "2")]
    pub(crate) key: String,
    #[prost(string, tag = "3")]
    pub(crate) range_end: String,
}
