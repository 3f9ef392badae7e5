//! Serves requests to add, remove, replace or demote a member. These are idempotent, so a request
//! whose leader fails is retried with the next one until its deadline.
//!
//! A request names members and addresses, and the leader resolves them to node IDs. To add a node,
//! it dials the address and waits for the node's hello; that is an *invitation*. A request is *in
//! doubt* once an earlier attempt may have started the change. From then on, a refusal must not
//! claim that the request had no effect.
//!
//! A *hello* is the handshake message in which a node states its name, its address and whether it
//! belongs to a cluster. A *newcomer* is a connected node whose hello says that it belongs to none.

use std::{fmt, sync::Arc};

use bytes::Bytes;
use skiff_core::{self as core, Change, Membership, Node, NodeId, Raft, Reject, Token};
use skiff_transport::{Joins, MemberChange, Newcomer, Standing};

use super::{admission::newcomer, replacement, successor};
use crate::{
    context::Context,
    error::{ChangeRejection, Outcome, Refused},
    event::Refusal,
    peers::{Links, Peer},
    requests::{Operation, Stage},
    types::LinkId,
    view::{View, member_at, member_named},
};

/// Why a change cannot be made.
type Invalid = (ChangeRejection, String);

/// Refuses a change that names an empty address. That would match unrelated peers: an accepted
/// connection has no dialled address, and a node that does not listen advertises none.
pub(crate) fn check_address(change: &MemberChange) -> Option<Refused> {
    address_of(change)?.is_empty().then(|| Refused::Change {
        why: ChangeRejection::NobodyThere,
        message: "the address is empty: give the address that the node listens on".to_owned(),
    })
}

/// Starts a change on the leader; elsewhere forwards it or defers it.
pub(crate) fn route(token: Token, change: MemberChange, raft: &mut Raft, cx: &mut Context) {
    if raft.is_leader() {
        // A wait that has begun continues. Otherwise a voter's shutdown would start the change at
        // the worst moment: while the core still counts on that voter for the new quorum.
        if retires_leader(&change, raft)
            && (cx.drain.is_active() || can_retire(raft, cx))
            && cx.awaits_leader_tasks(Some(token))
        {
            return cx.defer(token, Operation::Change(change));
        }
        return start(token, change, raft, cx);
    }
    if !cx.requests.has_hops_left(token, &cx.local) {
        return cx.refuse(token, Refused::NotLeader { leader: View::of(raft).leader() });
    }
    match raft.leader().and_then(|leader| cx.links().path(leader)) {
        Some(link) => {
            let request = cx.requests.forward_change(token, link, change, cx.local.now);
            cx.send(link, request);
        }
        None => cx.defer(token, Operation::Change(change)),
    }
}

/// Whether a change removes or demotes this leader. The core refuses that for the last voter.
fn retires_leader(change: &MemberChange, raft: &Raft) -> bool {
    let (MemberChange::Remove { name } | MemberChange::Demote { name }) = change else {
        return false;
    };
    let members = raft.membership();
    members.voters.len() > 1 && member_named(members, name) == Some(raft.id())
}

/// Whether this leader's removal or demotion is likely to begin. One that is bound to be refused
/// must not end the leader tasks. The core still makes the decision.
fn can_retire(raft: &Raft, cx: &Context) -> bool {
    let members = raft.membership();
    let remaining = members.voters.len() - 1;
    let reachable = raft.possible_successors().filter(|(id, _)| successor::stays(*id, cx));
    let has_quorum = reachable.count() > remaining / 2;
    let is_settled = !members.is_joint() && *members == raft.committed_membership().1;
    let rivals = cx.requests.find(|stage| match stage {
        // A request whose learner only awaits its promotion blocks no other change.
        Stage::Changing(other) if address_of(other).is_some() => !is_settled,
        Stage::Changing(_) => true,
        _ => false,
    });
    has_quorum && rivals.is_empty()
}

/// Whether an open request removes or demotes this leader.
pub(super) fn is_retirement_requested(raft: &Raft, cx: &Context) -> bool {
    let requests = cx.requests.find(|stage| match stage {
        Stage::Deferred(Operation::Change(change)) | Stage::Changing(change) => {
            retires_leader(change, raft)
        }
        _ => false,
    });
    !requests.is_empty()
}

