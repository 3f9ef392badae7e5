//! One of the three host processes in the suites for many groups.
//!
//! It is a separate program, so that it can be built against another version of Skiff. It may
//! therefore use only the API of Skiff 0.1.1.
//!
//! Its arguments are `skiff`, `openraft` or `raft-rs`, and a [`Placement`] as JSON. It reads a command
//! from each line of its input, such as `start 1000`, and prints a line of JSON in reply.

mod callers;
mod floor;
mod frame;
mod journal;
mod network;
mod openraft_host;
mod requests;
mod skiff_host;

// These modules are shared with the main program.
#[expect(dead_code, reason = "only the main program loads keys")]
#[path = "../../load.rs"]
mod load;
#[expect(dead_code, reason = "only the main program compares replicas")]
#[path = "../../payload.rs"]
mod payload;
#[path = "../../suites/groups/protocol.rs"]
mod protocol;
#[path = "../../libraries/raft_rs/log.rs"]
mod raft_log;
#[path = "../../wait.rs"]
mod wait;

use std::env;

use anyhow::{Context, Result, bail};

use crate::{
    floor::Floor, openraft_host::OpenraftHost, protocol::Placement, skiff_host::SkiffHost,
};

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<()> {
    let args: Vec<String> = env::args().collect();
    let [_, library, placement] = &args[..] else {
        bail!("skiff-peers-bench starts this program; pass it as --host or --baseline-host");
    };
    let placement: Placement = serde_json::from_str(placement).context("invalid placement")?;
    match library.as_str() {
        "skiff" => requests::serve(SkiffHost::listen(placement).await?).await,
        "openraft" => requests::serve(OpenraftHost::listen(placement)?).await,
        "raft-rs" => requests::serve(Floor::listen(placement)?).await,
        _ => bail!("unknown library {library:?}; expected skiff, openraft or raft-rs"),
    }
}
