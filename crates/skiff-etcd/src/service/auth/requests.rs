//! The requests that carry a password.
//!
//! etcd's schema declares a password as a string, but etcd accepts any bytes there, such as text in
//! Latin-1. The generated messages refuse those, so the service decodes these instead.

use bytes::Bytes;
use prost::Message;

use crate::proto::UserOptions;

/// An `AuthenticateRequest`.
#[derive(Message)]
pub(in crate::service) struct Login {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) password: Bytes,
}

/// A `UserAddRequest`.
#[derive(Message)]
pub(super) struct NewUser {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) password: Bytes,
    #[prost(message, optional, tag = "3")]
    pub(super) options: Option<UserOptions>,
    #[prost(string, tag = "4")]
    pub(super) hashed_password: String,
}

/// A `ChangePasswordRequest`.
#[derive(Message)]
pub(super) struct NewPassword {
    #[prost(string, tag = "1")]
    pub(super) name: String,
    #[prost(bytes = "bytes", tag = "2")]
    pub(super) password: Bytes,
    #[prost(string, tag = "3")]
    pub(super) hashed_password: String,
}
