//! The feed's commands and items after restarts, crashes and disk faults.

mod holds;
mod items;
mod machines;
mod relay;

use std::{ops::RangeInclusive, time::Duration};

use skiff::{
    Builder, CommandError, Consistency, Cursor, FeedError, FeedItem, Index, Node, Snapshots,
    StateMachine, disk::DiskPersistence, transport::MemoryNetwork,
};
use skiff_wal::disk::{
    Disk,
    sim::{CrashOutcome, SimDisk},
};

use self::machines::{DurableSum, Engine, Mailer, SLOW, Subject, items_of};
use crate::common::{Counter, TIMEOUT, soon};

/// A command whose items are half a segment of the history.
const LARGE: i64 = 3 * 180_000 + 1;

async fn start_with<M: Subject>(
    disk: &SimDisk,
    configure: fn(Builder<M>) -> Builder<M>,
) -> Node<M> {
    let builder = Node::builder().state_machine(M::open(disk)).id("a").bootstrap();
    let builder = builder.transport(MemoryNetwork::new().transport());
    let builder = builder
        .checkpoint_after_entries(u64::MAX)
        .checkpoint_after_bytes(u64::MAX)
        .checkpoint_when_idle(Duration::from_secs(3600));
    let builder = builder.persistence(DiskPersistence::on(disk.clone()).segment_size(256 << 10));
    let node = configure(builder).start().await.unwrap();
    let replayed = tokio::time::timeout(TIMEOUT, node.replayed()).await;
    assert!(matches!(replayed, Ok(Ok(()))), "{replayed:?}: {:?}", node.status().await);
    node
}

async fn start<M: Subject>(disk: &SimDisk) -> Node<M> {
    start_with(disk, |builder| builder).await
}

/// Sends the commands in a session, each with a retry that reaches the log.
async fn send<M: Subject>(node: &Node<M>, all: RangeInclusive<i64>) -> Result<(), CommandError> {
    let mut session = node.session().await?;
    for command in all {
        let mut changes = node.changes();
        changes.next().await;
        let mut attempt = Box::pin(session.command(command));
        tokio::select! {
            biased;
            result = &mut attempt => { result?; continue }
            () = async {} => {}
        }
        changes.next().await;
        drop(attempt);
        session.retry().await?;
    }
    Ok(())
}

/// The commands from `cursor` to the node's applied index. Checks the items of each.
async fn consume<M>(node: &Node<M>, cursor: Cursor) -> Result<Vec<i64>, FeedError>
where
    M: Snapshots + StateMachine<Command = i64>,
{
    let mut feed = node.feed_from(cursor).await?;
    let mut commands = Vec::new();
    while feed.cursor().index() < node.applied() {
        let item = soon("an item", feed.next()).await?.unwrap();
        if let FeedItem::Command { command, .. } = item {
            let expected = if M::EMITS { items_of(command) } else { Vec::new() };
            assert!(item.emitted::<String>()? == expected, "the items of {command}");
            commands.push(command);
        }
    }
    Ok(commands)
}

fn files(disk: &SimDisk) -> Vec<String> {
    let mut names = disk.list().unwrap();
    names.retain(|name| name.starts_with("feed-"));
    names.sort();
    names
}

#[tokio::test]
async fn session_commands_are_delivered_once_after_checkpoints_and_snapshots() {
    async fn check<M: Subject>() {
        let disk = SimDisk::new();
        for run in 0..4 {
            let node = start::<M>(&disk).await;
            let sent = Vec::from_iter(1..=run * 20);
            assert_eq!(consume(&node, Cursor::START).await.unwrap(), sent);
            let mut by_index = node.feed_at_index(Index(0)).await.unwrap();
            for one in sent {
                let item = by_index.next().await.unwrap().unwrap();
                assert!(matches!(item, FeedItem::Command { command, .. } if command == one));
            }
            send(&node, run * 20 + 1..=run * 20 + 20).await.unwrap();
            if run == 1 {
                node.snapshot().await.unwrap();
            }
            node.stop().await.unwrap();
        }
    }
    check::<Engine>().await;
    check::<Mailer>().await;
    check::<Counter>().await;
}

