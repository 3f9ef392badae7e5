//! The JSON gateway and the probes, over HTTP/1.1 unless a test says otherwise.

use std::net::SocketAddr;

use futures_util::FutureExt;
use serde_json::{Value, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpStream,
};

use crate::{cluster::Member, http2::Connection};

/// A response whose head has been read.
pub(crate) struct Response {
    pub(crate) status: u16,
    body: BufReader<TcpStream>,
}

impl Response {
    pub(crate) async fn of(address: SocketAddr, request: &str, headers: &str, body: &str) -> Self {
        let mut socket = BufReader::new(TcpStream::connect(address).await.unwrap());
        let length = body.len();
        let head = format!("{request} HTTP/1.1\r\nHost: h\r\nConnection: close\r\n{headers}");
        let request = format!("{head}Content-Length: {length}\r\n\r\n{body}");
        socket.write_all(request.as_bytes()).await.unwrap();
        let mut head = String::new();
        while !head.ends_with("\r\n\r\n") {
            assert!(socket.read_line(&mut head).await.unwrap() > 0, "{head}");
        }
        Self { status: head[9..12].parse().unwrap(), body: socket }
    }

    pub(crate) async fn json(mut self) -> (u16, Value) {
        let mut text = String::new();
        self.body.read_line(&mut text).await.unwrap();
        (self.status, serde_json::from_str(&text).unwrap())
    }

    /// The next HTTP chunk, which must be one line of JSON; `None` at the end.
    async fn chunk(&mut self) -> Option<Value> {
        let mut size = String::new();
        self.body.read_line(&mut size).await.unwrap();
        let size = usize::from_str_radix(size.trim(), 16).unwrap();
        let mut chunk = vec![0; size + 2];
        self.body.read_exact(&mut chunk).await.unwrap();
        (size > 0).then(|| serde_json::from_slice(chunk.strip_suffix(b"\n\r\n").unwrap()).unwrap())
    }
}

async fn post(address: SocketAddr, path: &str, body: impl ToString) -> Response {
    Response::of(address, &format!("POST {path}"), "", &body.to_string()).await
}

/// The body of a successful call, without its header.
async fn call(address: SocketAddr, path: &str, body: impl ToString) -> Value {
    let (status, mut body) = post(address, path, body).await.json().await;
    assert_eq!(status, 200, "{body}");
    assert!(body.as_object_mut().unwrap().remove("header").unwrap()["raft_term"].is_string());
    body
}

#[tokio::test]
async fn requests_are_lenient_and_responses_have_etcds_form() {
    let at = Member::alone().await.address;
    let granted =
        call(at, "/v3beta/lease/grant", json!({ "TTL": 600, "ID": "-7", "unknown": [1] })).await;
    assert_eq!(granted, json!({ "ID": "-7", "TTL": "600" }));
    assert_eq!(
        call(at, "/v3/kv/put", json!({ "key": "/w==", "value": "dg", "lease": -7 })).await,
        json!({})
    );
    let kv = json!({ "key": "/w==", "create_revision": "2", "mod_revision": "2", "version": "1", "lease": "-7" });
    let request = json!({ "key": "AA==", "rangeEnd": "AA==", "keys_only": true, "sort_order": 1, "limit": null });
    assert_eq!(call(at, "/v3/kv/range", request).await, json!({ "kvs": [kv], "count": "1" }));
    let compare = json!({ "key": "/w==", "target": "CREATE", "create_revision": 0 });
    assert_eq!(call(at, "/v3/kv/txn", json!({ "compare": [compare] })).await, json!({}));
    let lease = call(at, "/v3/kv/lease/timetolive", json!({ "ID": -7, "keys": true })).await;
    assert_eq!((&lease["grantedTTL"], &lease["keys"]), (&json!("600"), &json!(["/w=="])));
    let members = call(at, "/v3/cluster/member/list", "").await;
    assert_eq!(members["members"][0]["clientURLs"], json!([format!("http://{at}")]));
}

