//! `skiff hosts`: a summary of each host of groups.

mod moves;

use std::collections::{BTreeMap, BTreeSet};

use clap::Args;
use serde_json::json;
use skiff::{GroupStatus, HostStatus};

use crate::{
    connect::{Nodes, connection_error},
    error::Failure,
    output::{self, escaped},
};

/// The most groups that one line names.
const NAMED_MAX: usize = 10;

const REPLICA_REMEDY: &str = "\
Start these hosts and their replicas. If a host's data is gone, start an empty host and run
`skiff hosts replace NAME ADDRESS`. `skiff doctor --group N` examines one group.";

const FAILURE_REMEDY: &str = "\
Fix the cause of each failure. A host restarts a failed replica by itself, unless it has diverged,
and deletes one that is no longer in its group.";

#[derive(Args, Debug)]
#[command(
    args_conflicts_with_subcommands = true,
    after_help = "\
A host is a program that runs many Raft groups with the library's `Host`. Asks each address in
--nodes, and wakes no group. Exit code 1 if a host does not respond, a group lacks a replica, a
replica has failed, or a member's replica is stopped.
For one group, use `skiff status --group N` or `skiff doctor --group N`.

Example:
  skiff hosts --nodes 127.0.0.1:7001,127.0.0.1:7002,127.0.0.1:7003"
)]
pub(crate) struct Hosts {
    #[command(subcommand)]
    command: Option<moves::Move>,
    #[command(flatten)]
    nodes: Nodes,
    /// Print a JSON object for each host, with all its groups
    #[arg(long)]
    json: bool,
}

pub(crate) async fn run(Hosts { command, mut nodes, json }: Hosts) -> Result<(), Failure> {
    if let Some(command) = command {
        return moves::run(command).await;
    }
    // The requests go to the hosts themselves, so `--group` only filters the result.
    let only = nodes.group.take();
    let client = nodes.client()?;
    let requests = nodes.nodes.iter().map(|address| {
        let client = client.clone();
        let address = address.clone();
        tokio::spawn(async move { client.host_status(&address).await })
    });
    let mut hosts = Vec::new();
    let mut errors = Vec::new();
    // Collecting spawns all requests before the first is awaited, so that unreachable hosts cost
    // one timeout in total.
    for (address, request) in nodes.nodes.iter().zip(requests.collect::<Vec<_>>()) {
        let object = match request.await.map_err(Failure::failed)? {
            Ok(mut status) => {
                status.groups.retain(|it| only.is_none_or(|group| group == it.group));
                hosts.push(status);
                json!({ "address": address, "status": hosts.last() })
            }
            Err(error) => {
                let cause =
                    client.connection_errors().into_iter().find(|it| it.address == *address);
                let error = cause.map_or_else(|| error.to_string(), |it| it.reason);
                errors.push(escaped(&format!("no host responds at {address}: {error}")));
                json!({ "address": address, "error": error })
            }
        };
        if json {
            output::json(&object)?;
        }
    }
    if let Some(group) = only
        && errors.is_empty()
        && hosts.iter().all(|it| it.groups.is_empty())
    {
        return Err(Failure::failed(format!(
            "no host has group {group}; omit --group, and add --json to list the groups"
        )));
    }
    if !json && !hosts.is_empty() {
        print(&hosts);
    }
    errors.extend(broken_replicas(&hosts));
    errors.extend(missing_replicas(&hosts));
    if errors.is_empty() { Ok(()) } else { Err(Failure::failed(errors.join("\n"))) }
}

/// A line for each host's stopped members, and for each replica that has failed. No other replica
/// reports those if a group is down everywhere.
fn broken_replicas(hosts: &[HostStatus]) -> Vec<String> {
    let mut lines = Vec::new();
    for host in hosts {
        let name = &host.id;
        let failures = host.groups.iter().filter(|it| it.last_error.is_some());
        for replica in failures.clone().take(NAMED_MAX) {
            let error = replica.last_error.as_deref().unwrap_or_default();
            lines.push(escaped(&format!("group {} has failed on {name}: {error}", replica.group)));
        }
        if let Some(groups) = list(failures.skip(NAMED_MAX).map(|it| it.group)) {
            lines.push(escaped(&format!("further groups have failed on {name}: {groups}")));
        }
        let is_stopped = |it: &&GroupStatus| {
            let is_outside = is_removed(it) || it.standing == "fresh";
            !it.running && !is_outside && it.last_error.is_none()
        };
        if let Some(groups) = list(host.groups.iter().filter(is_stopped).map(|it| it.group)) {
            lines.push(escaped(&format!(
                "members that do not run on {name}: {groups}; wait for their start, or start or \
                 delete them"
            )));
        }
    }
    if hosts.iter().flat_map(|host| &host.groups).any(|it| it.last_error.is_some()) {
        lines.push(FAILURE_REMEDY.to_owned());
    }
    lines
}

