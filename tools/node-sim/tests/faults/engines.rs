//! The files of a durable state machine.

use skiff::{Consistency, Node, Queries};
use skiff_kv::{Answer, Command, Query};
use skiff_redb::RedbKv;
use skiff_sim_kernel::DiskOperation;
use tokio::time::sleep;

use crate::{DATA_DIR, SECOND, simulate, single, until_power_cut};

/// Without a cache, every read reaches the file.
pub(crate) async fn start_redb() -> Node<RedbKv> {
    let open = || RedbKv::open_with_cache(format!("{DATA_DIR}/machine-kv.redb"), 0);
    let node = single().state_machine_with(open).start().await.expect("the node starts");
    node.replayed().await.expect("the node runs");
    node
}

#[test_fork::test]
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

#[test_fork::test]
fn a_disk_that_is_full_only_for_the_next_checkpoint_gets_that_checkpoint() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let open = || RedbKv::open(format!("{DATA_DIR}/machine-kv.redb"));
            // Neither a snapshot nor a pause leads to a checkpoint.
            let node = single().snapshot_after(None, None).checkpoint_when_idle(3600 * SECOND);
            let node = node.disk_reserve_bytes(1 << 20);
            let node = node.state_machine_with(open).start().await.unwrap();
            node.ready().await.unwrap();
            for _ in 0..50 {
                node.command(Command::put("key", vec![0; 300_000])).await.unwrap();
            }
            // The node reserves twice these 15 MB for the checkpoint, and about 32 MiB for its log.
            machine.fill(50 << 20);
            sleep(10 * SECOND).await;
            node.command(Command::put("key", "value")).await.unwrap();
        });
    });
}
