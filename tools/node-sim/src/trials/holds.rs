//! The trial of "Holds on a host" in `docs/limits.md`.
//!
//! Some groups of a host have a hold that never advances, and write until they are refused. A group
//! without a hold must go on, the holds must keep their feeds, and their release must free the space.

use std::sync::Arc;

use skiff::{CommandError, Cursor, Node};
use skiff_kv::Command;

use super::site::{PROMPTLY, SPARE_GROUP, Site, text};
use crate::{
    engine::Ledger,
    operator::{on_server, persist_within},
    server::ServerProgram,
};

/// A journal that is short of space still takes a write of this size.
const VALUE_BYTES: usize = 15_000;
const HOLD: &str = "stalled";
const GROUPS: usize = 2;
/// The commands that show that a group is served.
const WRITES: usize = 10;

pub(super) async fn exceed_volume(site: Site) {
    let fill = move |program: Arc<ServerProgram>| async move {
        let without_hold = start(&program).await?;
        let mut holders = Vec::new();
        for _ in 0..GROUPS {
            let node = start(&program).await?;
            let hold = || node.hold_feed(HOLD, Cursor::START);
            persist_within(PROMPTLY, "hold the feed of a new group", hold).await;
            write_until_refused(&node, program.world.plan.hardware.volume_bytes).await;
            write(&without_hold, "write beside the holds of other groups").await;
            holders.push(node);
        }
        for node in &holders {
            let feed = node.feed_from(Cursor::START).await.map(drop);
            require!(feed.is_ok(), Holds, "a full volume has ended a hold: {feed:?}");
            persist_within(PROMPTLY, "release a hold", || node.release_feed(HOLD)).await;
        }
        for node in holders {
            write(&node, "write after the release of a hold").await;
            node.stop().await.map_err(text)?;
        }
        without_hold.stop().await.map_err(text)
    };
    let filled = on_server(site.server, fill).await;
    require!(filled.is_ok(), Liveness, "cannot use groups with holds: {filled:?}");
}

async fn start(program: &ServerProgram) -> Result<Node<Ledger>, String> {
    let host = program.host.as_ref().expect("the plan has hosts");
    let group = SPARE_GROUP + u64::from(program.world.unique());
    let builder = host.group(group).state_machine(Ledger::default());
    let node = builder.max_feed_hold_bytes(u64::MAX).bootstrap().start().await.map_err(text)?;
    node.ready().await.map_err(text)?;
    Ok(node)
}

/// Every command has the same key, so that the state stays small.
fn overwrite() -> Command {
    Command::put("overwritten", vec![b'x'; VALUE_BYTES])
}

async fn write(node: &Node<Ledger>, step: &str) {
    for _ in 0..WRITES {
        persist_within(PROMPTLY, step, || node.command(overwrite())).await;
    }
}

async fn write_until_refused(node: &Node<Ledger>, volume_bytes: usize) {
    let mut accepted = 0;
    loop {
        let attempt = || async {
            match node.command(overwrite()).await {
                Ok(_) => Ok(None),
                Err(CommandError::Full { reason }) => Ok(Some(reason)),
                Err(error) => Err(error),
            }
        };
        if let Some(reason) = persist_within(PROMPTLY, "write with a hold", attempt).await {
            require!(reason.contains(HOLD), Holds, "the refusal names no hold: {reason}");
            return;
        }
        accepted += VALUE_BYTES;
        require!(accepted <= volume_bytes, Holds, "a hold has not kept {accepted} bytes");
    }
}
