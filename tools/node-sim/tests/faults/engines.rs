//! The files of a durable state machine.

use skiff::{Consistency, Node, Queries};
use skiff_kv::{Answer, Command, Query};
use skiff_redb::RedbKv;
use skiff_sim_kernel::DiskOperation;

use crate::{DATA_DIR, simulate, single, until_power_cut};

/// Without a cache, every read reaches the file.
pub(crate) async fn start_redb() -> Node<RedbKv> {
    let open = || RedbKv::open_with_cache(format!("{DATA_DIR}/machine-kv.redb"), 0);
    let node = single().state_machine_with(open).start().await.expect("the node starts");
    node.replayed().await.expect("the node runs");
    node
}

#[test]
fn one_failed_read_of_a_redb_file_is_no_corruption() {
    let answer = simulate(1, |machine| {
        until_power_cut(machine, async move {
            let node = start_redb().await;
            node.command(Command::put("key", "value")).await.unwrap();
            node.stop().await.unwrap();
            let node = start_redb().await;
            let read = |redb: &RedbKv| {
                machine.fail_next(DiskOperation::Read);
                redb.query(Query::Get { key: "key".into() })
            };
            node.read(Consistency::Linearizable, read).await
        })
    });
    assert_eq!(answer, Ok(Answer::Value(Some("value".into()))));
}
