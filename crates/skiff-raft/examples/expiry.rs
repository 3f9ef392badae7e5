//! Closes an offer after its time to live, with a timer.
//!
//! ```text
//! cargo run -p skiff-raft --example expiry
//! ```

use std::{collections::BTreeSet, error::Error, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, LogTime, Node, StateMachine};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Offers {
    /// The open offers, ordered by their deadlines.
    open: BTreeSet<(LogTime, String)>,
}

#[derive(Serialize, Deserialize)]
enum Command {
    Open { name: String, ttl: Duration },
    Expire,
}

impl StateMachine for Offers {
    type Command = Command;
    type Response = ();

    fn apply(&mut self, command: Command, at: At) {
        // Every command first closes the offers whose deadlines have passed.
        while self.open.first().is_some_and(|(deadline, _)| *deadline <= at.time) {
            self.open.pop_first();
        }
        if let Command::Open { name, ttl } = command {
            self.open.insert((at.time + ttl, name));
        }
    }

    fn timer(&self) -> Option<(LogTime, Command)> {
        let (deadline, _) = self.open.first()?;
        Some((*deadline, Command::Expire))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = Node::builder().state_machine(Offers::default()).start().await?;
    node.replayed().await?;
    node.command(Command::Open { name: "sale".into(), ttl: Duration::from_millis(500) }).await?;

    // Print the number of offers after each change, until none is left.
    let mut changes = node.changes();
    while changes.next().await.is_some() {
        let open = node.read(Consistency::Linearizable, |offers| offers.open.len()).await?;
        println!("open offers: {open}");
        if open == 0 {
            break;
        }
    }
    Ok(node.stop().await?)
}
