//! An acknowledged feed hold keeps the feed.

use std::time::Duration;

use skiff::{Cursor, FeedError, FeedItem, Node};
use skiff_kv::Command;
use skiff_redb::RedbKv;
use skiff_sim_kernel::{Crash, DiskOperation, Machine};
use tokio::time::sleep;

use crate::{SECOND, engines::start_redb, simulate, single, try_until_power_cut, until_power_cut};

#[test_fork::test]
fn a_new_hold_that_a_compaction_overtakes_is_not_acknowledged() {
    let mut refused = 0;
    for delay_ms in (0..320).step_by(20) {
        let race = move |machine: Machine| async move {
            let node = single().log_keep(0, 0).start().await.unwrap();
            node.command("first").await.unwrap();
            let after_first = node.cursor();
            node.command("second").await.unwrap();
            machine.slow_disk(SECOND, Duration::from_millis(100));
            let hold = async {
                sleep(Duration::from_millis(delay_ms)).await;
                node.hold_feed("outbox", Cursor::START).await
            };
            let (_, held) = tokio::join!(node.snapshot(), hold);
            sleep(SECOND).await;
            let repeated = node.hold_feed("outbox", Cursor::START).await;
            let advanced = node.hold_feed("outbox", after_first).await;
            let can_deliver = node.feed_from(Cursor::START).await.is_ok();
            let results = [held.is_ok(), repeated.is_ok(), advanced.is_ok()];
            assert_eq!(results, [can_deliver; 3], "after {delay_ms} ms");
            can_deliver
        };
        refused +=
            u32::from(!simulate(delay_ms, move |machine| until_power_cut(machine, race(machine))));
    }
    assert!((1..16).contains(&refused), "the delays miss the race: {refused} holds were refused");
}

async fn first_command(node: &Node<RedbKv>) -> Result<Command, FeedError> {
    let mut feed = node.feed_from(Cursor::START).await?;
    loop {
        if let Some(FeedItem::Command { command, .. }) = feed.next().await? {
            return Ok(command);
        }
    }
}

/// Injects a fault before the idle checkpoint that follows a command in a session, and cuts the
/// power after that checkpoint. Only the history shows that the command was no retry.
fn first_command_after(
    seed: u64,
    fault: impl FnOnce(Machine) + Send + 'static,
) -> Result<Command, FeedError> {
    simulate(seed, move |machine| {
        let _may_crash = try_until_power_cut(machine, async move {
            let node = start_redb().await;
            node.hold_feed("outbox", Cursor::START).await.expect("a quorum");
            let mut session = node.session().await.expect("a quorum");
            session.command(Command::put("key", "value")).await.expect("a quorum");
            sleep(SECOND / 2).await;
            fault(machine);
            sleep(2 * SECOND).await;
            std::mem::forget(node);
        });
        std::thread::sleep(10 * SECOND);
        until_power_cut(machine, async { first_command(&start_redb().await).await })
    })
}

#[test_fork::test]
fn a_held_feed_survives_a_checkpoint_without_descriptors() {
    let delivered = first_command_after(1, |machine| machine.exhaust_descriptors(5 * SECOND));
    assert_eq!(delivered.unwrap(), Command::put("key", "value"));
}

#[test_fork::test]
fn a_held_feed_survives_one_failed_write_of_its_history() {
    let delivered = first_command_after(1, |machine| {
        machine.fail_next(DiskOperation::Name);
        // The power fails at the second attempt, which must therefore precede the checkpoint.
        machine.crash_at(Crash::PowerCut, Some(DiskOperation::Name), 1);
    });
    assert_eq!(delivered.unwrap(), Command::put("key", "value"));
}

#[test_fork::test]
fn a_held_feed_survives_a_checkpoint_after_the_store_has_failed() {
    // Some delays hit the sync of the directory, which fails the whole store.
    for delay_ms in (500..700).step_by(10) {
        let delivered = first_command_after(delay_ms, move |machine| {
            machine.slow_disk(SECOND, Duration::from_millis(100));
            tokio::spawn(async move {
                sleep(Duration::from_millis(delay_ms)).await;
                machine.fail_next(DiskOperation::Sync);
            });
        });
        assert!(delivered.is_ok(), "after {delay_ms} ms: {delivered:?}");
    }
}

#[test_fork::test]
fn a_hold_before_compacted_entries_without_commands_is_copied_to_a_new_member() {
    let test = async {
        let node = single().log_keep(0, 0).start().await.unwrap();
        // These entries have no command.
        node.hold_feed("earlier", Cursor::START).await.unwrap();
        node.release_feed("earlier").await.unwrap();
        node.snapshot().await.unwrap();
        sleep(SECOND).await;
        node.hold_feed("outbox", Cursor::START).await.unwrap();
        node.command("held").await.unwrap();
        node.snapshot().await.unwrap();

        let joiner = Node::builder().id("b").listen("127.0.0.1:7001").data_dir("/data/b");
        let joiner = joiner.start().await.unwrap();
        node.add_voter("127.0.0.1:7001").await.unwrap();
        let held = node.feed_holds().await.unwrap()["outbox"];
        let item = joiner.feed_from(held).await.unwrap().next().await.unwrap();
        assert!(matches!(item, Some(FeedItem::Command { .. })), "{item:?}");
    };
    simulate(1, |machine| until_power_cut(machine, test));
}

#[test_fork::test]
fn repeating_a_hold_on_a_member_with_a_copy_leaves_the_hold_in_place() {
    let test = async {
        let node = single().log_keep(0, 0).start().await.unwrap();
        node.command("delivered").await.unwrap();
        let cursor = node.cursor();
        node.hold_feed("outbox", cursor).await.unwrap();
        node.snapshot().await.unwrap();

        let joiner = Node::builder().id("b").listen("127.0.0.1:7001").data_dir("/data/b");
        let joiner = joiner.start().await.unwrap();
        node.add_voter("127.0.0.1:7001").await.unwrap();
        node.transfer_leadership(Some("b")).await.unwrap();
        joiner.hold_feed("outbox", cursor).await.unwrap();
        sleep(5 * SECOND).await;
        assert_eq!(joiner.feed_holds().await.unwrap()["outbox"], cursor);
        joiner.feed_from(cursor).await.unwrap();
    };
    simulate(1, |machine| until_power_cut(machine, test));
}
