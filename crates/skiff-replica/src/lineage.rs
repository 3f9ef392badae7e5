//! Permanent properties of a cluster instance, kept in its ID.
//!
//! Every node, snapshot and backup carries the instance ID, and every release passes it on
//! unchanged, so these properties need no replication of their own. The lower half of a tagged ID:
//!
//! | bits | content |
//! |---|---|
//! | 63 to 36 | random |
//! | 35 to 31 | generation |
//! | 30 to 1 | [`TAG`] |
//! | 0 | 1 if new members need an invitation |
//!
//! A cluster with the default admission policy starts with a purely random ID, so a tag without
//! that bit marks a cluster that was created as open. A recovery or restore tags every ID, and so
//! returns an open cluster to the default.
//!
//! The XOR of both halves is the instance's *family*. [`At::random`](crate::At::random) depends on
//! the family alone, so a recovered instance replays its predecessor's log with the same results.
//! A restored instance gets a new family, whose lower 32 bits are its predecessor's upper 32.
//!
//! Each recovery or restore raises the *generation*, and only a higher generation supersedes a
//! lower one. Two survivors that are recovered separately have the same generation.

use skiff_core::NodeId;
use skiff_storage::InstanceId;

use crate::{machine::Opened, policy::Admission};

/// Distinguishes a tagged ID from a purely random one.
const TAG: u128 = 0x5c1f_f1d0;
const TAG_MASK: u128 = 0x7fff_fffe;
const GENERATION_SHIFT: u32 = 31;
const GENERATION_MAX: u128 = 31;
const PARENT_MASK: u128 = 0xffff_ffff;
const RANDOM_MASK: u128 = 0xffff_fff0_0000_0000;

/// How an instance was created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lineage {
    /// The admission policy of nodes that configure none.
    pub admission: Admission,
    /// The number of recoveries and restores that led to this instance.
    generation: u128,
    family: u128,
}

impl Lineage {
    /// Data from another program has no instance, and counts as a backup of this one. Instances that
    /// began with an import can so recognise each other.
    pub const IMPORT_SOURCE: InstanceId = InstanceId(0x3d9e_52b7_c418_6fa3_81f6_0b2c_e75d_94a0);

    /// Reads the properties of an instance.
    #[must_use]
    pub const fn of(InstanceId(id): InstanceId) -> Self {
        let is_tagged = id & TAG_MASK == TAG;
        let generation = if is_tagged { (id >> GENERATION_SHIFT) & GENERATION_MAX } else { 0 };
        let admission = if is_tagged && id & 1 == 1 {
            Admission::Invitation
        } else if is_tagged && generation == 0 {
            Admission::Open
        } else {
            Admission::Listed
        };
        Self { admission, generation, family: family(id) }
    }

    /// The ID of a new cluster with this admission policy.
    #[must_use]
    pub fn initial(admission: Admission, random: u128) -> InstanceId {
        if admission == Admission::Listed {
            return InstanceId(random);
        }
        Self { admission, generation: 0, family: family(random) }.id(random)
    }

    /// The ID of an instance that continues this one's log.
    #[must_use]
    pub fn recovered(self, random: u128) -> InstanceId {
        Self { generation: GENERATION_MAX.min(self.generation + 1), ..self }.id(random)
    }

    /// The ID of an instance that starts from a backup of this one.
    #[must_use]
    pub fn restored(self, random: u128) -> InstanceId {
        Self { family: family(random) & !PARENT_MASK | self.family >> 32, ..self }.recovered(random)
    }

    /// Whether this instance went through more recoveries and restores than `other`.
    pub(crate) const fn is_later_than(self, other: Self) -> bool {
        self.generation > other.generation
    }

    /// Whether this instance is a later generation of `other`'s family, or of one restored from it.
    pub(crate) const fn supersedes(self, other: Self) -> bool {
        (self.shares_log_with(other) || self.is_restored_from(other)) && self.is_later_than(other)
    }

    /// Whether both instances were recovered or restored from one cluster, and `other` is not
    /// merely a predecessor of this one.
    pub(crate) const fn competes_with(self, other: Self) -> bool {
        // This holds within one family too.
        let has_same_parent = self.family & PARENT_MASK == other.family & PARENT_MASK;
        let is_related =
            has_same_parent || self.is_restored_from(other) || other.is_restored_from(self);
        is_related && !self.is_initial() && !other.is_initial() && !self.supersedes(other)
    }

    /// Whether this instance's family began with a backup of `other`'s family.
    const fn is_restored_from(self, other: Self) -> bool {
        self.family & PARENT_MASK == other.family >> 32
    }

    /// Whether only recoveries lie between the two instances.
    pub(crate) const fn shares_log_with(self, other: Self) -> bool {
        self.family == other.family
    }

    /// Whether recoveries led from `other` to this instance, and not the other way.
    const fn continues(self, other: Self) -> bool {
        let is_later = self.is_later_than(other) || self.generation == GENERATION_MAX;
        self.shares_log_with(other) && is_later
    }

    /// Whether this instance began without another instance's data.
    #[must_use]
    pub const fn is_initial(self) -> bool {
        self.generation == 0
    }