/// A line for each host whose replicas are missing, and then the remedy.
fn missing_replicas(hosts: &[HostStatus]) -> Vec<String> {
    let mut missing = BTreeMap::<&str, BTreeSet<u64>>::new();
    let replicas = hosts.iter().flat_map(|host| &host.groups);
    let led: BTreeSet<_> = replicas.clone().filter(|it| it.leading).map(|it| it.group).collect();
    let mut failed = BTreeSet::new();
    for host in hosts {
        let groups = host.groups.iter().filter(|it| it.last_error.is_some());
        failed.extend(groups.map(|it| (host.id.as_str(), it.group)));
    }
    for replica in replicas {
        // A replica that is joining has an old membership, and an empty one may be left over from
        // an interrupted move. The leader knows which replicas the group really lacks.
        if !replica.ready && !replica.leading && led.contains(&replica.group) {
            continue;
        }
        // A failed replica has its own report, with another remedy.
        let has_failed = |name: &String| failed.contains(&(name.as_str(), replica.group));
        for name in replica.missing_replicas.iter().filter(|name| !has_failed(name)) {
            missing.entry(name).or_default().insert(replica.group);
        }
    }
    let mut lines = Vec::new();
    for (name, groups) in missing {
        let groups = list(groups.into_iter()).unwrap_or_default();
        lines.push(format!("groups that lack their replica on {}: {groups}", escaped(name)));
    }
    if !lines.is_empty() {
        lines.push(REPLICA_REMEDY.to_owned());
    }
    lines
}

fn print(hosts: &[HostStatus]) {
    let rows = hosts.iter().map(|host| {
        let count = |holds: fn(&GroupStatus) -> bool| host.count(holds).to_string();
        let id = escaped(&host.id);
        let address = escaped(&host.address);
        [
            id,
            address,
            count(|_| true),
            count(|it| it.ready),
            count(|it| it.leading),
            count(|it| it.asleep),
        ]
    });
    let header = ["HOST", "ADDRESS", "GROUPS", "READY", "LEADING", "ASLEEP"];
    output::line(output::table(header, 2..6, rows).trim_fmt());
    for host in hosts {
        let report = |state: &str, holds: fn(&&GroupStatus) -> bool| {
            if let Some(groups) = list(host.groups.iter().filter(holds).map(|it| it.group)) {
                output::line(format_args!("{state} on {}: {groups}", escaped(&host.id)));
            }
        };
        report("not ready", |it| it.running && !it.ready && !is_removed(it));
        report("stopped", |it| !it.running && !is_removed(it));
        report("removed", |it| is_removed(it));
        report("disk full", |it| it.disk_full);
        if host.drained {
            output::line(format_args!("{} is marked as drained", escaped(&host.id)));
        }
        if host.disk_nearly_full {
            output::line(format_args!(
                "the volume of {} is full or nearly full",
                escaped(&host.id)
            ));
        }
        for error in &host.connection_errors {
            output::line(escaped(&connection_error(&host.id, error)));
        }
    }
}

fn is_removed(replica: &GroupStatus) -> bool {
    replica.standing == "removed"
}

/// The first few group numbers; `None` if there are none.
pub(super) fn list(mut groups: impl Iterator<Item = u64>) -> Option<String> {
    let named: Vec<_> = groups.by_ref().take(NAMED_MAX).map(|group| group.to_string()).collect();
    let more =
        Some(groups.count()).filter(|more| *more > 0).map(|more| format!(" and {more} more"));
    (!named.is_empty()).then(|| named.join(", ") + &more.unwrap_or_default())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn host(is_leader: bool, missing: &[&str]) -> HostStatus {
        let mut replica = GroupStatus::default();
        replica.group = 7;
        replica.leading = is_leader;
        replica.ready = is_leader;
        replica.missing_replicas = missing.iter().map(ToString::to_string).collect();
        let mut host = HostStatus::default();
        host.groups.push(replica);
        host
    }

    #[test]
    fn the_leader_overrules_a_replica_that_is_not_ready() {
        let empty = || host(false, &["d"]);
        assert!(missing_replicas(&[empty(), host(true, &[])]).is_empty());
        assert!(missing_replicas(&[empty(), host(true, &["d"])])[0].ends_with("on d: 7"));
        assert!(missing_replicas(&[empty()])[0].ends_with("on d: 7"));
    }
}
