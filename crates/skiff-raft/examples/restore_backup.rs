//! Backs a cluster up, restores the backup on one node, and adds two further nodes.
//!
//! ```text
//! cargo run -p skiff-raft --example restore_backup
//! ```

use serde::{Deserialize, Serialize};
use skiff::{
    At, Consistency, Node, StateMachine,
    backup::{self, Restore},
};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter(u64);

impl StateMachine for Counter {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, amount: u64, _: At) -> u64 {
        self.0 = self.0.wrapping_add(amount);
        self.0
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let file = dir.path().join("counter.backup");
    let builder = |name: &str, data_dir: &str| {
        Node::builder()
            .id(name)
            .listen("127.0.0.1:0")
            .data_dir(dir.path().join(data_dir))
            .state_machine(Counter::default())
    };

    // The old cluster counts to 5, is backed up, and then counts to 105.
    let old = builder("a", "old-a").bootstrap().start().await?;
    old.replayed().await?;
    old.command(5_u64).await?;
    old.backup(&file).await?;
    old.command(100_u64).await?;
    old.stop().await?;

    // Restore on one node only. In a real cluster, give the node's fixed address.
    let options = Restore { name: "a".into(), address: "127.0.0.1:0".into(), cluster: None };
    backup::restore::<Counter>(&file, &dir.path().join("a"), &options)?;
    let a = builder("a", "a").forbid_bootstrap().start().await?;
    a.replayed().await?;

    // The other nodes start on empty directories, and receive the data from `a`.
    let b = builder("b", "b").forbid_bootstrap().start().await?;
    let c = builder("c", "c").forbid_bootstrap().start().await?;
    for node in [&b, &c] {
        a.add_voter(node.address().ok_or("no address")?).await?;
    }
    let count = c.read(Consistency::Linearizable, |counter| counter.0).await?;
    assert_eq!(count, 5);
    println!("c counts {count}");

    for node in [c, b, a] {
        node.stop().await?;
    }
    Ok(())
}
