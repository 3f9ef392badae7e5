//! Detects that a client's addresses lead to more than one instance of the cluster.

use std::{
    sync::{
        OnceLock, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use skiff_replica::{InstanceId, Refused};
use tokio::time::{Instant, timeout_at};

use super::Cluster;

/// The longest that the first call waits for nodes that have neither answered nor refused.
const SURVEY_TIMEOUT: Duration = Duration::from_millis(500);
/// A failed connection attempt sends no signal, so the survey polls.
const SURVEY_INTERVAL: Duration = Duration::from_millis(1);

#[derive(Default)]
pub(super) struct Instances {
    /// The first instance met, and the address of its node.
    first: OnceLock<(InstanceId, String)>,
    met_other: AtomicBool,
    surveyed: AtomicBool,
}

impl Instances {
    pub(super) fn first(&self) -> Option<InstanceId> {
        self.first.get().map(|(instance, _)| *instance)
    }

    /// Records a node's instance. Returns whether it differs from the first.
    pub(super) fn is_other(&self, instance: InstanceId, address: &str) -> bool {
        let is_other = self.first.get_or_init(|| (instance, address.to_owned())).0 != instance;
        self.met_other.fetch_or(is_other, Ordering::Relaxed);
        is_other
    }

    pub(super) fn describe_conflict(&self, other: InstanceId, address: &str) -> String {
        let (first, at) = self.first.get().cloned().unwrap_or_default();
        format!(
            "this client met two instances of the cluster, with separate data: instance {first} at \
             {at} and instance {other} at {address}; stop the wrong one, keeping its data \
             directories, or create a client with the addresses of one instance"
        )
    }
}

impl Cluster {
    /// Fails while a node of another instance is connected. The first call contacts every address,
    /// so that the result does not depend on their order.
    pub(super) async fn check_instances(&self, deadline: Instant) -> Result<(), Refused> {
        if !self.instances.surveyed.load(Ordering::Relaxed) && self.addresses.len() > 1 {
            let now = Instant::now();
            let end = now + SURVEY_TIMEOUT.min(deadline.saturating_duration_since(now) / 4);
            let mut hellos = self.up.subscribe();
            let links: Vec<_> = self.addresses.iter().filter_map(|at| self.open(at).ok()).collect();
            while Instant::now() < end && links.iter().any(|link| link.is_expected()) {
                let _either = timeout_at(Instant::now() + SURVEY_INTERVAL, hellos.changed()).await;
            }
            self.instances.surveyed.store(true, Ordering::Relaxed);
        }
        if !self.instances.met_other.load(Ordering::Relaxed) {
            return Ok(());
        }
        let links = self.links.lock().unwrap_or_else(PoisonError::into_inner);
        // A link to a former leader may lead to any node by now; the given addresses count.
        let mut given = self.addresses.iter().filter_map(|address| links.get(address));
        given.find_map(|link| link.conflict()).map_or(Ok(()), Err)
    }
}
