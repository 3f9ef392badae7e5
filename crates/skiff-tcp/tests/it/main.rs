//! Integration tests of `skiff-tcp`, in one binary so that they are linked once.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod support;

mod addresses;
mod conformance;
mod hostile;
mod lifecycle;
mod proxied;
mod single_socket;
#[cfg(feature = "tls")]
mod tls;