#[tokio::test]
async fn streams_have_one_message_per_chunk() {
    let Member { address, client, .. } = Member::alone().await;
    let create = json!({ "create_request": { "key": "aw==" } });
    let mut watch = post(address, "/v3/watch", format!("{create}\n{create}")).await;
    for _ in 0..2 {
        assert_eq!(watch.chunk().await.unwrap()["result"]["created"], true);
    }
    client.put("k", "").await;
    client.delete("k").await;
    let mut events = Vec::new();
    while events.len() < 4 {
        events.extend(watch.chunk().await.unwrap()["result"]["events"].as_array().unwrap().clone());
    }
    assert!(events[0].get("type").is_none());
    assert_eq!(
        events[3],
        json!({ "type": "DELETE", "kv": { "key": "aw==", "mod_revision": "3" } })
    );

    let id = client.grant(600).await;
    let mut renewals =
        post(address, "/v3/lease/keepalive", format!(r#"{{"ID":{id}}} {{"ID":1}} x"#)).await;
    assert_eq!(renewals.chunk().await.unwrap()["result"]["TTL"], "600");
    assert_eq!(renewals.chunk().await.unwrap()["result"].get("TTL"), None);
    assert_eq!(renewals.chunk().await.unwrap()["error"]["grpc_code"], 3);
    assert_eq!(renewals.chunk().await, None);
}

#[tokio::test]
async fn errors_have_a_code_and_the_matching_status() {
    let Member { address, client, .. } = Member::alone().await;
    let deep =
        format!("{}{{}}{}", r#"{"success":[{"request_txn":"#.repeat(5000), "}]}".repeat(5000));
    let large = json!({ "key": "aw==", "value": "AAAA".repeat(600_000) }).to_string();
    for (path, body, status, code, text) in [
        ("/v3/kv/put", "{}", 400, 3, "etcdserver: key is not provided"),
        ("/v3/kv/put", r#"{"key":"aw==""#, 400, 3, "invalid JSON"),
        ("/v3/kv/put", r#"{"key":"not base64"}"#, 400, 3, "invalid JSON"),
        ("/v3/kv/put", "[]", 400, 3, "invalid JSON"),
        ("/v3/kv/put", &large, 400, 3, "etcdserver: request is too large"),
        ("/v3/kv/txn", &deep, 400, 3, "etcdserver: too many operations in txn request"),
        ("/v3/kv/range", r#"{"key":"aw==","revision":9}"#, 400, 11, "future revision"),
        ("/v3/kv/lease/revoke", r#"{"ID":1}"#, 404, 5, "etcdserver: requested lease not found"),
        ("/v3/auth/authenticate", "{}", 412, 9, "etcdserver: authentication is not enabled"),
        ("/v3/auth/user/add", "{}", 400, 3, "user name is empty"),
        ("/v3/cluster/member/update", "{}", 501, 12, "MemberUpdate"),
        ("/v2/keys/k", "", 501, 12, "v2"),
        ("/v3/kv/nothing", "", 404, 5, "no such path"),
    ] {
        let (found, error) = post(address, path, body).await.json().await;
        assert_eq!((found, &error["code"]), (status, &json!(code)), "{path}: {error}");
        assert!(error["message"].as_str().unwrap().contains(text), "{path}: {error}");
    }
    let from_page =
        Response::of(address, "POST /v3/kv/put", "Origin: null\r\n", r#"{"key":"aw=="}"#);
    assert_eq!(from_page.await.status, 403);
    assert_eq!(Response::of(address, "GET /v3/kv/range", "", "").await.status, 405);
    assert_eq!(client.put("k", "").await, 2);
}

#[tokio::test]
async fn a_response_does_not_reset_a_request_that_is_still_being_sent() {
    let address = Member::alone().await.address;
    let connection = Connection::open(address).await;
    for (method, path, status) in [
        ("POST", "/v3/kv/nothing", 404),
        ("PUT", "/v3/kv/put", 405),
        ("PUT", "/v3/watch", 405),
        ("POST", "/v3/watch", 200),
        ("POST", "/version", 200),
    ] {
        let (response, mut body) = connection.begin(method, path, "content-length", "2").await;
        body.send_data("x".into(), false).unwrap();
        connection.round_trip().await;
        let reset = std::future::poll_fn(|cx| body.poll_reset(cx)).now_or_never();
        assert!(reset.is_none(), "{method} {path}: {reset:?}");
        body.send_data("x".into(), true).unwrap();
        assert_eq!(response.await.unwrap().status(), status);
    }
    // Over HTTP/1, with more than the sockets can buffer.
    assert_eq!(post(address, "/v3/kv/put", " ".repeat(16 << 20)).await.status, 400);
}

#[tokio::test]
async fn the_refusal_of_an_open_stream_does_not_wait_for_its_end() {
    let connection = Connection::open(Member::alone().await.address).await;
    let (response, _body) = connection.begin("POST", "/v3/watch", "origin", "null").await;
    let (slow, _body) = connection.begin("POST", "/v3/kv/put", "origin", "null").await;
    assert_eq!(response.await.unwrap().status(), 403);
    connection.round_trip().await;
    assert!(slow.now_or_never().is_none());
}

#[tokio::test]
async fn the_probes_report_the_version_and_alarms() {
    let at = Member::alone().await.address;
    let get = async |path| Response::of(at, &format!("GET {path}"), "", "").await;
    let version = json!({ "etcdserver": "3.5.30", "etcdcluster": "3.5.0" });
    assert_eq!(get("/version").await.json().await, (200, version));
    call(at, "/v3/maintenance/alarm", json!({ "action": "ACTIVATE", "alarm": "NOSPACE" })).await;
    let unhealthy = json!({ "health": "false", "reason": "ALARM NOSPACE" });
    assert_eq!(get("/health").await.json().await, (503, unhealthy));
    assert_eq!(get("/health?exclude=NOSPACE").await.json().await.1["health"], "true");
    assert_eq!((get("/livez").await.status, get("/readyz").await.status), (200, 200));
}
