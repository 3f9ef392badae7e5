//! Many callers at once, against a program with a limit on its address space.

use std::{fs, process::Command};

use bytes::Bytes;
use h2::{
    SendStream,
    client::{Builder, ResponseFuture, SendRequest},
};
use hyper::Request;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
};

use super::{PUT, call, url_of};
use crate::common::{SKIFF, Server, free_address, print_line};

/// For `ulimit -v`, in KiB.
const ADDRESS_SPACE: u64 = 3_000_000;
const TXN: &str = "/etcdserverpb.KV/Txn";
const GRPC: &str = "application/grpc";

struct Limited {
    server: Server,
    url: String,
    peer_address: String,
    /// The resident MiB before the first caller.
    idle: u64,
}

impl Limited {
    fn start() -> Self {
        Self::with_threads(1)
    }

    fn with_threads(threads: usize) -> Self {
        let peer_address = free_address();
        let mut shell = Command::new("sh");
        shell.args(["-c", &format!(r#"ulimit -v {ADDRESS_SPACE} && exec "$0" "$@""#), SKIFF]);
        shell.args(["serve", "--dev", "--listen", &peer_address, "--etcd", "127.0.0.1:0"]);
        // Each thread has its own heap, so the results would depend on the machine's cores.
        shell.args(["--etcd-threads", &threads.to_string()]);
        let mut server = Server::spawn(shell);
        let url = url_of(&mut server);
        call(&url, "kv/put", PUT);
        let idle = mebibytes(&server, "VmHWM");
        Self { server, url, peer_address, idle }
    }

    /// A connection on which each call receives `window` bytes, and no more.
    async fn connect(&self, window: u32) -> SendRequest<Bytes> {
        let socket = TcpStream::connect(self.url.trim_start_matches("http://")).await.unwrap();
        // Otherwise each window of a large request would wait for a delayed acknowledgement.
        socket.set_nodelay(true).unwrap();
        let mut builder = Builder::new();
        builder.initial_window_size(window).initial_connection_window_size(1 << 30);
        let (requests, driver) = builder.handshake(socket).await.unwrap();
        tokio::spawn(driver);
        requests
    }

    /// Sends `body` on each of 16 connections at once. Returns the texts of the responses.
    async fn send_at_once(&self, path: &str, content_type: &str, body: Vec<u8>) -> Vec<String> {
        let body = Bytes::from(body);
        let mut callers = JoinSet::new();
        for _ in 0..16 {
            let (response, mut request) =
                begin(&self.connect(1 << 16).await, path, content_type).await;
            request.send_data(body.clone(), true).unwrap();
            callers.spawn(async move {
                let (head, mut body) = response.await.unwrap().into_parts();
                format!("{:?} {:?}", head.headers, body.data().await)
            });
        }
        callers.join_all().await
    }

    /// Checks that the node still writes, and that it never grew by more than `most` MiB.
    #[track_caller]
    fn check(mut self, input: &str, most: u64) {
        self.server.assert_runs();
        call(&self.url, "kv/put", PUT);
        let peak = mebibytes(&self.server, "VmHWM");
        let mapped = mebibytes(&self.server, "VmPeak");
        print_line(&format!(
            "{input}: {} MiB idle, {peak} MiB at the peak, {mapped} MiB mapped",
            self.idle
        ));
        assert!(peak - self.idle <= most, "{input}: grew from {} to {peak} MiB", self.idle);
    }
}

fn mebibytes(server: &Server, name: &str) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let line = status.lines().find(|line| line.starts_with(name)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
}

async fn begin(
    connection: &SendRequest<Bytes>,
    path: &str,
    content_type: &str,
) -> (ResponseFuture, SendStream<Bytes>) {
    let request = Request::post(format!("http://h{path}")).header("content-type", content_type);
    let mut connection = connection.clone().ready().await.unwrap();
    connection.send_request(request.body(()).unwrap(), false).unwrap()
}

/// A gRPC frame.
fn frame(message: &[u8]) -> Vec<u8> {
    [&[0], &u32::try_from(message.len()).unwrap().to_be_bytes()[..], message].concat()
}

/// A protobuf field with a length.
fn field(number: u8, content: &[u8]) -> Vec<u8> {
    let mut bytes = vec![number << 3 | 2];
    let mut length = content.len();
    while length >= 0x80 {
        bytes.push(length.to_le_bytes()[0] | 0x80);
        length >>= 7;
    }
    bytes.push(length.to_le_bytes()[0]);
    bytes.extend_from_slice(content);
    bytes
}

#[tokio::test]
async fn operations_are_counted_before_they_are_decoded() {
    send_empty_operations(Limited::start()).await;
}

#[tokio::test]
async fn the_limit_on_requests_holds_across_threads() {
    send_empty_operations(Limited::with_threads(8)).await;
}

async fn send_empty_operations(node: Limited) {
    let empty_operations = b"\x12\x00".repeat((3 << 18) - 8);
    let nested = field(2, &field(4, &empty_operations));
    for txn in [empty_operations, nested] {
        for response in node.send_at_once(TXN, GRPC, frame(&txn)).await {
            assert!(response.contains("too%20many%20operations"), "{response}");
        }
    }
    node.check("transactions of empty operations", 64);
}

#[tokio::test]
async fn json_is_not_parsed_without_a_reservation() {
    let node = Limited::start();
    let txn = format!(r#"{{"success":[{}{{}}]}}"#, "{},".repeat(500_000));
    for response in node.send_at_once("/v3/kv/txn", "application/json", txn.into()).await {
        assert!(response.contains("too many operations"), "{response}");
    }
    node.check("JSON transactions of empty operations", 64);
}

#[tokio::test]
async fn an_announced_length_takes_no_memory() {
    let node = Limited::start();
    let connection = node.connect(1 << 16).await;
    let mut calls = Vec::new();
    for _ in 0..4000 {
        let (response, mut request) =
            begin(&connection, "/etcdserverpb.Auth/Authenticate", GRPC).await;
        let header = [&[0], &1_500_000_u32.to_be_bytes()[..]].concat();
        request.send_data(header.into(), false).unwrap();
        calls.push((response, request));
    }

    // This call follows the others on their connection, and they leave it the memory that it needs.
    let (response, mut request) = begin(&connection, "/etcdserverpb.KV/Put", GRPC).await;
    let put = [field(1, b"large"), field(2, &vec![7; 1_400_000])].concat();
    request.send_data(frame(&put).into(), true).unwrap();
    let response = response.await.unwrap();
    assert!(!response.headers().contains_key("grpc-status"), "{response:?}");
    node.check("announced lengths", 96);
}

/// Opens RangeStreams over 5,000 small keys, and reads only the first bytes of each.
async fn leave_range_streams_unread(streams: usize) -> Limited {
    let node = Limited::start();
    let connection = node.connect(16).await;
    for batch in 0..50 {
        let put =
            |number| field(2, &field(2, &field(1, format!("r{batch:02}{number:02}").as_bytes())));
        let txn: Vec<u8> = (0..100).flat_map(put).collect();
        let (response, mut request) = begin(&connection, TXN, GRPC).await;
        request.send_data(frame(&txn).into(), true).unwrap();
        response.await.unwrap();
    }
    // The JSON of small keys is several times as large as their protobuf.
    let all = call(&node.url, "kv/range", r#"{"key":"cg==","range_end":"cw=="}"#);
    assert_eq!(all["kvs"].as_array().unwrap().len(), 5000);

    let range = Bytes::from(frame(&[field(1, b"r"), field(2, b"s")].concat()));
    let mut callers = JoinSet::new();
    for _ in 0..streams {
        let (response, mut request) =
            begin(&connection, "/etcdserverpb.KV/RangeStream", GRPC).await;
        request.send_data(range.clone(), true).unwrap();
        callers.spawn(async move {
            let mut body = response.await.ok()?.into_body();
            body.data().await?.ok().map(|_| body)
        });
    }
    let unread = callers.join_all().await;
    assert!(unread.iter().any(Option::is_some));
    // Each stream prepares its next chunk before this call gets its turn.
    call(&node.url, "kv/put", PUT);
    node
}

#[tokio::test]
async fn an_unread_range_stream_holds_only_encoded_chunks() {
    leave_range_streams_unread(300).await.check("300 unread RangeStreams", 48);
}

#[tokio::test]
#[ignore = "soak"]
async fn thousands_of_unread_range_streams_stay_within_the_limit_on_responses() {
    leave_range_streams_unread(4000).await.check("4,000 unread RangeStreams", 256 + 96);
}

#[tokio::test]
#[ignore = "soak: all requests must be sent before the first stream times out"]
async fn an_unread_range_stream_keeps_the_reservation_of_its_request() {
    let node = Limited::start();
    let connection = node.connect(16).await;
    for key in 0..8 {
        let put = [field(1, &[b'r', key]), field(2, &vec![7; 100_000])].concat();
        let (response, mut request) = begin(&connection, "/etcdserverpb.KV/Put", GRPC).await;
        request.send_data(frame(&put).into(), true).unwrap();
        response.await.unwrap();
    }
    let range = Bytes::from(frame(&[field(1, b"r"), field(2, &vec![b's'; 1_400_000])].concat()));
    let mut unread = Vec::new();
    let mut refused = 0;
    // Together they would hold 280 MB.
    for _ in 0..200 {
        let (response, mut request) =
            begin(&connection, "/etcdserverpb.KV/RangeStream", GRPC).await;
        request.send_data(range.clone(), true).unwrap();
        let response = response.await.unwrap();
        refused += u32::from(response.headers().contains_key("grpc-status"));
        unread.push(response);
    }
    assert!(refused > 0);
}

#[tokio::test]
async fn unread_renewals_share_one_limit() {
    let node = Limited::start();
    let connection = node.connect(0).await;
    let renewals = Bytes::from(frame(b"\x08\x07").repeat(256));
    let mut unread = Vec::new();
    for _ in 0..1000 {
        let (response, mut request) =
            begin(&connection, "/etcdserverpb.Lease/LeaseKeepAlive", GRPC).await;
        request.send_data(renewals.clone(), false).unwrap();
        unread.push((response.await.unwrap(), request));
    }

    // A client that reads still gets all its responses.
    let connection = node.connect(1 << 16).await;
    let (response, mut request) =
        begin(&connection, "/etcdserverpb.Lease/LeaseKeepAlive", GRPC).await;
    request.send_data(renewals.slice(..3 * 7), true).unwrap();
    let mut body = response.await.unwrap().into_body();
    while let Some(data) = body.data().await {
        data.unwrap();
    }
    assert_eq!(body.trailers().await.unwrap().unwrap()["grpc-status"], "0");
    node.check("unread renewals", 80);
}

#[tokio::test]
async fn large_frames_on_the_peer_port_share_one_pool() {
    const LENGTH: u32 = 8 << 20;
    let sealed = |bytes: &[u8]| [bytes, &crc32c::crc32c(bytes).to_le_bytes()].concat();
    // The payload's checksum is wrong, so the node closes each connection after its frame.
    let header = sealed(&[LENGTH.to_le_bytes(), [0; 4]].concat());
    let frame = Bytes::from([header, vec![7; LENGTH as usize]].concat());
    let node = Limited::start();
    let mut sockets = Vec::new();
    for id in 0..96_u128 {
        // Version 1, and a single socket.
        let preamble = [&b"\x89SKIFF\r\n\x01\0\x01\0\0\x01\0\0"[..], &id.to_le_bytes()].concat();
        let mut socket = TcpStream::connect(&node.peer_address).await.unwrap();
        socket.write_all(&sealed(&preamble)).await.unwrap();
        socket.read_exact(&mut [0; 20]).await.unwrap();
        sockets.push(socket);
    }
    let mut senders = JoinSet::new();
    for mut socket in sockets {
        let frame = frame.clone();
        senders.spawn(async move {
            socket.write_all(&frame).await?;
            socket.read_to_end(&mut Vec::new()).await
        });
    }
    assert!(senders.join_all().await.iter().any(Result::is_ok));
    node.check("frames of 8 MiB on the peer port", 128 + 64);
}