/// Delays this leader's replacement until its leader tasks have ended. The tasks are asked to end
/// only once the new member is ready, because its catch-up may take long.
pub(super) fn pace_own_replacement(raft: &mut Raft, cx: &mut Context) {
    let mut must_wait = cx.drain.has_tasks();
    if must_wait && raft.is_own_replacement_due() {
        // The replacement outlives its request, so that request's timeout does not limit the wait.
        must_wait = cx.awaits_leader_tasks(None);
    }
    raft.defer_own_replacement(must_wait);
}

/// On the leader, passes a change to the core, or invites the node that it names.
fn start(token: Token, change: MemberChange, raft: &mut Raft, cx: &mut Context) {
    let mut members = raft.membership();
    if let MemberChange::Remove { name } = &change {
        let Some(containing) = membership_with(name, raft) else {
            // A retry takes the member's absence for success, so the absence must be current.
            cx.requests.advance(token, Stage::AbsenceCheck(change));
            return raft.step(cx.local.now, core::Input::Read { token });
        };
        members = containing;
    }
    let resolved = match replacement_in_place(&change, members, cx) {
        // The connection may be left over from the lost member, which must not pass for its own
        // replacement.
        Some((id, _)) if !is_heard_since_request(id, token, cx) => {
            return cx.defer(token, Operation::Change(change));
        }
        Some((id, node)) => {
            // While the promotion is pending, this is the same change as the first request's.
            let old = members.wishes.get(&id).copied().flatten().unwrap_or(id);
            Ok(Some(Change::Replace { old, id, node }))
        }
        None => resolve(&change, members, cx.links()),
    };
    match resolved {
        Ok(Some(resolved)) => {
            if let Some(message) = replacement::conflict(&resolved, raft, cx) {
                return cx
                    .refuse(token, Refused::Change { why: ChangeRejection::InProgress, message });
            }
            let Some(step) = replacement::next_step(resolved, raft, cx) else {
                return retry_in_doubt(token, change, cx);
            };
            cx.requests.advance(token, Stage::Changing(change));
            raft.step(cx.local.now, core::Input::ChangeMembership { token, change: step });
        }
        Ok(None) => {
            // The node's ID is unknown until its hello arrives. The request is routed again then.
            cx.peers.dial(address_of(&change).unwrap_or_default(), &mut cx.local);
            cx.requests.advance(token, Stage::Inviting(change));
        }
        Err((why, message)) => cx.refuse(token, Refused::Change { why, message }),
    }
}

/// The new member of a replacement under the same name that has begun or finished: the node at the
/// address, if it is a member with that name. It may be the leader by now.
fn replacement_in_place(
    change: &MemberChange,
    members: &Membership,
    cx: &Context,
) -> Option<(NodeId, Node)> {
    let MemberChange::Replace { name, address } = change else { return None };
    let is_own = *address == cx.local.settings.address;
    let id = if is_own { cx.local.id() } else { peer_at(address, cx.links())?.1.node };
    let node = members.nodes.get(&id).filter(|node| node.name == *name)?;
    Some((id, node.clone()))
}

/// Whether a member has sent a message since the first call for this request.
fn is_heard_since_request(id: NodeId, token: Token, cx: &mut Context) -> bool {
    let since = cx.requests.await_member(token, cx.local.now);
    id == cx.local.id() || cx.links().of_node(id).any(|(_, link)| link.heard_at > since)
}

/// The connected node at an address. A request may spell the address differently than the node
/// advertises it.
fn peer_at<'a>(address: &str, links: &'a Links) -> Option<(LinkId, &'a Peer)> {
    let mut peers = links.peers();
    peers.find(|(link, peer)| peer.hello.address == address || links.dialled_at(*link) == address)
}

/// The latest membership if it has this member, or else the committed one. A member whose removal is
/// not committed yet can still return, so a second request must wait for that removal.
fn membership_with<'a>(name: &str, raft: &'a Raft) -> Option<&'a Arc<Membership>> {
    let (_, committed) = raft.committed_membership();
    [raft.membership(), committed].into_iter().find(|members| member_named(members, name).is_some())
}

/// The read of a removal that named no member is ready, so the membership here is current.
pub(crate) fn absence_checked(
    token: Token,
    change: MemberChange,
    raft: &mut Raft,
    cx: &mut Context,
) {
    let name = removed_member(&change).unwrap_or_default();
    if membership_with(name, raft).is_some() {
        // The member was added during the read.
        return route(token, change, raft, cx);
    }
    let (why, message) = unknown_member(name, raft.membership());
    refuse(token, &change, Refused::Change { why, message }, cx);
}

