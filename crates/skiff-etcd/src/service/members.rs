//! The members of the cluster, and its leader.

use std::time::Duration;

use skiff::{
    Address, ChangeError, ChangeRejection, MemberRole, MemberStatus, Node, Outcome, Role,
    TransferError,
};
use tokio::time::timeout;
use tonic::Code;

use super::{Service, User, backend::short_id, roster::Roster};
use crate::{
    Store,
    error::Error,
    proto::{
        HeaderResponse, Member, MemberAddRequest, MemberAddResponse, MemberListRequest,
        MemberPromoteRequest, MemberRemoveRequest, MembersResponse, MoveLeaderRequest, Rejection,
        Reservation, ReservationChange, command::Kind, reservation_change::Action,
    },
    secrets::random,
};

/// The limits on the peer URLs of one member, which the store keeps.
const URLS_MAX: usize = 16;
const URL_BYTES_MAX: usize = 512;
/// A learner that is not promoted within this time counts as lagging. etcdctl waits for 5 s.
const PROMOTION_TIMEOUT: Duration = Duration::from_secs(3);

fn parse_url(url: &str) -> Option<Address> {
    let (scheme, address) = url.split_once("://").filter(|_| url.len() <= URL_BYTES_MAX)?;
    let is_known = ["http", "https", "skiff"].contains(&scheme);
    address.parse().ok().filter(|_| is_known)
}

/// Whether a URL of `one` has the same address as a URL of `other`.
fn share_address(one: &[String], other: &[String]) -> bool {
    let address = |url: &String| Some(parse_url(url)?.as_str().to_ascii_lowercase());
    let taken: Vec<String> = other.iter().filter_map(address).collect();
    one.iter().filter_map(address).any(|address| taken.contains(&address))
}

/// The address to invite. A Skiff node has only one: that of its first URL outside loopback.
fn address_of(urls: &[String]) -> Option<Address> {
    let is_loopback = |address: &Address| {
        address.host().eq_ignore_ascii_case("localhost")
            || address.ip().is_some_and(|ip| ip.is_loopback())
    };
    if urls.len() > URLS_MAX {
        return None;
    }
    let addresses: Vec<Address> = urls.iter().map(|url| parse_url(url)).collect::<Option<_>>()?;
    addresses.into_iter().min_by_key(is_loopback)
}

fn failed_change(error: ChangeError) -> Error {
    match error {
        _ if error.outcome() != Outcome::NotApplied => Error::Timeout,
        ChangeError::NotLeader { .. } | ChangeError::Timeout { .. } => Error::NoLeader,
        ChangeError::Busy { .. } => Error::TooManyRequests,
        error => Error::other(Code::FailedPrecondition, format_args!("skiff: {error}")),
    }
}

/// Clients repeat a promotion after this error.
fn not_in_sync() -> Error {
    let text = "etcdserver: can only promote a learner member which is in sync with leader";
    Error::other(Code::FailedPrecondition, text)
}

/// Whether a member is this node, or is connected to it.
fn is_reachable(member: &MemberStatus, roster: &Roster) -> bool {
    let mut connected = roster.status.peers.iter().filter(|peer| peer.connected);
    member.node == roster.status.node
        || connected.any(|peer| peer.id.as_ref() == Some(&member.name))
}

/// Whether a learner runs, and has once caught up: only then does it publish its client URLs.
fn has_started(learner: &MemberStatus, roster: &Roster) -> bool {
    is_reachable(learner, roster) && !roster.store.client_urls(&learner.name).is_empty()
}

/// Refuses to remove a voter if the reachable ones would be no quorum afterwards. The leader would
/// refuse that too, but only after waiting for the absent voters for longer than etcdctl does.
fn check_quorum_without(removed: &MemberStatus, roster: &Roster) -> Result<(), Error> {
    let is_voter = |member: &&MemberStatus| member.role() == MemberRole::Voter;
    let remaining =
        roster.status.members.iter().filter(is_voter).filter(|it| it.node != removed.node);
    let (present, absent): (Vec<_>, Vec<_>) = remaining.partition(|it| is_reachable(it, roster));
    if !is_voter(&removed) || absent.is_empty() || present.len() > absent.len() {
        return Ok(());
    }
    let names: Vec<String> = absent.iter().map(|member| format!("`{}`", member.name)).collect();
    let reason = format!(
        "etcdserver: unhealthy cluster: without `{}`, the quorum would need {}, which this member \
         cannot reach; start or remove the unreachable members first",
        removed.name,
        names.join(" or ")
    );
    Err(Error::other(Code::Unavailable, reason))
}

/// Promotes a learner soon or not at all. Skiff would otherwise promote it whenever it has caught up,
/// although the client was told that it stays a learner.
async fn promote(node: Node<Store>, learner: MemberStatus) -> Result<(), Error> {
    match timeout(PROMOTION_TIMEOUT, node.promote(&learner.name)).await {
        Ok(Ok(())) => return Ok(()),
        Ok(Err(ChangeError::Refused {
            why: ChangeRejection::Unready | ChangeRejection::InProgress,
            ..
        })) => return Err(not_in_sync()),
        Ok(Err(error)) => return Err(failed_change(error)),
        Err(_) => {}
    }
    // This cancels the pending promotion.
    match node.add_learner(&learner.address).await {
        Ok(()) => Err(not_in_sync()),
        Err(_) => Err(Error::Timeout),
    }
}

