//! The directories and snapshot files that a node depends on.

use std::{fs, path::PathBuf};

use skiff::{Builder, Consistency, Host, Node, Role};
use skiff_kv::{Command, Kv};
use skiff_sim_kernel::{Crash, DiskOperation, Machine};
use tokio::time::{sleep, timeout};

use crate::{DATA_DIR, SECOND, simulate, single, try_until_power_cut, until_power_cut};

/// The directory of the group 7 on a host.
const GROUP_DIR: &str = "/data/node/groups/7";

async fn start(is_hosted: bool) -> Node<Kv> {
    let mut builder = single();
    if is_hosted {
        let host = Host::builder().id("a").listen("127.0.0.1:7000").data_dir(DATA_DIR);
        builder = host.start().await.expect("the host starts").group(7).bootstrap();
    }
    builder.state_machine(Kv::new()).start().await.expect("the node starts")
}

async fn stored_keys(is_hosted: bool) -> usize {
    let node = start(is_hosted).await;
    node.ready().await.expect("the node runs");
    node.read(Consistency::Linearizable, Kv::len).await.expect("a quorum")
}

/// Creates `directory` without a sync, as `mkdir -p` or an interrupted start would. A write that is
/// acknowledged afterwards must survive every outcome of a power cut.
fn assert_survives_unsynced(directory: &'static str, is_hosted: bool, has_run_before: bool) {
    for seed in 0..12 {
        let test = move |machine: Machine| {
            if has_run_before {
                let host = Host::builder().id("a").listen("127.0.0.1:7000").data_dir(DATA_DIR);
                until_power_cut(machine, async { host.start().await.is_ok() });
            }
            machine.operate(|| fs::create_dir_all(directory)).expect("space");
            until_power_cut(machine, async move {
                let node = start(is_hosted).await;
                node.command(Command::put("key", "value")).await.expect("a quorum");
                std::mem::forget(node);
            });
            until_power_cut(machine, stored_keys(is_hosted))
        };
        assert_eq!(simulate(seed, test), 1, "seed {seed}");
    }
}

#[test_fork::test]
fn a_data_directory_that_exists_but_is_not_durable_is_synced() {
    assert_survives_unsynced(DATA_DIR, false, false);
    assert_survives_unsynced(GROUP_DIR, true, false);
}

#[test_fork::test]
fn a_group_directory_that_exists_but_is_not_durable_is_synced() {
    assert_survives_unsynced(GROUP_DIR, true, true);
}

fn snapshot_files() -> Vec<PathBuf> {
    let entries = fs::read_dir(GROUP_DIR).expect("the directory").flatten();
    let snapshots = entries.filter(|it| it.file_name().to_string_lossy().starts_with("snapshot-"));
    snapshots.map(|entry| entry.path()).collect()
}

/// A start may discard the log for a snapshot that it finds, such as one from the leader.
#[test_fork::test]
fn a_snapshot_that_a_kill_left_unsynced_is_durable_after_the_next_start() {
    for seed in 0..24 {
        let test = move |machine: Machine| {
            let _killed = try_until_power_cut(machine, async move {
                let node = start(true).await;
                node.command(Command::put("key", "value")).await.expect("a quorum");
                sleep(SECOND).await;
                machine.crash_at(Crash::Kill, Some(DiskOperation::Sync), seed % 3);
                let _may_finish = node.snapshot().await;
            });
            machine.cancel_disk_faults();
            let found = until_power_cut(machine, async {
                std::mem::forget(start(true).await);
                snapshot_files()
            });
            machine.operate(|| found.iter().all(|file| file.exists()))
        };
        assert!(simulate(seed.into(), test), "seed {seed}");
    }
}

#[test_fork::test]
fn deleting_the_snapshots_of_a_group_while_one_is_written_loses_nothing() {
    let test = |machine: Machine| {
        until_power_cut(machine, async move {
            let node = start(true).await;
            node.command(Command::put("key", "value")).await.unwrap();
            machine.slow_disk(5 * SECOND, SECOND);
            let delete = async {
                while machine.operate(snapshot_files).len() < 2 {
                    sleep(SECOND / 100).await;
                }
                machine.operate(|| snapshot_files().iter().try_for_each(fs::remove_file)).unwrap();
            };
            let (taken, ()) = tokio::join!(node.snapshot(), delete);
            assert!(taken.is_err(), "the deletion has missed the unfinished file");
            sleep(20 * SECOND).await;
            node.stop().await.unwrap();
        });
        until_power_cut(machine, stored_keys(true))
    };
    assert_eq!(simulate(1, test), 1);
}

fn founder(name: &str, port: u16) -> Builder<Kv> {
    let node = Node::builder().id(name).listen(format!("127.0.0.1:{port}"));
    let node = node.data_dir(format!("/data/{name}")).state_machine(Kv::new());
    node.peers(["127.0.0.1:7000", "127.0.0.1:7001"])
}

/// Creates a cluster of two, and deletes the initial snapshot of `b` long before the first
/// election.
async fn delete_initial_snapshot(machine: Machine) -> [Node<Kv>; 2] {
    let slow = |name, port| {
        founder(name, port).min_election_timeout(9 * SECOND).max_election_timeout(10 * SECOND)
    };
    let a = slow("a", 7000).start().await.expect("the node starts");
    let b = slow("b", 7001).start().await.expect("the node starts");
    while b.status().await.snapshot == 0 {
        sleep(SECOND / 100).await;
    }
    let initial = format!("/data/b/snapshot-{:020}-{:020}", 1, 1);
    machine.operate(|| fs::remove_file(initial)).expect("the file exists");
    [a, b]
}

async fn keys_of_founders() -> usize {
    let _a = founder("a", 7000).start().await.expect("the node starts");
    let b = founder("b", 7001).start().await.expect("the node starts");
    let ready = timeout(60 * SECOND, b.ready()).await;
    ready.expect("both have their data").expect("the node runs");
    b.read(Consistency::Linearizable, Kv::len).await.expect("a quorum")
}

#[test_fork::test]
fn a_deleted_initial_snapshot_is_replaced_before_any_entry_is_applied() {
    let test = |machine: Machine| {
        until_power_cut(machine, async move {
            let [a, b] = delete_initial_snapshot(machine).await;
            sleep(30 * SECOND).await;
            let leader = if a.role() == Role::Leader { &a } else { &b };
            leader.command(Command::put("key", "value")).await.unwrap();
        });
        until_power_cut(machine, keys_of_founders())
    };
    assert_eq!(simulate(1, test), 1);
}

#[test_fork::test]
fn a_deleted_initial_snapshot_is_replaced_at_a_stop() {
    let test = |machine: Machine| {
        until_power_cut(machine, async move {
            let [_a, b] = delete_initial_snapshot(machine).await;
            b.stop().await.unwrap();
        });
        until_power_cut(machine, keys_of_founders())
    };
    assert_eq!(simulate(1, test), 0);
}

#[test_fork::test]
fn a_state_that_could_not_be_saved_is_saved_as_soon_as_space_returns() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let node = start(true).await;
            node.command(Command::put("key", "value")).await.unwrap();
            for _ in 0..3 {
                machine.fill(0);
                sleep(2 * SECOND).await;
            }
            machine.operate(|| snapshot_files().iter().try_for_each(fs::remove_file)).unwrap();
            machine.fill(0);
            sleep(8 * SECOND).await;
            assert!(machine.operate(snapshot_files).is_empty());
            machine.unfill();
            sleep(4 * SECOND).await;
            assert_eq!(machine.operate(snapshot_files).len(), 1);
        });
    });
}
