//! A feed hold keeps its items until the space ends, and its consumer can then free that space.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::path::Path;

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, CommandError, Cursor, Emitter, FeedError, Host, Node, Outcome, Snapshots,
    StateMachine, Stateless, disk::DiskPersistence,
};
use skiff_sim_kernel::Machine;
use tokio::time::{sleep, timeout};

use crate::{DATA_DIR, SECOND, simulate, until_power_cut};

const MEBI: usize = 1 << 20;
const VOLUME: usize = 64 * MEBI;
const COMMAND_BYTES: usize = 100_000;
const HOLD: &str = "outbox";
const ON_DISK: &str = "127.0.0.1:7000";

/// A sole voter with a hold at the start of its log.
async fn on_disk(machine: Machine) -> Node {
    machine.set_capacity(VOLUME);
    let disk = DiskPersistence::new(DATA_DIR).segment_size(MEBI as u64);
    let builder = Node::builder()
        .id("a")
        .listen(ON_DISK)
        .persistence(disk)
        .forward_commands(true)
        .bootstrap();
    let node = builder.snapshot_after(Some(50), None).start().await.expect("it starts");
    node.hold_feed(HOLD, Cursor::START).await.expect("a quorum");
    node
}

/// Adds a voter that never lacks space.
async fn add_in_memory(leader: &Node, name: &str, address: &str) -> Node {
    let builder = Node::builder().id(name).listen(address).in_memory();
    let node = builder.snapshot_after(Some(50), None).start().await.expect("it starts");
    leader.add_voter(address).await.expect("it is reachable");
    node
}

async fn write(node: &Node) -> Result<(), CommandError> {
    sleep(SECOND / 10).await;
    node.command(vec![0; COMMAND_BYTES]).await.map(drop)
}

/// Writes until the refusals last. Returns the number of accepted commands.
async fn fill(node: &Node) -> usize {
    let mut accepted = 0;
    let mut refusals = 0;
    while refusals < 100 {
        let Err(error) = write(node).await else {
            accepted += 1;
            assert!(accepted * COMMAND_BYTES <= VOLUME, "the hold was dropped");
            refusals = 0;
            continue;
        };
        assert_eq!((error.code(), error.outcome()), ("ENOSPC", Outcome::NotApplied), "{error}");
        assert!(error.to_string().contains("feed hold `outbox`"), "{error}");
        refusals += 1;
    }
    assert!(accepted * COMMAND_BYTES > VOLUME / 3, "only {accepted} commands were accepted");
    accepted
}

/// The cursors after the first `count` commands.
async fn consume(node: &Node, count: usize) -> Vec<Cursor> {
    let mut feed = node.feed_from(Cursor::START).await.expect("the hold keeps the feed");
    let mut cursors = Vec::new();
    for _ in 0..count {
        feed.next().await.expect("the hold keeps the feed");
        cursors.push(feed.cursor());
    }
    cursors
}

/// Writes a quarter of the volume, after the time that a recovery may take.
async fn assert_resumes(node: &Node) {
    sleep(20 * SECOND).await;
    for _ in 0..VOLUME / 4 / COMMAND_BYTES {
        write(node).await.expect("the log was compacted");
    }
}

#[test_fork::test]
fn a_hold_fills_the_volume_and_its_consumer_frees_it() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let node = on_disk(machine).await;
            let accepted = fill(&node).await;
            for cursor in consume(&node, accepted).await {
                node.hold_feed(HOLD, cursor).await.unwrap();
            }
            assert_resumes(&node).await;
        });
    });
}

/// Uses up the reserve with advances that free nothing.
async fn advance_until_skipped(node: &Node, cursors: &[Cursor]) {
    for cursor in cursors {
        node.hold_feed("second", *cursor).await.unwrap();
        if node.feed_holds().await.unwrap()["second"] != *cursor {
            let created = node.hold_feed("third", *cursor).await;
            return assert!(matches!(created, Err(FeedError::Write(CommandError::Full { .. }))));
        }
    }
    panic!("the reserve has not ended");
}

