#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]

pub mod bbolt;
pub mod config;
mod directory;
pub mod etcd;
pub mod etcd_wal;
pub mod frames;
pub mod handshake;
pub mod identity;
pub mod kv;
pub mod log_bytes;
pub mod log_damage;
mod messages;
pub mod payload;
pub mod pem;
pub mod replica;
pub mod snapshot;
mod source;
pub mod step;
mod trace;
pub mod wire;

/// One of the fuzz targets.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// The target's name, also used for its directories under `fuzz/`.
    pub name: &'static str,
    /// Runs the target on one input. Panics if an invariant is violated.
    pub run: fn(&[u8]),
    /// The limit on total bytes allocated, ignoring deallocations: a fixed amount, and an amount
    /// per input byte.
    pub memory: (usize, usize),
}

macro_rules! targets {
    ($($name:ident: $memory:expr,)*) => {
        &[$(Target { name: stringify!($name), run: $name::target, memory: $memory },)*]
    };
}

/// All fuzz targets.
pub const TARGETS: &[Target] = targets! {
    bbolt: (8 << 20, 1_000),
    config: (16 << 20, 10_000),
    etcd: (32 << 20, 10_000),
    etcd_wal: (64 << 10, 100),
    frames: (8 << 20, 1_000),
    handshake: (8 << 10, 0),
    identity: (2 << 20, 1_000),
    kv: (64 << 20, 1_000),
    log_bytes: (2 << 20, 1_000),
    log_damage: (12 << 20, 1_000),
    payload: (64 << 10, 1_000),
    pem: (4 << 20, 1_000),
    replica: (8 << 20, 10_000),
    snapshot: (1 << 20, 1_000),
    step: (8 << 20, 10_000),
    wire: (64 << 10, 1_000),
};
