//! Three nodes and a backup at feature level 7, with a record of rejections.
//!
//! The record is visible only when members disagree. While the fixture was written, `c` therefore
//! ran a faulty state machine that reported no rejection. The tests start a correct one on all nodes,
//! so the difference can come only from the stored records:
//!
//! | Node | Its record comes from |
//! |---|---|
//! | `a` | A snapshot, and the log's tail |
//! | `b` | The log alone, which has the entry that starts the record |
//! | `c` | A snapshot of all commands |

use std::{fs, path::Path};

use serde::{Deserialize, Serialize};
use serde_json::Value;
use skiff::{
    At, Comparison, ComparisonSubject, Consistency, Node, NodeError, OnLostData, Queries as _,
    ReplicaError, Snapshots, StateMachine, backup::Restore,
};

use super::{
    ledger::{Ledger, Posting, posting},
    run,
    scenario::{Kind, NAMES, Opaque, client},
    stored_level, unpack,
    write::output,
};
use crate::common::{TIMEOUT, eventually_async, free_address, output_text, path, skiff, such_that};

/// The only release that writes this level. Later ones go straight to level 8.
const RELEASE: &str = "2bbf032";
const IN_BACKUP: u8 = 9;
const COMMANDS: u8 = 20;

#[tokio::test]
async fn directories_keep_their_record_of_rejections() {
    let root = unpack(RELEASE, "level-7");
    let written = fs::read(root.path().join("difference.json")).unwrap();
    let written: Comparison = serde_json::from_slice(&written).unwrap();
    assert_eq!(stored_level(&root.path().join("a")), Some(7));
    let addresses = NAMES.map(|_| free_address());
    let mut nodes = Vec::new();
    for (node, name) in NAMES.iter().enumerate() {
        run(&["log", "verify", path(&root.path().join(name))]);
        nodes.push(start::<Correct>(root.path(), node, &addresses).await);
    }
    let outvoted = nodes.pop().unwrap();
    for node in &nodes {
        assert_eq!(difference(node).await, written);
    }
    let error = outvoted.stopped().await.unwrap_err();
    assert!(matches!(error, NodeError::Fatal(ReplicaError::Differs { .. })), "{error}");
    for node in nodes {
        node.stop().await.unwrap();
    }
}

/// This program recognises no rejections, so `c` keeps running too.
#[tokio::test]
async fn directories_keep_their_commands() {
    let root = unpack(RELEASE, "level-7");
    let addresses = NAMES.map(|_| free_address());
    let mut nodes = Vec::new();
    for node in 0..NAMES.len() {
        nodes.push(start::<Uncompared>(root.path(), node, &addresses).await);
    }
    for node in &nodes {
        node.ready_within(TIMEOUT).await.unwrap();
        let found = node.read(Consistency::Linearizable, |it| it.0.query(())).await.unwrap();
        assert_eq!(found, accepted(COMMANDS));
    }
    for node in nodes {
        node.stop().await.unwrap();
    }
}

#[tokio::test]
async fn a_backup_keeps_feature_level_7() {
    let root = unpack(RELEASE, "level-7");
    let dir = root.path().join("r");
    let address = free_address();
    let restore = Restore { name: "r".into(), address: address.clone(), cluster: None };
    skiff::backup::restore::<Ledger>(&root.path().join("backup"), &dir, &restore).unwrap();
    assert_eq!(stored_level(&dir), Some(7));
    let node = Node::builder().state_machine(Ledger::default()).data_dir(dir).listen(address);
    let node = node.command_timeout(TIMEOUT).start().await.unwrap();
    node.ready_within(TIMEOUT).await.unwrap();
    let found = node.read(Consistency::Linearizable, |ledger| ledger.query(())).await.unwrap();
    assert_eq!(found, accepted(IN_BACKUP));
    assert_eq!(node.command(posting(1)).await.unwrap(), found.len());
    // The command has waited for the secret.
    assert_eq!(node.status().await.feature_level_in_use, Some(8));
    node.stop().await.unwrap();
    let export = output_text(&skiff(&["log", "export", path(&root.path().join("r")), "--json"]));
    let entries = export.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
    let secrets: Vec<_> = entries.filter(|entry| entry["kind"] == 5).collect();
    assert_eq!(secrets.iter().map(|entry| &entry["payload"]).collect::<Vec<_>>(), [""]);
}

