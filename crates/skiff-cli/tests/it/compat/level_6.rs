//! The directory and the backup of a node that uses feature level 6, with environment entries before
//! and after its snapshot.

use std::path::Path;

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Node, Queries as _, Snapshots, StateMachine, backup::Restore};

use super::{
    ledger::{Ledger, Posting, posting},
    run, stored_level, unpack,
    write::output,
};
use crate::common::{TIMEOUT, eventually_async, free_address, path};

/// The only release that writes this level. Later ones go straight to level 7.
const RELEASE: &str = "928033d";
const IN_BACKUP: u8 = 6;
const COMMANDS: u8 = 12;

#[tokio::test]
async fn a_directory_keeps_feature_level_6() {
    let root = unpack(RELEASE, "level-6");
    let dir = root.path().join("a");
    run(&["log", "verify", path(&dir)]);
    assert_level_and_postings(&dir, COMMANDS).await;
}

#[tokio::test]
async fn a_backup_keeps_feature_level_6() {
    let root = unpack(RELEASE, "level-6");
    let dir = root.path().join("r");
    let restore = Restore { name: "a".into(), address: free_address(), cluster: None };
    skiff::backup::restore::<Ledger>(&root.path().join("backup"), &dir, &restore).unwrap();
    assert_level_and_postings(&dir, IN_BACKUP).await;
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let root = output("level-6");
    let node = start::<EnvironmentReader>(&root.join("a")).await;
    eventually_async("level 6", async || node.status().await.feature_level_in_use == Some(6)).await;
    for number in 0..IN_BACKUP {
        node.command(posting(number)).await.unwrap();
    }
    node.backup(&root.join("backup")).await.unwrap();
    node.snapshot().await.unwrap();
    node.stop().await.unwrap();

    // A leader appends an environment entry in each term.
    let node = start::<EnvironmentReader>(&root.join("a")).await;
    for number in IN_BACKUP..COMMANDS {
        node.command(posting(number)).await.unwrap();
    }
    node.stop().await.unwrap();
}

/// A ledger that makes its leader append environment entries.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct EnvironmentReader(Ledger);

impl StateMachine for EnvironmentReader {
    type Command = Posting;
    type Response = usize;
    const READS_ENVIRONMENT: bool = true;

    fn apply(&mut self, posting: Posting, at: At) -> usize {
        self.0.apply(posting, at)
    }
}

async fn start<M: Snapshots + Default>(dir: &Path) -> Node<M> {
    let node = Node::builder().state_machine(M::default()).data_dir(dir);
    let node = node.id("a").listen(free_address()).command_timeout(TIMEOUT);
    let node = node.bootstrap().start().await.unwrap();
    node.ready_within(TIMEOUT).await.unwrap();
    node
}

/// Asserts that the data has level 6, and that the node has exactly the first `count` postings
/// and accepts the next.
async fn assert_level_and_postings(dir: &Path, count: u8) {
    assert_eq!(stored_level(dir), Some(6));
    let node = start::<Ledger>(dir).await;
    let found = node.read(Consistency::Linearizable, |ledger| ledger.query(())).await.unwrap();
    assert_eq!(found, (0..count).map(posting).collect::<Vec<_>>());
    assert_eq!(node.command(posting(count)).await.unwrap(), usize::from(count));
    node.stop().await.unwrap();
}