/// The name of the member to remove, if the change is a removal.
pub(crate) fn removed_member(change: &MemberChange) -> Option<&str> {
    let MemberChange::Remove { name } = change else { return None };
    Some(name)
}

/// Handles the leader's answer to a change that was forwarded on `link`.
pub(crate) fn answered(token: Token, on: LinkId, result: Result<Bytes, Refused>, cx: &mut Context) {
    let change = match cx.requests.stage(token) {
        Some(Stage::ChangeForwarded { link, change }) if *link == on => change.clone(),
        _ => return,
    };
    match result {
        Ok(_) => cx.respond(token, Bytes::new()),
        // The change has not started, so it simply waits for the next leader.
        Err(Refused::NotLeader { .. } | Refused::Stopped { outcome: Outcome::NotApplied, .. }) => {
            cx.defer(token, Operation::Change(change));
        }
        Err(Refused::Stopped { .. } | Refused::Disconnected) => retry_in_doubt(token, change, cx),
        Err(refused) => refuse(token, &change, refused, cx),
    }
}

/// Retries the changes that were forwarded on a lost connection.
pub(crate) fn connection_lost(link: LinkId, cx: &mut Context) {
    for token in cx.requests.find(|stage| matches!(stage, Stage::ChangeForwarded { .. })) {
        answered(token, link, Err(Refused::Disconnected), cx);
    }
}

fn retry_in_doubt(token: Token, change: MemberChange, cx: &mut Context) {
    cx.requests.set_in_doubt(token);
    cx.defer(token, Operation::Change(change));
}

/// Refuses a change, unless it is a retried removal whose first attempt succeeded.
fn refuse(token: Token, change: &MemberChange, refused: Refused, cx: &mut Context) {
    let is_gone = removed_member(change).is_some()
        && matches!(refused, Refused::Change { why: ChangeRejection::UnknownMember, .. });
    if is_gone && cx.requests.is_in_doubt(token) {
        return cx.respond(token, Bytes::new());
    }
    cx.refuse(token, refused);
}

/// Resolves names and addresses to node IDs. `None` while no node has answered at the address.
fn resolve(
    change: &MemberChange,
    members: &Membership,
    links: &Links,
) -> Result<Option<Change>, Invalid> {
    let (address, old) = match change {
        MemberChange::Remove { name } => {
            return Ok(Some(Change::Remove { id: find(name, members)? }));
        }
        MemberChange::Demote { name } => {
            return Ok(Some(Change::Demote { id: find(name, members)? }));
        }
        MemberChange::Replace { name, address } => match find(name, members) {
            Ok(old) => (address, Some(old)),
            // If the new member is there, this is a retry of a finished replacement.
            Err(unknown) => {
                let (id, node) = known_at(address, members).ok_or(unknown)?;
                return Ok(Some(Change::Replace { old: NodeId::default(), id, node }));
            }
        },
        MemberChange::AddLearner { address } | MemberChange::AddVoter { address } => {
            (address, None)
        }
    };
    let is_learner = matches!(change, MemberChange::AddLearner { .. });
    Ok(node_at(address, old, is_learner, members, links)?.map(|(id, node)| match old {
        Some(old) => Change::Replace { old, id, node },
        None if is_learner => Change::AddLearner { id, node },
        None => Change::AddVoter { id, node },
    }))
}

fn find(name: &str, members: &Membership) -> Result<NodeId, Invalid> {
    member_named(members, name).ok_or_else(|| unknown_member(name, members))
}

fn unknown_member(name: &str, members: &Membership) -> Invalid {
    let names: Vec<_> = members.nodes.values().map(|node| format!("`{}`", node.name)).collect();
    let message = format!("no member is named `{name}`; the members are {}", names.join(", "));
    (ChangeRejection::UnknownMember, message)
}

fn known_at(address: &str, members: &Membership) -> Option<(NodeId, Node)> {
    let id = member_at(members, address)?;
    Some((id, members.nodes.get(&id)?.clone()))
}

