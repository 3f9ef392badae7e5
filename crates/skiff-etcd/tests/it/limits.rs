//! Requests and clients that exceed a limit.

use std::time::Duration;

use futures_util::future::join_all;
use skiff::{Address, Node};
use skiff_etcd::{
    Config, ConfigError, Retention, Server, Store,
    proto::{request_op::Request, watch_request::RequestUnion, *},
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
};
use tonic::{Code, Status};

use crate::{
    client::{Client, Duplex, TIMEOUT, assert_error, revision},
    cluster::{Member, builder, until},
    http2::{Call, Connection},
    requests::{bytes, delete, put, range, txn, watch},
};

/// The memory for requests in the tests that lower it, and a size that fits into it only once.
const MEMORY: usize = 64 << 10;
const LARGE: usize = 40 << 10;

/// Whether the server refused a call because of a limit. Any other error fails the test.
#[track_caller]
fn is_refused<T>(result: Result<T, Status>) -> bool {
    let Err(status) = result else { return false };
    assert_error(Err::<(), _>(status), Code::ResourceExhausted, "etcdserver: too many requests");
    true
}

/// The same for a Watch or a login, whose refusal must be one that etcd's Go client repeats.
#[track_caller]
fn is_postponed<T>(result: Result<T, Status>) -> bool {
    let Err(status) = result else { return false };
    assert_error(Err::<(), _>(status), Code::Unavailable, "skiff: too many requests");
    true
}

fn create(key: &str) -> WatchRequest {
    WatchRequest { request_union: Some(RequestUnion::CreateRequest(watch(key, 0))) }
}

#[tokio::test]
async fn an_oversized_request_changes_nothing() {
    let client = Member::alone().await.client;
    for size in [3 << 19, 3 << 20] {
        let refused = client.try_put(put("k", vec![0; size])).await;
        assert_error(refused, Code::InvalidArgument, "etcdserver: request is too large");
    }
    assert_eq!(client.put("k", vec![0; (3 << 19) - 100]).await, 2);
}

#[tokio::test]
async fn a_deep_transaction_is_refused_at_any_depth() {
    /// A transaction whose first operation is given as bytes, since the encoder is recursive.
    #[derive(prost::Message)]
    struct Nested {
        #[prost(bytes = "vec", tag = "2")]
        operation: Vec<u8>,
    }
    let client = Member::alone().await.client;
    let nested = |depth: usize| {
        let innermost = RequestOp { request: Some(Request::RequestPut(put("k", ""))) };
        let mut operation = prost::Message::encode_to_vec(&innermost);
        for tag in [2, 4].into_iter().cycle().take(2 * (depth - 1)) {
            prost::encoding::bytes::encode(tag, &std::mem::take(&mut operation), &mut operation);
        }
        Nested { operation }
    };
    let mut accepted = 0;
    for depth in (1..60).chain([129, 20_000]) {
        match client.call::<HeaderResponse>("KV/Txn", nested(depth)).await {
            Ok(_) => accepted += 1,
            refused => assert_error(refused, Code::InvalidArgument, "too many operations"),
        }
    }
    assert_eq!((accepted, revision(client.get("k").await.header)), (40, 41));
}

#[tokio::test]
async fn above_the_quota_only_growth_is_refused() {
    let client = Member::start(builder(), |config| config.quota = 100_000).await.client;
    let alarms = async || {
        let listed =
            client.call::<AlarmResponse>("Maintenance/Alarm", AlarmRequest::default()).await;
        listed.unwrap().alarms.iter().map(AlarmMember::alarm).collect::<Vec<_>>()
    };
    let id = client.grant(600).await;
    let value = [0; 40_000];
    client.put("a", value).await;
    let full = client.put("a", value).await;
    let both =
        txn([Request::RequestDeleteRange(delete("a")), Request::RequestPut(put("b", value))]);
    let text = "etcdserver: mvcc: database space exceeded";
    assert_error(client.try_put(put("b", value)).await, Code::ResourceExhausted, text);
    assert_error(client.txn(both).await, Code::ResourceExhausted, text);
    assert_eq!(
        (revision(client.get("a").await.header), alarms().await),
        (full, vec![AlarmType::Nospace])
    );

    let renewed: LeaseResponse = client.call("Lease/LeaseKeepAlive", LeaseId { id }).await.unwrap();
    assert_eq!(renewed.ttl, 600);
    client.compact(revision(client.delete("a").await.header)).await;
    assert!(client.status().await.db_size < 1000 && alarms().await.is_empty());
    client.put("b", value).await;
}

