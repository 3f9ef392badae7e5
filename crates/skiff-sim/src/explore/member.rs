//! One node: the real core and a disk whose writes may be delayed. A node is deterministic in its
//! inputs, so only the first of several nodes with the same fingerprint is executed.

use std::{
    hash::{Hash, Hasher},
    sync::Arc,
};

use skiff_replica::{
    Instant,
    core::{Config, Membership, Raft, Write},
};

use super::{
    bounds::Bounds,
    disk::Disk,
    fingerprint::{DIRECTIONS, RelativeHasher},
    node::{ALL, NODES, Node, id},
};

/// The maximum and minimum election timeouts, in heartbeat intervals. The random timeout between
/// them is always the same; it matters only that a leader sends heartbeats within either.
pub(super) const ELECTION_TIMEOUT_MAX: u64 = 128;
pub(super) const ELECTION_TIMEOUT_MIN: u64 = 64;

/// The fixed RNG seed.
pub(super) const RNG_SEED: u64 = 0;

/// A violated invariant, stated as the condition that should hold.
pub(super) type Invariant = String;

/// The initial configuration of the three nodes.
#[derive(Debug)]
pub(super) struct Setup {
    pub(super) bounds: Bounds,
    pub(super) membership: Membership,
}

impl Setup {
    pub(super) fn new(bounds: Bounds) -> Self {
        Self { bounds, membership: Membership::of(ALL.map(id)) }
    }

    fn config(&self, me: Node) -> Config {
        let mut config = Config::new(id(me));
        config.heartbeat_interval = 1;
        config.min_election_timeout = ELECTION_TIMEOUT_MIN;
        config.max_election_timeout = ELECTION_TIMEOUT_MAX;
        if self.bounds.one_by_one {
            config.append_bytes = 1;
            config.write_bytes = 1;
        }
        config.seed = RNG_SEED;
        config.options = self.bounds.options;
        config.check_invariants = true;
        config
    }

    /// Starts a node from the contents of its disk.
    pub(super) fn start(&self, me: Node, disk: &Disk) -> Result<Raft, Invariant> {
        let recovered = disk.recovered(self.membership.clone());
        let raft = Raft::new(Instant(0), self.config(me), recovered)
            .map_err(|error| format!("a node can restart from its persisted state: {error}"))?;
        raft.check_invariants()?;
        Ok(raft)
    }
}

#[derive(Clone, Debug)]
pub(super) struct Member {
    pub(super) raft: Raft,
    pub(super) disk: Disk,
    /// The write in flight.
    pub(super) writing: Option<Write>,
    pub(super) now: Instant,
    /// The node's fingerprint in each direction.
    pub(super) fingerprints: [u64; DIRECTIONS.len()],
}

impl Member {
    pub(super) fn new(setup: &Setup, me: Node) -> Result<Self, Invariant> {
        let disk = Disk::default();
        let raft = setup.start(me, &disk)?;
        let now = Instant(0);
        let fingerprints = [0; DIRECTIONS.len()];
        let mut member = Self { raft, disk, writing: None, now, fingerprints };
        while member.raft.poll().is_some() {}
        member.fingerprints = member.fingerprint(me);
        Ok(member)
    }

    /// Hashes the node's state with the other nodes numbered relative to it, in each direction.
    pub(super) fn fingerprint(&self, me: Node) -> [u64; DIRECTIONS.len()] {
        DIRECTIONS.map(|direction| {
            let mut hasher = RelativeHasher::new(me, direction);
            self.raft.fingerprint(&hasher.members(), &mut hasher);
            self.disk.hash(&mut hasher);
            if let Some(write) = &self.writing {
                (write.hard_state, write.truncate_from, &write.entries).hash(&mut hasher);
            }
            hasher.finish()
        })
    }
}

/// All three nodes.
pub(super) type Members = [Arc<Member>; NODES];