/// Finds the node that a request to add or replace a member means by `address`: a newcomer, or an
/// existing member, as in a promotion or a retry. `old` is the member to replace. Its replacement
/// may reuse its address, so its entry in the membership is ignored. `is_learner` is whether the
/// request adds a learner.
///
/// `None` if no node is known there yet; the leader then dials the address and waits. Fails if the
/// node that answers there cannot be added.
fn node_at(
    address: &str,
    old: Option<NodeId>,
    is_learner: bool,
    members: &Membership,
    links: &Links,
) -> Result<Option<(NodeId, Node)>, Invalid> {
    let known = known_at(address, members).filter(|(id, _)| Some(*id) != old);
    // The membership identifies a member even while it is disconnected.
    let Some((link, peer)) = peer_at(address, links) else { return Ok(known) };
    let name = peer.hello.name.clone();
    let level = peer.hello.feature_level;
    let node_at = |address| {
        Node { name: name.clone(), address, level }.with_machine_version(peer.hello.machine_version)
    };
    match newcomer(link, links) {
        // A node that was started as a learner must not be added as a voter or as a replacement.
        // Once it is a member it can be promoted, even while it is still receiving its initial
        // state and so counts as a newcomer.
        Some(Newcomer { joins: Joins::AsLearner, address, node, .. })
            if !is_learner && (old.is_some() || !members.contains(node)) =>
        {
            Err((
                ChangeRejection::Learner,
                format!(
                    "`{name}` at {address} was started as a learner: add it as one, or restart it without --learner"
                ),
            ))
        }
        // The membership gets the address that the newcomer advertises, if it has one.
        Some(Newcomer { address, .. }) => Ok(Some((peer.node, node_at(address)))),
        // From here on, the peer belongs or belonged to a cluster.
        None if known.is_some() => Ok(known),
        // A member answers at an address other than the one in the membership.
        None if members.contains(peer.node) && Some(peer.node) != old => {
            Ok(Some((peer.node, node_at(address.to_owned()))))
        }
        None if peer.hello.standing == Standing::Removed => Err((
            ChangeRejection::NotFresh,
            format!("`{name}` at {address} was removed from the cluster: start it with --rejoin"),
        )),
        None => Err((
            ChangeRejection::NotFresh,
            format!("`{name}` at {address} already belongs to a cluster"),
        )),
    }
}

fn address_of(change: &MemberChange) -> Option<&str> {
    match change {
        MemberChange::AddLearner { address }
        | MemberChange::AddVoter { address }
        | MemberChange::Replace { address, .. } => Some(address),
        MemberChange::Remove { .. } | MemberChange::Demote { .. } => None,
    }
}

/// Returns the change of an invitation that no longer has to wait for its node.
pub(crate) fn answered_invitation(
    token: Token,
    view: View<'_>,
    cx: &Context,
) -> Option<MemberChange> {
    let Stage::Inviting(change) = cx.requests.stage(token)? else { return None };
    let none = Membership::default();
    let waits = matches!(resolve(change, view.members.unwrap_or(&none), cx.links()), Ok(None));
    (!waits).then(|| change.clone())
}

/// The requests that wait for a node at this address.
pub(crate) fn inviting(address: &str, cx: &Context) -> Vec<Token> {
    cx.requests.find(
        |stage| matches!(stage, Stage::Inviting(change) if address_of(change) == Some(address)),
    )
}

/// Fails the invitations of a node whose name is taken. Waiting would not help.
pub(crate) fn name_taken(address: &str, reason: &Refusal, cx: &mut Context) {
    for token in inviting(address, cx) {
        cx.refuse(
            token,
            Refused::Change {
                why: ChangeRejection::NameTaken,
                message: rejected_at(address, reason),
            },
        );
    }
}

/// The refusal for an invitation that timed out.
pub(crate) fn unanswered(change: &MemberChange, links: &Links) -> Refused {
    let address = address_of(change).unwrap_or_default();
    let dial = links.dials().iter().find(|dial| dial.address == address);
    let message = match dial.and_then(|dial| dial.rejection.as_ref()) {
        Some(reason) => rejected_at(address, reason),
        None => format!("no response from {address}: start a node there with this cluster's name"),
    };
    Refused::Change { why: ChangeRejection::NobodyThere, message }
}

fn rejected_at(address: &str, reason: impl fmt::Display) -> String {
    format!("the node at {address} was rejected: {reason}")
}

/// Whether a request needs a further change after the one that the core has finished.
fn has_further_step(change: &MemberChange, raft: &Raft, cx: &Context) -> bool {
    let members = raft.membership();
    if let MemberChange::Replace { .. } = change {
        let Ok(Some(Change::Replace { old, id, .. })) = resolve(change, members, cx.links()) else {
            return false;
        };
        // The first step has only added the successor of a learner.
        return replacement::learner_successors(raft, cx).get(&id) == Some(&old);
    }
    // During a replacement two members share a name, and a removal by that name is done only once
    // both are gone.
    let remaining = removed_member(change).and_then(|name| member_named(members, name));
    remaining.is_some_and(|id| members.is_voter(id))
}

