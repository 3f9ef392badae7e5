//! Fingerprints: values with equal hashes are treated as equal.
//!
//! The three nodes are symmetric, so states that differ only in node names are equal too. Three
//! nodes have six permutations. Fixing one node leaves two, which differ in the order of the other
//! nodes.

use std::hash::{DefaultHasher, Hash, Hasher};

use skiff_replica::core::NodeId;

use super::node::{ALL, NODES, Node, id, node};

/// Both directions.
pub(super) const DIRECTIONS: [Direction; 2] = [Direction::Up, Direction::Down];

/// The direction in which the other nodes are numbered.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Direction {
    Up,
    Down,
}

impl Direction {
    /// Returns the position of `node`, counting from `first`.
    pub(super) const fn position(self, first: Node, node: Node) -> Node {
        match self {
            Self::Up => (node + 3 - first) % 3,
            Self::Down => (first + 3 - node) % 3,
        }
    }

    /// Returns the node at position `position`, counting from `first`.
    const fn node_at(self, first: Node, position: Node) -> Node {
        match self {
            Self::Up => (first + position) % 3,
            Self::Down => (first + 3 - position) % 3,
        }
    }
}

/// Returns the fingerprint of a value that contains no node ID.
pub(super) fn of(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// A hasher that numbers nodes relative to one node.
#[derive(Debug)]
pub(super) struct RelativeHasher {
    me: Node,
    direction: Direction,
    hasher: DefaultHasher,
}

impl RelativeHasher {
    pub(super) fn new(me: Node, direction: Direction) -> Self {
        Self { me, direction, hasher: DefaultHasher::new() }
    }

    /// Returns all node IDs in this hasher's order.
    pub(super) fn members(&self) -> [NodeId; NODES] {
        ALL.map(|position| id(self.direction.node_at(self.me, position)))
    }
}

impl Hasher for RelativeHasher {
    fn finish(&self) -> u64 {
        self.hasher.finish()
    }

    fn write(&mut self, bytes: &[u8]) {
        self.hasher.write(bytes);
    }

    /// Only node IDs are hashed as `u128`.
    fn write_u128(&mut self, id: u128) {
        self.hasher.write_u8(self.direction.position(self.me, node(NodeId(id))));
    }
}