#[tokio::test(start_paused = true)]
async fn the_feed_matches_the_state_after_a_crash_at_any_disk_operation() {
    async fn check<M: Subject>() {
        for operations in 0.. {
            let disk = SimDisk::new();
            let node = start::<M>(&disk).await;
            disk.halt_after(operations);
            let work = async {
                for first in [1, 3] {
                    send(&node, first..=first + 1).await.ok()?;
                    node.snapshot().await.ok()?;
                }
                send(&node, 5..=5).await.ok()
            };
            let is_complete = soon("the work", work).await.is_some();
            disk.halt_after(0);
            let _failed = node.stop().await;
            let [killed, cut, destroyed] = [(); 3].map(|()| disk.fork());
            killed.kill();
            cut.crash(|_| CrashOutcome::Drop);
            Engine::lose_batches(&cut);
            destroyed.crash_destroying_pages(|_| CrashOutcome::Keep, |_, _| Some(0xa5));
            for disk in [killed, cut, destroyed] {
                let node = start::<M>(&disk).await;
                let sum = node.read(Consistency::Linearizable, M::sum).await.unwrap();
                let commands = consume(&node, Cursor::START).await.unwrap();
                assert!(commands.iter().copied().eq((1..).take(commands.len())), "{commands:?}");
                assert_eq!(commands.iter().sum::<i64>(), sum, "after {operations} operations");
                node.stop().await.unwrap();
            }
            if is_complete {
                break;
            }
        }
    }
    check::<Engine>().await;
    check::<Mailer>().await;
}

/// A stopped node's disk with two frames of plain commands, and the cursor after them.
async fn two_frames() -> (SimDisk, Cursor) {
    let disk = SimDisk::new();
    let node = start::<Mailer>(&disk).await;
    for command in [1, 2] {
        node.command(command).await.unwrap();
        node.snapshot().await.unwrap();
    }
    node.stop().await.unwrap();
    (disk, node.cursor())
}

#[tokio::test(start_paused = true)]
async fn a_missing_corrupt_stale_or_foreign_history_is_a_gap() {
    let (original, end) = two_frames().await;
    let (other, _) = two_frames().await;
    let name = &files(&original)[0];
    let whole = original.content(name).unwrap();
    let mut contents = vec![None, other.content(name), Some(vec![0; whole.len()])];
    contents.extend([0, 4096, 4130].map(|length| Some(whole[..length].to_vec())));
    contents.push(Some(whole[4096..].to_vec()));
    for at in [0, 11, 20, 4096 + 70, 4096 + 90] {
        let mut flipped = whole.clone();
        flipped[at] ^= 0x80;
        contents.push(Some(flipped));
    }
    for content in contents {
        let disk = original.fork();
        content.map_or_else(|| disk.take_away(name), |content| disk.put(name, content));
        let node = start::<Mailer>(&disk).await;
        node.command(4).await.unwrap();
        let error = consume(&node, Cursor::START).await.unwrap_err();
        assert!(matches!(error, FeedError::HistoryLost { through, .. } if through == end.index()));
        assert_eq!(consume(&node, end).await.unwrap(), [4]);
        let item = node.feed_at_index(end.index()).await.unwrap().next().await.unwrap().unwrap();
        assert!(matches!(item, FeedItem::Command { command: 2, .. }), "{item:?}");
        assert_eq!(item.emitted::<String>().unwrap_err().code(), "EHISTORYLOST");
        node.stop().await.unwrap();
    }
}

