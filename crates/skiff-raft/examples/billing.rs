//! Charges a fee exactly once for every period, even for the periods in which the cluster was down.
//!
//! The system clock numbers the periods, and the state has the number of the next unbilled one. A
//! leader task sends one command for each period that has begun, and `apply` accepts only the next
//! number. The program stops its node for five periods, and checks that those are billed.
//!
//! ```text
//! cargo run -p skiff-raft --example billing
//! ```
//!
//! On three nodes, spawn `scheduler` in every process. Mind these points:
//!
//! - A period is billed at its start, beginning with the period in which the cluster first runs.
//!   With `PERIOD_MS = 24 * 3600 * 1000`, a period is a day in UTC. For calendar months, compute
//!   `current` as `year * 12 + month`.
//! - Keep the length of a period fixed. Another `PERIOD_MS` gives the periods other numbers, which
//!   do not match the stored `next`.
//! - A missed period is billed from the current state. If accounts can open or close in between,
//!   store the first and the last period of each account.
//! - The leader's clock decides. A clock that is three days ahead bills three days early. Once the
//!   clock is corrected, billing pauses until those days have passed.
//! - To send an invoice or charge a card, let `apply` emit an item, as in `outbox.rs`.

use std::{
    error::Error,
    path::Path,
    time::{Duration, UNIX_EPOCH},
};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, Node, StateMachine};
use tokio::time::sleep;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const PERIOD_MS: u64 = 200;
const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Billing {
    /// The first period that is not billed yet. `None` in a new cluster.
    next: Option<u64>,
    billed: Vec<u64>,
}

#[derive(Serialize, Deserialize)]
struct Bill {
    period: u64,
}

impl StateMachine for Billing {
    type Command = Bill;
    type Response = ();

    fn apply(&mut self, Bill { period }: Bill, _: At) {
        // A repeated command, or a late one from a former leader, changes nothing.
        if self.next.is_none_or(|next| next == period) {
            // Charge the accounts here.
            self.billed.push(period);
            self.next = Some(period + 1);
        }
    }
}

async fn bill_due_periods(node: &Node<Billing>) -> Result<()> {
    let next = node.read(Consistency::Linearizable, |billing| billing.next).await?;
    let current = u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())? / PERIOD_MS;
    for period in next.unwrap_or(current)..=current {
        node.command(Bill { period }).await?;
    }
    Ok(())
}

async fn scheduler(node: Node<Billing>) {
    let stopped = node.while_leader(|_| async {
        loop {
            if let Err(error) = bill_due_periods(&node).await {
                eprintln!("billing on {}: {error}", node.id());
            }
            sleep(POLL_INTERVAL).await;
        }
    });
    let _stopped = stopped.await;
}

/// Runs a node until at least `count` periods are billed, and returns all billed periods.
async fn run_until(dir: &Path, count: usize) -> Result<Vec<u64>> {
    let builder = Node::builder().state_machine(Billing::default());
    // Only for this demonstration. A deployment creates its cluster once, with `init`.
    let node = builder.data_dir(dir).bootstrap().start().await?;
    node.replayed().await?;
    tokio::spawn(scheduler(node.clone()));
    loop {
        let billed = node.read(Consistency::Linearizable, |state| state.billed.clone()).await?;
        if billed.len() >= count {
            node.stop().await?;
            return Ok(billed);
        }
        sleep(POLL_INTERVAL).await;
    }
}

#[tokio::main]
async fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    run_until(dir.path(), 2).await?;
    println!("the node is down for five periods");
    sleep(Duration::from_millis(5 * PERIOD_MS)).await;

    let billed = run_until(dir.path(), 8).await?;
    assert!(billed.windows(2).all(|pair| pair[1] == pair[0] + 1));
    let from_first: Vec<u64> = billed[..8].iter().map(|period| period - billed[0]).collect();
    println!("billed periods: {from_first:?}");
    Ok(())
}
