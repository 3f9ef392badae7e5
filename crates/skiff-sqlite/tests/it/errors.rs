//! Errors name their real cause.

use skiff::{Client, Consistency, ReadError, recover::store_snapshot};
use skiff_sqlite::{Sqlite, rusqlite::Connection};
use skiff_test_support::{TIMEOUT, free_address};
use tempfile::tempdir;

use crate::{
    cluster::{builder, run, view},
    harness::{Sql, file, query},
};

#[tokio::test]
async fn a_start_with_a_changed_file_returns_the_remedy_that_keeps_its_rows() {
    const REMEDY: &str = "DROP TABLE skiff_seal";
    let dir = tempdir().unwrap();
    let path = file(dir.path(), "");
    let start = || {
        let node = builder::<0>(dir.path()).snapshot_after(Some(3), None);
        node.log_keep(0, 0).bootstrap().start()
    };
    let node = start().await.unwrap();
    for _ in 0..10 {
        run(&node, "INSERT INTO t (v) VALUES (1)").await;
    }
    node.watch().wait_for(|status| status.first > 5).await.unwrap();
    node.stop().await.unwrap();
    Connection::open(&path).unwrap().execute_batch("ANALYZE").unwrap();

    let of_start = start().await.unwrap_err().to_string();
    let of_backup = store_snapshot(|| Sqlite::<Sql>::open(&path), dir.path()).unwrap_err();
    for error in [of_start, of_backup.to_string()] {
        assert!(error.contains(path.to_str().unwrap()) && error.contains(REMEDY), "{error}");
    }

    Connection::open(&path).unwrap().execute_batch(REMEDY).unwrap();
    let node = start().await.unwrap();
    assert_eq!(query(&*view(&node).await, "SELECT count(*) FROM t"), ["10"]);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_wrong_column_is_not_described_as_a_failure_to_decode() {
    let dir = tempdir().unwrap();
    let address = free_address();
    let node = builder::<0>(dir.path()).listen(&address).bootstrap().start().await.unwrap();
    node.ready().await.unwrap();
    let client = Client::<Sqlite<Sql>>::new("skiff", [address]).unwrap().with_timeout(TIMEOUT);
    let error = client.query(Consistency::Local, "SELECT x FROM t".to_owned()).await.unwrap_err();
    assert!(error.to_string().starts_with("the query failed: no such column: x"), "{error}");
    // Released programs recognise it in these ways.
    assert!(matches!(error, ReadError::Undecodable { .. }));
    assert_eq!(error.code(), "EUNDECODABLE");
    node.stop().await.unwrap();
}
