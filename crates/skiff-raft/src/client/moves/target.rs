//! A host that may take replicas, and what one call has learned of its faults.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use tokio::time::Instant;

use super::survey::Host;
use crate::{
    client::Client,
    status::{HostStatus, MemberStatus},
    threads::lock,
};

/// The groups that move together share a host's status for this long, since it lists all groups.
const STATUS_AGE_MAX: Duration = Duration::from_secs(1);
pub(super) const DISK_FULL: &str = "has a full or nearly full volume";
pub(super) const DRAINED: &str =
    "was drained, and takes replicas only if it is named, as with --to";

pub(super) struct Target<'a> {
    pub(super) host: &'a Host,
    record: Mutex<Record>,
    latest: tokio::sync::Mutex<Option<Fetched>>,
}

#[derive(Default)]
struct Record {
    /// Its replicas, including those that this call has assigned to it.
    replicas: usize,
    /// Why it can take no replica at all. The remaining groups then avoid it, instead of using up a
    /// timeout each.
    exclusion: Option<String>,
    /// Why the first group that it could not take went elsewhere.
    first_rejection: Option<String>,
}

struct Fetched {
    at: Instant,
    status: Option<Arc<HostStatus>>,
}

/// Why a new replica will not catch up. Each reason continues a sentence about the host.
pub(super) enum Fault {
    /// No replica on that host would.
    OfHost(String),
    OfReplica(String),
}

impl<'a> Target<'a> {
    pub(super) fn new(host: &'a Host, exclusion: Option<String>) -> Self {
        let record =
            Record { replicas: host.status.groups.len(), exclusion, first_rejection: None };
        Self { host, record: Mutex::new(record), latest: tokio::sync::Mutex::default() }
    }

    pub(super) fn name(&self) -> &'a str {
        &self.host.status.id
    }

    pub(super) fn runs(&self, member: &MemberStatus) -> bool {
        member.name == self.host.status.id && member.address == self.host.status.address
    }

    pub(super) fn replicas(&self) -> usize {
        lock(&self.record).replicas
    }

    pub(super) fn assign(&self) {
        lock(&self.record).replicas += 1;
    }

    pub(super) fn exclusion(&self) -> Option<String> {
        lock(&self.record).exclusion.clone()
    }

    pub(super) fn exclude(&self, reason: String) {
        lock(&self.record).exclusion.get_or_insert(reason);
    }

    /// Records that one group cannot use this host.
    pub(super) fn reject(&self, reason: String) {
        lock(&self.record).first_rejection.get_or_insert(reason);
    }

    /// Why some or all groups have avoided this host.
    pub(super) fn problem(&self) -> Option<String> {
        let record = lock(&self.record);
        record.exclusion.clone().or_else(|| record.first_rejection.clone())
    }

    /// Looks for evidence that the group's new replica cannot catch up. Slowness is no such evidence.
    pub(super) async fn fault(&self, client: &Client<()>, group: u64) -> Option<Fault> {
        let status = self.status(client).await?;
        let replica = status.groups.iter().find(|replica| replica.group == group);
        if status.disk_nearly_full {
            return Some(Fault::OfHost(DISK_FULL.to_owned()));
        }
        if let Some(error) = replica.and_then(|replica| replica.last_error.as_ref()) {
            return Some(Fault::OfReplica(format!("cannot run group {group}: {error}")));
        }
        // An older state machine is a fault only if it cannot read the group's state.
        let replica = client.group(group).status(&self.host.address).await.ok()?;
        let reason = replica.unreadable_state?;
        Some(Fault::OfReplica(format!("cannot read the state of group {group}: {reason}")))
    }

    async fn status(&self, client: &Client<()>) -> Option<Arc<HostStatus>> {
        let mut latest = self.latest.lock().await;
        if latest.as_ref().is_none_or(|fetched| fetched.at.elapsed() >= STATUS_AGE_MAX) {
            let status = client.host_status(&self.host.address).await.ok().map(Arc::new);
            *latest = Some(Fetched { at: Instant::now(), status });
        }
        latest.as_ref()?.status.clone()
    }
}
