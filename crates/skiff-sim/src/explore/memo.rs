//! A cache of node transitions. Most transitions of a node recur in many different cluster states.

use std::{
    collections::HashMap,
    hash::{BuildHasherDefault, Hasher},
};

use super::{
    driver::Outcome,
    member::{Member, Setup},
    node::Node,
    step::{Event, WriteSpeed},
};
use crate::random::mix;

/// The size of a cache generation. When it fills, outcomes unused since the last one are evicted.
const GENERATION_SIZE: usize = 100_000;

/// A pass-through hasher for keys that are already well distributed.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct IdentityHasher(u64);

impl Hasher for IdentityHasher {
    fn finish(&self) -> u64 {
        self.0
    }

    fn write(&mut self, bytes: &[u8]) {
        for byte in bytes {
            self.0 = self.0.rotate_left(8) ^ u64::from(*byte);
        }
    }

    fn write_u64(&mut self, number: u64) {
        self.0 = number;
    }
}

pub(super) type BuildIdentityHasher = BuildHasherDefault<IdentityHasher>;

/// Outcomes, keyed by the fingerprints of the node and the event.
#[derive(Debug, Default)]
pub(super) struct Memo {
    recent: HashMap<u64, Outcome, BuildIdentityHasher>,
    older: HashMap<u64, Outcome, BuildIdentityHasher>,
}

impl Memo {
    /// Returns the outcome of an event at a node, and executes it only if it is not cached.
    pub(super) fn transition(
        &mut self,
        setup: &Setup,
        me: Node,
        member: &Member,
        event: &Event<'_>,
        speed: WriteSpeed,
    ) -> Outcome {
        let key = mix(member.fingerprints[0].rotate_left(u32::from(me)) ^ event.key(speed));
        if let Some(known) = self.recent.get(&key) {
            return known.clone();
        }
        let outcome =
            self.older.remove(&key).unwrap_or_else(|| member.transition(setup, me, event, speed));
        if self.recent.len() >= GENERATION_SIZE {
            self.older = std::mem::take(&mut self.recent);
        }
        self.recent.insert(key, outcome.clone());
        outcome
    }
}
