//! A recovery without the application's code, as `skiff recover` does it.

use skiff::recover::Recovery;
use skiff_test_support::{PATIENCE, free_address};
use tempfile::tempdir;

use crate::{
    cluster::{builder, run, view},
    harness::{Log, PANIC, Replica, query},
};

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
        let error = node.stop().await.unwrap_err();

        let last = Recovery::new(dir.path()).plan().unwrap().last.index;
        assert!(error.to_string().contains(&format!("index {last}")), "{error}");
        Recovery::new(dir.path()).skip(last).plan().unwrap().execute().unwrap();
        node = start().await;
        node.ready_within(PATIENCE).await.unwrap();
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

/// The panic leaves a transaction open. Valgrind shows whether closing it touches a freed hook.
#[test]
fn a_database_closes_after_a_panic_and_keeps_nothing_of_its_batch() {
    let log = Log::of(&["INSERT INTO t VALUES (1, 1)", PANIC]);
    let mut replica = <Replica>::new();
    assert_eq!(replica.try_apply(&log, usize::MAX).unwrap_err().index.0, 3);
    assert_eq!(<Replica>::open(replica.stop()).query("SELECT count(*) FROM t"), ["0"]);
}
