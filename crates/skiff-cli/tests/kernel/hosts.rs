//! Hosts of many groups on volumes that fill up or hang.

mod retirement;
mod rig;
mod soak;

use std::time::Duration;

use skiff::{CommandError, Consistency, Host, Queries};
use skiff_kv::{Answer, Command, Query};
use skiff_redb::RedbKv;
use skiff_test_support::{TIMEOUT, eventually_async};
use tempfile::TempDir;

use self::rig::{Ids, Load, MEBI, Site, Volume, command, write};

#[tokio::test(flavor = "multi_thread")]
async fn many_small_groups_write_several_times_the_size_of_their_volume() {
    let Some(volume) = Volume::tmpfs(96 * MEBI) else { return };
    let site = Site::alone(&volume.data_dir(), 150).await;
    let load = Load::start(&site.nodes, 4);
    for acknowledged in (100..=3000).step_by(100) {
        eventually_async("further writes", async || load.acknowledged() >= acknowledged).await;
    }
    let history = load.stop().await;
    site.host.stop().await.unwrap();
    history.verify(&Site::alone(&volume.data_dir(), 150).await.nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_starts_on_a_full_volume_and_writes_when_space_returns() {
    let Some(volume) = Volume::tmpfs(96 * MEBI) else { return };
    let mut site = Site::alone(&volume.data_dir(), 10).await;
    for node in &site.nodes {
        write(node, 1).await;
    }
    // More restarts than the reserve has segments.
    for _ in 0..6 {
        site.host.stop().await.unwrap();
        volume.fill();
        site = Site::alone(&volume.data_dir(), 10).await;
        for node in &site.nodes {
            let read = async || node.read(Consistency::Linearizable, |ids| ids.0.len()).await;
            assert_eq!(eventually_async("a read", read).await, 1);
        }
    }
    volume.free();
    for node in &site.nodes {
        write(node, 2).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_redb_group_waits_for_the_space_of_its_checkpoint() {
    let Some(volume) = Volume::tmpfs(96 * MEBI) else { return };
    let host = Host::builder().listen("127.0.0.1:0").data_dir(volume.data_dir());
    let host = host.start().await.unwrap();
    let file = host.group_dir(1).unwrap().join("machine-kv.redb");
    let group = host.group(1).state_machine_with(|| RedbKv::open(file));
    let group = group
        .checkpoint_after_entries(u64::MAX)
        .checkpoint_after_bytes(u64::MAX)
        .checkpoint_when_idle(Duration::from_secs(3600));
    let node = group.bootstrap().start().await.unwrap();
    let put = async |key: u8| {
        let put = async || node.command(Command::put(key.to_string(), vec![key; 500_000])).await;
        eventually_async("a write", put).await;
    };
    for key in 0..8 {
        put(key).await;
    }
    volume.fill();
    // A snapshot causes the first checkpoint, which writes all values to the file.
    let snapshot = tokio::time::timeout(Duration::from_secs(1), node.snapshot()).await;
    assert!(!matches!(snapshot, Ok(Ok(_))), "{snapshot:?}");
    let stopped = tokio::time::timeout(Duration::from_secs(2), node.stopped()).await;
    assert!(stopped.is_err(), "{stopped:?}");

    volume.free();
    put(8).await;
    let count = node.read(Consistency::Linearizable, |kv| kv.query(Query::Len)).await;
    assert_eq!(count, Ok(Answer::Len(9)));
    host.stop().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn deleting_groups_frees_a_full_volume() {
    let Some(volume) = Volume::tmpfs(256 * MEBI) else { return };
    let host = Host::builder().listen("127.0.0.1:0").data_dir(volume.data_dir());
    let host = host.start().await.unwrap();
    let mut nodes = Vec::new();
    for group in 1..=20 {
        // Without snapshots, only the deletion can free the log.
        let builder = host.group(group).state_machine(Ids::default()).snapshot_after(None, None);
        nodes.push(builder.bootstrap().start().await.unwrap());
    }
    for id in 0..40 {
        for node in &nodes {
            write(node, id).await;
        }
    }
    volume.fill();
    // These writes use up what the journal had allocated.
    let mut id = 40;
    eventually_async("a refusal", async || {
        id += 1;
        let write = tokio::time::timeout(Duration::from_secs(1), nodes[19].command(command(id)));
        matches!(write.await, Ok(Err(CommandError::Full { .. })))
    })
    .await;
    volume.fill();

    for (group, node) in (3..).zip(&nodes[2..]) {
        node.stop().await.unwrap();
        host.force_delete(group).await.unwrap();
    }
    eventually_async("free space", async || volume.mounted.free_space() > 40 * MEBI).await;
    for node in &nodes[..2] {
        write(node, 1000).await;
        assert_eq!(node.read(Consistency::Linearizable, |ids| ids.0.len()).await, Ok(41));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_host_whose_volume_was_freed_completes_a_quorum() {
    let Some(volume) = Volume::tmpfs(96 * MEBI) else { return };
    let others = TempDir::new().unwrap();
    let sites = Site::three(&volume.data_dir(), others.path(), 20).await;
    let load = Load::start(&sites[1].nodes, 2);
    volume.fill();
    let full_groups = || sites[0].host.status().count(|group| group.disk_full);
    eventually_async("all groups to be full", async || full_groups() == 20).await;
    let history = load.stop().await;
    // The full host cannot store these.
    for node in &sites[1].nodes {
        volume.fill();
        write(node, 0).await;
    }

    volume.free();
    for (node, other) in sites[0].nodes.iter().zip(&sites[1].nodes) {
        let has_caught_up = async || node.status().await.applied >= other.status().await.last;
        eventually_async("the freed host to catch up", has_caught_up).await;
    }
    sites[2].host.stop().await.unwrap();
    for node in &sites[1].nodes {
        eventually_async("a write", async || {
            let result = node.command(command(0)).await;
            assert!(!matches!(result, Err(CommandError::Full { .. })), "{result:?}");
            result
        })
        .await;
    }
    history.verify(&sites[0].nodes).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_sleeping_groups_leave_a_host_whose_disk_hangs() {
    let Some(volume) = Volume::ext4(128 * MEBI) else { return };
    let others = TempDir::new().unwrap();
    let sites = Site::three(&volume.data_dir(), others.path(), 20).await;
    let host = &sites[0].host;
    let is_asleep = async || host.status().count(|group| group.ready && group.asleep) == 20;
    eventually_async("all groups to sleep", is_asleep).await;
    let led = host.status().groups.into_iter().filter(|group| group.leading);
    let led: Vec<_> = led.map(|group| group.group).collect();
    assert!(led.len() > 1, "{led:?}");

    let frozen = volume.freeze();
    // The leader commits this command, but cannot store it. Only a retry elsewhere gets an answer.
    let addresses = sites.iter().map(|site| site.host.address());
    let client = skiff::Client::<Ids>::new("skiff", addresses).unwrap().with_timeout(TIMEOUT);
    client.group(led[0]).command_once(command(1)).await.unwrap();

    let has_left = async || host.status().count(|group| group.leading || group.ready) == 0;
    eventually_async("all groups to hand over", has_left).await;
    let conditions = sites[0].nodes[0].status().await.conditions;
    assert_eq!(conditions[0].code, "disk-hung", "{conditions:?}");
    for group in 1..=20 {
        client.group(group).command_once(command(2)).await.unwrap();
    }

    drop(frozen);
    let is_ready = async || host.status().count(|group| group.ready) == 20;
    eventually_async("the host to recover", is_ready).await;
}
