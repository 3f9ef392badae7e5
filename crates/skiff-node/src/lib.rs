//! The native addon of the Node.js package `skiff-raft`, whose JavaScript is in `bindings/node`.

pub mod address;
pub mod environment;
mod native;
mod original;

use napi_derive::napi;

/// Generates a unique ID.
#[napi]
#[must_use]
pub fn create_id() -> String {
    cuid2::create_id()
}
