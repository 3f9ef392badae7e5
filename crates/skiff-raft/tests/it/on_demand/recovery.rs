//! Backups and recovery of a directory that has only stubs.

use std::fs;

use skiff::{
    Cursor, MachineError, Node,
    recover::{self, RecoverError, Recovery},
    transport::MemoryNetwork,
};

use super::engine::{Data, Engine, Host, POISON, add, holds};
use crate::common::{eventually, until};

async fn compacted() -> (Host, Node<Engine>) {
    let host = Host::new("a", &MemoryNetwork::new());
    let node = host.builder().bootstrap().start().await.unwrap();
    add(&node, 12).await;
    until(&node, |status| status.first > 10).await;
    (host, node)
}

fn lose_log(host: &Host) {
    let files = fs::read_dir(host.dir()).unwrap().flatten();
    for segment in files.filter(|file| file.metadata().unwrap().len() > 1 << 20) {
        fs::remove_file(segment.path()).unwrap();
    }
}

async fn assert_rebuilds(host: &Host) {
    *host.engine.data() = Data::default();
    holds(&host.builder().start().await.unwrap(), 12).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_needs_the_state_machine_and_can_skip_an_entry() {
    let (host, node) = compacted().await;
    node.command(POISON).await.unwrap_err();
    let _failed = node.stop().await;
    let last = Recovery::new(host.dir()).plan().unwrap().last.index;
    let plan = Recovery::new(host.dir()).skip(last).plan().unwrap();
    assert!(matches!(plan.execute(), Err(RecoverError::NeedsMachine(_))));
    for wrong in [Engine::default(), compacted().await.0.engine] {
        assert!(matches!(plan.execute_with(|| Ok(wrong)), Err(RecoverError::UnusableMachine(_))));
    }
    plan.execute_with(|| Ok(host.engine.clone())).unwrap();
    assert_rebuilds(&host).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_recovery_uses_a_state_whose_log_is_lost() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    lose_log(&host);
    let refused = recover::store_snapshot(|| Ok(host.engine.clone()), host.dir());
    assert!(matches!(refused, Err(RecoverError::Corrupt(_))), "{refused:?}");
    Recovery::new(host.dir()).plan().unwrap().execute_with(|| Ok(host.engine.clone())).unwrap();
    assert_rebuilds(&host).await;
}

#[tokio::test(start_paused = true)]
async fn an_offline_backup_needs_a_stored_snapshot() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    let to = tempfile::tempdir().unwrap();
    let backup = || recover::backup(Engine::default(), host.dir(), &to.path().join("file"), false);
    assert!(matches!(backup(), Err(RecoverError::NeedsMachine(_))));
    recover::store_snapshot(|| Ok(host.engine.clone()), host.dir()).unwrap();
    backup().unwrap();
    assert_rebuilds(&host).await;
}

#[tokio::test(start_paused = true)]
async fn a_failed_recovery_leaves_the_old_instance_no_snapshot() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    let before = host.snapshots();
    let open = || Ok(host.engine.clone());
    let refused = Recovery::new(host.dir()).skip(node.applied()).plan().unwrap().execute_with(open);
    assert!(matches!(refused, Err(RecoverError::NotSkippable { .. })), "{refused:?}");
    assert_eq!(host.snapshots(), before);
    lose_log(&host);
    fs::create_dir(host.dir().join("aside-staged-IDENTITY")).unwrap();
    let failed = Recovery::new(host.dir()).plan().unwrap().execute_with(open);
    assert!(matches!(failed, Err(RecoverError::Store(_))), "{failed:?}");
    assert_eq!(host.snapshots(), before);
    assert!(!host.dir().join("aside-salvaged").exists());
}

#[tokio::test(start_paused = true)]
async fn a_recovery_keeps_a_state_that_is_ahead_of_a_full_snapshot() {
    for takes_snapshot in [false, true] {
        let host = Host::new("a", &MemoryNetwork::new());
        let builder = host.builder().snapshot_after(Some(100), None);
        let node = builder.bootstrap().start().await.unwrap();
        add(&node, 6).await;
        if takes_snapshot {
            node.snapshot().await.unwrap();
        }
        add(&node, 6).await;
        node.stop().await.unwrap();
        assert!(!host.snapshots().pop().unwrap().is_stub());
        lose_log(&host);
        Recovery::new(host.dir()).plan().unwrap().execute_with(|| Ok(host.engine.clone())).unwrap();
        assert_rebuilds(&host).await;
    }
}