#[tokio::test]
async fn a_huge_response_is_refused() {
    let client = Member::alone().await.client;
    for number in 0..9 {
        client.put(&format!("k{number}"), vec![0; 1 << 20]).await;
    }
    let reads = vec![Request::RequestRange(range("k*")); 127];
    assert_error(client.txn(txn(reads.clone())).await, Code::ResourceExhausted, "exceed 1 GiB");
    let with_write = txn(reads.into_iter().chain([Request::RequestPut(put("new", ""))]));
    assert_error(client.txn(with_write).await, Code::ResourceExhausted, "was applied");
    assert_eq!(client.get("new").await.count, 1);
}

#[tokio::test]
async fn keys_count_towards_the_size_of_a_response() {
    let client = Member::alone().await.client;
    client.put(&"k".repeat(1 << 20), "").await;
    let keys = Request::RequestRange(RangeRequest { keys_only: true, ..range("k*") });
    let reads = txn(vec![Request::RequestTxn(txn(vec![keys; 60])); 60]);
    assert_error(client.txn(reads).await, Code::ResourceExhausted, "exceed 1 GiB");
}

#[tokio::test]
async fn a_message_on_a_stream_has_a_lower_limit() {
    let client = Member::alone().await.client;
    let mut watcher = client.watch(watch("k", 0)).await;
    watcher.send(RequestUnion::CreateRequest(watch(&"k".repeat(1 << 16), 0)));
    assert_error(watcher.try_next().await, Code::InvalidArgument, "request is too large");
}

#[tokio::test]
async fn a_slow_watcher_pins_no_history() {
    let member = Member::alone().await;
    let client = &member.client;
    let mut slow = client.watch(watch("k", 0)).await;
    for _ in 0..100 {
        client.put("k", vec![0; 100_000]).await;
    }
    let last = client.put("k", "").await;
    client.compact(last).await;
    member.until_smaller_than(200_000).await;
    let mut received = Vec::new();
    let cancelled = loop {
        let response = slow.next().await;
        received
            .extend(response.events.iter().map(|event| event.kv.as_ref().unwrap().mod_revision));
        if response.canceled {
            break response;
        }
    };
    assert!(received.len() < 10 && (2..).zip(&received).all(|(n, got)| n == *got), "{received:?}");
    assert_eq!(cancelled.compact_revision, last);
}

#[tokio::test]
async fn a_client_that_never_reads_is_disconnected_when_memory_is_short() {
    let Member { client, address, .. } = Member::alone().await;
    client.put("k", vec![0; 1 << 20]).await;
    let idle = Client::new(address);
    let mut watcher = idle.watch(watch("other", 0)).await;
    let unread = (0..300).map(|_| idle.stream::<_, RangeResponse>("KV/Range", range("k"), false));
    let unread: Vec<Result<Duplex<_, _>, _>> = join_all(unread).await;
    assert!(unread.iter().flatten().count() < 260);
    assert!(watcher.try_next().await.is_err());
    assert_eq!(client.get("k").await.count, 1);
}

