//! Discovers the members of a cluster from any of its addresses, and collects their statuses.

use std::{net::SocketAddr, time::Duration};

use skiff::{Client, MemberStatus, NodeStanding, ReadError, Role, Status, internal::Problem};
use skiff_kv::Kv;
use tokio::{
    net::lookup_host,
    task::JoinSet,
    time::{Instant, timeout, timeout_at},
};

use crate::{clock, output::quoted};

/// The longest wait for a discovered address, and for a member that the others report as down.
pub(crate) const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(1);
/// The wait is this many times as long while an address shows no fault. A connection with TLS and a
/// status take five round trips.
const DISTANT_FACTOR: u32 = 3;
/// The most addresses that are discovered, whatever the nodes report.
const DISCOVERED_MAX: usize = 256;
/// The longest wait for the name lookups that match unresponsive addresses to members.
const LOOKUP_TIMEOUT: Duration = Duration::from_millis(250);

/// The nodes of a cluster at one moment. All text in it comes from the network, unescaped.
#[derive(Clone, Debug, Default)]
pub(crate) struct Survey {
    /// When the survey ended, in seconds since the Unix epoch.
    pub(crate) taken_at: i64,
    /// Each node once: those at the given addresses in their order, then the others by name.
    pub(crate) nodes: Vec<SurveyedNode>,
    /// The connection flags of the commands in findings, quoted for a shell.
    pub(crate) flags: String,
    /// The part of `flags` that selects the cluster and the certificate, for a command that names
    /// its own nodes. Each flag has a space before it.
    pub(crate) access_flags: String,
    /// The configuration file of the node on this host, if one was given, quoted for a shell.
    pub(crate) config_file: Option<String>,
    /// Whether the survey was taken with `--peer-cert-file`, which the nodes then use too.
    pub(crate) has_peer_files: bool,
    /// The learners that receive a snapshot which has not stalled. One survey cannot show that, so
    /// `Transfers::observe` fills this in.
    pub(crate) catching_up: Vec<String>,
    /// The node IDs of the members that failed a linearizable read. `probe_reads` fills this in.
    pub(crate) failed_reads: Vec<String>,
    /// The group's replicas that have failed. `probe_failures` fills this in.
    pub(crate) failed_replicas: Vec<FailedReplica>,
    /// The group that was surveyed, if the nodes run on hosts.
    pub(crate) group: Option<u64>,
    /// The result for each given address, including those that lead to the same node.
    pub(crate) given: Vec<SurveyedNode>,
}

/// A supervised replica with its last error.
#[derive(Clone, Debug)]
pub(crate) struct FailedReplica {
    pub(super) host: String,
    pub(super) error: String,
}

impl std::fmt::Display for FailedReplica {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "the replica on `{}` has failed: {}", self.host, self.error)
    }
}

/// A node, or an address at which none responded.
#[derive(Clone, Debug, Default)]
pub(crate) struct SurveyedNode {
    /// The address that was queried.
    pub(crate) address: String,
    /// Whether the address came from a membership rather than from the caller.
    pub(crate) discovered: bool,
    /// The node's name, from its status or from the membership.
    pub(crate) name: Option<String>,
    /// The node ID, from the same source.
    pub(crate) node: Option<String>,
    pub(crate) status: Option<Status>,
    /// Why there is no status.
    pub(crate) error: Option<String>,
    /// Why the node or the client refused the query; `None` after any other error.
    pub(crate) refusal: Option<Refusal>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Refusal {
    Tls,
    Denied,
    OtherCluster,
    /// The node runs a release that this program does not work with.
    OldRelease,
    /// A host does not run the group, or needs one to be named.
    Group,
}

impl Survey {
    /// The statuses of the nodes that responded.
    pub(crate) fn statuses(&self) -> impl Iterator<Item = &Status> + Clone {
        self.nodes.iter().filter_map(|node| node.status.as_ref())
    }

    /// The problems of one node, at the time of the survey.
    pub(crate) fn problems<'s>(&self, status: &'s Status) -> Vec<Problem<'s>> {
        Problem::all(status, self.taken_at)
    }

    /// The leader with the highest term. A deposed leader may still report itself as leader.
    pub(crate) fn leader(&self) -> Option<&Status> {
        self.statuses().filter(|one| one.role() == Role::Leader).max_by_key(|one| one.term)
    }

    /// A node that has this member's name, but another node ID. The peers' reports on that name
    /// then say nothing about the member.
    pub(crate) fn namesake(&self, name: &str, node: &str) -> Option<&Status> {
        self.statuses().find(|other| other.id == name && other.node != node)
    }

    /// The status with the most recent membership.
    pub(crate) fn reference(&self) -> Option<&Status> {
        newest(self.statuses())
    }
}