/// The core has finished a change or a leadership transfer.
pub(crate) fn finished(token: Token, raft: &mut Raft, cx: &mut Context) {
    if let Some(Stage::Changing(change)) = cx.requests.stage(token)
        && has_further_step(change, raft, cx)
    {
        let change = change.clone();
        cx.requests.set_in_doubt(token);
        return route(token, change, raft, cx);
    }
    cx.respond(token, Bytes::new());
}

/// Handles the core's rejection of a change, or of the read that checks a member's absence. After a
/// loss of leadership the change waits for the next leader. Any other rejection goes to the caller,
/// with the members' names for their IDs.
///
/// If the request is in doubt, `cx.refuse` replaces a refusal that claims no effect with an unknown
/// outcome.
pub(crate) fn rejected(
    token: Token,
    change: MemberChange,
    reason: Reject,
    view: View<'_>,
    cx: &mut Context,
) {
    let name = |id| view.name_of(id);
    let (why, message) = match reason {
        // This attempt appended nothing, so it does not put the request in doubt.
        Reject::NotLeader { .. } => return cx.defer(token, Operation::Change(change)),
        // The change may be in the log, and the next leader may complete it.
        Reject::LeadershipLost { .. } => return retry_in_doubt(token, change, cx),
        Reject::ChangeInProgress => {
            let message = "another membership change is in progress: retry when it has finished";
            (ChangeRejection::InProgress, message.to_owned())
        }
        Reject::UnknownNode { node } => {
            (ChangeRejection::UnknownMember, format!("{} is not a member", name(node)))
        }
        // A removed node can return only under a new ID, which `--rejoin` gives it.
        Reject::WasRemoved { .. } => (
            ChangeRejection::NotFresh,
            "that node was removed from the cluster: start it with --rejoin".to_owned(),
        ),
        Reject::TooOld { node } => (
            ChangeRejection::TooOld,
            format!("{} does not support the cluster's feature level: upgrade it", name(node)),
        ),
        Reject::NameTaken { by } => (
            ChangeRejection::NameTaken,
            format!("member {} already has this name: replace or remove it", name(by)),
        ),
        Reject::AddressTaken { by } => (
            ChangeRejection::AddressTaken,
            format!("member {} already has this address: replace or remove it", name(by)),
        ),
        Reject::AlreadyVoter { node } => {
            (ChangeRejection::AlreadyVoter, format!("{} is already a voter", name(node)))
        }
        Reject::LastVoter { node } => (
            ChangeRejection::LastVoter,
            format!("{} is the last voter: add another voter first", name(node)),
        ),
        Reject::Unready { node } => (
            ChangeRejection::Unready,
            format!(
                "this change would lose quorum, because {} is unreachable or lagging: restart it \
                 or check its connection",
                name(node)
            ),
        ),
        Reject::FixedMembership => (ChangeRejection::Fixed, reason.to_string()),
        // The request's stage, and any doubt, decide whether the outcome is reported as unknown.
        Reject::Stopped { .. } => return cx.refuse_stopped(token),
        // The other rejections concern commands and transfers, and are not expected here.
        reason => return cx.refuse(token, Refused::Unsupported { what: reason.to_string() }),
    };
    cx.refuse(token, Refused::Change { why, message });
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        job::Job,
        testing::{context, jobs, leader},
    };

    #[test]
    fn removing_an_unknown_member_succeeds_only_as_a_retry() {
        let mut cx = context();
        let mut raft = leader();
        cx.requests.set_in_doubt(Token(2));
        for token in [Token(1), Token(2)] {
            cx.requests.open(token, core::Instant(u64::MAX), false);
            let change = MemberChange::Remove { name: "gone".into() };
            route(token, change.clone(), &mut raft, &mut cx);
            assert!(matches!(cx.requests.stage(token), Some(Stage::AbsenceCheck(_))));
            absence_checked(token, change, &mut raft, &mut cx);
        }
        let unknown = |reason: &_| {
            matches!(reason, Refused::Change { why: ChangeRejection::UnknownMember, .. })
        };
        assert!(
            matches!(&jobs(&mut cx)[..], [Job::Refuse { reason, .. }, Job::Respond { .. }] if unknown(reason))
        );
    }
}
