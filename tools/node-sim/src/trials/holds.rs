//! The trial of "Holds on a host" in `docs/limits.md`.
//!
//! Many groups of a host have a hold that never advances. Each hold is below the protected size,
//! but together they exceed the volume. The writes can only succeed if the groups share that size,
//! and drop their holds.

use std::sync::Arc;

use skiff::Node;
use skiff_kv::Command;

use super::site::{PROMPTLY, SPARE_GROUP, Site, text};
use crate::{
    engine::Ledger,
    operator::{on_server, persist_within},
    server::ServerProgram,
};

/// A journal that is short of space still takes a write of this size.
const VALUE_BYTES: usize = 15_000;
/// Below the protected size, which is 5% of the volume.
const HOLD_PERCENT: usize = 3;
const GROUPS: usize = 36;

pub(super) async fn exceed_volume(site: Site) {
    // The workload's holds have only an equal part of the protected size too.
    for group in site.world.groups.values() {
        Site { group, ..site }.members()[0].release_outbox().await;
    }
    let held_bytes = site.world.plan.hardware.volume_bytes * HOLD_PERCENT / 100;
    let fill = move |program: Arc<ServerProgram>| async move {
        let mut nodes = Vec::new();
        for _ in 0..GROUPS {
            let node = start_with_hold(&program).await?;
            overwrite(&node, held_bytes).await;
            nodes.push(node);
        }
        for node in nodes {
            node.stop().await.map_err(text)?;
        }
        Ok(())
    };
    let filled = on_server(site.server, fill).await;
    require!(filled.is_ok(), Liveness, "cannot use groups with holds: {filled:?}");
}

async fn start_with_hold(program: &ServerProgram) -> Result<Node<Ledger>, String> {
    let host = program.host.as_ref().expect("the plan has hosts");
    let group = SPARE_GROUP + u64::from(program.world.unique());
    let builder = host.group(group).state_machine(Ledger::default());
    let node = builder.bootstrap().start().await.map_err(text)?;
    node.ready().await.map_err(text)?;
    let hold = || node.hold_feed("stalled", node.cursor());
    persist_within(PROMPTLY, "hold the feed of a new group", hold).await;
    Ok(node)
}

/// Writes `bytes` to one key, so that the state stays small.
async fn overwrite(node: &Node<Ledger>, bytes: usize) {
    let command = Command::put("overwritten", vec![b'x'; VALUE_BYTES]);
    for _ in 0..bytes / VALUE_BYTES {
        let write = || node.command(command.clone());
        persist_within(PROMPTLY, "write beside the holds of other groups", write).await;
    }
}