#[tokio::test]
#[ignore = "run by compat/write-fixtures"]
async fn write_fixture() {
    let root = output("level-7");
    let addresses = NAMES.map(|_| free_address());
    // A cluster that is created at level 7 would have no entry that starts the record.
    let mut founders = Vec::new();
    for node in 0..NAMES.len() {
        founders.push(start::<Ledger>(&root, node, &addresses).await);
    }
    for node in &founders {
        node.ready_within(TIMEOUT).await.unwrap();
    }
    for node in founders {
        node.stop().await.unwrap();
    }

    let a = start::<Correct>(&root, 0, &addresses).await;
    let b = start::<Correct>(&root, 1, &addresses).await;
    let c = start::<Faulty>(&root, 2, &addresses).await;
    eventually_async("the start of the record", async || {
        let dump = output_text(&skiff(&["log", "dump", path(&root.join("b"))]));
        such_that(dump, |dump| dump.contains("start comparing rejections"))
    })
    .await;
    let client = client::<Opaque>(&addresses[0]);
    for number in 0..COMMANDS {
        if number == IN_BACKUP {
            a.read(Consistency::Linearizable, |_| ()).await.unwrap();
            a.backup(&root.join("backup")).await.unwrap();
            a.snapshot().await.unwrap();
        }
        client.command(Kind::Serde.command(number)).await.unwrap();
    }
    c.read(Consistency::Linearizable, |_| ()).await.unwrap();
    c.snapshot().await.unwrap();
    let difference = serde_json::to_vec(&difference(&a).await).unwrap();
    fs::write(root.join("difference.json"), difference).unwrap();
    a.stop().await.unwrap();
    b.stop().await.unwrap();
    c.stop().await.unwrap();
}

/// A ledger that ignores `Posting::Unit`. Its leader appends environment entries.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
struct Selective<const REPORTS_REJECTIONS: bool, const IS_COMPARED: bool = true>(Ledger);

type Correct = Selective<true>;
type Faulty = Selective<false>;
type Uncompared = Selective<true, false>;

impl<const REPORTS_REJECTIONS: bool, const IS_COMPARED: bool> StateMachine
    for Selective<REPORTS_REJECTIONS, IS_COMPARED>
{
    type Command = Posting;
    type Response = Result<(), ()>;
    const READS_ENVIRONMENT: bool = true;
    const IS_REJECTION: Option<fn(&Self::Response) -> bool> =
        if IS_COMPARED { Some(Result::is_err) } else { None };

    fn apply(&mut self, posting: Posting, at: At) -> Self::Response {
        if posting != Posting::Unit {
            self.0.apply(posting, at);
        } else if REPORTS_REJECTIONS {
            return Err(());
        }
        Ok(())
    }
}

/// The postings that the ledger holds after the first `count` commands.
fn accepted(count: u8) -> Vec<Posting> {
    (0..count).map(posting).filter(|posting| *posting != Posting::Unit).collect()
}

/// Starts the member `NAMES[node]`. In the release that writes the fixture, a member without automatic
/// comparisons keeps running if it has diverged.
async fn start<M: Snapshots + Default>(root: &Path, node: usize, addresses: &[String]) -> Node<M> {
    let name = NAMES[node];
    let builder = Node::builder().state_machine(M::default()).id(name).data_dir(root.join(name));
    let builder = builder.listen(&addresses[node]).peers(addresses).command_timeout(TIMEOUT);
    builder.on_lost_data(OnLostData::Refuse).compare_after(None).start().await.unwrap()
}

/// Waits until the node has found that `a` and `b` outvote the rejections of `c`.
async fn difference(node: &Node<Correct>) -> Comparison {
    let found = eventually_async("a majority against `c`", async || {
        such_that(node.status().await.divergence, |found| {
            found.as_ref().is_some_and(|it| it.equal == ["a", "b"] && it.different == ["c"])
        })
    });
    let found = found.await.unwrap();
    assert_eq!(found.subject, ComparisonSubject::Rejections);
    found
}
