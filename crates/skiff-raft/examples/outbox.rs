//! A transactional outbox on three nodes in one process. While the warehouse is down, the shop
//! accepts orders, stops its leader, takes snapshots and restarts as a whole. Every order is still
//! shipped once.
//!
//! ```text
//! cargo run -p skiff-raft --example outbox
//! ```

use std::{
    collections::BTreeSet,
    error::Error,
    path::Path,
    sync::{Arc, Mutex},
    time::Duration,
};

use serde::{Deserialize, Serialize};
use skiff::transport::MemoryNetwork;
use skiff::{At, Client, Emitter, Node, Role, StateMachine};
use tokio::time::sleep;

type Result<T> = std::result::Result<T, Box<dyn Error + Send + Sync>>;

const NAMES: [&str; 3] = ["a", "b", "c"];

// 1. The state machine emits a shipment for each order.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Shop {
    orders: u64,
}

#[derive(Serialize, Deserialize)]
struct Order {
    product: String,
}

#[derive(Serialize, Deserialize)]
struct Shipment {
    order: u64,
    product: String,
}

impl StateMachine for Shop {
    type Command = Order;
    /// The number of the order.
    type Response = u64;
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, order: Order, _: At, feed: &mut Emitter<Self>) -> u64 {
        self.orders += 1;
        feed.emit(&Shipment { order: self.orders, product: order.product });
        self.orders
    }
}

// 2. Every node runs the relay. It works while its node leads, and ends when the node stops,
//    for any reason: `node.stopped()` gives the cause.
async fn relay(node: Node<Shop>, warehouse: Warehouse) {
    if let Err(error) = node.relay("outbox", |key, item| warehouse.ship(key, item)).await {
        eprintln!("the outbox on {} has ended: {error}", node.id());
    }
}

// 3. A stand-in for the external system. It ignores a key that it has seen.
#[derive(Clone, Default)]
struct Warehouse(Arc<Mutex<Records>>);

#[derive(Default)]
struct Records {
    is_down: bool,
    keys: BTreeSet<String>,
    shipped: Vec<u64>,
}

impl Warehouse {
    async fn ship(&self, key: String, shipment: Shipment) -> Result<()> {
        let mut records = self.0.lock().expect("no holder panics");
        if records.is_down {
            return Err("the warehouse is down".into());
        }
        if records.keys.insert(key) {
            println!("shipped order {}: {}", shipment.order, shipment.product);
            records.shipped.push(shipment.order);
        }
        Ok(())
    }

    async fn wait_for(&self, order: u64) {
        while !self.0.lock().expect("no holder panics").shipped.contains(&order) {
            sleep(Duration::from_millis(10)).await;
        }
    }
}

// 4. Three nodes, each with a data directory and a relay.
async fn start_cluster(
    network: &MemoryNetwork,
    dir: &Path,
    warehouse: &Warehouse,
) -> Result<Vec<Node<Shop>>> {
    let mut nodes = Vec::new();
    for name in NAMES {
        let builder = Node::builder().state_machine(Shop::default()).data_dir(dir.join(name));
        // Only for this demonstration: a snapshot removes all of the log that is not held.
        let builder = builder.log_keep(0, 0);
        nodes.push(builder.id(name).transport(network.transport()).peers(NAMES).start().await?);
    }
    for node in &nodes {
        node.replayed().await?;
        tokio::spawn(relay(node.clone(), warehouse.clone()));
    }
    Ok(nodes)
}

#[tokio::main]
async fn main() -> Result<()> {
    let dir = tempfile::tempdir()?;
    let network = MemoryNetwork::new();
    let warehouse = Warehouse::default();
    let nodes = start_cluster(&network, dir.path(), &warehouse).await?;
    let client = Client::<Shop>::with_transport(network.transport(), "skiff", NAMES)?;
    // `command_once` retries across a change of leader, and never places an order twice.
    let order = |product: &str| client.command_once(Order { product: product.into() });
    warehouse.wait_for(order("tea").await?).await;

    println!("the warehouse goes down");
    warehouse.0.lock().expect("no holder panics").is_down = true;
    order("coffee").await?;

    println!("the leader stops");
    let leader = nodes.iter().find(|node| node.role() == Role::Leader).unwrap_or(&nodes[0]);
    leader.stop().await?;
    order("milk").await?;

    println!("the other nodes take snapshots and stop");
    for node in nodes.iter().filter(|node| node.id() != leader.id()) {
        node.snapshot().await?;
    }
    for node in nodes {
        node.stop().await?;
    }

    println!("the warehouse and the cluster return");
    warehouse.0.lock().expect("no holder panics").is_down = false;
    let nodes = start_cluster(&network, dir.path(), &warehouse).await?;
    warehouse.wait_for(order("sugar").await?).await;

    assert_eq!(warehouse.0.lock().expect("no holder panics").shipped, [1, 2, 3, 4]);
    for node in nodes {
        node.stop().await?;
    }
    Ok(())
}
