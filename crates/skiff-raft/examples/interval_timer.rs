//! Refills a rate limiter's tokens every 200 ms, with a timer that moves each time that it fires.
//!
//! ```text
//! cargo run -p skiff-raft --example interval_timer
//! ```
//!
//! An interval timer drifts. Each firing is slightly late, and the next interval starts from that
//! firing. The timer also never makes up the firings that an outage has missed. For example, an
//! hourly timer fires only about 21 times on a day with an outage of three hours.
//!
//! `apply` runs on every node, so it must not call another system. If the periodic work has an
//! external effect, emit an item as in `outbox.rs`, or use a job as in `scheduled_job.rs`.

use std::{error::Error, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{At, Consistency, LogTime, Node, StateMachine};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Bucket {
    tokens: u64,
    /// Zero at first, so the first refill is due as soon as there is a leader.
    next_refill: LogTime,
}

#[derive(Serialize, Deserialize)]
struct Refill;

impl StateMachine for Bucket {
    type Command = Refill;
    type Response = ();

    fn apply(&mut self, _: Refill, at: At) {
        if self.next_refill <= at.time {
            self.tokens += 10;
            self.next_refill = at.time + Duration::from_millis(200);
        }
    }

    fn timer(&self) -> Option<(LogTime, Refill)> {
        Some((self.next_refill, Refill))
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let node = Node::builder().state_machine(Bucket::default()).start().await?;
    node.replayed().await?;
    let mut changes = node.changes();
    while changes.next().await.is_some() {
        let tokens = node.read(Consistency::Linearizable, |bucket| bucket.tokens).await?;
        if tokens >= 30 {
            println!("{tokens} tokens");
            break;
        }
    }
    Ok(node.stop().await?)
}
