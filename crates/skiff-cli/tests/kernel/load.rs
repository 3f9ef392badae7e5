//! Clients that write continuously while nodes stop and restart.

use std::sync::{
    Arc,
    atomic::{AtomicBool, Ordering},
};

use skiff::Client;
use skiff_kv::Kv;
use tokio::task::JoinSet;

use crate::{
    history::History,
    nodes::{ATTEMPT, Nodes},
};

/// The number of keys that each client writes in rotation.
const KEYS: usize = 4;

pub(crate) struct Load {
    writers: JoinSet<()>,
    stop: Arc<AtomicBool>,
}

impl Load {
    pub(crate) fn start(nodes: &Nodes, history: &Arc<History>, name: &str, writers: usize) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let mut tasks = JoinSet::new();
        for writer in 0..writers {
            let client = nodes.client(ATTEMPT);
            let history = Arc::clone(history);
            let stop = Arc::clone(&stop);
            let name = format!("{name}-{writer}");
            tasks.spawn_on(write(client, history, name, stop), nodes.runtime().handle());
        }
        Self { writers: tasks, stop }
    }

    /// Stops the clients after their current writes.
    pub(crate) fn stop(mut self, nodes: &Nodes) {
        self.stop.store(true, Ordering::Relaxed);
        nodes.runtime().block_on(async {
            while let Some(ended) = self.writers.join_next().await {
                ended.unwrap();
            }
        });
    }
}

async fn write(client: Client<Kv>, history: Arc<History>, name: String, stop: Arc<AtomicBool>) {
    // A key is not used again after a write with an unknown outcome.
    let mut generations = [0; KEYS];
    let mut turn = 0;
    while !stop.load(Ordering::Relaxed) {
        let slot = turn % KEYS;
        let key = format!("{name}-{slot}-{}", generations[slot]);
        if history.put(&client, &key).await.is_err() {
            generations[slot] += 1;
        }
        turn += 1;
    }
}
