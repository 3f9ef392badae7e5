//! The state machine on single nodes, and the example as a cluster of processes.

#![allow(clippy::unwrap_used, reason = "a test's helpers may panic")]

mod machine;
#[cfg(unix)]
mod queue;
