//! The status of a host and its groups.

use serde::{Deserialize, Serialize};
use skiff_replica::transport::{ConnectionError, TlsStatus};
use skiff_wal::journal::StoredGroup;

use super::{NodeStanding, Role, Status};
use crate::problem::{self, Problem};

/// The status of a [`Host`](crate::Host).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct HostStatus {
    /// The host's name, which is also that of its replicas.
    pub id: String,
    /// The cluster's name.
    pub cluster: String,
    /// The address at which other hosts reach it.
    pub address: String,
    /// The groups that run, are stored or have failed on it, in ascending order.
    pub groups: Vec<GroupStatus>,
    /// The TLS configuration and the open connections.
    pub tls: Option<TlsStatus>,
    /// Why connections are down or were refused.
    pub connection_errors: Vec<ConnectionError>,
    /// Whether it [accepts replicas](crate::HostBuilder::accept_replicas) from administrators.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub accepts_replicas: bool,
    /// Whether a [drain](crate::Client::drain_host) has begun on it, so that other drains avoid it.
    pub drained: bool,
    /// Whether its volume is full or nearly so. A drain moves no replica to such a host.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub disk_nearly_full: bool,
}

/// A short status of one replica on a host.
///
/// It is usually up to a second old. Among many busy groups, `log_bytes` can be 20 s old.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct GroupStatus {
    /// The group's number.
    pub group: u64,
    /// Whether the replica runs.
    pub running: bool,
    /// Whether it is [ready](Status::is_ready), is not a leader that cannot commit, and has no
    /// [`last_error`](Self::last_error).
    pub ready: bool,
    /// Whether it is the leader.
    pub leading: bool,
    /// Whether it has stopped its timers.
    pub asleep: bool,
    /// Whether its [disk is too full](Status::disk_full) for writes.
    pub disk_full: bool,
    /// Its [membership state](Status::standing); empty for a failed replica outside the journal.
    pub standing: String,
    /// The size of its log on disk.
    pub log_bytes: u64,
    /// The names of the members that this replica is not connected to, or its own name until it has
    /// joined the group. Sorted, and empty if the replica does not run.
    #[doc(alias = "underreplicated")]
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub missing_replicas: Vec<String>,
    /// Whether the host has a [supervisor](crate::Host::supervise), but the program runs this
    /// replica itself. A drain does not move such a group.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub outside_supervisor: bool,
    /// Why the supervised replica has last stopped or failed to start. It stays set across
    /// restarts, until the replica is ready and has applied the entry at which it failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_error: Option<String>,
}

impl GroupStatus {
    pub(crate) fn of(group: u64, status: &Status) -> Self {
        let mut missing_replicas = Vec::new();
        for problem in problem::missing_replicas(status) {
            if let Problem::ReplicaMissing { name, .. } = problem {
                missing_replicas.push(name.to_owned());
            }
        }
        // During a replacement, two members can have one name.
        missing_replicas.sort();
        missing_replicas.dedup();
        Self {
            group,
            running: true,
            ready: status.is_ready() && problem::cannot_commit(status).is_none(),
            leading: status.role() == Role::Leader,
            asleep: status.asleep,
            disk_full: status.disk_full,
            standing: status.standing.clone(),
            log_bytes: status.log_bytes.unwrap_or(0),
            missing_replicas,
            outside_supervisor: false,
            last_error: None,
        }
    }

    pub(crate) fn stored(&StoredGroup { group, standing, log_bytes, .. }: &StoredGroup) -> Self {
        let standing = NodeStanding::of(standing).as_str().to_owned();
        Self { group, standing, log_bytes, ..Self::default() }
    }
}

impl HostStatus {
    /// The number of groups for which `holds` is true.
    pub fn count(&self, holds: impl Fn(&GroupStatus) -> bool) -> usize {
        self.groups.iter().filter(|group| holds(group)).count()
    }
}
