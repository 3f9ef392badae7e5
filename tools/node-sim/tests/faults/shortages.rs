//! A node without free space or descriptors waits until it has some.

use std::{ops::Range, time::Duration};

use skiff::{Consistency, Cursor, Host, Node, Outcome, disk::DiskPersistence};
use skiff_kv::{Command, Kv};
use skiff_sim_kernel::Machine;
use tokio::time::{sleep, timeout};

use crate::{DATA_DIR, SECOND, simulate, until_power_cut};

const MEBI: usize = 1 << 20;
const JOINER: &str = "127.0.0.1:7001";

async fn runs_on(node: &Node) -> bool {
    timeout(5 * SECOND, node.stopped()).await.is_err()
}

async fn joiner() -> Node {
    Node::builder().id("b").listen(JOINER).data_dir(DATA_DIR).start().await.expect("it starts")
}

/// The leader of a cluster of one node, which needs no disk.
async fn leader_in_memory() -> Node {
    let builder = Node::builder().id("a").listen("127.0.0.1:7000").in_memory().bootstrap();
    let leader = builder.log_keep(0, 0).start().await.expect("it starts");
    leader.ready().await.expect("it runs");
    leader
}

#[test_fork::test]
fn a_new_member_waits_for_the_space_of_its_first_state() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let leader = leader_in_memory().await;
            let joiner = joiner().await;
            machine.fill(0);
            let free_later = async {
                assert!(runs_on(&joiner).await);
                machine.unfill();
            };
            let (added, ()) = tokio::join!(leader.add_voter(JOINER), free_later);
            added.unwrap();
            leader.command("stored by both").await.unwrap();
        });
    });
}

/// Removes a member whose disk is full, so that the member cannot record its removal.
async fn removed_without_space(machine: Machine) -> Node {
    let leader = leader_in_memory().await;
    let member = joiner().await;
    leader.add_voter(JOINER).await.expect("the member is reachable");
    machine.fill(0);
    leader.remove("b").await.expect("a quorum");
    assert!(runs_on(&member).await);
    member
}

#[test_fork::test]
fn a_removed_member_waits_for_the_space_of_its_identity() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let member = removed_without_space(machine).await;
            machine.unfill();
            sleep(SECOND).await;
            member.stop().await.unwrap();
        });
    });
}

#[test_fork::test]
fn a_stop_ends_the_wait_and_reports_the_identity_that_is_not_stored() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let member = removed_without_space(machine).await;
            let stopped = timeout(5 * SECOND, member.stop()).await.expect("the stop is prompt");
            assert!(stopped.unwrap_err().to_string().contains("IDENTITY"));
        });
    });
}

/// Submits the commands together, so that they share a write.
async fn submit(node: &Node, numbers: Range<u8>, length: usize) {
    let mut commands = tokio::task::JoinSet::new();
    for number in numbers {
        let node = node.clone();
        commands.spawn(async move { node.command(vec![number; length]).await });
    }
    let _some_are_refused = timeout(2 * SECOND, commands.join_all()).await;
}

#[test_fork::test]
fn a_write_of_several_batches_waits_for_a_descriptor_for_its_segment() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let disk = DiskPersistence::new(DATA_DIR).segment_size(64 << 10);
            let builder = Node::builder().id("a").listen("127.0.0.1:7000").bootstrap();
            let node = builder.persistence(disk).start().await.unwrap();
            node.command("first").await.unwrap();
            machine.exhaust_descriptors(5 * SECOND);
            submit(&node, 0..40, 5000).await;
            assert!(runs_on(&node).await);
            node.command("last").await.unwrap();
        });
    });
}

