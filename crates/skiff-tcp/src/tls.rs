//! Mutual TLS: identities, roles and reloadable credentials.

mod identity;

pub use identity::{Identity, IdentityError, PEER_DNS_NAME, Role};
