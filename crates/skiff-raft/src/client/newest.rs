//! Sends a query to the nodes with the newest state machine, while a deployment is in progress.
//!
//! A Rust client knows from its own types which version a command requires. The client of a language
//! binding may not know, and an old leader cannot tell either. Only a new member can.

use std::sync::Arc;

use bytes::Bytes;
use skiff_replica::{
    Outcome, Refused,
    transport::{Ask, Consistency},
};
use tokio::{
    task::JoinSet,
    time::{Instant, sleep_until},
};

use super::{
    Client,
    cluster::{Cluster, RETRY_DELAY},
    link::{Attempt, Link, Presence},
};

impl<M> Client<M> {
    /// Sends a local query to each connected node of the highest state machine version, and returns
    /// the first answer. Returns `None` if all connected nodes have one version. `flags` are the bits
    /// of a version that do not count. Internal; not a stable API.
    #[doc(hidden)]
    pub async fn query_newest(&self, query: Bytes, flags: u32) -> Result<Option<Bytes>, Refused> {
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        let ask = Ask::Query { query, consistency: Consistency::Local };
        while Instant::now() < deadline {
            // Without a connection, the client has seen no version yet.
            cluster.pick(deadline).await?;
            let links = cluster.newest_links(flags);
            if links.is_empty() {
                return Ok(None);
            }
            if let Some(answer) = first_answer(links, &ask, deadline).await {
                return answer.map(Some);
            }
            // The nodes are chosen again, because one may have stopped or been replaced.
            sleep_until(deadline.min(Instant::now() + RETRY_DELAY)).await;
        }
        Err(Refused::Timeout { outcome: Outcome::NotApplied, position: None })
    }
}

impl Cluster {
    /// The links to the nodes of the highest version; empty unless another node has a lower one.
    fn newest_links(&self, flags: u32) -> Vec<Arc<Link>> {
        let version = |link: &Arc<Link>| link.machine_version() & !flags;
        let mut links = self.open_links();
        links.retain(|link| link.is_up() && link.presence() == Presence::SameInstance);
        let highest = links.iter().map(version).max();
        if links.iter().map(version).min() == highest {
            return Vec::new();
        }
        links.retain(|link| Some(version(link)) == highest);
        links
    }
}

/// Asks all nodes at once, so that a distant or blocked one delays nothing. Returns `None` if each
/// has failed in a way that a retry may overcome.
async fn first_answer(
    links: Vec<Arc<Link>>,
    ask: &Ask,
    deadline: Instant,
) -> Option<Result<Bytes, Refused>> {
    let mut attempts = JoinSet::new();
    for link in links {
        let ask = ask.clone();
        attempts.spawn(async move { link.ask(ask, deadline).await });
    }
    while let Some(attempt) = attempts.join_next().await {
        match attempt {
            Ok(Attempt::Answered(Err(
                Refused::NotLeader { .. } | Refused::Busy { .. } | Refused::Stopped { .. },
            ))) => {}
            Ok(Attempt::Answered(answer)) => return Some(answer),
            Ok(Attempt::NotSent | Attempt::Lost | Attempt::TimedOut) | Err(_) => {}
        }
    }
    None
}
