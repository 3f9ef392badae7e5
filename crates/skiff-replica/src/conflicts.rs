//! Other instances of the cluster that use the names or addresses of this one's members.

use std::collections::BTreeMap;

use skiff_core::Instant;
use skiff_storage::InstanceId;

use crate::status::Conflict;

/// Bounds the memory that non-members can occupy.
const CONFLICTS_MAX: usize = 16;

/// Conflicts expire, so that they clear once the other instance is stopped.
#[derive(Debug, Default)]
pub(crate) struct Conflicts(BTreeMap<(InstanceId, bool), (Conflict, Instant)>);

impl Conflicts {
    /// Returns whether the conflict is new.
    pub(crate) fn record(&mut self, conflict: Conflict, now: Instant, lifetime: u64) -> bool {
        self.0.retain(|_, (_, expiry)| now < *expiry);
        let key = (conflict.instance, conflict.fails_readiness);
        (self.0.len() < CONFLICTS_MAX || self.0.contains_key(&key))
            && self.0.insert(key, (conflict, now.after(lifetime))).is_none()
    }

    pub(crate) fn current(&self, now: Instant) -> Vec<Conflict> {
        let current = self.0.values().filter(|(_, expiry)| now < *expiry);
        current.map(|(conflict, _)| conflict.clone()).collect()
    }
}
