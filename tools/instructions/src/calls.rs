//! Times the calls that execute a command once against plain commands, and the relay.
//!
//! Three durable nodes run in this process, over TCP on loopback. The calls take turns within each round,
//! first with few keys in the cluster's table, and then with more.

use std::{
    convert::Infallible,
    net::TcpListener,
    path::Path,
    sync::atomic::{AtomicU64, Ordering::Relaxed},
    time::{Duration, Instant},
};

use anyhow::{Context, Result};
use serde::{Deserialize, Serialize};
use skiff::{At, Emitter, Node, Role, StateMachine};
use tokio::{task::JoinSet, time::timeout};

const ROUNDS: usize = 5;
const TURN: Duration = Duration::from_millis(500);
/// The keys that an hour of 28 requests a second leaves, and ten times as many.
const TABLES: [u64; 3] = [0, 100_000, 1_000_000];
const RELAYED_ITEMS: u32 = 200_000;

static KEYS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop(u64);

#[derive(Serialize, Deserialize)]
struct Order {
    product: String,
    items: u32,
}

impl StateMachine for Shop {
    type Command = Order;
    type Response = u64;
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, order: Order, _: At, feed: &mut Emitter<Self>) -> u64 {
        (0..order.items).for_each(|_| feed.emit(&order.product));
        self.0 += 1;
        self.0
    }
}

#[derive(Clone, Copy)]
enum Call {
    Plain,
    Once,
    Keyed,
}

fn order(items: u32) -> Order {
    Order { product: "green tea, 250 g".to_owned(), items }
}

/// Returns the calls per second.
async fn rate(node: &Node<Shop>, call: Call, callers: usize) -> Result<f64> {
    let began = Instant::now();
    let mut tasks = JoinSet::new();
    for _ in 0..callers {
        let node = node.clone();
        tasks.spawn(async move {
            let mut count = 0;
            while began.elapsed() < TURN {
                match call {
                    Call::Plain => node.command(order(0)).await?,
                    Call::Once => node.command_once(order(0)).await?,
                    Call::Keyed => {
                        let key = format!("request-{}", KEYS.fetch_add(1, Relaxed));
                        node.command_with_key(order(0), key).await?
                    }
                };
                count += 1;
            }
            Ok(count)
        });
    }
    let count: u32 = tasks.join_all().await.into_iter().sum::<Result<_>>()?;
    Ok(f64::from(count) / began.elapsed().as_secs_f64())
}

async fn start(dir: &Path) -> Result<Vec<Node<Shop>>> {
    let free = |_| Ok(TcpListener::bind("127.0.0.1:0")?.local_addr()?.to_string());
    let peers: Vec<String> = (0..3).map(free).collect::<Result<_>>()?;
    let mut nodes = Vec::new();
    for (number, address) in peers.iter().enumerate() {
        let builder = Node::builder().state_machine(Shop::default()).listen(address).peers(&peers);
        let builder = builder.data_dir(dir.join(number.to_string())).max_sessions(u64::MAX);
        nodes.push(builder.forward_commands(true).start().await?);
    }
    for node in &nodes {
        node.replayed().await?;
    }
    Ok(nodes)
}

async fn time_commands(node: &Node<Shop>, callers: usize) -> Result<()> {
    let keys = KEYS.load(Relaxed);
    let mut rates = [const { Vec::new() }; 3];
    for _ in 0..ROUNDS {
        for (call, rates) in [Call::Plain, Call::Once, Call::Keyed].into_iter().zip(&mut rates) {
            rates.push(rate(node, call, callers).await?);
        }
    }
    let [plain, once, keyed] = rates.map(|mut rates| {
        rates.sort_by(f64::total_cmp);
        rates[ROUNDS / 2]
    });
    println!(
        "from {keys} keys, {callers} callers: {plain:.0} plain commands/s; command_once takes {:.2} \
         times as long, and a key {:.2}",
        plain / once,
        plain / keyed
    );
    Ok(())
}

async fn time_relay(node: &Node<Shop>, max_items: usize) -> Result<()> {
    node.hold_feed("outbox", node.cursor()).await?;
    for _ in 0..RELAYED_ITEMS / 100 {
        node.command(order(100)).await?;
    }
    let (delivered, mut count) = tokio::sync::watch::channel(0);
    let deliver = |batch: Vec<(String, String)>| {
        delivered.send_modify(|count| *count += batch.len());
        std::future::ready(Ok::<_, Infallible>(()))
    };
    let began = Instant::now();
    let all = count.wait_for(|count| *count >= RELAYED_ITEMS as usize);
    tokio::select! {
        ended = node.relay_batches("outbox", max_items, deliver) => ended?,
        done = timeout(Duration::from_secs(60), all) => drop(done??),
    }
    let rate = f64::from(RELAYED_ITEMS) / began.elapsed().as_secs_f64();
    println!("relay in batches of {max_items}: {rate:.0} items/s");
    Ok(node.release_feed("outbox").await?)
}

#[tokio::main]
async fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let nodes = start(dir.path()).await?;
    let leader = || nodes.iter().find(|node| node.role() == Role::Leader).context("no node leads");
    for max_items in [1, 256] {
        time_relay(leader()?, max_items).await?;
    }
    for keys in TABLES {
        while KEYS.load(Relaxed) < keys {
            rate(leader()?, Call::Keyed, 256).await?;
        }
        for callers in [1, 256] {
            time_commands(leader()?, callers).await?;
        }
    }
    println!("{} keys in the end, in term {}", KEYS.load(Relaxed), nodes[0].term());
    Ok(())
}
