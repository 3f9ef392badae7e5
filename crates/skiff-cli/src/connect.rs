//! The nodes a command talks to.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use skiff::{Client, ReadError, Status};
use skiff_kv::Kv;
use tokio::task::JoinSet;

use crate::{error::Failure, parse::duration};

/// Which cluster to talk to, and how long.
#[derive(Args, Clone, Debug)]
pub(crate) struct Nodes {
    /// Addresses of nodes, separated by commas; some of the cluster are enough
    #[arg(
        long,
        env = "SKIFF_NODES",
        value_delimiter = ',',
        default_value = "127.0.0.1:7001",
        value_name = "ADDRESSES"
    )]
    pub(crate) nodes: Vec<String>,

    /// The cluster's name
    #[arg(long, env = "SKIFF_CLUSTER", default_value = "skiff", value_name = "NAME")]
    pub(crate) cluster: String,

    /// How long to try, as in 500ms, 3s or 2m
    #[arg(long, default_value = "3s", value_parser = duration::parse, value_name = "SPAN")]
    pub(crate) timeout: Duration,
}

impl Nodes {
    pub(crate) fn client(&self) -> Result<Client<Kv>, Failure> {
        if let Some(wrong) = self.nodes.iter().find(|node| node.is_empty()) {
            return Err(Failure::usage(format!("an address in --nodes is empty: `{wrong}`")));
        }
        let client = Client::new(&*self.cluster, self.nodes.iter().cloned());
        Ok(client.map_err(Failure::start)?.with_timeout(self.timeout))
    }

    /// Nobody answered for all the time there was.
    pub(crate) fn silent(&self) -> String {
        format!(
            "no node answers at {} within {:?}; are they running, and of cluster `{}`?",
            self.names(),
            self.timeout,
            self.cluster
        )
    }

    /// The addresses, to be named in a message.
    pub(crate) fn names(&self) -> String {
        self.nodes.join(",")
    }
}

/// What a node said, or why nothing.
pub(crate) type Answer = (String, Result<Status, ReadError>);

/// Fails if the members that answered belong to different instances, or have met another one.
pub(crate) fn check_instances(answers: &[Answer]) -> Result<(), Failure> {
    let mut instances = BTreeMap::<&str, Vec<&str>>::new();
    let mut conflicts = Vec::new();
    for (address, status) in answers.iter().filter_map(|(at, one)| Some((at, one.as_ref().ok()?))) {
        // A node that lost its identity reports instance zero.
        if let Some(instance) = status.instance.as_deref().filter(|id| id.contains(|c| c != '0')) {
            instances.entry(instance).or_default().push(address);
        }
        conflicts.extend(
            status
                .conflicts
                .iter()
                .map(|conflict| format!("{address}: {}", conflict.replace(char::is_control, "?"))),
        );
    }
    if instances.len() > 1 {
        let lines =
            instances.iter().map(|(id, nodes)| format!("instance {id:.8} at {}", nodes.join(", ")));
        conflicts.splice(..0, lines);
    }
    if conflicts.is_empty() {
        return Ok(());
    }
    Err(Failure::failed(format!(
        "two instances of the cluster are running, with separate data:\n  {}\nStop the nodes of \
         the wrong one and keep their data directories, which may hold the only copy of some writes",
        conflicts.join("\n  ")
    )))
}

/// Asks all nodes at once, so that one that is down delays the others only once.
pub(crate) async fn ask_all(client: &Client<Kv>, nodes: &[String]) -> Vec<Answer> {
    let mut asked = JoinSet::new();
    for (place, address) in nodes.iter().cloned().enumerate() {
        let client = client.clone();
        asked.spawn(async move {
            let answer = client.status(&address).await;
            (place, (address, answer))
        });
    }
    let mut answers = asked.join_all().await;
    answers.sort_by_key(|(place, _)| *place);
    answers.into_iter().map(|(_, answer)| answer).collect()
}
