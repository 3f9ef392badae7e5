//! The node and cluster that own a store, and the checks of that identity when the store is opened.

use std::fmt;

use skiff_core::NodeId;

use crate::error::StoreError;

/// Identifies one bootstrap of a cluster: 128 random bits chosen by the bootstrapping node. It
/// distinguishes clusters that have the same name.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct InstanceId(pub u128);

impl InstanceId {
    /// A placeholder for an instance that the node belonged to but whose ID it has lost.
    pub const UNKNOWN: Self = Self(0);

    /// Returns `true` if the IDs are equal or either is [`UNKNOWN`](Self::UNKNOWN).
    #[must_use]
    pub fn may_be(self, other: Self) -> bool {
        self == other || [self, other].contains(&Self::UNKNOWN)
    }
}

impl fmt::Debug for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for InstanceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:08x}", self.0 >> 96)
    }
}

/// The membership status of a store's node.
#[doc(alias = "membership status")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Standing {
    /// The node has never been a member, and has no term or vote.
    #[default]
    Fresh,
    /// The node is a member. The store holds the initial snapshot or a later one.
    Member,
    /// The node was removed, and stays out of the cluster until it is started with `rejoin`.
    Removed,
    /// The node's state machine diverged from the other members'. The node stays out of the cluster
    /// until it is started with `rejoin`.
    #[doc(alias = "diverged")]
    Differs,
    /// The node is a member, but has lost data beyond repair or was reported as stale by a peer. It
    /// does not participate until the store is [reset](crate::LogStore::begin_anew).
    Lost,
}

impl Standing {
    /// Returns `true` if the node was removed or has diverged, and must rejoin as a new node.
    #[must_use]
    pub const fn is_out(self) -> bool {
        matches!(self, Self::Removed | Self::Differs)
    }
}

/// The node and cluster that own a store. It is always replaced atomically.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Identity {
    /// The node's membership status.
    pub standing: Standing,
    /// The cluster's name.
    pub cluster: String,
    /// The cluster instance, once the node is a member. A fresh node that was reset also has one,
    /// and rejoins only that instance.
    pub instance: Option<InstanceId>,
    /// The node's name.
    pub name: String,
    /// The node ID, chosen at random when the store is created.
    pub node: NodeId,
    /// The boot counter: the number of times the store was opened, including this time.
    pub boot: u64,
}

/// An instance that was recovered or restored from a node's own, and has taken a member's place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Successor {
    /// Its ID; [`UNKNOWN`](InstanceId::UNKNOWN) if the record is corrupt.
    pub instance: InstanceId,
    /// Whether an operator has decided that the node serves despite this successor.
    pub is_overridden: bool,
}

impl Successor {
    /// A successor that keeps the node from serving.
    #[must_use]
    pub const fn new(instance: InstanceId) -> Self {
        Self { instance, is_overridden: false }
    }
}

/// The parameters for opening a store. The stored identity is checked against them.
#[doc(alias = "OpenOptions")]
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Opening {
    /// The cluster name. A store of another cluster is rejected.
    pub cluster: String,
    /// The node name, if configured. A store with another node name is rejected.
    pub name: Option<String>,
    /// The node name for a new store if `name` is `None`.
    pub fresh_name: String,
    /// The node ID for a new store.
    pub fresh_node: NodeId,
    /// The policy for durable data that is corrupt or missing.
    pub on_lost_data: OnLostData,
    /// If `true`, the data of a [removed or diverged](Standing::is_out) node is quarantined and a
    /// new store is created. Other stores are opened normally.
    pub rejoin: bool,
}

/// The policy of a node whose store has lost data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OnLostData {
    /// The node neither votes nor acknowledges entries while it repairs its log from the other
    /// members. If repair is impossible, it waits until the cluster has committed its replacement,
    /// quarantines its data and rejoins as a new node.
    #[doc(alias = "repair")]
    #[default]
    Mend,
    /// The node refuses to start and leaves its store unchanged.
    Refuse,
}

impl Opening {
    /// Returns the identity of a new store that is opened for the first time.
    #[must_use]
    pub fn fresh(&self) -> Identity {
        Identity {
            standing: Standing::Fresh,
            cluster: self.cluster.clone(),
            instance: None,
            name: self.name.clone().unwrap_or_else(|| self.fresh_name.clone()),
            node: self.fresh_node,
            boot: 1,
        }
    }

    /// Returns the stored identity `kept` with its boot counter incremented.
    ///
    /// # Errors
    ///
    /// [`StoreError::Foreign`] if the cluster or node name does not match.
    pub fn reopen(&self, kept: &Identity) -> Result<Identity, StoreError> {
        let foreign = |what, found: &str, wanted: &str| {
            Err(StoreError::Foreign { what, found: found.to_owned(), wanted: wanted.to_owned() })
        };
        if self.cluster != kept.cluster {
            return foreign("cluster", &kept.cluster, &self.cluster);
        }
        match &self.name {
            Some(name) if *name != kept.name => foreign("node", &kept.name, name),
            _ => Ok(Identity { boot: kept.boot.saturating_add(1), ..kept.clone() }),
        }
    }
}
