//! A feed hold on full disks, and on members that start from a snapshot.

use std::time::Duration;

use skiff::{
    Builder, Consistency, Cursor, Node, Role, disk::DiskPersistence, transport::MemoryNetwork,
};
use skiff_wal::disk::{Disk, sim::SimDisk};

use super::{
    LARGE, consume,
    machines::{Engine, Mailer, Subject},
    send, start_with,
};
use crate::common::{Counter, eventually, leader, node_on, soon, until};

/// On the paused clock, twice the time after which a copy without answers counts as stalled.
const BEYOND_STALL: Duration = Duration::from_secs(25);

struct Member<M: Subject> {
    name: &'static str,
    disk: SimDisk,
    node: Node<M>,
}

struct Cluster<M: Subject> {
    network: MemoryNetwork,
    configure: fn(Builder<M>) -> Builder<M>,
    members: Vec<Member<M>>,
}

impl<M: Subject> Cluster<M> {
    /// A cluster with a hold at the start of its feed.
    async fn start(names: &[&'static str], configure: fn(Builder<M>) -> Builder<M>) -> Self {
        let mut cluster = Self { network: MemoryNetwork::new(), configure, members: Vec::new() };
        for name in names {
            let disk = SimDisk::new();
            let builder = cluster.builder(name, &disk);
            let builder = match names {
                [_] => builder.bootstrap(),
                _ => builder.peers(names.iter().copied()),
            };
            let node = builder.start().await.unwrap();
            cluster.members.push(Member { name, disk, node });
        }
        cluster.leader().await.hold_feed("outbox", Cursor::START).await.unwrap();
        cluster
    }

    fn builder(&self, name: &str, disk: &SimDisk) -> Builder<M> {
        let builder = node_on(&self.network, name, M::open(disk));
        let builder = builder.log_keep(0, 0).forward_commands(true);
        let store = DiskPersistence::on(disk.clone()).segment_size(256 << 10);
        (self.configure)(builder.persistence(store))
    }

    async fn leader(&self) -> Node<M> {
        let nodes: Vec<_> = self.members.iter().map(|member| member.node.clone()).collect();
        leader(&nodes).await
    }

    /// Makes every node compact its log as far as it will.
    async fn compact(&self) {
        for Member { node, .. } in &self.members {
            eventually("a read", async || node.read(Consistency::Linearizable, M::sum).await).await;
            node.snapshot().await.unwrap();
        }
    }

    /// Replaces the oldest member, and stops it as soon as the change has returned.
    async fn replace_oldest(
        &mut self,
        name: &'static str,
        configure: fn(Builder<M>) -> Builder<M>,
    ) {
        let disk = SimDisk::new();
        let builder = configure(self.builder(name, &disk)).forbid_bootstrap();
        let node = builder.start().await.unwrap();
        let leader = self.leader().await;
        let old = self.members.remove(0);
        soon("the replacement", leader.replace(old.name, name)).await.unwrap();
        old.node.stop().await.unwrap();
        self.members.push(Member { name, disk, node });
    }

    async fn restart(&mut self, at: usize) {
        let Member { name, disk, node } = &self.members[at];
        node.stop().await.unwrap();
        self.members[at].node = self.builder(name, disk).start().await.unwrap();
    }

    async fn assert_feeds(&self, cursor: Cursor, expected: &[i64]) {
        for Member { name, node, .. } in &self.members {
            eventually("a read", async || node.read(Consistency::Linearizable, M::sum).await).await;
            assert_eq!(consume(node, cursor).await.unwrap(), expected, "on {name}");
        }
    }
}

fn copies(disk: &SimDisk) -> Vec<String> {
    let mut names = disk.list().unwrap();
    names.retain(|name| name.starts_with("held-"));
    names.sort();
    names
}

/// Moves the start of the log beyond the initial state, so that a new member needs a snapshot.
async fn move_hold<M: Subject>(cluster: &Cluster<M>) -> Cursor {
    let leader = cluster.leader().await;
    leader.command(3).await.unwrap();
    let cursor = leader.cursor();
    leader.hold_feed("outbox", cursor).await.unwrap();
    cluster.compact().await;
    cursor
}

#[tokio::test(start_paused = true)]
async fn a_hold_survives_the_replacement_of_every_member() {
    async fn check<M: Subject>(configure: fn(Builder<M>) -> Builder<M>) {
        let mut cluster = Cluster::start(&["a", "b", "c"], configure).await;
        let cursor = move_hold(&cluster).await;
        let mut sent = Vec::new();
        for (name, first) in [("d", 1), ("e", 6), ("f", 11), ("g", 16)] {
            send(&cluster.leader().await, first..=first + 4).await.unwrap();
            sent.extend(first..=first + 4);
            cluster.compact().await;
            cluster.replace_oldest(name, |builder| builder).await;
        }
        cluster.assert_feeds(cursor, &sent).await;
        for at in 0..3 {
            cluster.restart(at).await;
        }
        cluster.assert_feeds(cursor, &sent).await;

        cluster.leader().await.release_feed("outbox").await.unwrap();
        for Member { disk, .. } in &cluster.members {
            eventually("the copy to be deleted", async || copies(disk).is_empty()).await;
        }
    }
    check::<Counter>(|builder| builder).await;
    check::<Mailer>(|builder| builder).await;
    check::<Engine>(|builder| builder).await;
    check::<Engine>(|builder| builder.snapshots_on_demand(true)).await;
}

/// A single node whose hold keeps commands with several chunks of items.
async fn large_hold<M: Subject>() -> (Cluster<M>, Cursor) {
    let cluster = Cluster::start(&["a"], |builder| builder).await;
    let cursor = move_hold(&cluster).await;
    for _ in 0..6 {
        cluster.members[0].node.command(LARGE).await.unwrap();
    }
    cluster.compact().await;
    (cluster, cursor)
}

#[tokio::test(start_paused = true)]
async fn a_sole_member_is_replaced_only_after_its_hold_is_copied() {
    let (mut cluster, cursor) = large_hold::<Mailer>().await;
    cluster.replace_oldest("b", |builder| builder).await;
    cluster.assert_feeds(cursor, &[LARGE; 6]).await;
    let Member { disk, node, .. } = &cluster.members[0];
    let status = until(node, |status| status.feed_holds[0].available).await;
    assert!(status.conditions.iter().all(|condition| !condition.code.starts_with("feed-hold")));

    // The copy shrinks as the hold advances.
    let before = copies(disk).len();
    let mut feed = node.feed_from(cursor).await.unwrap();
    for _ in 0..4 {
        feed.next().await.unwrap();
    }
    cluster.leader().await.hold_feed("outbox", feed.cursor()).await.unwrap();
    eventually("a smaller copy", async || copies(disk).len() < before).await;
    cluster.assert_feeds(feed.cursor(), &[LARGE; 2]).await;
}

#[tokio::test(start_paused = true)]
async fn a_node_that_cannot_keep_a_hold_is_promoted_and_reports_that() {
    let (mut cluster, cursor) = large_hold::<Mailer>().await;
    cluster.replace_oldest("b", |builder| builder.max_feed_hold_bytes(50)).await;
    let Member { disk, node, .. } = &cluster.members[0];
    eventually("leadership", async || node.role() == Role::Leader).await;
    until(node, |status| status.conditions.iter().any(|it| it.code == "feed-hold-lost")).await;
    eventually("the copy to be deleted", async || copies(disk).is_empty()).await;
    assert_eq!(consume(node, cursor).await.unwrap_err().code(), "ECOMPACTED");
}

#[tokio::test(start_paused = true)]
async fn a_follower_copies_what_a_snapshot_skipped_and_repairs_its_copy() {
    let mut cluster = Cluster::<Engine>::start(&["a", "b", "c"], |builder| builder).await;
    move_hold(&cluster).await;
    let leader = cluster.leader().await;
    let at = cluster.members.iter().position(|member| member.name != leader.id()).unwrap();
    let absent = cluster.members.remove(at);
    absent.node.stop().await.unwrap();
    let cursor = move_hold(&cluster).await;
    send(&leader, 1..=5).await.unwrap();
    cluster.compact().await;
    until(&leader, |status| status.first > cursor.index().0).await;

    let disk = absent.disk.clone();
    cluster.members.push(absent);
    cluster.restart(2).await;
    cluster.assert_feeds(cursor, &[1, 2, 3, 4, 5]).await;

    let name = &copies(&disk)[0];
    let mut content = disk.content(name).unwrap();
    content[60] ^= 1;
    disk.put(name, content);
    cluster.restart(2).await;
    cluster.assert_feeds(cursor, &[1, 2, 3, 4, 5]).await;
}

#[tokio::test(start_paused = true)]
async fn a_small_hold_survives_a_disk_that_another_program_fills() {
    async fn check<M: Subject>(configure: fn(Builder<M>) -> Builder<M>) {
        let mut cluster = Cluster::start(&["a"], configure).await;
        let cursor = move_hold(&cluster).await;
        send(&cluster.leader().await, 1..=5).await.unwrap();
        cluster.compact().await;
        for _ in 0..2 {
            let Member { disk, node, .. } = &cluster.members[0];
            // The disk reports its size only while it has a limit.
            disk.limit(Some(0));
            until(node, |status| status.disk_total_bytes.is_some()).await;
            disk.limit(None);
            until(node, |status| status.disk_total_bytes.is_none()).await;
            cluster.restart(0).await;
            cluster.assert_feeds(cursor, &[1, 2, 3, 4, 5]).await;
        }
    }
    check::<Mailer>(|builder| builder).await;
    check::<Engine>(|builder| builder.snapshots_on_demand(true)).await;
}

#[tokio::test(start_paused = true)]
async fn the_history_is_saved_when_space_returns() {
    let disk = SimDisk::new();
    let node = start_with::<Engine>(&disk, |builder| {
        builder
            .checkpoint_after_entries(u64::MAX)
            .checkpoint_after_bytes(u64::MAX)
            .checkpoint_when_idle(Duration::from_secs(1))
    })
    .await;
    send(&node, 1..=4).await.unwrap();
    disk.limit(Some(0));
    // Without a hold, the checkpoint deletes the batch records, so the items are only in memory.
    eventually("a checkpoint", async || Engine::is_checkpointed(&disk)).await;
    disk.limit(None);
    eventually("the history", async || {
        let killed = disk.fork();
        killed.kill();
        let node = super::start::<Engine>(&killed).await;
        let commands = consume(&node, Cursor::START).await;
        node.stop().await.unwrap();
        commands.is_ok_and(|commands| commands == [1, 2, 3, 4])
    })
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_held_history_survives_a_restart_while_the_disk_is_full() {
    let disk = SimDisk::new();
    let node = start_with::<Engine>(&disk, |builder| {
        let idle = Duration::from_secs(1);
        builder
            .snapshots_on_demand(true)
            .checkpoint_after_entries(u64::MAX)
            .checkpoint_after_bytes(u64::MAX)
            .checkpoint_when_idle(idle)
    })
    .await;
    node.hold_feed("outbox", Cursor::START).await.unwrap();
    send(&node, 1..=4).await.unwrap();
    disk.limit(Some(0));
    // Long enough for several checkpoints, and for the stub that a full node attempts.
    tokio::time::sleep(Duration::from_secs(10)).await;

    let killed = disk.fork();
    killed.kill();
    killed.limit(None);
    let restarted = super::start::<Engine>(&killed).await;
    assert_eq!(consume(&restarted, Cursor::START).await.unwrap(), [1, 2, 3, 4]);

    disk.limit(None);
    eventually("the checkpoint", async || Engine::is_checkpointed(&disk)).await;
}

#[tokio::test(start_paused = true)]
async fn a_hold_whose_items_fill_the_disk_is_kept_until_its_release() {
    let (cluster, cursor) = large_hold::<Engine>().await;
    let Member { disk, node, .. } = &cluster.members[0];
    let before = super::files(disk).len();
    disk.limit(Some(0));
    tokio::time::sleep(Duration::from_secs(30)).await;
    assert_eq!(consume(node, cursor).await.unwrap(), [LARGE; 6]);

    node.release_feed("outbox").await.unwrap();
    eventually("a smaller history", async || super::files(disk).len() < before).await;
}

#[tokio::test(start_paused = true)]
async fn a_learner_without_space_for_its_copy_is_promoted_once_it_has_some() {
    let (cluster, cursor) = large_hold::<Mailer>().await;
    let disk = SimDisk::new();
    // The log fits, but the copy does not.
    disk.limit(Some(1 << 20));
    let new = cluster.builder("b", &disk).peers(["a"]).start().await.unwrap();
    cluster.members[0].node.join("b");
    until(&new, |status| status.conditions.iter().any(|it| it.code == "feed-hold-copying")).await;
    tokio::time::sleep(BEYOND_STALL).await;
    assert_eq!(new.role(), Role::Learner);

    disk.limit(None);
    eventually("the promotion", async || new.role() == Role::Follower).await;
    until(&new, |status| status.feed_holds[0].available).await;
    assert_eq!(consume(&new, cursor).await.unwrap(), [LARGE; 6]);
}

#[tokio::test(start_paused = true)]
async fn read_errors_at_a_restart_keep_the_only_copy_and_delay_a_promotion() {
    let (mut cluster, cursor) = large_hold::<Mailer>().await;
    cluster.replace_oldest("b", |builder| builder).await;
    let disk = cluster.members[0].disk.clone();
    let names = copies(&disk);
    let content = disk.content(&names[0]).unwrap();
    assert!(disk.break_sector(&names[0], 0));
    cluster.restart(0).await;

    let new = cluster.builder("c", &SimDisk::new()).peers(["b"]).start().await.unwrap();
    cluster.members[0].node.join("c");
    tokio::time::sleep(BEYOND_STALL).await;
    assert_eq!(copies(&disk), names);
    assert_eq!(new.role(), Role::Learner);

    disk.take_away(&names[0]);
    disk.put(&names[0], content);
    eventually("the promotion", async || new.role() == Role::Follower).await;
    assert_eq!(consume(&new, cursor).await.unwrap(), [LARGE; 6]);
}
