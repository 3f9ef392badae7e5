//! Finds the hosts, their groups, and the members of each group. Wakes no group.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use futures_util::{
    StreamExt,
    future::join_all,
    stream::{self, FuturesUnordered},
};

use crate::{
    client::Client,
    status::{GroupStatus, HostStatus, MemberRole, MemberStatus, NodeStanding, Role, Status},
};

/// The longest wait for one response. A dead host costs this much.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// The most groups that are asked for their status at once.
const REQUESTS_MAX: usize = 64;

pub(super) struct Survey {
    /// Has the timeout for single requests.
    pub(super) client: Client<()>,
    /// Each contacted address, with its host or the reason why none responded.
    hosts: BTreeMap<String, Result<Host, String>>,
    /// The addresses of the hosts that may take replicas.
    targets: Vec<String>,
    pub(super) groups: BTreeMap<u64, View>,
    /// How far each of the source's `member` replicas had come; `None` if it did not respond.
    baselines: BTreeMap<u64, Option<Baseline>>,
}

/// What a leader must have reached to speak for the source's replica. A deposed leader, or one of
/// another instance, may never have heard of the source, and would make the group seem moved.
struct Baseline {
    instance: Option<String>,
    term: u64,
    committed: u64,
}

impl Baseline {
    fn is_met_by(&self, leader: &Status) -> bool {
        leader.instance == self.instance
            && leader.term >= self.term
            && leader.committed >= self.committed
    }
}

pub(super) struct Host {
    /// The address at which the client reaches the host, which may advertise another.
    pub(super) address: String,
    pub(super) status: HostStatus,
}

/// A group's membership, according to its leader if one has responded.
#[derive(Default)]
pub(super) struct View {
    pub(super) leader: Option<Leader>,
    pub(super) members: Vec<MemberStatus>,
}

pub(super) struct Leader {
    pub(super) name: String,
    /// The address at which the client reaches the leader.
    pub(super) address: String,
    /// The addresses at which the leader has found the very member that it expects there.
    pub(super) reaches: Vec<String>,
    /// What its new members are waiting for.
    pub(super) waits: Vec<String>,
}

impl Host {
    pub(super) fn replica(&self, group: u64) -> Option<&GroupStatus> {
        let groups = &self.status.groups;
        groups.get(groups.binary_search_by_key(&group, |it| it.group).ok()?)
    }
}

impl Survey {
    /// Starts with the client's addresses and `targets`, and follows the groups to further hosts.
    pub(super) async fn take(client: &Client<()>, source: &str, targets: &[String]) -> Self {
        let client = client.clone().with_timeout(client.timeout.min(REQUEST_TIMEOUT));
        let mut addresses: BTreeSet<_> =
            client.cluster.addresses.iter().chain(targets).cloned().collect();
        let mut survey = Self {
            client,
            hosts: BTreeMap::new(),
            targets: targets.to_vec(),
            groups: BTreeMap::new(),
            baselines: BTreeMap::new(),
        };
        while !addresses.is_empty() {
            let hosts = join_all(addresses.iter().map(|address| survey.contact(address))).await;
            for host in hosts.iter().flatten() {
                if host.status.id == source {
                    survey.record_baselines(host).await;
                }
            }
            survey.hosts.extend(addresses.into_iter().zip(hosts));
            let views = survey.missing_views().await;
            survey.groups.extend(views);
            let unknown = survey
                .members()
                .filter(|it| !survey.hosts.contains_key(&it.address) && !survey.has_host(&it.name));
            addresses = unknown.map(|it| it.address.clone()).collect();
        }
        survey
    }

    async fn contact(&self, address: &str) -> Result<Host, String> {
        let status = self.client.host_status(address).await.map_err(|error| {
            let cause =
                self.client.connection_errors().into_iter().find(|it| it.address == address);
            cause.map_or_else(|| error.to_string(), |it| it.reason)
        })?;
        Ok(Host { address: address.to_owned(), status })
    }

