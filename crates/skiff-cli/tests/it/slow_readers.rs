//! Clients that request large answers and read them slowly.

use std::{
    fs,
    io::{Read, Write},
    net::TcpStream,
    sync::mpsc::{self, RecvTimeoutError},
    thread,
    time::Duration,
};

use bytes::BytesMut;
use crc32c::crc32c;
use skiff::{
    Client, Consistency, Encoded,
    core::NodeId,
    transport::{Ask, Body, Envelope, Hello, Request, Standing, wire},
};
use skiff_kv::{Answer, Command, Kv, Query};

use crate::common::{Server, TIMEOUT, free_address, raise_open_file_limit, skip};

const READERS: u32 = 1_000;

fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    bytes.extend(crc32c(&bytes).to_le_bytes());
    bytes
}

fn frame(payload: &[u8]) -> Vec<u8> {
    let header = [u32::try_from(payload.len()).unwrap(), crc32c(payload)].map(u32::to_le_bytes);
    [&sealed(header.concat()), payload].concat()
}

fn message(body: Body) -> Vec<u8> {
    let mut payload = BytesMut::new();
    wire::encode(
        &Envelope { group: 0, from: NodeId(0), to: NodeId(0), boot: 0, body },
        &mut payload,
    );
    frame(&payload)
}

/// Opens a client's three sockets and sends 16 requests.
fn connect(address: &str, number: u32, ask: &Ask) -> [TcpStream; 3] {
    let mut sockets = [0, 1, 2].map(|lane| {
        let mut socket = TcpStream::connect(address).unwrap();
        let id = u128::from(number + 1).to_le_bytes();
        let preamble = [&b"\x89SKIFF\r\n"[..], &[1, 0, 1, 0, lane, 0, 0, 0], &id].concat();
        socket.write_all(&sealed(preamble)).unwrap();
        socket
    });
    sockets.iter_mut().for_each(|socket| socket.read_exact(&mut [0; 20]).unwrap());
    let hello =
        Hello { cluster: "skiff".to_owned(), standing: Standing::Client, ..Hello::default() };
    let mut bytes = message(Body::Hello(Box::new(hello)));
    if number % 100 < 2 {
        // A small answer first, so that the node underestimates the others.
        bytes.extend(message(Body::Request(Box::new(Request {
            id: 0,
            timeout_ms: 600_000,
            hops: 0,
            ask: Ask::Time,
        }))));
    }
    for id in 1..=16 {
        bytes.extend(message(Body::Request(Box::new(Request {
            id,
            timeout_ms: 600_000,
            hops: 0,
            ask: ask.clone(),
        }))));
    }
    sockets[0].write_all(&bytes).unwrap();
    sockets.iter().for_each(|socket| socket.set_nonblocking(true).unwrap());
    sockets
}

/// Reads about 300 kB/s from each socket and keeps it alive, until the sender is dropped.
fn read_slowly(new: &mpsc::Receiver<[TcpStream; 3]>) {
    let mut sockets = Vec::new();
    let mut buffer = vec![0; 100_000];
    loop {
        match new.recv_timeout(Duration::ZERO) {
            Ok(more) => sockets.extend(more),
            Err(RecvTimeoutError::Disconnected) => return,
            Err(RecvTimeoutError::Timeout) => {
                for socket in &mut sockets {
                    let _may_be_closed = (socket.read(&mut buffer), socket.write(&frame(&[])));
                }
                thread::park_timeout(Duration::from_millis(300));
            }
        }
    }
}

fn peak_mebibytes(server: &Server) -> u64 {
    let status = fs::read_to_string(format!("/proc/{}/status", server.pid())).unwrap();
    let line = status.lines().find(|line| line.starts_with("VmHWM")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() / 1024
}

#[tokio::test]
async fn node_serves_a_thousand_slow_readers_with_bounded_memory() {
    if raise_open_file_limit() < 8_192 {
        return skip("the limit of open files is below 8192");
    }
    let address = free_address();
    let server = Server::start(&["--dev", "--listen", &address]);
    let client = || Client::<Kv>::new("skiff", [&address]).unwrap().with_timeout(TIMEOUT);
    let value = bytes::Bytes::from(vec![7; 1_000_000]);
    for key in 0..5 {
        client().command(Command::put(key.to_string(), value.clone())).await.unwrap();
    }
    // A failed compare-and-set is a small command with a large response.
    let get = || Query::Get { key: "0".to_owned() };
    let mismatch = Command::CompareAndSet { key: "1".to_owned(), expected: None, value: None };
    let asks = [
        Ask::Query { query: get().encode().unwrap(), consistency: Consistency::Linearizable },
        Ask::Command(mismatch.encode().unwrap()),
    ];
    let (readers, new) = mpsc::channel();
    let reading = thread::spawn(move || read_slowly(&new));
    let assert_small = || assert!(peak_mebibytes(&server) < 256, "{} MiB", peak_mebibytes(&server));
    for (number, ask) in (0..READERS).zip(asks.iter().cycle()) {
        readers.send(connect(&address, number, ask)).unwrap();
        assert_small();
    }
    for _ in 0..3 {
        client().command(Command::put("small", "v")).await.unwrap();
        let answer = client().query(Consistency::Linearizable, get()).await.unwrap();
        assert!(answer == Answer::Value(Some(value.clone())));
    }
    assert_small();
    println!("peak resident memory: {} MiB", peak_mebibytes(&server));
    drop(readers);
    reading.join().unwrap();
}