    /// Whether this instance began with data from another program, or was recovered from one that did.
    #[must_use]
    pub const fn is_import(self) -> bool {
        !self.is_initial() && self.is_restored_from(Self::of(Self::IMPORT_SOURCE))
    }

    fn id(self, random: u128) -> InstanceId {
        let invitation = u128::from(self.admission == Admission::Invitation);
        let low = random & RANDOM_MASK | self.generation << GENERATION_SHIFT | TAG | invitation;
        InstanceId((low ^ self.family) << 64 | low)
    }
}

/// The ID of a recovered node that keeps its state machine's files. Their checkpoint names the old
/// node and instance, and cannot be changed without the state machine. So the new ID is derived from
/// those, and no other node's files match it.
#[must_use]
pub const fn heir_of(node: NodeId, old: InstanceId, new: InstanceId) -> NodeId {
    NodeId(node.0 ^ old.0 ^ new.0)
}

/// Gives a checkpoint to this node, if the node is [the heir](heir_of) of the checkpoint's owner.
pub fn inherit(machine: &mut Opened, instance: InstanceId, node: NodeId) {
    if let Opened::At { mark, .. } = machine
        && Lineage::of(instance).continues(Lineage::of(mark.instance))
        && heir_of(mark.node, mark.instance, instance) == node
    {
        mark.instance = instance;
        mark.node = node;
    }
}

const fn family(id: u128) -> u128 {
    (id >> 64 ^ id) & u64::MAX as u128
}

#[cfg(test)]
mod tests {
    use skiff_core::{LogTime, Membership, Position};

    use super::*;
    use crate::At;

    const RANDOM: [u128; 2] =
        [0x9f86_d081_884c_7d65_9a2f_eaa0_c55a_d015, 0x2c26_b46b_68ff_c68f_f99b_453c_1d30_4134];

    #[test]
    fn a_recovered_instance_replays_commands_with_the_same_random_numbers() {
        let old = InstanceId(RANDOM[0]);
        let new = Lineage::of(old).recovered(RANDOM[1]);
        assert_ne!(old.to_string(), new.to_string());
        assert!(Lineage::of(new).supersedes(Lineage::of(old)));
        let at = |instance| At::new(instance, Position::new(3, 70), LogTime::ZERO);
        assert_eq!(at(old), at(new));
        assert_ne!(at(old), at(Lineage::of(old).restored(RANDOM[1])));
    }

    #[test]
    fn a_restored_instance_supersedes_only_the_source_of_its_backup() {
        let [old, unrelated] = RANDOM.map(|id| Lineage::of(InstanceId(id)));
        let restored = Lineage::of(old.restored(RANDOM[0].rotate_left(7)));
        assert!(restored.supersedes(old) && Lineage::of(restored.recovered(1)).supersedes(old));
        assert!(!restored.supersedes(unrelated) && !old.supersedes(restored));
        let recovered_twice = Lineage::of(Lineage::of(old.recovered(1)).recovered(2));
        assert!(!recovered_twice.supersedes(restored));
    }

    #[test]
    fn only_the_heir_of_a_node_inherits_its_checkpoint() {
        let old = InstanceId(RANDOM[0]);
        let new = Lineage::of(old).recovered(RANDOM[1]);
        let owner = |instance, node| {
            let mark =
                crate::Checkpoint::new(old, NodeId(7), Position::ZERO, Membership::default());
            let mut machine = Opened::At { mark: mark.into(), stored: Vec::new() };
            inherit(&mut machine, instance, node);
            let Opened::At { mark, .. } = machine else { panic!("it had a checkpoint") };
            mark.instance
        };
        assert_eq!(owner(new, heir_of(NodeId(7), old, new)), new);
        assert_eq!(owner(new, heir_of(NodeId(8), old, new)), old);
        assert_eq!(owner(new, NodeId(7)), old);
        assert!(!Lineage::of(old).continues(Lineage::of(new)));
        let restored = Lineage::of(old).restored(RANDOM[1]);
        assert_eq!(owner(restored, heir_of(NodeId(7), old, restored)), old);
    }

    #[test]
    fn separate_imports_compete_and_supersede_nothing() {
        let source = Lineage::of(Lineage::IMPORT_SOURCE);
        let [one, other] = RANDOM.map(|random| Lineage::of(source.restored(random)));
        assert!(one.is_import() && Lineage::of(one.recovered(1)).is_import());
        assert!(one.competes_with(other) && !one.supersedes(other));
        assert!(!Lineage::of(Lineage::of(InstanceId(RANDOM[0])).restored(RANDOM[1])).is_import());
    }

    #[test]
    fn every_admission_policy_but_the_open_one_is_inherited() {
        use Admission::{Invitation, Listed, Open};

        assert_eq!(Lineage::of(InstanceId(RANDOM[0])).admission, Listed);
        for (initial, inherited) in [(Listed, Listed), (Open, Listed), (Invitation, Invitation)] {
            let mut id = Lineage::initial(initial, RANDOM[0]);
            assert_eq!(Lineage::of(id).admission, initial);
            for _ in 0..40 {
                id = Lineage::of(Lineage::of(id).recovered(RANDOM[1])).restored(RANDOM[0]);
                assert_eq!(Lineage::of(id).admission, inherited);
            }
        }
    }
}