    async fn record_baselines(&mut self, source: &Host) {
        let mut groups = Vec::new();
        for replica in &source.status.groups {
            if replica.standing != NodeStanding::Member.as_str() {
                continue;
            }
            // A replica counts as silent until it has responded.
            self.baselines.insert(replica.group, None);
            // A request for a stopped replica would take its whole timeout.
            if replica.running {
                groups.push(replica.group);
            }
        }
        let client = &self.client;
        let mut responses = stream::iter(groups)
            .map(|group| async move { (group, client.group(group).status(&source.address).await) })
            .buffer_unordered(REQUESTS_MAX);
        while let Some((group, response)) = responses.next().await {
            let is_deleted = || {
                let errors = client.group(group).connection_errors();
                errors
                    .iter()
                    .any(|it| it.address == source.address && it.no_group && !it.group_stored)
            };
            match response {
                // A move that an earlier call began may have completed meanwhile.
                Ok(status) if status.standing() != NodeStanding::Member => {
                    self.baselines.remove(&group);
                }
                Err(_) if is_deleted() => _ = self.baselines.remove(&group),
                Ok(Status { instance, term, committed, .. }) => {
                    self.baselines.insert(group, Some(Baseline { instance, term, committed }));
                    // An earlier view was not checked against the baseline.
                    self.groups.remove(&group);
                }
                // If the host has died, each further batch of requests would cost a timeout.
                Err(_) if client.host_status(&source.address).await.is_err() => return,
                Err(_) => {}
            }
        }
    }

    /// Asks the groups whose leader has not responded yet.
    async fn missing_views(&self) -> Vec<(u64, View)> {
        let mut groups = BTreeSet::new();
        for replica in self.responding().flat_map(|host| &host.status.groups) {
            // Such a replica may be left over from a group that does not exist.
            let outside = [NodeStanding::Fresh.as_str(), NodeStanding::Removed.as_str()];
            if !outside.contains(&replica.standing.as_str()) && !self.had_leader(replica.group) {
                groups.insert(replica.group);
            }
        }
        stream::iter(groups)
            .map(|group| async move { (group, self.view(group, None).await) })
            .buffer_unordered(REQUESTS_MAX)
            .collect()
            .await
    }

    /// Asks a group's replicas for its current membership. `target` may have a replica by now.
    pub(super) async fn view(&self, group: u64, target: Option<&Host>) -> View {
        let may_run = |host: &&Host| {
            host.replica(group).is_some() || target.is_some_and(|it| it.address == host.address)
        };
        let view = self.view_of(group, self.responding().filter(may_run).collect()).await;
        if view.leader.is_some() {
            return view;
        }
        // Another call may have moved the group since the survey, and its leadership too.
        let is_further = |host: &&Host| !may_run(host) && self.targets.contains(&host.address);
        let further = self.view_of(group, self.responding().filter(is_further).collect()).await;
        if further.leader.is_some() { further } else { view }
    }

    async fn view_of(&self, group: u64, hosts: Vec<&Host>) -> View {
        let client = &self.client.group(group);
        let mut requests = FuturesUnordered::new();
        for host in hosts {
            requests.push(async move { (host, client.status(&host.address).await) });
        }
        let baseline = self.baselines.get(&group).and_then(Option::as_ref);
        let mut members = Vec::new();
        while let Some((host, response)) = requests.next().await {
            match response {
                Ok(status)
                    if status.role() == Role::Leader
                        && baseline.is_none_or(|it| it.is_met_by(&status)) =>
                {
                    return View::of_leader(host, status);
                }
                Ok(status) => members.extend(status.members),
                Err(_) => {}
            }
        }
        View { leader: None, members }
    }

    pub(super) fn had_leader(&self, group: u64) -> bool {
        self.groups.get(&group).is_some_and(|view| view.leader.is_some())
    }

    /// Whether the source has a `member` replica that nothing ties to the group on the other hosts:
    /// the replica did not respond, and that group did not list the source.
    pub(super) fn has_stray_replica(&self, group: u64, source: &str) -> bool {
        let lists_source = |view: &View| view.members.iter().any(|it| it.name == source);
        matches!(self.baselines.get(&group), Some(None))
            && !self.groups.get(&group).is_some_and(lists_source)
    }

    /// A host that runs the group, but not through its supervisor.
    pub(super) fn host_outside_supervisor(&self, group: u64) -> Option<&Host> {
        self.responding().find(|host| host.replica(group).is_some_and(|it| it.outside_supervisor))
    }

