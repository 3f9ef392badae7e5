//! A TCP proxy that delays both directions without limiting bandwidth.
//!
//! It uses threads, because tokio's timer would add up to a millisecond.

use std::{
    io::{self, Read, Write},
    net::{Shutdown, SocketAddr, TcpListener, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
        mpsc,
    },
    thread,
    time::{Duration, Instant},
};

/// Stops accepting on drop. Connections end when either side closes.
pub(super) struct Proxy {
    address: SocketAddr,
    stopped: Arc<AtomicBool>,
}

impl Proxy {
    pub(super) fn start(
        listener: TcpListener,
        target: SocketAddr,
        delay: Duration,
    ) -> io::Result<Self> {
        let proxy = Self { address: listener.local_addr()?, stopped: Arc::default() };
        let stopped = Arc::clone(&proxy.stopped);
        thread::spawn(move || {
            for inbound in listener.incoming().take_while(|_| !stopped.load(Ordering::SeqCst)) {
                // If the target is not listening yet, the peer reconnects.
                let _refused = inbound.and_then(|inbound| relay(inbound, target, delay));
            }
        });
        Ok(proxy)
    }

    pub(super) const fn address(&self) -> SocketAddr {
        self.address
    }
}

impl Drop for Proxy {
    fn drop(&mut self) {
        self.stopped.store(true, Ordering::SeqCst);
        let _wakes_the_listener = TcpStream::connect(self.address);
    }
}

fn relay(inbound: TcpStream, target: SocketAddr, delay: Duration) -> io::Result<()> {
    let outbound = TcpStream::connect(target)?;
    inbound.set_nodelay(true)?;
    outbound.set_nodelay(true)?;
    forward(inbound.try_clone()?, outbound.try_clone()?, delay);
    forward(outbound, inbound, delay);
    Ok(())
}

fn forward(mut from: TcpStream, mut to: TcpStream, delay: Duration) {
    let (sender, chunks) = mpsc::channel();
    thread::spawn(move || {
        let mut buffer = vec![0; 256 << 10];
        while let Ok(length @ 1..) = from.read(&mut buffer) {
            if sender.send((Instant::now() + delay, buffer[..length].to_vec())).is_err() {
                break;
            }
        }
    });
    thread::spawn(move || {
        for (due, chunk) in chunks {
            thread::sleep(due.saturating_duration_since(Instant::now()));
            if to.write_all(&chunk).is_err() {
                break;
            }
        }
        let _already_closed = to.shutdown(Shutdown::Both);
    });
}
