//! Remembers a comparison that found diverged members. They stop, so only the others can report it.

use skiff_replica::{Comparison, Instant};

use crate::status::{MemberStatus, Status};

/// A member that has diverged from a majority stops within this time, and is connected until then.
const STOP_NANOS: u64 = 10_000_000_000;

pub(super) struct Divergence {
    comparison: Comparison,
    /// The diverged members. One that rejoins keeps its name, but not its node ID.
    members: Vec<MemberStatus>,
    found_at: Instant,
}

impl Divergence {
    pub(super) fn new(comparison: Comparison, status: &Status, now: Instant) -> Self {
        let members = status.members.iter().filter(|one| comparison.different.contains(&one.name));
        Self { members: members.cloned().collect(), comparison, found_at: now }
    }

    pub(super) fn comparison(&self) -> Comparison {
        self.comparison.clone()
    }

    /// Drops the members that were removed or replaced, or still run after a later comparison.
    /// Returns `None` if no member is left.
    pub(super) fn unresolved(mut self, status: &Status, now: Instant) -> Option<Self> {
        let is_superseded = status.equal > Some(self.comparison.index.0)
            && (self.comparison.equal.is_empty() || now.since(self.found_at) > STOP_NANOS);
        let runs = |name: &String| {
            *name == status.id
                || status.peers.iter().any(|peer| peer.connected && peer.id.as_ref() == Some(name))
        };
        self.members.retain(|old| {
            status.members.iter().any(|member| member.node == old.node)
                && !(is_superseded && runs(&old.name))
        });
        self.comparison.different.retain(|name| self.members.iter().any(|one| one.name == *name));
        // Without a majority, a member can only have diverged from another one in the list.
        let least = if self.comparison.equal.is_empty() { 2 } else { 1 };
        (self.members.len() >= least).then_some(self)
    }
}
