//! A light, steady load on a fixed set of keys, so that the state does not grow.

use std::time::Duration;

use skiff::Client;
use skiff_kv::{Command, Kv};
use tokio::{
    task::JoinSet,
    time::{Instant, MissedTickBehavior, interval_at},
};

const WRITERS: u32 = 4;
const KEYS_PER_WRITER: u64 = 250;
/// The interval between the writes of one writer.
const WRITE_INTERVAL: Duration = Duration::from_millis(40);

/// Writes until the tasks are dropped.
pub(super) fn start(client: &Client<Kv>) -> JoinSet<()> {
    (0..WRITERS).map(|writer| write(client.clone(), writer)).collect()
}

async fn write(client: Client<Kv>, writer: u32) {
    let mut ticks = interval_at(Instant::now() + WRITE_INTERVAL * writer / WRITERS, WRITE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
    for count in 0u64.. {
        ticks.tick().await;
        let key = format!("demo/{writer}/{}", count % KEYS_PER_WRITER);
        // Writes fail during a failover. The throughput chart shows that.
        let _failed = client.command(Command::put(key, count.to_string())).await;
    }
}
