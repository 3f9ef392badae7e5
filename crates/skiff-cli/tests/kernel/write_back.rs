//! Write-back errors: the kernel accepts a write and serves it from the page cache, but cannot
//! store it. The tests use a file system on a loop device whose backing file is on a full disk.

use skiff::{Consistency, Host};
use skiff_kv::{Command, Kv};
use tokio::time::timeout;

use crate::{
    common::{TIMEOUT, eventually_async, free_address},
    history::History,
    mounted::{Mounted, PAGE, dig_holes, make_ext4},
    nodes::Nodes,
};

/// A value spans many pages, so that a later write cannot flush them all to disk by accident.
const VALUE: usize = 100_000;

#[test]
fn data_lost_in_write_back_is_unacknowledged_or_rewritten() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name| directory.path().join(name);
    let Some(below) = Mounted::tmpfs(&at("below"), 40 << 20) else { return };
    let image = below.path().join("image");
    if !make_ext4(&image, 32 << 20) {
        return;
    }
    let Some(disk) = Mounted::image(&image, &at("disk")) else { return };
    let mut nodes = Nodes::new(1);
    nodes.keep_in(0, disk.path().join("data"));
    nodes.start(0);
    nodes.leader();
    let history = History::of_values(VALUE);
    for number in 0..3 {
        nodes.put(&history, &format!("before-{number}")).unwrap();
    }
    // A loop device reports success for a write of which only the start fits, so the next write
    // must start on an unallocated page.
    assert!(nodes.end_of_log(0).is_multiple_of(PAGE));
    // The segment's zeros were all written and synced. Deallocating them makes later writes need
    // free space.
    disk.sync();
    dig_holes(&image);
    let ballast = below.fill_but(0);

    let error = nodes.put(&history, "lost").unwrap_err();
    assert_eq!(error.outcome(), skiff::Outcome::Unknown, "{error}");
    let server = nodes.server(0);
    server.wait_for_line("cannot sync");
    assert_eq!(server.ended().code(), Some(1));

    // While the batch is only in the page cache, the node cannot start: it has no space for the
    // copy that it needs to rewrite the batch.
    nodes.start(0);
    let server = nodes.server(0);
    server.wait_for_line("TAIL");
    assert_eq!(server.ended().code(), Some(1));

    ballast.remove();
    nodes.start(0);
    nodes.check(&history);
    let shown = nodes.keys(0);
    assert!(shown.contains(&"lost".to_owned()), "the kernel showed it: {shown:?}");
    nodes.kill(0);
    // Remounting drops the page cache, so later reads return the data on the disk.
    disk.unmount();
    let Some(disk) = Mounted::image(&image, &at("disk")) else { return };
    nodes.start(0);
    nodes.check(&history);
    assert_eq!(nodes.keys(0), shown);
    nodes.put(&history, "after").unwrap();
    nodes.kill(0);
    disk.unmount();
}

#[tokio::test]
async fn a_failed_sync_stops_all_groups_of_a_host_and_keeps_their_writes() {
    let dir = tempfile::tempdir().unwrap();
    let address = free_address();
    let Some(below) = Mounted::tmpfs(&dir.path().join("below"), 200 << 20) else { return };
    let image = below.path().join("image");
    let at = dir.path().join("disk");
    if !make_ext4(&image, 192 << 20) {
        return;
    }
    let Some(disk) = Mounted::image(&image, &at) else { return };
    let start = async || {
        let host = Host::builder().id("a").listen(&address).data_dir(at.join("data"));
        let host = host.start().await.unwrap();
        let mut nodes = Vec::new();
        for group in 1..=2 {
            let node = host.group(group).state_machine(Kv::default()).command_timeout(TIMEOUT);
            let node = node.bootstrap().start().await.unwrap();
            node.ready().await.unwrap();
            nodes.push(node);
        }
        (host, nodes)
    };
    let (host, nodes) = start().await;
    for node in nodes {
        node.command(Command::put("before", "v")).await.unwrap();
    }
    // `dig_holes` must not race with a write.
    host.stop().await.unwrap();
    disk.sync();
    dig_holes(&image);
    let (host, nodes) = start().await;
    eventually_async("sleep", async || host.status().count(|group| group.asleep) == 2).await;
    let ballast = below.fill_but(0);

    nodes[0].command(Command::put("lost", vec![1; VALUE])).await.unwrap_err();
    for node in nodes {
        let error = timeout(TIMEOUT, node.stopped()).await.unwrap().unwrap_err();
        assert!(error.to_string().contains("cannot sync"), "{error}");
    }
    let _failed = host.stop().await;

    ballast.remove();
    let (host, nodes) = start().await;
    for node in nodes {
        let is_kept = node.read(Consistency::Linearizable, |kv| kv.get("before").is_some());
        assert_eq!(is_kept.await, Ok(true));
        node.command(Command::put("after", "v")).await.unwrap();
    }
    host.stop().await.unwrap();
}
