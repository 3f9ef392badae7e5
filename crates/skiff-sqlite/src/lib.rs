#![doc = include_str!("../README.md")]

mod adoption;
mod application;
mod batch;
mod catalog;
mod digest;
mod failure;
mod file;
mod gate;
mod header;
mod machine;
mod math;
mod meter;
mod migration;
mod pages;
mod placement;
mod readers;
mod rejection;
mod sandbox;
mod schema;
mod script;
mod seal;
mod snapshot;
mod space;
mod statement;
#[expect(unsafe_code, reason = "rusqlite has no safe interface to SQLite's virtual file system")]
mod sys;
mod verify;
mod writer;

pub use application::{Application, DEFAULT_STEP_LIMIT, DEFAULT_WRITE_LIMIT, Transaction};
pub use catalog::{migration_failure, schema_version};
pub use machine::Sqlite;
pub use migration::Migration;
pub use readers::View;
pub use rejection::Rejection;
pub use rusqlite;
#[doc(hidden)]
pub use verify::verify;
