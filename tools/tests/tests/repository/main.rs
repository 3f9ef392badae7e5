//! Checks of the repository itself: its layers, its documents and the scheduling of CI.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod architecture;
#[cfg(target_os = "linux")]
mod ci;
mod house;
mod pitfalls_doc;
mod readmes;
