//! Turns reservations into members, while this node leads.
//!
//! # The problem
//!
//! etcd adds a member before its process exists, and returns its ID at once. Skiff admits only a
//! running node, whose ID is random.
//!
//! # The design
//!
//! MemberAdd stores a *reservation*: an ID, an address and a role. The leader compares the
//! reservations with its membership, and takes the next step for each:
//!
//! | Reservation | Its member | Step |
//! |---|---|---|
//! | Waiting | None | Invite the address |
//! | Waiting | Present | Record the member's node, which keeps the ID even if its address changes |
//! | Admitted | Removed | Forget the reservation |
//! | Cancelled | Present | Remove the member |
//! | Cancelled | None | Forget the reservation, once no invitation can still succeed |
//!
//! Every step follows from replicated state, so a new leader simply continues.
//!
//! # An example
//!
//! An operator adds `b:2380`, and removes that member again just as its process starts. The
//! invitation may still admit the node. The leader then finds a cancelled reservation with a member,
//! and removes that member.

use std::{collections::BTreeMap, convert::Infallible, time::Duration};

use skiff::{ChangeError, ChangeRejection, Node};
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;

use super::{Backend, roster::Roster};
use crate::{
    LOG_TARGET, Store,
    error::Error,
    proto::{Reservation, ReservationChange, command::Kind, reservation_change::Action},
};

const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// The pause before a refused invitation is repeated.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The state of one leadership. The maps have the reservations' IDs as their keys.
struct Inviter<'a> {
    backend: &'a Backend,
    term: u64,
    /// Each task ends once the node at its address is a member.
    invitations: BTreeMap<u64, AbortOnDropHandle<()>>,
    /// When this leader first saw each cancellation.
    cancelled_at: BTreeMap<u64, Instant>,
}

/// Runs for as long as this node leads in `term`.
pub(super) async fn run(backend: &Backend, term: u64) -> Infallible {
    let mut inviter =
        Inviter { backend, term, invitations: BTreeMap::new(), cancelled_at: BTreeMap::new() };
    loop {
        if let Err(error) = inviter.check().await {
            tracing::debug!(target: LOG_TARGET, ?error, "cannot update a reservation");
        }
        sleep(CHECK_INTERVAL).await;
    }
}

impl Inviter<'_> {
    async fn check(&mut self) -> Result<(), Error> {
        let store = self.backend.local().await?;
        let find = |id: &u64| store.reservations().find(|one| one.id == *id);
        self.invitations.retain(|id, _| find(id).is_some_and(Reservation::is_waiting));
        self.cancelled_at.retain(|id, _| find(id).is_some());
        // Most clusters have none, and need no status.
        let reservations: Vec<Reservation> = store.reservations().cloned().collect();
        if reservations.is_empty() {
            return Ok(());
        }
        // This is read before the membership, which so includes the results of these invitations.
        let finished = self.invitations.iter().filter(|(_, task)| task.is_finished());
        let finished: Vec<u64> = finished.map(|(id, _)| *id).collect();
        let roster = self.backend.roster(store).await;
        for reservation in &reservations {
            self.advance(reservation, &roster, finished.contains(&reservation.id)).await?;
        }
        Ok(())
    }

    /// `is_invited` is whether the invitation of the reservation's address has succeeded.
    async fn advance(
        &mut self,
        reservation: &Reservation,
        roster: &Roster,
        is_invited: bool,
    ) -> Result<(), Error> {
        let id = reservation.id;
        if reservation.cluster_id != roster.cluster_id {
            return self.change(id, Action::Forget, "").await;
        }
        match roster.find(id) {
            Some(member) if reservation.is_cancelled => {
                // The next check repeats a removal that is refused, for example for a lack of quorum.
                let _repeated = self.backend.node.remove(&member.name).await;
            }
            Some(member) if reservation.is_waiting() => {
                self.change(id, Action::Admit, &member.node).await?;
            }
            Some(_) => {}
            None if reservation.is_cancelled => {
                // An invitation of an earlier leader may have been forwarded, and lasts this long.
                let since = self.cancelled_at.entry(id).or_insert_with(Instant::now);
                if since.elapsed() > self.backend.node.options().change_timeout {
                    self.change(id, Action::Forget, "").await?;
                }
            }
            None if !reservation.is_waiting() => self.change(id, Action::Forget, "").await?,
            // A repeated MemberAdd has taken effect after the first one's member was admitted.
            None if roster
                .status
                .members
                .iter()
                .any(|one| reservation.has_address(&one.address)) =>
            {
                self.change(id, Action::Forget, "").await?;
            }
            None if is_invited => {
                tracing::warn!(
                    target: LOG_TARGET, address = reservation.address,
                    "the added member advertises another address, and so has another ID; see \
                     `etcdctl member list`"
                );
                self.change(id, Action::Forget, "").await?;
            }
            None => {
                self.invitations.entry(id).or_insert_with(|| {
                    let task = invite(self.backend.node.clone(), reservation.clone());
                    AbortOnDropHandle::new(tokio::spawn(task))
                });
            }
        }
        Ok(())
    }

    async fn change(&self, id: u64, action: Action, node: &str) -> Result<(), Error> {
        let change =
            ReservationChange { id, action: action.into(), node: node.to_owned(), term: self.term };
        self.backend.execute_as_root(Kind::ChangeReservation(change)).await.map(drop)
    }
}

/// Repeats an invitation until it succeeds. A voter's promotion continues if this is dropped.
async fn invite(node: Node<Store>, Reservation { address, is_learner, .. }: Reservation) {
    let mut reported = None;
    loop {
        let result = if is_learner {
            node.add_learner(&address).await
        } else {
            node.add_voter(&address).await
        };
        match result {
            Ok(()) => return,
            // The operator may start the process much later, so silence is no fault.
            Err(error @ ChangeError::Refused { why, .. })
                if why != ChangeRejection::NobodyThere && reported != Some(why) =>
            {
                tracing::warn!(target: LOG_TARGET, address, %error, "cannot admit an added member");
                reported = Some(why);
            }
            Err(_) => {}
        }
        sleep(RETRY_INTERVAL).await;
    }
}
