//! Node-level bugs of other implementations. Each test is named after one bug.

use crate::world::{Answer, World};

mod directories;
mod machines;
mod messages;
mod snapshots;
mod versions;

/// Submits a command that must succeed, and returns its response.
fn done(world: &mut World, name: &str, by: i64) -> i64 {
    let call = world.command(name, by);
    match world.wait(&call) {
        Answer::Response(value) => value,
        other => panic!("{other:?}"),
    }
}