impl SurveyedNode {
    fn new(address: String, member: Option<&MemberStatus>) -> Self {
        Self {
            address,
            discovered: member.is_some(),
            name: member.map(|member| member.name.clone()),
            node: member.map(|member| member.node.clone()),
            ..Self::default()
        }
    }

    fn record(&mut self, reply: Result<Status, ReadError>) {
        match reply {
            Ok(status) => {
                self.name = Some(status.id.clone());
                self.node = Some(status.node.clone());
                self.status = Some(status);
            }
            Err(ReadError::Disconnected | ReadError::Timeout) => {
                self.error = Some("no response".to_owned());
            }
            Err(error) => {
                self.refusal = match error.code() {
                    "ETLS" => Some(Refusal::Tls),
                    "EDENIED" => Some(Refusal::Denied),
                    "EOTHERCLUSTER" => Some(Refusal::OtherCluster),
                    "ETOOOLD" => Some(Refusal::OldRelease),
                    "EGROUP" => Some(Refusal::Group),
                    _ => None,
                };
                self.error = Some(error.to_string());
            }
        }
    }

    const fn is_pending(&self) -> bool {
        self.status.is_none() && self.error.is_none()
    }
}

/// Queries `seeds` and every member that they lead to, concurrently. A seed has the client's
/// timeout to respond, and a discovered address [`DISCOVERY_TIMEOUT`], or longer if it may only
/// be distant.
pub(crate) async fn survey(client: &Client<Kv>, seeds: &[String]) -> Survey {
    survey_within(client, seeds, DISCOVERY_TIMEOUT).await
}

/// Like [`survey`], with another timeout for discovered addresses.
pub(crate) async fn survey_within(
    client: &Client<Kv>,
    seeds: &[String],
    limit: Duration,
) -> Survey {
    let mut nodes: Vec<_> = seeds.iter().map(|at| SurveyedNode::new(at.clone(), None)).collect();
    let mut queries = JoinSet::new();
    let mut started = 0;
    let mut queried_at = Instant::now();
    loop {
        for (position, node) in nodes.iter().enumerate().skip(started) {
            let client = client.clone();
            let address = node.address.clone();
            queries.spawn(async move { (position, client.status(&address).await) });
            queried_at = Instant::now();
        }
        started = nodes.len();
        let pending = || nodes.iter().filter(|node| node.is_pending());
        let next = if pending().any(|node| !node.discovered && !is_down(&nodes, &node.address)) {
            queries.join_next().await
        } else if pending().any(|node| !node.discovered || !has_responded(&nodes, &node.node)) {
            match timeout_at(queried_at + limit, queries.join_next()).await {
                Ok(next) => next,
                Err(_) if pending().any(|node| may_be_distant(node, &nodes, client)) => {
                    let deadline = queried_at + limit * DISTANT_FACTOR;
                    timeout_at(deadline, queries.join_next()).await.unwrap_or(None)
                }
                Err(_) => None,
            }
        } else {
            None
        };
        let Some(Ok((position, reply))) = next else { break };
        let members = reply.as_ref().map(|status| status.members.clone()).unwrap_or_default();
        nodes[position].record(reply);
        for member in members {
            let is_known = has_responded(&nodes, &Some(member.node.clone()))
                || nodes.iter().any(|node| node.address == member.address);
            if !is_known && !member.address.is_empty() && nodes.len() < seeds.len() + DISCOVERED_MAX
            {
                nodes.push(SurveyedNode::new(member.address.clone(), Some(&member)));
            }
        }
    }
    drop(queries);
    nodes.iter_mut().filter(|node| node.is_pending()).for_each(|node| {
        node.record(Err(ReadError::Timeout));
    });
    add_connection_errors(&mut nodes, client);
    let members = current_members(&nodes);
    let _late = timeout(LOOKUP_TIMEOUT, identify(&mut nodes, &members)).await;
    Survey {
        taken_at: clock::now(),
        given: nodes.iter().filter(|node| !node.discovered).cloned().collect(),
        nodes: merge(nodes, &members),
        flags: format!("--nodes {}", quoted(seeds.join(","))),
        ..Survey::default()
    }
}

fn newest<'a>(statuses: impl Iterator<Item = &'a Status>) -> Option<&'a Status> {
    let members = statuses.filter(|status| !status.members.is_empty());
    members.max_by_key(|one| {
        let is_member = one.standing() == NodeStanding::Member;
        (is_member, one.leader.is_some(), one.term, one.role() == Role::Leader, one.last)
    })
}

