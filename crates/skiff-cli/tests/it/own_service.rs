//! `skiff hold` and `skiff restore` on a user's own service.

use std::path::Path;

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Cursor, Node, StateMachine};
use tempfile::tempdir;

use crate::common::{free_address, output_text, path, skiff};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Total(u64);

impl StateMachine for Total {
    type Command = u64;
    type Response = ();
    const VERSION: u32 = 7;

    fn apply(&mut self, amount: u64, _: At) {
        self.0 += amount;
    }
}

async fn start(address: &str, dir: &Path) -> Node<Total> {
    let builder = Node::builder().state_machine(Total::default()).id("a").listen(address);
    let node = builder.data_dir(dir).bootstrap().start().await.unwrap();
    node.replayed().await.unwrap();
    node
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backup_of_a_later_version_is_restored() {
    let root = tempdir().unwrap();
    let [old, new, file] = ["old", "new", "backup"].map(|name| root.path().join(name));
    let address = free_address();
    let node = start(&address, &old).await;
    node.command(5).await.unwrap();
    node.backup(&file).await.unwrap();
    node.stop().await.unwrap();

    let restore = ["restore", path(&file), "--data-dir", path(&new), "--id", "a"];
    let output = skiff(&[&restore[..], &["--listen", &address]].concat());
    assert!(output.status.success(), "{}", output_text(&output));
    let node = start(&address, &new).await;
    assert_eq!(node.read(Consistency::Linearizable, |total| total.0).await, Ok(5));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_hold_is_moved_and_released_and_a_mistake_changes_nothing() {
    let root = tempdir().unwrap();
    let address = free_address();
    let node = start(&address, root.path()).await;
    node.hold_feed("outbox", Cursor::START).await.unwrap();
    node.command(5).await.unwrap();
    let cursor = node.cursor();
    let hold = |args: &[&str]| {
        let output = skiff(&[&["hold"], args, &["--nodes", &address, "--timeout", "20s"]].concat());
        (output.status.code(), output_text(&output))
    };

    assert_eq!(hold(&["move", "outbox", &cursor.index().to_string()]).0, Some(0));
    for (mistake, message) in [
        (["move", "outbx", "3"], "there is no hold `outbx`; the holds are [outbox]"),
        (["move", "outbox", "1"], "never moves back"),
        (["move", "outbox", "999"], "is beyond the log"),
    ] {
        let (code, text) = hold(&mistake);
        assert!(code == Some(1) && text.contains(message), "{code:?}: {text}");
    }
    assert_eq!(node.feed_holds().await.unwrap(), [("outbox".to_owned(), cursor)].into());

    node.hold_feed("outbox.pending", cursor).await.unwrap();
    assert_eq!(hold(&["release", "outbox"]).0, Some(0));
    assert!(node.feed_holds().await.unwrap().is_empty());
}
