//! Loopback addresses for the nodes of tests.

use std::{
    net::TcpListener,
    process,
    sync::atomic::{AtomicU32, Ordering},
};

use crate::open_files::raise_open_file_limit;

/// Returns an address that no other test uses. The port is below the ephemeral range, so no
/// outgoing connection takes it while a node restarts, and above the ports that the guides name.
pub fn free_address() -> String {
    static NEXT: AtomicU32 = AtomicU32::new(0);
    raise_open_file_limit();
    let [_, high, middle, low] = process::id().to_be_bytes();
    let mut candidates = (0..1_000).map(|_| {
        let number = NEXT.fetch_add(1, Ordering::Relaxed);
        if cfg!(target_os = "linux") {
            // All of 127.0.0.0/8 is usable, so each process has its own host.
            format!("127.{}.{middle}.{low}:{}", 1 + high, 10_000 + number)
        } else {
            format!("127.0.0.1:{}", 10_000 + u32::from(low) * 100 + number)
        }
    });
    let is_free =
        |address: &String| cfg!(target_os = "linux") || TcpListener::bind(address).is_ok();
    candidates.find(is_free).expect("a free port")
}