/// A sole voter with a large hold, whose next segment is
/// due while it has no descriptor.
async fn refusing_without_descriptors(machine: Machine) -> Node {
    let disk = DiskPersistence::new(DATA_DIR).segment_size(64 << 10);
    let builder = Node::builder().id("a").listen("127.0.0.1:7000").bootstrap().persistence(disk);
    let node = builder.disk_reserve_bytes(1).log_keep(0, 0).start().await.expect("it starts");
    node.command("first").await.expect("a quorum");
    node.hold_feed("outbox", Cursor::START).await.expect("a quorum");
    for _ in 0..100 {
        node.command(vec![0; 10_000]).await.expect("a quorum");
    }
    node.snapshot().await.expect("the disk works");
    machine.exhaust_descriptors(20 * SECOND);
    submit(&node, 0..40, 5000).await;
    sleep(5 * SECOND).await;
    node
}

#[test_fork::test]
fn a_lack_of_descriptors_is_not_reported_as_a_full_disk() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let node = refusing_without_descriptors(machine).await;
            let status = node.status().await;
            let codes: Vec<_> = status.conditions.iter().map(|it| it.code.as_str()).collect();
            assert_eq!(codes, ["descriptors-exhausted"]);
            assert!(!status.disk_full);
            let refused = node.command("refused").await.unwrap_err();
            assert_eq!((refused.code(), refused.outcome()), ("EUNWRITABLE", Outcome::NotApplied));
        });
    });
}

#[test_fork::test]
fn a_lack_of_descriptors_drops_no_hold() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let node = refusing_without_descriptors(machine).await;
            sleep(30 * SECOND).await;
            node.command("last").await.unwrap();
            node.feed_from(Cursor::START).await.unwrap().next().await.unwrap();
        });
    });
}

async fn group_with_hold(machine: Machine) -> (Host, Node) {
    machine.set_capacity(64 * MEBI);
    let builder = Host::builder().id("a").listen("127.0.0.1:7000").data_dir(DATA_DIR);
    let host = builder.start().await.expect("the host starts");
    let group = host.group(7).log_keep(0, 0).max_feed_hold_bytes(MEBI as u64);
    let node = group.bootstrap().start().await.expect("the group starts");
    node.command("first").await.expect("a quorum");
    node.hold_feed("outbox", Cursor::START).await.expect("a quorum");
    (host, node)
}

#[test_fork::test]
fn the_retries_of_a_refused_write_do_not_count_towards_a_hold() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let (_host, node) = group_with_hold(machine).await;
            node.snapshot().await.unwrap();
            machine.fill(0);
            submit(&node, 0..1, 100_000).await;
            sleep(Duration::from_secs(60)).await;
            machine.unfill();
            sleep(5 * SECOND).await;
            node.command("last").await.unwrap();
            node.feed_from(Cursor::START).await.unwrap();
        });
    });
}

#[test_fork::test]
fn a_hold_advances_on_a_host_without_free_space() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let (_host, node) = group_with_hold(machine).await;
            let mut feed = node.feed_from(Cursor::START).await.unwrap();
            feed.next().await.unwrap();
            for _ in 0..3 {
                machine.fill(0);
                sleep(2 * SECOND).await;
            }
            node.command("ordinary").await.unwrap_err();
            node.hold_feed("outbox", feed.cursor()).await.unwrap();
            assert_eq!(node.feed_holds().await.unwrap()["outbox"], feed.cursor());
        });
    });
}

#[test_fork::test]
fn deletions_are_refused_before_they_use_up_the_reserve_of_a_host() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let (host, _other) = group_with_hold(machine).await;
            let group = host.group(8).state_machine(Kv::new()).snapshot_after(None, None);
            let node = group.bootstrap().start().await.unwrap();
            node.ready().await.unwrap();
            let mut accepted = 0;
            for _ in 0..1000 {
                machine.fill(0);
                sleep(2 * SECOND).await;
                match node.command(Command::delete("k".repeat(15_000))).await {
                    Ok(_) => accepted += 1,
                    Err(error) => assert_eq!(error.code(), "ENOSPC", "after {accepted}"),
                }
            }
            assert!((100..1000).contains(&accepted), "{accepted} deletions were accepted");
            node.read(Consistency::Linearizable, Kv::len).await.unwrap();
        });
    });
}