#[tokio::test(start_paused = true)]
async fn the_state_machine_of_a_running_node_is_not_opened() {
    let (host, _node) = compacted().await;
    let open = || -> Result<Engine, MachineError> { panic!("opened without the lock") };
    recover::store_snapshot(open, host.dir()).unwrap_err();
    Recovery::new(host.dir()).plan().unwrap().execute_with(open).unwrap_err();
}

#[tokio::test(start_paused = true)]
async fn a_new_instance_inherits_the_feature_level() {
    for (has_hold, takes_snapshot) in [(false, true), (true, false), (true, true)] {
        let host = Host::new("a", &MemoryNetwork::new());
        let node = host.builder().snapshots_on_demand(false).bootstrap().start().await.unwrap();
        add(&node, 1).await;
        if has_hold {
            node.hold_feed("outbox", Cursor::START).await.unwrap();
        }
        if takes_snapshot {
            node.snapshot().await.unwrap();
        }
        node.stop().await.unwrap();
        Recovery::new(host.dir()).plan().unwrap().execute().unwrap();
        assert_eq!(host.snapshots().pop().unwrap().membership.level, skiff::FEATURE_LEVEL);
        *host.engine.data() = Data::default();
        holds(&host.builder().start().await.unwrap(), 1).await;
    }
}

#[tokio::test(start_paused = true)]
async fn only_stubs_have_a_newer_format() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    let formats = || -> Vec<u8> {
        let files = skiff_wal::inspect::inspect(host.dir()).unwrap().snapshot_files();
        files.iter().map(|file| fs::read(file).unwrap()[12]).collect()
    };
    assert_eq!(formats(), [1, 2]);
    let node = host.builder().snapshots_on_demand(false).start().await.unwrap();
    eventually("a full snapshot", async || !host.snapshots().pop().unwrap().is_stub()).await;
    node.stop().await.unwrap();
    assert_eq!(formats().last(), Some(&1));
}

#[tokio::test(start_paused = true)]
async fn a_start_without_the_option_ignores_an_older_stub() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    recover::store_snapshot(|| Ok(host.engine.clone()), host.dir()).unwrap();
    let has_stub = || host.snapshots().iter().any(skiff::storage::SnapshotMeta::is_stub);
    assert!(has_stub());
    // The state machine is empty, as after a change of the engine.
    *host.engine.data() = Default::default();
    let node = host.builder().snapshots_on_demand(false).start().await.unwrap();
    holds(&node, 12).await;
    add(&node, 1).await;
    node.snapshot().await.unwrap();
    assert!(!has_stub());
}

#[tokio::test(start_paused = true)]
async fn the_state_machine_of_another_member_is_refused() {
    let (hosts, nodes) = super::three([true; 3]).await;
    add(&nodes[0], 12).await;
    for node in &nodes[1..] {
        until(node, |status| status.first > 10).await;
    }
    hosts[1].until_only_stubs().await;
    nodes[1].stop().await.unwrap();
    let dir = hosts[1].dir();
    let open = || Ok(hosts[2].engine.clone());
    let plan = Recovery::new(dir).plan().unwrap();
    for refused in [recover::store_snapshot(open, dir), plan.execute_with(open).map(drop)] {
        let error = refused.unwrap_err().to_string();
        assert!(error.contains("another node"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_recovery_that_would_drop_entries_reports_an_engine_that_does_not_open() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    let stub = skiff_wal::inspect::inspect(host.dir()).unwrap().snapshot_files().pop().unwrap();
    fs::remove_file(stub).unwrap();
    let plan = Recovery::new(host.dir()).plan().unwrap();
    assert_eq!(plan.last.index.0, 1, "the log does not continue the initial snapshot");
    let refused = plan.execute_with::<Engine>(|| Err(MachineError::new("locked")));
    assert!(matches!(refused, Err(RecoverError::UnusableMachine(_))), "{refused:?}");
    plan.execute_with(|| Ok(host.engine.clone())).unwrap();
    assert_rebuilds(&host).await;
}

#[tokio::test(start_paused = true)]
async fn a_recovery_without_a_log_reports_an_engine_that_does_not_open() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    recover::store_snapshot(|| Ok(host.engine.clone()), host.dir()).unwrap();
    lose_log(&host);
    let plan = Recovery::new(host.dir()).plan().unwrap();
    let refused = plan.execute_with::<Engine>(|| Err(MachineError::new("locked")));
    assert!(matches!(refused, Err(RecoverError::UnusableMachine(_))), "{refused:?}");
    plan.execute().unwrap();
}
