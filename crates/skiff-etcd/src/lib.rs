#![doc = include_str!("../README.md")]
//!
//! # Where to start
//!
//! Start a node with a [`Store`], and pass that node to a [`Server`]. To move data from etcd or
//! back, use [`Import`] and [`Export`].
#![warn(clippy::print_stdout)]

#[doc(hidden)]
pub mod catalog;
mod config;
mod error;
mod key_range;
mod migration;
#[doc(hidden)]
pub mod proto;
mod read;
mod secrets;
mod server;
mod service;
mod snapshot_file;
mod store;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use self::{
    config::{Config, ConfigError, Limits, Retention, SnapshotFormat},
    migration::{Export, Import, ImportError},
    server::{Probe, Server},
    snapshot_file::SnapshotFile,
    store::{Store, Summary},
};
#[doc(hidden)]
pub use self::{
    config::{Endpoint, OptionNames, Scheme, TlsPolicy, TlsVersion},
    migration::{
        DirectoryError, DirectoryImport, FormerMember, FormerMembers, LogEntry, WalSummary,
    },
};

const LOG_TARGET: &str = "skiff::etcd";
/// The target of the library's own audit log.
const AUDIT_TARGET: &str = "skiff::audit";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