#[tokio::test]
async fn only_sessions_need_a_history_and_without_it_they_are_skipped() {
    let disk = SimDisk::new();
    let node = start::<Counter>(&disk).await;
    node.command(1).await.unwrap();
    node.snapshot().await.unwrap();
    assert!(files(&disk).is_empty());
    send(&node, 2..=3).await.unwrap();
    let last = node.snapshot().await.unwrap().index;
    node.stop().await.unwrap();
    disk.take_away(&files(&disk)[0]);
    let node = start::<Counter>(&disk).await;
    let mut feed = node.feed_at_index(Index(0)).await.unwrap();
    assert!(matches!(feed.next().await, Ok(Some(FeedItem::Command { command: 1, .. }))));
    let skipped = feed.next().await.unwrap().unwrap();
    assert!(matches!(skipped, FeedItem::Skipped { through, .. } if through == last));
    assert_eq!(consume(&node, Cursor::START).await.unwrap_err().code(), "EHISTORYLOST");
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_large_history_moves_to_disk_and_is_trimmed_with_the_log() {
    let disk = SimDisk::new();
    let node = start::<Mailer>(&disk).await;
    for _ in 0..10 {
        node.command(LARGE).await.unwrap();
    }
    assert_eq!(files(&disk).len(), 5);
    assert_eq!(consume(&node, Cursor::START).await.unwrap(), [LARGE; 10]);
    node.stop().await.unwrap();
    let node = start_with::<Mailer>(&disk, |builder| builder.log_keep(0, 0)).await;
    assert_eq!(consume(&node, Cursor::START).await.unwrap(), [LARGE; 10]);
    let cursor = node.cursor();
    node.snapshot().await.unwrap();
    send(&node, 1..=2).await.unwrap();
    assert_eq!(files(&disk).len(), 1);
    assert_eq!(consume(&node, cursor).await.unwrap(), [1, 2]);
    node.stop().await.unwrap();
}

#[tokio::test]
async fn a_history_that_could_not_be_saved_is_saved_later() {
    let faults: [fn(&SimDisk); 2] =
        [|disk| disk.limit(Some(0)), |disk| disk.take_away(&files(disk)[0])];
    for fault in faults {
        let disk = SimDisk::new();
        let node = start::<Engine>(&disk).await;
        send(&node, 1..=2).await.unwrap();
        node.snapshot().await.unwrap();
        send(&node, 3..=4).await.unwrap();
        fault(&disk);
        let _may_fail = node.snapshot().await;
        assert_eq!(consume(&node, Cursor::START).await.unwrap(), [1, 2, 3, 4]);
        disk.forget_faults();
        node.stop().await.unwrap();
        let node = start::<Engine>(&disk).await;
        assert_eq!(consume(&node, Cursor::START).await.unwrap(), [1, 2, 3, 4]);
        node.stop().await.unwrap();
    }
}

#[tokio::test]
async fn the_history_has_its_documented_format() {
    let (disk, end) = two_frames().await;
    let file = disk.content("feed-00000000000000000002").unwrap();
    let frame = &file[4096..];
    let index = end.index().0.to_le_bytes();
    let items = b"\x03\0\0\0\xa200\x03\0\0\0\xa211";
    assert_eq!((file.len(), &frame[4..13]), (8192, &[87, 0, 0, 0, 0, 0, 0, 0, 1][..]));
    assert_eq!(frame[13..29], end.instance().0.to_le_bytes());
    assert_eq!(frame[45..99], [&index.repeat(4)[..], &14_u64.to_le_bytes(), items].concat());
}

#[tokio::test]
async fn a_history_that_cannot_be_saved_at_the_stop_is_rebuilt() {
    async fn check<M: Subject>() {
        let disk = SimDisk::new();
        let node = start::<M>(&disk).await;
        send(&node, 1..=4).await.unwrap();
        disk.limit(Some(0));
        assert_eq!(node.stop().await.is_ok(), M::EMITS);
        disk.forget_faults();
        let node = start::<M>(&disk).await;
        assert_eq!(consume(&node, Cursor::START).await.unwrap(), [1, 2, 3, 4]);
        node.stop().await.unwrap();
    }
    check::<Engine>().await;
    check::<DurableSum<false>>().await;
}

#[tokio::test(start_paused = true)]
async fn a_paused_clock_waits_for_a_slow_state_machine() {
    let node = start::<Engine>(&SimDisk::new()).await;
    node.command(SLOW).await.unwrap();
    node.stop().await.unwrap();
}
