//! The etcd port of a single node, on loopback.
//!
//! An input consists of parts, separated by a line `--`. If it begins with `/`, each part is a
//! call: a gRPC or gateway path, a line break, and the message. Otherwise the parts are the bytes
//! of one connection, in HTTP/1, HTTP/2 or neither.

use std::{cell::Cell, net::SocketAddr, panic, sync::Once, time::Duration};

use bytes::Bytes;
use h2::client::{ResponseFuture, SendRequest};
use hyper::Request;
use prost::Message;
use serde_json::Value;
use skiff::{Address, Checkpoint, Consistency, Node, Snapshots, StateMachine};
use skiff_etcd::{Config, Server, Store, proto::PutRequest};
use tokio::{
    io::AsyncWriteExt,
    net::TcpStream,
    runtime::{Builder, Handle},
    task::yield_now,
    time::{sleep, timeout},
};

use crate::trace::trace;

const SEPARATOR: &[u8] = b"\n--\n";
const PARTS_MAX: usize = 32;
/// The timeout for one input. Only a hang reaches it.
const TIMEOUT: Duration = Duration::from_secs(60);
/// How many times to yield to the server's tasks after input whose response is not awaited.
const TURNS: usize = 40;
/// The gRPC status code that indicates a bug in the server.
const INTERNAL: u64 = 13;
/// Path substrings of calls that may never end, and of those that may write later.
const ENDLESS: [&str; 4] = ["watch", "observe", "lock/lock", "campaign"];
const CONTENDING: [&str; 2] = ["lock", "election"];

thread_local! {
    /// Whether this thread has panicked. The runtime catches the panics of tasks.
    static HAS_PANICKED: Cell<bool> = const { Cell::new(false) };
}

/// Sends the input to a new node. Checks that the connection leaks no task, that the node still
/// serves, and that its store survives a snapshot round trip.
pub fn target(data: &[u8]) {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let previous = panic::take_hook();
        panic::set_hook(Box::new(move |info| {
            HAS_PANICKED.set(true);
            previous(info);
        }));
    });
    HAS_PANICKED.set(false);
    let runtime = Builder::new_current_thread().enable_all().build().expect("a runtime");
    runtime.block_on(async { timeout(TIMEOUT, run(data)).await }).expect("a call or a task hangs");
    assert!(!HAS_PANICKED.get(), "a task of the server panicked");
}

async fn run(data: &[u8]) {
    let builder = Node::builder().state_machine(Store::new()).forward_commands(true);
    let builder = builder.isolated(false).command_timeout(TIMEOUT).stall_timeout(None);
    // Each input waits for one election.
    let [heartbeat, min, max] = [1, 3, 6].map(Duration::from_millis);
    let builder =
        builder.heartbeat_interval(heartbeat).min_election_timeout(min).max_election_timeout(max);
    let node = builder.bootstrap().start().await.expect("a node in memory");
    node.ready().await.expect("a leader");
    let config = Config::new(Address::listen("127.0.0.1:0").expect("a valid address"));
    let server = Server::bind(config).await.expect("a free port");
    let address = server.address();
    let served = node.clone();
    tokio::spawn(async move { server.serve(served).await });
    let mut control = Client::new(address).await;
    control.check_serving().await;
    settle().await;
    let tasks = || Handle::current().metrics().num_alive_tasks();
    let idle = tasks();

    if data.starts_with(b"/") {
        make_calls(address, &node, parts(data)).await;
    } else {
        let mut socket = connect(address).await;
        for part in parts(data) {
            let _refused = socket.write_all(part).await;
            settle().await;
        }
        let mut response = Vec::with_capacity(4 << 10);
        let _silent = socket.try_read_buf(&mut response);
        trace(&Bytes::from(response));
    }

    settle().await;
    while tasks() > idle {
        sleep(Duration::from_millis(1)).await;
    }
    control.check_serving().await;
    let store = read(&node).await;
    let mut copy = Store::new();
    let mut snapshot = Vec::new();
    store.snapshot().expect("a snapshot")(&mut snapshot).expect("a snapshot in memory");
    copy.restore(&mut &snapshot[..], 0, Checkpoint::default()).expect("the snapshot is valid");
    assert_eq!(copy.digest(), store.digest());
}