#[test_fork::test]
fn a_hold_that_frees_the_log_moves_after_the_reserve_has_ended() {
    for (has_leader_with_space, releases) in [(false, false), (false, true), (true, false)] {
        simulate(1, move |machine| {
            until_power_cut(machine, async move {
                let mut node = on_disk(machine).await;
                let _member = node.clone();
                if has_leader_with_space {
                    let other = add_in_memory(&node, "b", "127.0.0.1:7001").await;
                    node.transfer_leadership(Some("b")).await.unwrap();
                    node = other;
                }
                for _ in 0..1000 {
                    node.command("small").await.unwrap();
                }
                let accepted = fill(&node).await;
                let cursors = consume(&node, 1000 + accepted).await;
                advance_until_skipped(&node, &cursors).await;

                node.release_feed("second").await.unwrap();
                if releases {
                    node.release_feed(HOLD).await.unwrap();
                } else {
                    node.hold_feed(HOLD, *cursors.last().unwrap()).await.unwrap();
                }
                assert_resumes(&node).await;
            });
        });
    }
}

#[test_fork::test]
fn callers_on_a_follower_and_remote_clients_learn_the_hold() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let full = on_disk(machine).await;
            let _leader = add_in_memory(&full, "b", "127.0.0.1:7001").await;
            full.transfer_leadership(Some("b")).await.unwrap();
            fill(&full).await;
            let client = Client::<Stateless>::new("skiff", [ON_DISK]).unwrap();
            let error = client.command(vec![0]).await.unwrap_err();
            assert!(error.to_string().contains("feed hold `outbox`"), "{error}");
            full.release_feed(HOLD).await.unwrap();
            assert_resumes(&full).await;
        });
    });
}

/// After a release, a snapshot may replace the follower's log. After an advance, it compacts its log.
#[test_fork::test]
fn a_follower_that_cannot_store_the_change_of_a_hold_catches_up() {
    for (releases, restarts) in [(false, 0), (true, 0), (false, 3), (true, 3)] {
        simulate(1, move |machine| {
            until_power_cut(machine, async move {
                let mut full = on_disk(machine).await;
                let leader = add_in_memory(&full, "b", "127.0.0.1:7001").await;
                let _third = add_in_memory(&full, "c", "127.0.0.1:7002").await;
                full.transfer_leadership(Some("b")).await.unwrap();
                for _ in 0..620 {
                    write(&leader).await.unwrap();
                }
                // These fill the follower's last segment to its last page.
                for _ in 0..2000 {
                    leader.command(vec![0; 3000]).await.unwrap();
                    sleep(SECOND / 100).await;
                }
                assert!(full.applied() < leader.applied());
                let cursors = consume(&full, 400).await;
                for _ in 0..restarts {
                    full.stop().await.unwrap();
                    machine.fill(0);
                    let disk = DiskPersistence::new(DATA_DIR).segment_size(MEBI as u64);
                    let builder = Node::builder().id("a").listen(ON_DISK).persistence(disk);
                    full = builder.snapshot_after(Some(50), None).start().await.unwrap();
                    sleep(5 * SECOND).await;
                }

                if releases {
                    leader.release_feed(HOLD).await.unwrap();
                } else {
                    machine.fill(0);
                    leader.hold_feed(HOLD, cursors[399]).await.unwrap();
                }
                sleep(60 * SECOND).await;
                let status = full.status().await;
                assert_eq!(full.applied(), leader.applied(), "{status:?}");
                assert_eq!(status.conditions, []);
                assert!(Path::new(DATA_DIR).join("START-SPACE").exists());
                if !releases {
                    full.feed_from(cursors[399]).await.unwrap().next().await.unwrap();
                }
            });
        });
    }
}

#[test_fork::test]
fn a_host_refuses_the_group_with_the_hold_and_serves_the_others() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            machine.set_capacity(4 * VOLUME);
            let builder = Host::builder().id("a").listen(ON_DISK).data_dir(DATA_DIR);
            let host = builder.start().await.unwrap();
            let held = host.group(9).bootstrap().start().await.unwrap();
            held.hold_feed(HOLD, Cursor::START).await.unwrap();
            let mut others = Vec::new();
            for group in 1..=8 {
                others.push(host.group(group).bootstrap().start().await.unwrap());
            }
            let mut accepted = 0;
            for other in others.iter().cycle().take(6 * VOLUME / COMMAND_BYTES) {
                write(other).await.unwrap();
                match write(&held).await {
                    Ok(()) => accepted += 1,
                    Err(error) => assert!(error.to_string().contains("`outbox`"), "{error}"),
                }
            }
            assert!((VOLUME..4 * VOLUME).contains(&(accepted * COMMAND_BYTES)), "{accepted}");
            consume(&held, accepted).await;
            held.release_feed(HOLD).await.unwrap();
            assert_resumes(&held).await;
        });
    });
}