#[tokio::test]
async fn the_memory_of_watches_is_limited_and_returned() {
    let client = Member::alone().await.client;
    let large = watch(&"k".repeat(60_000), 0);
    let mut watcher = client.watch(large.clone()).await;
    let mut created = 1;
    let refusal = loop {
        watcher.send(RequestUnion::CreateRequest(large.clone()));
        match watcher.next().await {
            response if response.canceled => break response.cancel_reason,
            _ => created += 1,
        }
        assert!(created < 2000);
    };
    assert!(refusal.contains("too many watches"), "{refusal}");
    drop(watcher);
    let mut watcher = client.watch(watch("k", 0)).await;
    until(async || {
        watcher.send(RequestUnion::CreateRequest(large.clone()));
        !watcher.next().await.canceled
    })
    .await;
}

#[tokio::test]
async fn calls_are_limited_and_returned_however_they_end() {
    let Member { address, client, .. } =
        Member::start(builder(), |config| config.limits.calls = 2).await;
    let is_full = async || is_refused(client.range(range("k")).await);
    let mut watcher = client.watch(watch("k", 0)).await;
    let connection = Connection::open(address).await;
    assert_eq!(connection.requests.current_max_send_streams(), 16_384);

    let (response, mut body) = connection.grpc("/etcdserverpb.KV/Put", &put("k", "v"), 1).await;
    connection.round_trip().await;
    assert!(is_refused(client.try_put(put("k", "refused")).await));
    let (probe, mut empty) = connection.begin("GET", "/readyz", "content-length", "0").await;
    empty.send_data(bytes(""), true).unwrap();
    assert_eq!(probe.await.unwrap().status(), 200);
    body.send_data(bytes("v"), true).unwrap();
    response.await.unwrap();
    assert_eq!(watcher.revisions_through(2).await, [2]);
    assert_eq!(client.get("k").await.kvs[0].version, 1);

    let cancelled = client.watch(watch("k", 0)).await;
    assert!(is_full().await);
    drop(cancelled);
    until(async || !is_full().await).await;

    let (response, _body) = connection.grpc("/etcdserverpb.Watch/Watch", &create("k"), 0).await;
    let _events = response.await.unwrap();
    assert!(is_full().await);
    drop(connection);
    until(async || !is_full().await).await;

    for surplus in ["", "\r\n"] {
        let mut socket = TcpStream::connect(address).await.unwrap();
        let body = r#"{"create_request":{"key":"aw=="}}"#;
        let head = format!("POST /v3/watch HTTP/1.1\r\nContent-Length: {}", body.len());
        socket.write_all(format!("{head}\r\n\r\n{body}{surplus}").as_bytes()).await.unwrap();
        let mut response = Vec::new();
        while !String::from_utf8_lossy(&response).contains("created") {
            assert!(socket.read_buf(&mut response).await.unwrap() > 0);
        }
        assert!(is_full().await);
        drop(socket);
        until(async || !is_full().await).await;
    }
}

#[tokio::test]
async fn the_limit_on_calls_only_postpones_a_watch_or_a_login() {
    let client = Member::start(builder(), |config| config.limits.calls = 1).await.client;
    let _open = client.watch(watch("k", 0)).await;
    assert!(is_postponed(client.call::<Empty>("Watch/Watch", create("k")).await));
    assert!(is_postponed(client.call::<Empty>("Auth/Authenticate", Empty {}).await));
}

#[tokio::test]
async fn health_watches_have_their_own_limit() {
    let member = Member::start(builder(), |config| {
        config.limits.calls = 1;
        config.limits.health_watches = 2;
    });
    let client = member.await.client;
    let watch_health = || client.stream::<_, Empty>("grpc.health.v1.Health/Watch", Empty {}, false);
    let first = watch_health().await.unwrap();
    let _second = watch_health().await.unwrap();
    assert!(is_postponed(watch_health().await));

    let _only_call = client.watch(watch("k", 0)).await;
    assert!(is_refused(client.range(range("k")).await));
    drop(first);
    until(async || !is_postponed(watch_health().await)).await;
}