/// Checks that each call gets a well-formed response, a rejected call changes no key, an accepted
/// call uses at most one revision, and a value that was put can be read.
async fn make_calls(address: SocketAddr, node: &Node<Store>, calls: Vec<&[u8]>) {
    let mut client = Client::new(address).await;
    let mut open = Vec::new();
    let mut has_contenders = false;
    for call in calls {
        let end = call.iter().position(|byte| *byte == b'\n').unwrap_or(call.len());
        let path = String::from_utf8_lossy(&call[..end]);
        let message = &call[call.len().min(end + 1)..];
        let is_any = |words: &[&str]| words.iter().any(|word| path.to_lowercase().contains(word));
        let before = read(node).await;
        let Some(response) = client.send(&path, message).await else { continue };
        has_contenders |= is_any(&CONTENDING);
        if is_any(&ENDLESS) {
            open.push(response);
            settle().await;
            continue;
        }
        let code = code_of(response).await;
        let after = read(node).await;
        trace(&(&path, code, &after));
        assert_ne!(code, INTERNAL, "{path}");
        // Lock or election waiters and lease expiry can change keys at any time.
        if has_contenders || before.timer().is_some() {
            continue;
        }
        let revisions = after.revision() - before.revision();
        assert!(
            (0..=i64::from(code == 0)).contains(&revisions),
            "{path} took {revisions} revisions"
        );
        if code == 0 && path == "/etcdserverpb.KV/Put" {
            let put = PutRequest::decode(message).expect("the server accepted the message");
            let value = if put.ignore_value { before.get(&put.key) } else { Some(&put.value[..]) };
            assert_eq!(after.get(&put.key), value);
        }
    }
}

/// Reads a response, checks its form, and returns its gRPC code.
async fn code_of(response: ResponseFuture) -> u64 {
    let (head, mut chunks) = response.await.expect("a response").into_parts();
    let mut body = Vec::new();
    while let Some(chunk) = chunks.data().await {
        body.extend_from_slice(&chunk.expect("a complete response"));
    }
    match head.headers.get("content-type").map(|kind| kind.as_bytes()) {
        Some(b"application/grpc") => {
            let mut rest = &body[..];
            while let Some(([_, length @ ..], messages)) = rest.split_first_chunk::<5>() {
                rest = &messages[u32::from_be_bytes(*length) as usize..];
            }
            assert!(rest.is_empty(), "a gRPC frame is incomplete");
            let trailers = chunks.trailers().await.expect("trailers").unwrap_or(head.headers);
            String::from_utf8_lossy(trailers["grpc-status"].as_bytes()).parse().expect("a code")
        }
        Some(_) => {
            let values = serde_json::Deserializer::from_slice(&body).into_iter::<Value>();
            let last = values.map(|value| value.expect("JSON")).last().unwrap_or_default();
            let code = last["code"].as_u64();
            assert!(
                code.is_none() == head.status.is_success() || last["health"] == "false",
                "{last}"
            );
            code.or_else(|| last["error"]["grpc_code"].as_u64()).unwrap_or(0)
        }
        // A health probe has no content type.
        None => 0,
    }
}

/// An HTTP/2 connection.
struct Client(SendRequest<Bytes>);

impl Client {
    async fn new(address: SocketAddr) -> Self {
        let mut builder = h2::client::Builder::new();
        // Unread streams must not block the others.
        builder.initial_window_size(1 << 24).initial_connection_window_size(1 << 30);
        let (requests, driver) = builder.handshake(connect(address).await).await.expect("HTTP/2");
        tokio::spawn(driver);
        Self(requests)
    }

    /// Sends a complete request. Returns `None` if `path` is not a valid URL path.
    async fn send(&mut self, path: &str, message: &[u8]) -> Option<ResponseFuture> {
        let path = Some(path)
            .filter(|path| path.starts_with('/') && path.len() < 100 && path.is_ascii())?;
        let (kind, body) = if path.contains("pb.") {
            let length = u32::try_from(message.len()).ok()?.to_be_bytes();
            ("application/grpc", [&[0], &length[..], message].concat())
        } else {
            ("application/json", message.to_vec())
        };
        let request = Request::post(format!("http://h{path}")).header("content-type", kind);
        let request = request.body(()).ok()?;
        std::future::poll_fn(|cx| self.0.poll_ready(cx)).await.expect("an open connection");
        let (response, mut stream) = self.0.send_request(request, false).expect("a new stream");
        stream.send_data(body.into(), true).expect("an open stream");
        Some(response)
    }

    async fn check_serving(&mut self) {
        let response = self.send("/etcdserverpb.Maintenance/Status", &[]).await;
        assert_eq!(code_of(response.expect("a valid path")).await, 0);
    }
}

fn parts(mut data: &[u8]) -> Vec<&[u8]> {
    let mut parts = Vec::new();
    while parts.len() < PARTS_MAX
        && let Some(end) = data.windows(SEPARATOR.len()).position(|window| window == SEPARATOR)
    {
        parts.push(&data[..end]);
        data = &data[end + SEPARATOR.len()..];
    }
    parts.push(data);
    parts
}

async fn connect(address: SocketAddr) -> TcpStream {
    let socket = TcpStream::connect(address).await.expect("the server listens");
    // A long run would otherwise use up the ports with closed connections.
    socket.set_zero_linger().and_then(|()| socket.set_nodelay(true)).expect("socket options");
    socket
}

async fn read(node: &Node<Store>) -> Store {
    node.read_within(Consistency::Linearizable, TIMEOUT, Store::clone).await.expect("a read")
}

async fn settle() {
    for _ in 0..TURNS {
        yield_now().await;
    }
}
