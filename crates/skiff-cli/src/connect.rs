//! Connection options and status queries shared by the client commands.

use std::{collections::BTreeMap, time::Duration};

use clap::Args;
use skiff::{Client, ReadError, Status};
use skiff_kv::Kv;
use tokio::task::JoinSet;

use crate::{error::Failure, parse::duration};

/// The cluster to contact, and the request timeout.
#[derive(Args, Clone, Debug)]
pub(crate) struct Nodes {
    /// Comma-separated node addresses; a subset of the cluster is enough
    #[arg(
        long,
        env = "SKIFF_NODES",
        value_delimiter = ',',
        default_value = "127.0.0.1:7001",
        value_name = "ADDRESSES"
    )]
    pub(crate) nodes: Vec<String>,
    /// Cluster name
    #[arg(long, env = "SKIFF_CLUSTER", default_value = "skiff", value_name = "NAME")]
    pub(crate) cluster: String,
    /// Request timeout, as in 500ms, 3s or 2m
    #[arg(long, default_value = "3s", value_parser = duration::parse, value_name = "DURATION")]
    pub(crate) timeout: Duration,
}

impl Nodes {
    pub(crate) fn client(&self) -> Result<Client<Kv>, Failure> {
        if let Some(empty) = self.nodes.iter().find(|node| node.is_empty()) {
            return Err(Failure::usage(format!("an address in --nodes is empty: `{empty}`")));
        }
        let client = Client::new(&*self.cluster, self.nodes.iter().cloned());
        Ok(client.map_err(Failure::start)?.with_timeout(self.timeout))
    }

    /// The error message for when no node responds within the timeout.
    pub(crate) fn unreachable_message(&self) -> String {
        format!(
            "no response from {} within {:?}; are the nodes running, and in cluster `{}`?",
            self.addresses(),
            self.timeout,
            self.cluster
        )
    }

    /// The addresses in the form that `--nodes` accepts.
    pub(crate) fn addresses(&self) -> String {
        self.nodes.join(",")
    }
}

/// A node's address and the result of asking for its status.
pub(crate) type StatusReply = (String, Result<Status, ReadError>);

/// Fails if the responding members belong to different instances, or have seen another one.
pub(crate) fn check_instances(replies: &[StatusReply]) -> Result<(), Failure> {
    let mut instances = BTreeMap::<&str, Vec<&str>>::new();
    let mut conflicts = Vec::new();
    for (address, status) in
        replies.iter().filter_map(|(address, reply)| Some((address, reply.as_ref().ok()?)))
    {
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
        "two instances of the cluster are running, with separate data:\n  \
         {}\nStop the nodes of the wrong one and keep their data directories, which may hold the \
         only copy of some writes",
        conflicts.join("\n  ")
    )))
}

/// Queries all nodes concurrently, so that unreachable nodes cost one timeout in total.
pub(crate) async fn query_statuses(client: &Client<Kv>, nodes: &[String]) -> Vec<StatusReply> {
    let mut requests = JoinSet::new();
    for (position, address) in nodes.iter().cloned().enumerate() {
        let client = client.clone();
        requests.spawn(async move {
            let reply = client.status(&address).await;
            (position, (address, reply))
        });
    }
    let mut replies = requests.join_all().await;
    replies.sort_by_key(|(position, _)| *position);
    replies.into_iter().map(|(_, reply)| reply).collect()
}