fn has_responded(nodes: &[SurveyedNode], id: &Option<String>) -> bool {
    nodes.iter().any(|node| node.status.is_some() && node.node == *id)
}

/// Whether some nodes know a peer at this address, and none is in contact with it.
fn is_down(nodes: &[SurveyedNode], address: &str) -> bool {
    let statuses = nodes.iter().filter_map(|node| node.status.as_ref());
    let peers = statuses.flat_map(|status| &status.peers);
    let mut views = peers.filter(|peer| peer.address == address).peekable();
    views.peek().is_some() && views.all(|peer| !peer.connected)
}

/// Whether a member that has not responded may only be far away: neither its peers nor this client
/// have lost or failed a connection to it.
fn may_be_distant(node: &SurveyedNode, nodes: &[SurveyedNode], client: &Client<Kv>) -> bool {
    !has_responded(nodes, &node.node)
        && !is_down(nodes, &node.address)
        && client.connection_errors().iter().all(|failure| failure.address != node.address)
}

/// Adds why the client cannot connect to each address without a response. A query itself only
/// times out, because the client keeps dialling.
fn add_connection_errors(nodes: &mut [SurveyedNode], client: &Client<Kv>) {
    let failures = client.connection_errors();
    for node in nodes.iter_mut().filter(|node| node.refusal.is_none()) {
        let failure = failures.iter().find(|failure| failure.address == node.address);
        if let (Some(error), Some(failure)) = (&mut node.error, failure) {
            *error = format!("{error}: {}", failure.reason);
        }
    }
}

/// The most recent membership of each instance.
fn current_members(nodes: &[SurveyedNode]) -> Vec<MemberStatus> {
    let statuses = || nodes.iter().filter_map(|node| node.status.as_ref());
    let mut instances: Vec<_> = statuses().map(|status| &status.instance).collect();
    instances.sort();
    instances.dedup();
    let newest = |instance: &Option<String>| {
        newest(statuses().filter(|status| status.instance == *instance))
    };
    instances.into_iter().filter_map(newest).flat_map(|status| status.members.clone()).collect()
}

/// Finds the member behind each address without a response, however the address is spelt.
async fn identify(nodes: &mut [SurveyedNode], members: &[MemberStatus]) {
    let assign = |node: &mut SurveyedNode, member: Option<&MemberStatus>| {
        node.name = member.map(|member| member.name.clone());
        node.node = member.map(|member| member.node.clone());
    };
    for node in nodes.iter_mut().filter(|node| node.status.is_none()) {
        assign(node, members.iter().find(|member| member.address == node.address));
    }
    let resolve = async |address: &str| -> Vec<SocketAddr> {
        lookup_host(address).await.map(Iterator::collect).unwrap_or_default()
    };
    for node in nodes.iter_mut().filter(|node| node.node.is_none() && !node.discovered) {
        for member in members {
            let given = resolve(&node.address).await;
            let known = resolve(&member.address).await;
            if given.iter().any(|address| known.contains(address)) {
                assign(node, Some(member));
                break;
            }
        }
    }
}

/// Keeps one entry per node, and adds the members that could not be queried at all.
fn merge(nodes: Vec<SurveyedNode>, members: &[MemberStatus]) -> Vec<SurveyedNode> {
    let mut merged = Vec::<SurveyedNode>::new();
    for node in nodes {
        let is_same = |other: &&mut SurveyedNode| match (&other.status, &node.status) {
            // Copies of one data directory share a node ID.
            (Some(one), Some(two)) => (&one.node, &one.address) == (&two.node, &two.address),
            _ if node.node.is_some() && other.node == node.node => {
                // A given address that fails is reported even if the member responds elsewhere.
                node.status.is_none() && (node.discovered || other.status.is_none())
                    || other.discovered
            }
            _ => other.address == node.address,
        };
        match merged.iter_mut().find(is_same) {
            Some(other) if other.status.is_none() && node.status.is_some() => *other = node,
            Some(_) => {}
            // The address came from an outdated membership.
            None if node.discovered && node.node.is_none() => {}
            None => merged.push(node),
        }
    }
    for member in members {
        if !merged.iter().any(|node| node.node.as_ref() == Some(&member.node)) {
            let mut node = SurveyedNode::new(member.address.clone(), Some(member));
            let is_taken = |node: &SurveyedNode| node.address == member.address;
            let error = match merged.iter().find(|node| is_taken(node) && node.status.is_some()) {
                _ if member.address.is_empty() => "the member does not listen",
                Some(_) => "another node responds at this address",
                None => "no response",
            };
            node.error = Some(error.to_owned());
            merged.push(node);
        }
    }
    merged.sort_by_key(|node| node.discovered.then(|| node.name.clone()));
    merged
}
