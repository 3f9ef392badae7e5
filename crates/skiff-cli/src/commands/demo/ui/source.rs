//! Feeds the monitor with the statuses and metrics of the demo's nodes.

use std::{io, sync::Arc, time::Duration};

use skiff::Client;
use skiff_kv::Kv;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpStream,
    task::JoinSet,
    time::{MissedTickBehavior, interval, sleep, timeout},
};

use crate::{
    local_cluster::{LocalCluster, NODES},
    status_page::{Monitor, Readings, SAMPLE_INTERVAL},
};

const STATUS_INTERVAL: Duration = Duration::from_millis(100);
const STATUS_TIMEOUT: Duration = Duration::from_secs(2);
const SCRAPE_TIMEOUT: Duration = Duration::from_millis(300);

/// Polls the nodes until the tasks are dropped.
pub(super) fn start(cluster: &LocalCluster, monitor: &Arc<Monitor>) -> JoinSet<()> {
    let mut tasks = JoinSet::new();
    for index in 0..NODES {
        let client = cluster.client().clone().with_timeout(STATUS_TIMEOUT);
        let name = cluster.name(index).to_owned();
        let address = cluster.address(index).to_owned();
        tasks.spawn(poll_status(Arc::clone(monitor), client, name, address));
    }
    tasks.spawn(sample(Arc::clone(monitor), cluster.metrics_addresses().to_vec()));
    tasks
}

async fn poll_status(monitor: Arc<Monitor>, client: Client<Kv>, name: String, address: String) {
    loop {
        match client.status(&address).await {
            Ok(status) => monitor.observe(status),
            Err(_) => monitor.forget(&name),
        }
        sleep(STATUS_INTERVAL).await;
    }
}

async fn sample(monitor: Arc<Monitor>, addresses: Vec<String>) {
    let mut ticks = interval(SAMPLE_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut previous: Vec<Option<Readings>> = vec![None; addresses.len()];
    loop {
        ticks.tick().await;
        let mut increase = Readings::default();
        for (address, previous) in addresses.iter().zip(&mut previous) {
            let readings = timeout(SCRAPE_TIMEOUT, scrape(address)).await.ok().and_then(Result::ok);
            if let (Some(readings), Some(previous)) = (&readings, &previous) {
                increase.add(&readings.since(previous));
            }
            *previous = readings;
        }
        monitor.sample(&increase);
    }
}

/// Fetches a node's metrics. The parser skips the response's header like any unknown line.
async fn scrape(address: &str) -> io::Result<Readings> {
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    Ok(Readings::parse(&response))
}
