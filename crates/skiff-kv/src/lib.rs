#![doc = include_str!("../README.md")]
//!
//! # Where to start
//!
//! [`Kv`] applies each [`Command`], and answers each [`Query`]. [`MAX_KEY_BYTES`] and
//! [`MAX_VALUE_BYTES`] are the limits behind [`Response::Refused`].
#![warn(clippy::print_stdout)]

mod command;
pub mod content;
mod kv;
mod limits;
mod query;
mod response;

pub use command::Command;
pub use kv::{Kv, checksum};
pub use limits::{MAX_KEY_BYTES, MAX_VALUE_BYTES, Refusal};
pub use query::{Answer, MAX_PAGE, Query};
pub use response::Response;
