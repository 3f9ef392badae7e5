//! The members that MemberAdd has announced. `service::invitations` describes their life.

use imbl::OrdMap;

use crate::proto::{Rejection, Reservation, ReservationChange, reservation_change::Action};

/// The leader dials the address of each waiting reservation.
const WAITING_MAX: usize = 16;

/// By ID.
#[derive(Clone, Debug, Default)]
pub(super) struct Reservations(OrdMap<u64, Reservation>);

impl Reservation {
    /// Whether the leader is to invite the address.
    pub(crate) const fn is_waiting(&self) -> bool {
        self.node.is_empty() && !self.is_cancelled
    }

    pub(crate) fn has_address(&self, address: &str) -> bool {
        self.address.eq_ignore_ascii_case(address)
    }
}

impl Reservations {
    pub(super) fn restore(stored: Vec<Reservation>) -> Self {
        Self(stored.into_iter().map(|one| (one.id, one)).collect())
    }

    pub(super) fn iter(&self) -> impl Iterator<Item = &Reservation> {
        self.0.values()
    }

    pub(super) fn add(&mut self, new: Reservation) -> Result<(), Rejection> {
        let waiting = || self.iter().filter(|one| one.is_waiting());
        if waiting().any(|one| one.has_address(&new.address)) {
            return Err(Rejection::PeerUrlExists);
        }
        if waiting().count() >= WAITING_MAX {
            return Err(Rejection::TooManyReservations);
        }
        // A cancelled reservation would remove the node that the new one invites.
        let is_replaced = |one: &&Reservation| one.node.is_empty() && one.has_address(&new.address);
        let replaced = self.iter().find(is_replaced).map(|one| one.id);
        if let Some(id) = replaced {
            self.0.remove(&id);
        }
        self.0.insert(new.id, new);
        Ok(())
    }

    /// `term` is that of the command's entry.
    pub(super) fn change(&mut self, change: ReservationChange, term: u64) -> Result<(), Rejection> {
        let reservation = self.0.get_mut(&change.id).ok_or(Rejection::MemberNotFound)?;
        match change.action() {
            Action::Cancel => reservation.is_cancelled = true,
            _ if change.term != term => {}
            Action::Admit => reservation.node = change.node,
            Action::Forget => drop(self.0.remove(&change.id)),
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(id: u64, address: &str) -> Reservation {
        Reservation { id, address: address.to_owned(), ..Reservation::default() }
    }

    fn change(id: u64, action: Action) -> ReservationChange {
        ReservationChange { id, action: action.into(), node: "node".to_owned(), term: 1 }
    }

    #[test]
    fn an_address_has_one_reservation_until_that_is_cancelled() {
        let mut all = Reservations::default();
        all.add(at(1, "a:1")).unwrap();
        assert_eq!(all.add(at(2, "A:1")), Err(Rejection::PeerUrlExists));
        all.change(change(1, Action::Cancel), 9).unwrap();
        all.add(at(2, "a:1")).unwrap();
        assert!(all.iter().map(|one| one.id).eq([2]));
        assert_eq!(all.change(change(1, Action::Cancel), 1), Err(Rejection::MemberNotFound));
    }

    #[test]
    fn only_the_leader_that_saw_the_membership_admits_or_forgets() {
        let mut all = Reservations::default();
        all.add(at(1, "a:1")).unwrap();
        all.change(change(1, Action::Admit), 2).unwrap();
        all.change(change(1, Action::Forget), 2).unwrap();
        assert!(all.iter().eq([&at(1, "a:1")]));
        all.change(change(1, Action::Admit), 1).unwrap();
        assert!(all.iter().map(|one| &*one.node).eq(["node"]));
    }

    #[test]
    fn the_waiting_reservations_are_limited() {
        let mut all = Reservations::default();
        for id in 0..16 {
            all.add(at(id, &format!("a:{id}"))).unwrap();
        }
        assert_eq!(all.add(at(16, "b:1")), Err(Rejection::TooManyReservations));
    }
}
