//! Protobuf encoding of [`Envelope`](crate::Envelope).
//!
//! `proto/skiff.proto` is the schema, and `docs/wire-format.md` describes it. The envelope and log
//! entries have specialised code that avoids copying payloads; the rest is generated from the
//! schema. Both produce the same bytes.

mod convert;
mod decode;
mod encode;
mod entries;
mod error;

#[rustfmt::skip]
#[allow(
    clippy::all,
    clippy::use_self,
    dead_code,
    missing_docs,
    unreachable_pub,
    reason = "generated, and partly used only to check the specialised codec"
)]
mod generated;

pub use decode::decode;
pub use encode::encode;
pub use error::WireError;

/// The maximum number of entries in one `Append` message.
pub const MAX_ENTRIES: usize = 1 << 18;

/// The maximum encoded size of a `Hello` message, in bytes.
pub const MAX_HELLO: usize = 1 << 18;
