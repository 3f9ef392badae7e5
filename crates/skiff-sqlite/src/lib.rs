#![doc = include_str!("../README.md")]

mod application;
mod file;
mod machine;
mod placement;
mod snapshot;
mod writer;

pub use application::{Application, Rejection, Transaction};
pub use file::View;
pub use machine::Sqlite;
pub use rusqlite;