#[test_fork::test]
fn ordinary_commands_are_refused_before_they_use_up_the_reserve_of_a_host() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let (host, _other) = group_with_hold(machine).await;
            let node = host.group(8).snapshot_after(None, None).bootstrap().start().await.unwrap();
            // The group has no hold, which would get it refused earlier.
            node.ready().await.unwrap();
            machine.fill(0);
            sleep(2 * SECOND).await;
            // This is more than a group keeps free, but too little to end the journal's shortage.
            machine.unfill();
            machine.fill(5 * MEBI);
            sleep(2 * SECOND).await;
            node.command("accepted").await.unwrap();
            let mut refusals = 0;
            while refusals < 10 {
                let Err(error) = node.command(vec![0; 15_000]).await else {
                    sleep(SECOND / 50).await;
                    continue;
                };
                assert_eq!(error.code(), "ENOSPC");
                refusals += 1;
                sleep(SECOND).await;
            }
            node.read(Consistency::Linearizable, |_| ()).await.unwrap();
        });
    });
}

#[test_fork::test]
fn a_member_waits_for_a_descriptor_to_restore_a_snapshot() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let leader = leader_in_memory().await;
            leader.command("first").await.unwrap();
            leader.snapshot().await.unwrap();
            let joiner = joiner().await;
            machine.slow_disk(5 * SECOND, SECOND / 200);
            let exhaust = async {
                // The log restarts in a new segment, between storing the snapshot and restoring it.
                while machine.operate(segments) < 2 {
                    sleep(Duration::from_millis(1)).await;
                }
                machine.exhaust_descriptors(3 * SECOND);
            };
            let (added, ()) = tokio::join!(leader.add_voter(JOINER), exhaust);
            assert!(runs_on(&joiner).await);
            added.unwrap();
        });
    });
}

fn segments() -> usize {
    let files = std::fs::read_dir(DATA_DIR).expect("the directory").flatten();
    files.filter(|file| file.file_name().to_string_lossy().starts_with("log-")).count()
}

#[test_fork::test]
fn a_host_without_space_for_a_further_segment_keeps_recycling_its_own() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let (host, other) = group_with_hold(machine).await;
            other.release_feed("outbox").await.unwrap();
            let group = host.group(8).snapshot_after(Some(10), None).log_keep(0, 0);
            let node = group.bootstrap().start().await.unwrap();
            machine.fill(0);
            sleep(2 * SECOND).await;
            machine.unfill();
            machine.fill(5 * MEBI);
            sleep(2 * SECOND).await;
            // These take three segments, and no snapshot has to keep them.
            for _ in 0..800 {
                let mut refusals = 0;
                while let Err(error) = node.command(vec![0; 15_000]).await {
                    refusals += 1;
                    assert!(refusals < 10, "{error}");
                    sleep(SECOND).await;
                }
                sleep(SECOND / 50).await;
            }
        });
    });
}

#[test_fork::test]
fn a_group_runs_on_without_a_descriptor_to_sync_the_name_of_a_snapshot() {
    for delay_ms in (0..200).step_by(10) {
        let test = move |machine: Machine| async move {
            let (_host, node) = group_with_hold(machine).await;
            machine.slow_disk(SECOND, SECOND / 10);
            // A hang that begins during the sync of the file delays its rename.
            let exhaust = async {
                sleep(Duration::from_millis(delay_ms)).await;
                machine.hang_disk(2 * SECOND);
                sleep(SECOND).await;
                machine.exhaust_descriptors(3 * SECOND);
            };
            let (_may_fail, ()) = tokio::join!(node.snapshot(), exhaust);
            assert!(runs_on(&node).await, "after {delay_ms} ms");
            node.snapshot().await.expect("the descriptors have returned");
        };
        simulate(delay_ms, move |machine| until_power_cut(machine, test(machine)));
    }
}
