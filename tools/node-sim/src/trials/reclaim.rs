//! The trial of a host's reclaiming ("A host's volume" in `docs/limits.md`).
//!
//! An idle group has an entry in the journal's oldest segment, while another group overwrites one
//! key with more data than the volume holds. The writes can only succeed if the journal copies that
//! entry and frees the segment. In half of the runs the entry is corrupt, so the idle group must
//! save its state instead.

use std::{sync::Arc, time::Duration};

use fastrand::Rng;
use skiff::Consistency;
use tokio::time::sleep;

use super::{
    files::LogByte,
    site::{SPARE_GROUP, Site, text},
};
use crate::{
    engine::{KvMachine, Ledger},
    operator::on_server,
    server::ServerProgram,
};

const MARKER: &str = "idle-group-marker";
const VALUE_BYTES: usize = 900_000;

pub(super) async fn overwrite_volume(site: Site, rng: &mut Rng) {
    let machine = site.server.machine;
    let is_corrupted = rng.bool();
    site.release_outbox().await;
    // Only a running group has a state to save.
    site.create_spare_group(MARKER, is_corrupted).await;
    if is_corrupted && let Some(byte) = machine.operate(|| LogByte::find(MARKER)) {
        machine.operate(|| byte.flip());
    }

    for _ in 0..=site.world.plan.hardware.volume_bytes / VALUE_BYTES {
        site.put("overwritten", VALUE_BYTES).await;
    }
    // A host checks its sleeping groups every few seconds.
    sleep(Duration::from_secs(15)).await;
    if is_corrupted {
        // The snapshot can fail in a shortage too short for the group to measure. It is then
        // retried after 20 s.
        sleep(Duration::from_secs(20)).await;
    }
    machine.cut_power();

    let read = |program: Arc<ServerProgram>| async move {
        let host = program.host.as_ref().expect("the plan has hosts");
        let builder = host.group(SPARE_GROUP).state_machine(Ledger::default());
        let node = builder.forbid_bootstrap().start().await.map_err(text)?;
        let found = node.read(Consistency::Linearizable, |it| it.value(MARKER.into())).await;
        node.stop().await.map_err(text)?;
        found.map_err(text)
    };
    let found = site.promptly("read the idle group", || on_server(site.server, read)).await;
    require!(found.is_some(), Linearizable, "reclaiming has lost the write of an idle group");
}
