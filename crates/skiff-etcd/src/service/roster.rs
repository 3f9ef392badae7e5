//! Combines the node's membership with the store's reservations into etcd's list of members.

use skiff::{MemberRole, MemberStatus, Status};

use super::backend::short_id;
use crate::{
    Scheme, Store,
    proto::{Member, Reservation},
};

/// The members and reservations of one cluster, as one node knows them.
pub(super) struct Roster {
    pub(super) store: Store,
    pub(super) status: Status,
    pub(super) cluster_id: u64,
}

impl Roster {
    /// The reservations of this cluster. A restored store also has those of its predecessor.
    pub(super) fn reservations(&self) -> impl Iterator<Item = &Reservation> {
        self.store.reservations().filter(|one| one.cluster_id == self.cluster_id)
    }

    /// The reservation for which a member was admitted. Until the leader has recorded the member's
    /// node, its address identifies it.
    pub(super) fn reservation_of(&self, member: &MemberStatus) -> Option<&Reservation> {
        let is_unrecorded =
            |one: &&Reservation| one.node.is_empty() && one.has_address(&member.address);
        let recorded = self.reservations().find(|one| one.node == member.node);
        recorded.or_else(|| self.reservations().find(is_unrecorded))
    }

    /// A member's ID in etcd's API.
    pub(super) fn id_of(&self, member: &MemberStatus) -> u64 {
        match self.reservation_of(member) {
            Some(reservation) => reservation.id,
            None => short_id(u128::from_str_radix(&member.node, 16).unwrap_or_default()),
        }
    }

    pub(super) fn find(&self, id: u64) -> Option<&MemberStatus> {
        self.status.members.iter().find(|member| self.id_of(member) == id)
    }

    /// The node's own entry in the membership.
    pub(super) fn own(&self) -> Option<&MemberStatus> {
        self.status.members.iter().find(|member| member.node == self.status.node)
    }

    /// Whether etcd would call the member a learner. Skiff admits a voter as a learner too, but
    /// promotes it without a further request.
    pub(super) fn is_learner(&self, member: &MemberStatus) -> bool {
        match member.role() {
            MemberRole::Learner => true,
            MemberRole::Joining => self.reservation_of(member).is_none_or(|one| one.is_learner),
            _ => false,
        }
    }

    /// The members, and then the reservations without a member. Those have no name, as in etcd.
    pub(super) fn list(&self, scheme: Option<Scheme>) -> Vec<Member> {
        let mut all: Vec<Member> =
            self.status.members.iter().map(|member| self.describe(member, scheme)).collect();
        for reservation in self.reservations().filter(|one| one.is_waiting()) {
            if self.find(reservation.id).is_none() {
                all.push(Member {
                    id: reservation.id,
                    peer_ur_ls: reservation.peer_urls.clone(),
                    is_learner: reservation.is_learner,
                    ..Member::default()
                });
            }
        }
        all
    }

    fn describe(&self, member: &MemberStatus, scheme: Option<Scheme>) -> Member {
        // Tools find a new member by the exact URL with which they have added it.
        let peer_ur_ls = match self.reservation_of(member) {
            Some(added) if added.has_address(&member.address) => added.peer_urls.clone(),
            // The membership holds each address as it was advertised, but no scheme.
            _ => vec![format!("{}://{}", scheme.map_or("skiff", Scheme::name), member.address)],
        };
        Member {
            id: self.id_of(member),
            name: member.name.clone(),
            peer_ur_ls,
            client_ur_ls: self.store.client_urls(&member.name).to_vec(),
            is_learner: self.is_learner(member),
        }
    }
}
