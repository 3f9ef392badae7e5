//! A recovery without the application's code, as `skiff recover` does it.

use skiff::{Host, Index, NodeError, ReplicaError, disk::journal::Inspection, recover::Recovery};
use skiff_sqlite::Sqlite;
use skiff_test_support::{TIMEOUT, free_address};
use tempfile::tempdir;

use crate::{
    cluster::{builder, run, view},
    harness::{FILE, Log, PANIC, Replica, Sql, query},
};

/// The entry need not be the last: a leader appends entries of its own, such as after a slow write.
fn failed_index(error: &NodeError) -> Index {
    match error {
        NodeError::Fatal(ReplicaError::Machine { index, .. }) => *index,
        other => panic!("no entry has failed: {other}"),
    }
}

#[tokio::test]
async fn an_entry_is_skipped_although_only_the_database_has_the_state() {
    let dir = tempdir().unwrap();
    let address = free_address();
    let start = async || {
        let node = builder::<0>(dir.path()).listen(&address).snapshot_after(Some(3), None);
        node.log_keep(0, 0).bootstrap().start().await.unwrap()
    };
    let mut node = start().await;
    for round in 1..=2 {
        for _ in 0..10 {
            run(&node, "INSERT INTO t (v) VALUES (random())").await;
        }
        node.watch().wait_for(|status| status.first > 5).await.unwrap();
        let rows = query(&*view(&node).await, "SELECT * FROM t");
        assert_eq!(rows.len(), round * 10);
        let instance = node.instance();
        node.command(PANIC).await.unwrap_err();
        let failed = failed_index(&node.stop().await.unwrap_err());

        let last = Recovery::new(dir.path()).plan().unwrap().last.index;
        assert!(last >= failed, "the log ends at {last}, before the applied entry {failed}");
        Recovery::new(dir.path()).skip(failed).plan().unwrap().execute().unwrap();
        node = start().await;
        node.ready_within(TIMEOUT).await.unwrap();
        assert_ne!(node.instance(), instance);
        assert_eq!(query(&*view(&node).await, "SELECT * FROM t"), rows);
    }

    let other = tempdir().unwrap();
    let joiner = builder::<0>(other.path()).listen(free_address()).start().await.unwrap();
    node.add_voter(joiner.address().unwrap()).await.unwrap();
    assert_eq!(query(&*view(&joiner).await, "SELECT count(*) FROM t"), ["20"]);
    joiner.stop().await.unwrap();
    node.stop().await.unwrap();
}

#[tokio::test]
async fn an_entry_is_skipped_in_a_group_of_a_host() {
    let dir = tempdir().unwrap();
    let host_dir = dir.path().join("host");
    let address = free_address();
    let start_host = async || {
        Host::builder().id("a").listen(&address).data_dir(&host_dir).start().await.unwrap()
    };
    let start_group = async |host: &Host| {
        let file = host.group_dir(7).unwrap().join(FILE);
        let group = host.group(7).state_machine_with(|| Sqlite::<Sql>::open(file));
        let group = group.snapshots_on_demand(true).snapshot_after(Some(3), None).log_keep(0, 0);
        group.command_timeout(TIMEOUT).bootstrap().start().await.unwrap()
    };
    let host = start_host().await;
    let node = start_group(&host).await;
    for _ in 0..10 {
        run(&node, "INSERT INTO t (v) VALUES (random())").await;
    }
    node.watch().wait_for(|status| status.first > 5).await.unwrap();
    let rows = query(&*view(&node).await, "SELECT * FROM t");
    node.command(PANIC).await.unwrap_err();
    let failed = failed_index(&node.stop().await.unwrap_err());
    let _failed_with_its_group = host.stop().await;

    // `skiff recover --group` takes the same way through a copy.
    let copy = dir.path().join("copy");
    Inspection::of(&host_dir).unwrap().unwrap().extract(7, &copy).unwrap();
    Recovery::new(&copy).skip(failed).plan().unwrap().execute().unwrap();
    let host = start_host().await;
    host.force_delete(7).await.unwrap();
    host.import(7, &copy).await.unwrap();

    let node = start_group(&host).await;
    assert_eq!(query(&*view(&node).await, "SELECT * FROM t"), rows);
    run(&node, "INSERT INTO t (v) VALUES (1)").await;
    host.stop().await.unwrap();
}

/// The panic leaves a transaction open. Valgrind shows whether closing it touches a freed hook.
#[test]
fn a_database_closes_after_a_panic_and_keeps_nothing_of_its_batch() {
    let log = Log::of(&["INSERT INTO t VALUES (1, 1)", PANIC]);
    let mut replica = <Replica>::new();
    assert_eq!(replica.try_apply(&log, usize::MAX).unwrap_err().index.0, 3);
    assert_eq!(<Replica>::open(replica.stop()).query("SELECT count(*) FROM t"), ["0"]);
}