#[cfg(unix)]
#[tokio::test]
async fn clients_get_the_files_that_the_peer_port_cannot_take() {
    const IS_LIMITED: &str = "SKIFF_TEST_FILES_LIMITED";
    // The limit applies to a whole process, so the test runs itself in a new one.
    if std::env::var_os(IS_LIMITED).is_none() {
        let mut shell = tokio::process::Command::new("sh");
        shell.args(["-c", r#"ulimit -n 1024 && exec "$0" "$@""#]);
        shell.arg(std::env::current_exe().unwrap());
        shell.args(["--exact", "limits::clients_get_the_files_that_the_peer_port_cannot_take"]);
        let output = shell.env(IS_LIMITED, "1").output().await.unwrap();
        let report = String::from_utf8_lossy(&output.stdout);
        assert!(output.status.success() && report.contains("1 passed"), "{report}");
        return;
    }
    let connect = async |member: &Member| {
        let mut socket = TcpStream::connect(member.address).await?;
        socket.write_all(b"GET /version HTTP/1.1\r\nHost: h\r\n\r\n").await?;
        socket.read_u8().await?;
        std::io::Result::Ok(socket)
    };
    // `skiff serve` allows 85 peer connections at this limit. Both ends of each client's connection
    // are in this process, so the test cannot open all 641.
    let few_peers = Member::start(builder().max_connections(85), |_| {}).await;
    let mut open = Vec::new();
    for _ in 0..300 {
        open.push(connect(&few_peers).await.unwrap());
    }

    // By default, the peer port may take 768 files, and the log needs 128.
    let many_peers = Member::alone().await;
    for _ in 0..128 {
        open.push(connect(&many_peers).await.unwrap());
    }
    assert!(connect(&many_peers).await.is_err(), "a client took a reserved file");
}

#[tokio::test]
async fn a_waiting_call_blocks_no_other_and_ends_when_it_is_cancelled() {
    let Member { address, client, .. } = Member::alone().await;
    let lock = LockRequest { name: bytes("n"), lease: 0 };
    client.call::<LockResponse>("v3lockpb.Lock/Lock", lock.clone()).await.unwrap();
    let connection = Connection::open(address).await;
    let (_response, mut waiting) = connection.grpc("/v3lockpb.Lock/Lock", &lock, 0).await;
    until(async || client.get("n*").await.count == 2).await;
    let get = async |_| {
        let (response, _body) = connection.grpc("/etcdserverpb.KV/Range", &range("k"), 0).await;
        response.await.unwrap().into_body().data().await.unwrap().unwrap();
    };
    join_all((0..500).map(get)).await;
    waiting.send_reset(h2::Reason::CANCEL);
    until(async || client.get("n*").await.count == 1).await;
}

#[tokio::test]
async fn oversized_http2_headers_are_refused() {
    let connection = Connection::open(Member::alone().await.address).await;
    let (response, _body) = connection.begin("GET", "/version", "x", &"x".repeat(16 << 10)).await;
    assert_eq!(response.await.unwrap().status(), 431);
}

#[tokio::test]
async fn the_memory_of_requests_is_limited_and_returned() {
    let Member { address, client, .. } =
        Member::start(builder(), |config| config.limits.request_bytes = MEMORY).await;
    let large = put("k", [0; LARGE]);
    let is_full = async || is_refused(client.try_put(large.clone()).await);
    assert!(!is_full().await && !is_full().await);
    let lock = LockRequest { name: bytes([b'n'; LARGE]), lease: 0 };
    client.call::<LockResponse>("v3lockpb.Lock/Lock", lock.clone()).await.unwrap();

    for holder in ["a gRPC upload", "a JSON upload", "a call that waits"] {
        let connection = Connection::open(address).await;
        let _call = match holder {
            "a gRPC upload" => connection.grpc("/etcdserverpb.KV/Put", &large, 1).await,
            "a JSON upload" => {
                let mut call = connection.begin("POST", "/v3/kv/put", "accept", "*/*").await;
                call.1.send_data(bytes([b' '; LARGE]), false).unwrap();
                call
            }
            _ => connection.grpc("/v3lockpb.Lock/Lock", &lock, 0).await,
        };
        // The first call can overtake the later frames of the upload.
        for _ in 0..3 {
            connection.round_trip().await;
        }
        let before = client.get("k").await.kvs;
        assert!(is_full().await, "{holder}");
        assert!(client.get("k").await.kvs == before, "{holder}");
        client.put("small", [0; 1000]).await;
        client.watch(watch(&"k".repeat(LARGE), 0)).await;
        drop(connection);
        until(async || !is_full().await).await;
    }
}

#[tokio::test]
async fn streams_have_their_own_memory_for_requests() {
    let Member { address, client, .. } =
        Member::start(builder(), |config| config.limits.stream_bytes = MEMORY).await;
    let path = "/etcdserverpb.Watch/Watch";
    let large = create(&"k".repeat(LARGE));
    let is_full = async || {
        let watcher = client.stream::<_, WatchResponse>("Watch/Watch", large.clone(), true);
        is_postponed(watcher.await.unwrap().try_next().await)
    };
    let connection = Connection::open(address).await;
    let (response, _body) = connection.grpc(path, &large, 0).await;
    let mut events = response.await.unwrap().into_body();
    events.data().await.unwrap().unwrap();
    assert!(is_full().await);

    // In total, these messages exceed the limit.
    let mut small = client.watch(watch("k", 0)).await;
    for _ in 0..MEMORY / 2000 {
        small.send(RequestUnion::CreateRequest(watch(&"k".repeat(3000), 0)));
        assert!(small.next().await.created);
    }
    client.put("k", vec![0; 2 * MEMORY]).await;
    assert_eq!(small.revisions_through(2).await, [2]);
    drop(connection);
    until(async || !is_full().await).await;
}

#[tokio::test]
async fn a_transaction_reserves_the_memory_of_its_decoded_form() {
    let client =
        Member::start(builder(), |config| config.limits.request_bytes = MEMORY).await.client;
    let reads = |count| txn(vec![Request::RequestRange(range("k")); count]);
    client.txn(reads(20)).await.unwrap();
    // These are within the limit on operations, and take 3 kB in the request.
    let nested = txn(vec![Request::RequestTxn(reads(20)); 20]);
    assert_error(client.txn(nested).await, Code::InvalidArgument, "too many operations");
}

/// A member with little memory for unread requests, on which the lock of [`flood`] is taken.
async fn member_with_a_held_lock() -> Member {
    let member = Member::start(builder(), |config| config.limits.unread_bytes = 4 * MEMORY).await;
    let lock = LockRequest { name: bytes("n"), lease: 0 };
    member.client.call::<LockResponse>("v3lockpb.Lock/Lock", lock).await.unwrap();
    member
}

/// Sends 60 kB to each of some waiting Lock calls, which read nothing after their message.
async fn flood(connection: &Connection, calls: usize) -> Vec<Call> {
    let lock = LockRequest { name: bytes("n"), lease: 0 };
    let mut waiting = Vec::new();
    for _ in 0..calls {
        let mut call = connection.grpc("/v3lockpb.Lock/Lock", &lock, 0).await;
        call.1.send_data(bytes([0; 60_000]), false).unwrap();
        waiting.push(call);
    }
    waiting
}

#[tokio::test]
async fn an_idle_connection_loses_the_memory_of_its_unread_requests_to_a_new_one() {
    let member = member_with_a_held_lock().await;
    let idle = Connection::open(member.address).await;
    let mut held = flood(&idle, 4).await;
    idle.round_trip().await;
    // New connections are closed until the idle one has had its grace period.
    let replace = async {
        loop {
            let new = Connection::open(member.address).await;
            let mut waiting = flood(&new, 3).await;
            tokio::select! {
                closed = &mut waiting[0].0 => drop(closed.unwrap_err()),
                closed = &mut held[0].0 => {
                    closed.unwrap_err();
                    return new.round_trip().await;
                }
            }
        }
    };
    let replaced = tokio::time::timeout(Duration::from_secs(60), replace).await;
    replaced.expect("the idle connection keeps its memory");
}

#[tokio::test]
async fn a_connection_whose_unread_requests_exceed_their_memory_is_closed() {
    let Member { address, client, .. } = member_with_a_held_lock().await;
    let connection = Connection::open(address).await;
    let mut waiting = flood(&connection, 20).await;
    (&mut waiting[0].0).await.unwrap_err();

    // The memory is free again, and is returned by calls that read or are cancelled.
    let connection = Connection::open(address).await;
    for _ in 0..5 {
        let waiting = flood(&connection, 3).await;
        client.put("k", vec![0; 1 << 20]).await;
        connection.round_trip().await;
        drop(waiting);
        connection.round_trip().await;
    }
}

#[tokio::test]
async fn small_unread_frames_count_as_the_memory_that_they_take() {
    let member = member_with_a_held_lock().await;
    let connection = Connection::open(member.address).await;
    let lock = LockRequest { name: bytes("n"), lease: 0 };
    let (response, mut body) = connection.grpc("/v3lockpb.Lock/Lock", &lock, 0).await;
    // The content is far below the limit, but these frames take 12 MB.
    for _ in 0..50_000 {
        body.send_data(bytes([0]), false).unwrap();
    }
    tokio::time::timeout(TIMEOUT, response).await.expect("the connection is closed").unwrap_err();
    member.client.put("k", "").await;
}

#[tokio::test]
async fn small_unread_frames_count_as_the_read_buffers_that_they_keep_alive() {
    let member = Member::start(builder(), |config| config.limits.unread_bytes = 2 << 20).await;
    let lock = LockRequest { name: bytes("n"), lease: 0 };
    member.client.call::<LockResponse>("v3lockpb.Lock/Lock", lock.clone()).await.unwrap();
    let connection = Connection::open(member.address).await;
    let (response, mut waiting) = connection.grpc("/v3lockpb.Lock/Lock", &lock, 0).await;
    // Streams take turns, so each Put ends after as many frames have arrived on the waiting call.
    let paced = put("k", [0; 1000]);
    for _ in 0..33 {
        let (sent, mut body) = connection.grpc("/etcdserverpb.KV/Put", &paced, 1000).await;
        for left in (0..1000).rev() {
            waiting.send_data(bytes([0]), false).unwrap();
            body.send_data(bytes([0]), left == 0).unwrap();
        }
        sent.await.unwrap();
    }

    // Each further frame shares a buffer with a request that is read. These buffers take 8 MB,
    // whereas the content and the slots of all frames stay far below the limit.
    let large = range(&"k".repeat(16_000));
    let interleave = async {
        for _ in 0..500 {
            waiting.send_data(bytes([0]), false)?;
            let (response, _body) = connection.grpc("/etcdserverpb.KV/Range", &large, 0).await;
            response.await?;
        }
        Ok::<(), h2::Error>(())
    };
    tokio::select! {
        biased;
        closed = response => drop(closed.unwrap_err()),
        ended = interleave => drop(ended.expect_err("the connection is closed")),
    }
    member.client.put("k", "").await;
}

#[tokio::test]
async fn an_unread_response_counts_as_a_call() {
    let Member { address, client, .. } =
        Member::start(builder(), |config| config.limits.calls = 1).await;
    // This exceeds the window of a stream.
    client.put("k", vec![0; 100_000]).await;
    let is_full = async || is_refused(client.range(range("other")).await);
    let connection = Connection::open(address).await;
    let (response, _body) = connection.grpc("/etcdserverpb.KV/Range", &range("k"), 0).await;
    let _unread = response.await.unwrap();
    assert!(is_full().await);
    drop(connection);
    until(async || !is_full().await).await;
}

#[tokio::test]
async fn snapshot_downloads_are_limited_and_returned() {
    let Member { address, client, .. } = Member::alone().await;
    // A download of this size cannot end before its client reads.
    client.put("k", vec![0; 5 << 18]).await;
    let is_full = async || {
        is_refused(client.call::<SnapshotResponse>("Maintenance/Snapshot", Empty {}).await)
    };
    let connection = Connection::open(address).await;
    let mut unread = Vec::new();
    for _ in 0..4 {
        let (response, body) =
            connection.grpc("/etcdserverpb.Maintenance/Snapshot", &Empty {}, 0).await;
        let response = response.await.unwrap();
        assert!(!response.headers().contains_key("grpc-status"), "{response:?}");
        unread.push((response, body));
    }
    assert!(is_full().await);
    client.put("other", "").await;
    drop(connection);
    until(async || !is_full().await).await;
}

#[tokio::test]
async fn automatic_compaction_honors_the_configured_retention() {
    let age = Retention::Age(Duration::from_millis(500));
    for (retention, kept) in [(Retention::Revisions(3), 8), (age, 11)] {
        let client =
            Member::start(builder(), |config| config.retention = Some(retention)).await.client;
        for _ in 0..10 {
            client.put("k", "").await;
        }
        let at = async |revision| client.range(RangeRequest { revision, ..range("k") }).await;
        until(async || at(kept - 1).await.is_err()).await;
        assert_eq!(at(kept).await.unwrap().kvs[0].mod_revision, kept);
    }
}

#[tokio::test]
async fn an_unsafe_or_invalid_configuration_is_refused() {
    let config = |address| Config::new(Address::listen(address).unwrap());
    let mut exposed = config("0.0.0.0:0");
    assert!(matches!(exposed.check().await, Err(ConfigError::Exposed { .. })));
    exposed.insecure = true;
    exposed.check().await.unwrap();

    let changes: [fn(&mut Config); 8] = [
        |config| config.quota = 0,
        |config| config.progress_interval = Duration::MAX,
        |config| config.restore_bump = u64::MAX,
        |config| config.retention = Some(Retention::Revisions(0)),
        |config| config.advertise = vec!["http://0.0.0.0:2379".into()],
        |config| config.advertise = vec!["ftp://a:2379".into()],
        |config| config.cert_file = Some("tls.crt".into()),
        |config| config.trusted_ca_file = Some("ca.crt".into()),
    ];
    for change in changes {
        let mut invalid = config("127.0.0.1:0");
        change(&mut invalid);
        assert!(matches!(invalid.check().await, Err(ConfigError::Invalid { .. })), "{invalid:?}");
    }

    let server = Server::bind(config("127.0.0.1:0")).await.unwrap();
    let not_forwarding = Node::builder().state_machine(Store::new()).start().await.unwrap();
    assert!(
        server.serve(not_forwarding).await.unwrap_err().to_string().contains("forward_commands")
    );
}

#[tokio::test]
async fn the_request_limits_can_be_raised_and_lowered() {
    for (bytes, operations) in [(3 << 20, 300), (1000, 2)] {
        let Member { client, .. } = Member::start(builder(), |config| {
            config.max_request_bytes = bytes;
            config.max_txn_ops = operations;
        })
        .await;
        client.put("k", vec![0; bytes - 16]).await;
        assert_error(
            client.try_put(put("k", vec![0; bytes])).await,
            Code::InvalidArgument,
            "too large",
        );
        let kinds: [fn(usize) -> Request; 2] = [
            |number| Request::RequestPut(put(&number.to_string(), "")),
            |number| Request::RequestRange(range(&number.to_string())),
        ];
        for kind in kinds {
            let response = client.txn(txn((0..operations).map(kind))).await.unwrap();
            assert_eq!(response.responses.len(), operations);
            let refused = client.txn(txn((0..=operations).map(kind))).await;
            assert_error(refused, Code::InvalidArgument, "too many operations");
        }
    }
}