/// Advances the hold after each item, as the documented consumers do, until the feed is idle.
async fn follow<M: Snapshots>(node: &Node<M>, hold: &str) {
    let cursor = node.feed_holds().await.unwrap()[hold];
    let mut feed = node.feed_from(cursor).await.unwrap();
    while let Ok(item) = timeout(20 * SECOND, feed.next()).await {
        item.unwrap();
        node.hold_feed(hold, feed.cursor()).await.unwrap();
    }
}

/// Fills the volume with small commands, of which `per_write` share a page.
async fn fill_with_small_commands(node: &Node, per_write: usize) {
    let mut refusals = 0;
    while refusals < 20 {
        let results = join_all((0..per_write).map(|_| node.command("small"))).await;
        if results.iter().any(Result::is_err) {
            refusals += 1;
            sleep(SECOND).await;
        }
    }
}

async fn assert_consumer_frees_small_commands(machine: Machine, per_write: usize) {
    let node = on_disk(machine).await;
    machine.set_capacity(VOLUME / 4);
    fill_with_small_commands(&node, per_write).await;
    follow(&node, HOLD).await;
    let status = node.status().await;
    assert!(status.feed_holds[0].bytes < 5 * MEBI as u64, "{status:?}");
    node.command("small").await.unwrap();
}

#[test_fork::test]
fn a_consumer_that_has_read_everything_does_not_hold_its_own_advances() {
    simulate(1, |machine| {
        until_power_cut(machine, assert_consumer_frees_small_commands(machine, 1));
    });
}

#[test_fork::test]
fn a_consumer_whose_advances_cost_more_than_they_free_gets_no_error() {
    simulate(1, |machine| {
        until_power_cut(machine, assert_consumer_frees_small_commands(machine, 4));
    });
}

/// Emits an item of the length that each command names.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Expander;

impl StateMachine for Expander {
    type Command = usize;
    type Response = ();
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, length: usize, _: At, feed: &mut Emitter<Self>) {
        feed.emit(&"x".repeat(length));
    }
}

#[test_fork::test]
fn the_size_of_a_hold_includes_its_items_also_after_a_restart() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            machine.set_capacity(VOLUME);
            let start = || {
                let disk = DiskPersistence::new(DATA_DIR).segment_size(MEBI as u64);
                let builder = Node::builder().state_machine(Expander).id("a").persistence(disk);
                builder.bootstrap().start()
            };
            let assert_lags = async |node: &Node<Expander>| {
                sleep(5 * SECOND).await;
                let status = node.status().await;
                assert!(status.feed_holds[0].bytes > VOLUME as u64 / 2, "{status:?}");
                assert_eq!(status.conditions[0].code, "feed-hold-lagging");
            };
            let node = start().await.unwrap();
            node.hold_feed(HOLD, Cursor::START).await.unwrap();
            for _ in 0..100 {
                node.command(VOLUME / 150).await.unwrap();
                sleep(SECOND / 2).await;
            }
            assert_lags(&node).await;
            node.snapshot().await.unwrap();
            node.stop().await.unwrap();

            let node = start().await.unwrap();
            assert_lags(&node).await;
            while node.command(VOLUME / 150).await.is_ok() {
                sleep(SECOND / 2).await;
            }
            follow(&node, HOLD).await;
            node.command(VOLUME / 150).await.unwrap();
        });
    });
}

/// The full member has not stored the entries before the release, so only more space helps.
#[test_fork::test]
fn a_quorum_that_needs_a_full_member_behind_the_leader_resumes_on_a_larger_volume() {
    simulate(1, |machine| {
        until_power_cut(machine, async move {
            let full = on_disk(machine).await;
            let leader = add_in_memory(&full, "b", "127.0.0.1:7001").await;
            let third = add_in_memory(&full, "c", "127.0.0.1:7002").await;
            full.transfer_leadership(Some("b")).await.unwrap();
            for _ in 0..700 {
                write(&leader).await.unwrap();
            }
            third.stop().await.unwrap();
            leader.release_feed(HOLD).await.unwrap_err();

            machine.set_capacity(2 * VOLUME);
            sleep(20 * SECOND).await;
            full.release_feed(HOLD).await.unwrap();
            assert_resumes(&full).await;
        });
    });
}