    /// Whether a responding host or a member has this name.
    pub(super) fn knows(&self, name: &str) -> bool {
        self.has_host(name) || self.members().any(|it| it.name == name)
    }

    /// If no host of this name has responded, the addresses that the groups have for it, each with
    /// the cause.
    pub(super) fn silent_addresses_of(&self, name: &str) -> BTreeMap<String, String> {
        let mut silent = BTreeMap::new();
        if !self.has_host(name) {
            for member in self.members().filter(|it| it.name == name) {
                let cause = self.host_at(&member.address).err().unwrap_or("another host is there");
                silent.insert(member.address.clone(), cause.to_owned());
            }
        }
        silent
    }

    fn has_host(&self, name: &str) -> bool {
        self.responding().any(|host| host.status.id == name)
    }

    pub(super) fn host_at(&self, address: &str) -> Result<&Host, &str> {
        let contacted = self.hosts.get(address).ok_or("it was not contacted")?;
        contacted.as_ref().map_err(String::as_str)
    }

    /// The addresses that did not respond, without those that are dead as expected: the source's,
    /// and that of a host which has only begun to take the source's place.
    pub(super) fn unreachable_except(&self, source: &str) -> BTreeMap<String, String> {
        let is_expected = |it: &MemberStatus| {
            it.name == source
                || (it.role() == MemberRole::Joining && it.replaces.as_deref() == Some(source))
        };
        let mut unreachable = BTreeMap::new();
        for (address, contacted) in &self.hosts {
            let Err(reason) = contacted else { continue };
            let mut members = self.members().filter(|it| it.address == *address).peekable();
            if members.peek().is_none() || !members.all(is_expected) {
                unreachable.insert(address.clone(), reason.clone());
            }
        }
        unreachable
    }

    pub(super) fn responding(&self) -> impl Iterator<Item = &Host> {
        self.hosts.values().flatten()
    }

    fn members(&self) -> impl Iterator<Item = &MemberStatus> {
        self.groups.values().flat_map(|view| &view.members)
    }
}

impl View {
    /// Whether a leader has responded, and lists a member with this name.
    pub(super) fn lists(&self, name: &str) -> bool {
        self.leader.is_some() && self.members.iter().any(|it| it.name == name)
    }

    fn of_leader(host: &Host, status: Status) -> Self {
        let waits = status.change_waits(|bytes| format!("{bytes} bytes"));
        let reached = status.peers.into_iter().filter(|it| it.address_reachable == Some(true));
        let reaches = reached.map(|it| it.address).chain([status.address]).collect();
        let leader = Leader { name: status.id, address: host.address.clone(), reaches, waits };
        Self { leader: Some(leader), members: status.members }
    }
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use tokio::time::Instant;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_source_that_dies_costs_the_same_time_for_any_number_of_groups() {
        let silent = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = silent.local_addr().unwrap().to_string();
        let timeout = Duration::from_millis(100);
        let mut survey = Survey {
            client: Client::new("skiff", [&address]).unwrap().with_timeout(timeout),
            hosts: BTreeMap::new(),
            targets: Vec::new(),
            groups: BTreeMap::new(),
            baselines: BTreeMap::new(),
        };
        let member = |group| GroupStatus {
            group,
            running: true,
            standing: "member".to_owned(),
            ..GroupStatus::default()
        };
        let status =
            HostStatus { groups: (1..=1000).map(member).collect(), ..HostStatus::default() };

        let began = Instant::now();
        survey.record_baselines(&Host { address, status }).await;
        assert!(began.elapsed() < 3 * timeout, "{:?}", began.elapsed());
        // No leader has listed the source, so none of its replicas may pass for moved.
        assert!((1..=1000).all(|group| survey.has_stray_replica(group, "a")));
    }

    #[test]
    fn a_leader_must_be_of_the_replicas_instance_and_not_behind_it() {
        let baseline = Baseline { instance: Some("own".to_owned()), term: 3, committed: 9 };
        let is_accepted = |instance: &str, term, committed| {
            let instance = Some(instance.to_owned());
            baseline.is_met_by(&Status { instance, term, committed, ..Status::default() })
        };
        assert!(is_accepted("own", 3, 9));
        assert!(!is_accepted("own", 2, 9));
        assert!(!is_accepted("own", 3, 8));
        assert!(!is_accepted("other", 4, 10));
    }
}
