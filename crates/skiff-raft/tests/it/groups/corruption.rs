//! Corruption in the data of a sleeping group, which reads nothing itself.

use std::{
    fs,
    path::{Path, PathBuf},
};

use futures_util::future::join_all;
use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, StartError, StateMachine};
use skiff_test_support::Wait;

use super::{Site, alone, fast, settled};
use crate::common::{TIMEOUT, eventually};

/// Counts its commands.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Count(u64);

impl StateMachine for Count {
    type Command = String;
    type Response = ();

    fn apply(&mut self, _: String, _: At) {
        self.0 += 1;
    }
}

/// Changes one byte of `text` in the journal's first segment, in place.
fn corrupt(segment: &Path, text: &str) {
    use std::io::{Seek, SeekFrom, Write};

    let content = fs::read(segment).unwrap();
    let at = content.windows(text.len()).position(|window| window == text.as_bytes()).unwrap();
    let mut file = fs::File::options().write(true).open(segment).unwrap();
    file.seek(SeekFrom::Start(at as u64)).unwrap();
    file.write_all(b"#").unwrap();
}

#[tokio::test]
async fn a_sleeping_sole_voter_saves_its_state_when_reclaiming_finds_a_corrupt_entry() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let victim = alone(host.group(1).state_machine(Count::default())).await;
    for number in 0..20 {
        victim.command(format!("command number {number}")).await.unwrap();
    }
    settled(&host).await;
    let first = victim.status().await.first;
    let segment = site.dir.path().join(format!("a/journal/log-{:020}", 1));
    corrupt(&segment, "command number 5");

    let busy = host.group(2).state_machine(Count::default()).snapshot_after(Some(4), None);
    let busy = alone(busy.log_keep(0, 0)).await;
    let has_compacted = async || {
        busy.command("x".repeat(900_000)).await.unwrap();
        // A status request does not wake the group.
        victim.status().await.first > first
    };
    Wait::within(3 * TIMEOUT).max_pause_ms(1).eventually_async("a snapshot", has_compacted).await;
    victim.command("after the corruption".to_owned()).await.unwrap();
    host.stop().await.unwrap();

    let host = site.builder(0).start().await.unwrap();
    let victim = alone(host.group(1).state_machine(Count::default())).await;
    assert_eq!(victim.read(Consistency::Linearizable, |count| count.0).await, Ok(21));
}

#[tokio::test]
async fn sleeping_groups_replace_their_deleted_snapshots() {
    let site = Site::new();
    let host = site.builder(0).start().await.unwrap();
    let start = async |group| {
        let node = alone(host.group(group).state_machine(Count::default())).await;
        node.command("one".to_owned()).await.unwrap();
        node.snapshot().await.unwrap();
        node
    };
    // More groups than the host checks at once.
    let _nodes = join_all((1..=12).map(start)).await;
    settled(&host).await;
    let snapshots = |group: u64| -> Vec<PathBuf> {
        let files = fs::read_dir(site.dir.path().join(format!("a/groups/{group}"))).unwrap();
        let is_snapshot =
            |file: &fs::DirEntry| file.file_name().to_string_lossy().starts_with("snapshot-");
        files.flatten().filter(is_snapshot).map(|file| file.path()).collect()
    };
    for group in 1..=12 {
        snapshots(group).iter().for_each(|path| fs::remove_file(path).unwrap());
    }

    let all_have_one = async || (1..=12).all(|group| !snapshots(group).is_empty());
    Wait::within(3 * TIMEOUT).eventually_async("new snapshots", all_have_one).await;
    settled(&host).await;
    host.stop().await.unwrap();
}

#[tokio::test]
#[ignore = "a long trial; the slice `soak-groups` runs it"]
async fn a_supervised_founder_repairs_the_entries_that_added_the_other_member() {
    let site = Site::new();
    let a = site.builder(0).start().await.unwrap();
    let b = site.builder(1).start().await.unwrap();
    let founder = alone(fast(a.group(1)).state_machine(Count::default())).await;
    let other = fast(b.group(1)).state_machine(Count::default()).forbid_bootstrap();
    let _other = other.start().await.unwrap();
    founder.add_learner(b.address()).await.unwrap();
    founder.command("one".to_owned()).await.unwrap();
    settled(&b).await;
    a.stop().await.unwrap();
    corrupt(&site.dir.path().join(format!("a/journal/log-{:020}", 1)), b.address());

    let a = site.builder(0).start().await.unwrap();
    let without_peers = a.group(1).state_machine(Count::default()).start().await;
    assert!(matches!(without_peers, Err(StartError::Replica(_))), "{without_peers:?}");
    let hosts = site.addresses.clone();
    let groups = a.supervise(move |_, it| fast(it).state_machine(Count::default()).peers(&hosts));
    let node = groups.unwrap().start(1).await.unwrap();
    let read = async || node.read(Consistency::Linearizable, |count| count.0).await;
    assert_eq!(eventually("the repair", read).await, 1);
}