impl Service {
    fn members_response(&self, roster: &Roster) -> MembersResponse {
        let header = self.backend.header(roster.store.revision());
        MembersResponse { header, members: roster.list(self.settings.peer_scheme) }
    }

    /// The current members, for a change that only `root` may make.
    async fn roster_for(&self, user: &User) -> Result<Roster, Error> {
        let store = self.backend.latest().await?;
        store.auth().grants(user)?.root()?;
        Ok(self.backend.roster(store).await)
    }

    pub(super) async fn list_members(
        &self,
        request: MemberListRequest,
    ) -> Result<MembersResponse, Error> {
        let store = self.backend.view(!request.linearizable).await?;
        Ok(self.members_response(&self.backend.roster(store).await))
    }

    /// Stores a reservation, which the leader's `invitations` turn into a member.
    pub(super) async fn add_member(
        &self,
        user: &User,
        MemberAddRequest { peer_ur_ls, is_learner }: MemberAddRequest,
    ) -> Result<MemberAddResponse, Error> {
        let roster = self.roster_for(user).await?;
        let address = address_of(&peer_ur_ls).ok_or_else(|| {
            Error::other(Code::InvalidArgument, "etcdserver: given member URLs are invalid")
        })?;
        let id = short_id(u128::from_le_bytes(random()?));
        let reservation = Reservation {
            id,
            peer_urls: peer_ur_ls.clone(),
            address: address.into(),
            is_learner,
            cluster_id: roster.cluster_id,
            ..Reservation::default()
        };
        let mut members = roster.list(self.settings.peer_scheme);
        if members.iter().any(|member| share_address(&peer_ur_ls, &member.peer_ur_ls)) {
            return Err(Rejection::PeerUrlExists.into());
        }
        let outcome = self.backend.execute(user, Kind::Reserve(reservation)).await?;
        // A further read could fail, although the call has taken effect.
        let member = Member { id, peer_ur_ls, is_learner, ..Member::default() };
        members.push(member.clone());
        let header = self.backend.header(outcome.revision);
        Ok(MemberAddResponse { header, member: Some(member), members })
    }

    pub(super) async fn promote_member(
        &self,
        user: &User,
        MemberPromoteRequest { id }: MemberPromoteRequest,
    ) -> Result<MembersResponse, Error> {
        let roster = self.roster_for(user).await?;
        let mut response = self.members_response(&roster);
        let listed = response.members.iter_mut().find(|member| member.id == id);
        let listed = listed.ok_or(Rejection::MemberNotFound)?;
        if !listed.is_learner {
            let text = "etcdserver: can only promote a learner member";
            return Err(Error::other(Code::FailedPrecondition, text));
        }
        let learner = roster.find(id).filter(|learner| has_started(learner, &roster));
        let learner = learner.ok_or_else(not_in_sync)?.clone();
        // As a task, the promotion is completed or cancelled even if the client disconnects.
        let promotion = tokio::spawn(promote(self.backend.node.clone(), learner));
        promotion.await.map_err(|_| Error::Timeout)??;
        listed.is_learner = false;
        Ok(response)
    }

    pub(super) async fn remove_member(
        &self,
        user: &User,
        MemberRemoveRequest { id }: MemberRemoveRequest,
    ) -> Result<MembersResponse, Error> {
        // Read first: a node that removes itself cannot afterwards.
        let roster = self.roster_for(user).await?;
        let mut response = self.members_response(&roster);
        let index = response.members.iter().position(|member| member.id == id);
        response.members.remove(index.ok_or(Rejection::MemberNotFound)?);
        let is_waiting = roster.reservations().any(|one| one.id == id && one.is_waiting());
        if is_waiting {
            let action = Action::Cancel.into();
            let cancel = ReservationChange { id, action, ..ReservationChange::default() };
            self.backend.execute(user, Kind::ChangeReservation(cancel)).await?;
        }
        let Some(member) = roster.find(id) else { return Ok(response) };
        if !is_waiting {
            check_quorum_without(member, &roster)?;
        }
        match self.backend.node.remove(&member.name).await {
            Ok(()) => Ok(response),
            // The cancellation stands, so the leader removes the member, or has done so.
            Err(_) if is_waiting => Ok(response),
            Err(error) => Err(failed_change(error)),
        }
    }

    pub(super) async fn move_leader(
        &self,
        user: &User,
        request: MoveLeaderRequest,
    ) -> Result<HeaderResponse, Error> {
        self.backend.local_auth().await?.grants(user)?.root()?;
        let not_leader = || Error::other(Code::FailedPrecondition, "etcdserver: not leader");
        let roster = self.backend.roster(self.backend.local().await?).await;
        if roster.status.role() != Role::Leader {
            return Err(not_leader());
        }
        let target = roster.find(request.target_id);
        let target =
            target.filter(|one| !matches!(one.role(), MemberRole::Learner | MemberRole::Joining));
        let target = target.ok_or_else(|| {
            Error::other(Code::FailedPrecondition, "etcdserver: bad leader transferee")
        })?;
        match self.backend.node.transfer_leadership(Some(&target.name)).await {
            Ok(()) => {}
            Err(TransferError::NotLeader { .. }) => return Err(not_leader()),
            Err(error @ TransferError::NotTransferred { .. }) => {
                return Err(Error::other(Code::Unavailable, format_args!("skiff: {error}")));
            }
            Err(_) => return Err(Error::Timeout),
        }
        // The transfer has succeeded, which an error such as "no leader" would deny.
        let header = self.backend.local_header().await.map_err(|_| Error::Timeout)?;
        Ok(HeaderResponse { header })
    }
}
