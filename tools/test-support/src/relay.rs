//! A TCP relay that records the traffic, and can act as a round-robin load balancer.

use std::{
    io::{Read, Write},
    net::{Shutdown, TcpListener, TcpStream},
    sync::{Arc, Mutex},
    thread,
};

/// A running relay. Its threads end with the process.
#[derive(Debug)]
pub struct Relay {
    /// The address at which the relay accepts sockets.
    pub address: String,
    /// The bytes of each direction of each socket.
    seen: Arc<Mutex<Vec<Vec<u8>>>>,
}

impl Relay {
    /// Passes each socket to the next of `targets`, in writes of at most `chunk` bytes.
    pub fn start(targets: Vec<String>, chunk: usize, listener: TcpListener) -> Self {
        let address = listener.local_addr().unwrap().to_string();
        let seen = Arc::new(Mutex::new(Vec::new()));
        let record = Arc::clone(&seen);
        thread::spawn(move || {
            for (client, target) in listener.incoming().flatten().zip(targets.iter().cycle()) {
                let Ok(server) = TcpStream::connect(target) else { continue };
                for (from, to) in [(&client, &server), (&server, &client)] {
                    let from = from.try_clone().unwrap();
                    let to = to.try_clone().unwrap();
                    let record = Arc::clone(&record);
                    thread::spawn(move || pass(from, to, chunk, &record));
                }
            }
        });
        Self { address, seen }
    }

    /// Starts a relay to `targets` on a free loopback port.
    pub fn to(targets: &[&str]) -> Self {
        let targets = targets.iter().map(|target| (*target).to_owned()).collect();
        Self::start(targets, 64 << 10, TcpListener::bind("127.0.0.1:0").unwrap())
    }

    /// The number of sockets that have passed.
    pub fn sockets(&self) -> usize {
        self.seen.lock().unwrap().len() / 2
    }

    /// The number of streams that contain `marker`.
    pub fn streams_with(&self, marker: &[u8]) -> usize {
        let seen = self.seen.lock().unwrap();
        seen.iter().filter(|bytes| bytes.windows(marker.len()).any(|part| part == marker)).count()
    }
}

/// Like many proxies, it closes both directions when one ends.
fn pass(mut from: TcpStream, mut to: TcpStream, chunk: usize, record: &Mutex<Vec<Vec<u8>>>) {
    let mut streams = record.lock().unwrap();
    let at = streams.len();
    streams.push(Vec::new());
    drop(streams);
    let (mut buffer, _) = (vec![0; chunk], to.set_nodelay(true));
    while let Ok(length @ 1..) = from.read(&mut buffer) {
        record.lock().unwrap()[at].extend_from_slice(&buffer[..length]);
        if to.write_all(&buffer[..length]).is_err() {
            break;
        }
    }
    let _closed = to.shutdown(Shutdown::Both);
}
