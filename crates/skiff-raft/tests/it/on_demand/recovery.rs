//! Backups and recovery of a directory that has only stubs.

use std::fs;

use skiff::{
    Node,
    recover::{self, RecoverError, Recovery},
    transport::MemoryNetwork,
};

use super::engine::{Data, Engine, Host, POISON, add, holds};
use crate::common::until;

async fn compacted() -> (Host, Node<Engine>) {
    let host = Host::new("a", &MemoryNetwork::new());
    let node = host.builder().bootstrap().start().await.unwrap();
    add(&node, 12).await;
    until(&node, |status| status.first > 10).await;
    (host, node)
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
        assert!(matches!(plan.execute_with(wrong), Err(RecoverError::UnusableMachine(_))));
    }
    plan.execute_with(host.engine.clone()).unwrap();
    assert_rebuilds(&host).await;
}

#[tokio::test(start_paused = true)]
async fn only_a_recovery_uses_a_state_whose_log_is_lost() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    let files = fs::read_dir(host.dir()).unwrap().flatten();
    for segment in files.filter(|file| file.metadata().unwrap().len() > 1 << 20) {
        fs::remove_file(segment.path()).unwrap();
    }
    let refused = recover::store_snapshot(host.engine.clone(), host.dir());
    assert!(matches!(refused, Err(RecoverError::Corrupt(_))), "{refused:?}");
    Recovery::new(host.dir()).plan().unwrap().execute_with(host.engine.clone()).unwrap();
    assert_rebuilds(&host).await;
}

#[tokio::test(start_paused = true)]
async fn an_offline_backup_needs_a_stored_snapshot() {
    let (host, node) = compacted().await;
    node.stop().await.unwrap();
    let to = tempfile::tempdir().unwrap();
    let backup = || recover::backup(Engine::default(), host.dir(), &to.path().join("file"), false);
    assert!(matches!(backup(), Err(RecoverError::NeedsMachine(_))));
    recover::store_snapshot(host.engine.clone(), host.dir()).unwrap();
    backup().unwrap();
    assert_rebuilds(&host).await;
}
