//! The JSON gateway and the probes, over HTTP/1.

use std::time::Duration;

use base64::prelude::{BASE64_STANDARD, Engine};
use serde_json::{Value, json};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    time::timeout,
};
use tonic::Status;

use super::{
    connection::{Connection, Result, TIMEOUT, timed_out},
    requests::Keys,
};

const PROBES: &[&str] = &[
    "/livez",
    "/livez/serializable_read",
    "/readyz",
    "/readyz?verbose",
    "/readyz?exclude=data_corruption",
    "/readyz/linearizable_read",
    "/readyz/serializable_read",
    "/readyz/data_corruption",
    "/health",
    "/health?serializable=true",
    "/health?exclude=NOSPACE&exclude=CORRUPT",
    "/version",
    "/metrics",
];

struct Response {
    is_ok: bool,
    body: String,
}

/// Sends a request in two parts, and reads until the server closes or `limit` has passed.
async fn exchange(etcd: &mut Connection, request: &str, limit: Duration) -> Result<Response> {
    let (first, second) = request.as_bytes().split_at(etcd.rng.usize(..=request.len()));
    let mut received = Vec::new();
    let talk = async {
        let mut socket = TcpStream::connect(etcd.address()).await?;
        socket.write_all(first).await?;
        etcd.pause(20).await;
        socket.write_all(second).await?;
        socket.read_to_end(&mut received).await
    };
    if let Ok(result) = timeout(limit, talk).await {
        result?;
    }
    let text = String::from_utf8_lossy(&received);
    let (head, body) = text.split_once("\r\n\r\n").ok_or_else(timed_out)?;
    note!("{:?}: {:?}", request.lines().next(), head.lines().next());
    Ok(Response { is_ok: head.starts_with("HTTP/1.1 200"), body: body.to_owned() })
}

fn get(path: &str) -> String {
    format!("GET {path} HTTP/1.1\r\nHost: sim\r\nConnection: close\r\n\r\n")
}

fn post(etcd: &mut Connection, path: &str, headers: &str, body: &str) -> String {
    let mut head = format!("POST {path} HTTP/1.1\r\nHost: sim\r\nConnection: close\r\n{headers}");
    if let Some(token) = etcd.token() {
        head += &format!("Authorization: {token}\r\n");
    }
    let length = body.len();
    if length > 0 && etcd.one_in(3) {
        format!("{head}Transfer-Encoding: chunked\r\n\r\n{length:x}\r\n{body}\r\n0\r\n\r\n")
    } else {
        format!("{head}Content-Length: {length}\r\n\r\n{body}")
    }
}

async fn call(etcd: &mut Connection, path: &str, body: &Value) -> Result<Value> {
    let request = post(etcd, path, "", &body.to_string());
    let response = exchange(etcd, &request, TIMEOUT).await?;
    // A crash may truncate the body.
    let parsed = serde_json::from_str(&response.body).ok().filter(|_| response.is_ok);
    parsed.ok_or_else(|| Status::unknown(response.body))
}

pub(super) async fn any(etcd: &mut Connection) -> Result {
    match etcd.rng.u32(..10) {
        0..3 => {
            let path = PROBES[etcd.rng.usize(..PROBES.len())];
            exchange(etcd, &get(path), TIMEOUT).await.map(drop)
        }
        3 | 4 => write_and_read(etcd).await,
        5 => stream(etcd).await,
        6 | 7 => inspect(etcd).await,
        _ => mistake(etcd).await,
    }
}

/// JSON and gRPC must both find a value that was put as JSON.
async fn write_and_read(etcd: &mut Connection) -> Result {
    let put = etcd.new_put(format!("json/{}", etcd.world.unique()));
    let key = BASE64_STANDARD.encode(&put.key);
    let value = BASE64_STANDARD.encode(&put.value);
    let request = json!({ "key": key, "value": value, "prevKv": true, "lease": "0" });
    if etcd.rng.bool() {
        call(etcd, "/v3/kv/put", &request).await?;
    } else {
        let compare = json!({ "key": key, "target": "CREATE", "create_revision": 0 });
        let txn = json!({ "compare": [compare], "success": [{ "request_put": request }] });
        call(etcd, "/v3beta/kv/txn", &txn).await?;
    }
    etcd.switch_server();
    let found = call(etcd, "/v3/kv/range", &json!({ "key": key, "sort_order": "ASCEND" })).await?;
    require!(found["kvs"][0]["value"] == value, Linearizable, "{key} is {found}");
    let found = etcd.range(Keys::one(put.key).range()).await?.kvs.pop();
    require!(found.is_some_and(|it| it.value == put.value), Linearizable, "gRPC lacks {key}");
    call(etcd, "/v3/kv/deleterange", &json!({ "key": key, "prev_kv": true })).await.map(drop)
}

async fn inspect(etcd: &mut Connection) -> Result {
    let paths = [
        "/v3/maintenance/status",
        "/v3/maintenance/alarm",
        "/v3/maintenance/hash",
        "/v3/cluster/member/list",
        "/v3/kv/lease/leases",
        "/v3/lease/timetolive",
        "/v3/auth/status",
    ];
    let path = paths[etcd.rng.usize(..paths.len())];
    // A large body is converted on another thread.
    let padding = "x".repeat(if etcd.one_in(8) { 70_000 } else { 1 });
    call(etcd, path, &json!({ "unknown": padding })).await.map(drop)
}

/// Reads a stream for a while, and then closes the connection.
async fn stream(etcd: &mut Connection) -> Result {
    let range =
        json!({ "key": "ZC8=", "range_end": "ZDA=", "start_revision": etcd.any_revision() });
    let (path, body) = match etcd.rng.u32(..5) {
        0 => ("/v3/lease/keepalive", r#"{"ID": "-1"} {"ID": -2}"#.to_owned()),
        1 => ("/v3/kv/rangestream", range.to_string()),
        2 => ("/v3/maintenance/snapshot", String::new()),
        3 => ("/v3/watch", format!("{} {{\"progress", json!({ "create_request": range }))),
        _ => ("/v3/watch", json!({ "create_request": range }).to_string()),
    };
    let request = post(etcd, path, "Grpc-Metadata-Hasleader: true\r\n", &body);
    let limit = etcd.duration(4_000);
    exchange(etcd, &request, limit).await.map(drop)
}

async fn mistake(etcd: &mut Connection) -> Result {
    let range = "/v3/kv/range";
    let valid = r#"{"key": "ZA=="}"#;
    let request = match etcd.rng.u32(..10) {
        0 => get(range),
        1 => get("/v2/keys"),
        2 => get("/readyz/unknown"),
        3 => post(etcd, "/v3/cluster/member/add", "", "{}"),
        4 => post(etcd, range, "Origin: http://page\r\n", valid),
        5 => post(etcd, range, "Grpc-Timeout: soon\r\n", valid),
        6 => post(etcd, range, "", r#"{"key": 1"#),
        7 => post(etcd, range, "", r#"{"key": "ZA==", "limit": "many"}"#),
        8 => post(etcd, range, "", "{}"),
        // The client disconnects before the end of its body.
        _ => format!("POST {range} HTTP/1.1\r\nHost: sim\r\nContent-Length: 9999\r\n\r\n{{"),
    };
    let response = exchange(etcd, &request, Duration::from_secs(1)).await?;
    require!(!response.is_ok, Mistakes, "this has succeeded: {request}");
    Ok(())
}
