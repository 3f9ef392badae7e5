#![doc = include_str!("../README.md")]
#![warn(clippy::print_stdout)]

mod accept;
mod address;
mod admission;
mod audit;
mod backoff;
#[doc(hidden)]
pub mod bind;
mod builder;
mod complaints;
mod connection;
mod counters;
mod dial;
mod frame;
#[doc(hidden)]
pub mod fuzzing;
mod inbound;
mod lane;
mod link;
mod listener;
mod lock;
mod memory;
mod outbox;
mod platform;
mod preamble;
mod refusal;
mod registry;
mod settings;
mod shared;
mod socket;
mod state;
#[cfg(not(feature = "tls"))]
#[path = "no_tls.rs"]
mod tls;
#[cfg(feature = "tls")]
pub mod tls;
mod transport;

pub use address::{Address, AddressError};
pub use builder::TcpBuilder;
pub use counters::TcpCounters;
pub use preamble::VERSIONS as WIRE_FORMATS;
pub use transport::TcpTransport;
