//! Admits a new node to a running cluster.
//!
//! The node asks for admission in each hello. A member passes that on to the leader, which adds it
//! as a learner. Once that is committed, any member sends it the initial state. It then replicates
//! like the others, and the leader promotes it. A node is admitted only at its own request or by an
//! invitation that names its address.
//!
//! One wrong address in a peer list leads a new node to a foreign cluster, whose name is usually
//! the same. By default, a request therefore counts only if the node is *expected*: a member has
//! reached the node by dialling an address of its own peer list, or the address of the member that
//! the node would replace. The name and address that a node advertises prove nothing, because
//! separate networks reuse both. The wrong address can also be in a member's list, so a node asks
//! only the cluster that its own list leads to.

use skiff_core::{Change, Membership, Node, NodeId, Raft, quorum};
use skiff_storage::InstanceId;
use skiff_transport::{Body, Hello, Joins, Newcomer};

use super::removal::REMOVED;
use crate::{
    apply::Member,
    context::Context,
    event::Event,
    lineage::Lineage,
    local::{Local, SECOND},
    peers::{Dial, Links, Peer},
    policy::Admission,
    types::LinkId,
    view::{View, member_at, member_named},
};

const UNKNOWN_CLUSTER: &str = "the node has lost its cluster identity, and no member has its name or address: start it \
     with the peers of its own cluster, or keep its directory and add it here on a new one";
const LOST_VOTE: &str = "the node is a voter but has lost its data, which may have held a vote: start it with \
     --rejoin";

/// The admission policy in force.
pub(crate) fn policy(local: &Local) -> Admission {
    // A new member gets a copy of all data.
    if local.serves_only_members() {
        return Admission::Invitation;
    }
    configured_policy(local)
}

fn configured_policy(local: &Local) -> Admission {
    local.settings.admission.unwrap_or_else(|| Lineage::of(local.instance()).admission)
}

/// Adds this node's request for admission to its hello on `link`.
pub(crate) fn request(hello: &mut Hello, link: LinkId, is_new: bool, cx: &Context) {
    let local = &cx.local;
    let had_cluster = cx.local.identity.instance.is_some();
    let may_ask = || leads_to_listed_cluster(link, cx.links()) || accepts_unlisted(link, cx);
    if is_new && (had_cluster || may_ask()) {
        hello.joins = if local.settings.learner { Joins::AsLearner } else { Joins::AsVoter };
    }
    // A node declines to replace a member by naming itself as its former self.
    if local.settings.forbid_replacement && !had_cluster {
        hello.former = local.id();
    }
}

/// Whether `link` is to an address of the peer list, or to a member of an instance that answers at
/// one. A node that may have been dialled by mistake asks for nothing.
fn leads_to_listed_cluster(link: LinkId, links: &Links) -> bool {
    let instance_at = |link| links.peer(link).and_then(Peer::instance);
    let theirs = instance_at(link);
    let mut listed = links.listed().filter_map(|dial| dial.link);
    listed.any(|own| own == link || (theirs.is_some() && instance_at(own) == theirs))
}

/// Whether this node asks the peer on `link` because its own list leads to no cluster, as when all
/// listed peers have moved. Only open admission allows that: the node cannot tell this case from a
/// machine that was reassigned to a cluster that has not started yet.
fn accepts_unlisted(link: LinkId, cx: &Context) -> bool {
    let links = cx.links();
    let local = &cx.local;
    if local.settings.admission != Some(Admission::Open) {
        return false;
    }
    let has_peers = links.listed().any(|dial| !dial.is_own);
    let mut answering = links.listed().filter_map(|dial| links.peer(dial.link?));
    let finds_cluster = answering.any(Peer::is_member);
    // A member that dials this node can be faster than the answers of the listed peers.
    let since = links.peer(link).and_then(|peer| links.connected_since(peer.node));
    let has_waited = since.is_some_and(|since| local.now.since(since) >= local.timeouts.peer_list);
    has_peers && !finds_cluster && has_waited
}

/// The peer on this connection, if it belongs to no cluster.
pub(super) fn newcomer(link: LinkId, links: &Links) -> Option<Newcomer> {
    let peer = links.peer(link).filter(|peer| peer.is_new())?;
    let hello = &peer.hello;
    Some(Newcomer {
        node: peer.node,
        name: hello.name.clone(),
        address: if hello.address.is_empty() {
            links.dialled_at(link)
        } else {
            hello.address.clone()
        },
        joins: hello.joins,
        named: hello.named,
        feature_level: hello.feature_level,
        former: Some(hello.former).filter(|former| *former != peer.node).unwrap_or_default(),
        expected: false,
    })
}

/// Whether this member has reached the node at an address of its peer list, or at the address of
/// the member that the node would replace.
fn is_expected(new: &Newcomer, members: &Membership, links: &Links) -> bool {
    let leads_to_node = |dial: &Dial| {
        let peer = dial.link.and_then(|link| links.peer(link));
        peer.is_some_and(|peer| peer.node == new.node)
    };
    let old = predecessor(members, new).and_then(|id| members.nodes.get(&id));
    let is_in_place = |dial: &&Dial| old.is_some_and(|old| old.address == dial.address);
    links.listed().chain(links.dials().iter().filter(is_in_place)).any(leads_to_node)
}

/// Handles the hello of a new node that is not in the committed membership.
///
/// Starts its admission, or tells the node why it must wait or stay out.
pub(crate) fn consider(link: LinkId, member: &mut Member, cx: &mut Context) {
    let Some(mut new) = newcomer(link, cx.links()).filter(|new| new.joins != Joins::Not) else {
        return;
    };
    let raft = &member.raft;
    let peer = cx.links().peer(link);
    let members = raft.membership();
    new.expected = is_expected(&new, members, cx.links());
    // A node that has lost its instance ID passes the handshake of any instance. Only a member's
    // name or address shows that it belongs to this one.
    let is_unknown = peer.is_some_and(|peer| peer.instance() == Some(InstanceId::UNKNOWN))
        && member_named(members, &new.name).or_else(|| member_at(members, &new.address)).is_none();
    // A node that names itself as its former self does not want to replace a member.
    let declines = peer.is_some_and(|peer| peer.hello.former == new.node);
    if raft.was_removed(new.node) || has_left(raft, &new) {
        defer(link, new, REMOVED.to_owned(), true, cx);
    } else if is_unknown {
        defer(link, new, UNKNOWN_CLUSTER.to_owned(), false, cx);
    } else if let Err(reason) =
        check_invitation(&new, declines, members, &cx.local).and_then(|()| admit(&new, member, cx))
    {
        defer(link, new, reason, false, cx);
    }
}

/// Handles a request for admission that another member passed on.
pub(crate) fn forwarded(new: &Newcomer, member: &mut Member, cx: &mut Context) {
    // A member of 0.1.3 also passes on the request of a node that this release refuses. It marks no
    // node as expected, so only the leader's own connection to the node can admit it.
    let is_supported = new.feature_level >= cx.local.settings.min_peer_level;
    if member.raft.is_leader()
        && is_supported
        && check_invitation(new, false, member.raft.membership(), &cx.local).is_ok()
    {
        // Only the member that is connected to the node could deliver a refusal.
        drop(admit(new, member, cx));
    }
}

/// Refuses a voter that has lost its data but kept its ID, and returns whether it did. Unless it is
/// one of the first members, it has acknowledged entries and may have voted under that ID.
pub(crate) fn refuse_amnesiac(
    link: LinkId,
    members: &Membership,
    founders: Option<&Membership>,
    cx: &mut Context,
) -> bool {
    // If the first members are unknown here, a member that knows them admits the node.
    let is_founder = |node| founders.is_some_and(|founders| founders.contains(node));
    let had_data = |new: &Newcomer| members.is_voter(new.node) && !is_founder(new.node);
    let Some(new) = newcomer(link, cx.links()).filter(had_data) else { return false };
    defer(link, new, LOST_VOTE.to_owned(), false, cx);
    true
}

/// Tells a new node why it is not admitted.
fn defer(link: LinkId, new: Newcomer, reason: String, removed: bool, cx: &mut Context) {
    if cx.peers.defer_admission(link, &reason) {
        let Newcomer { name, node, address, .. } = new;
        cx.local.emit(Event::AdmissionWaits { name, node, address, reason: reason.clone() });
    }
    cx.send(link, Body::NotYet { reason, removed });
}

/// Fails if the node may not join at its own request.
fn check_invitation(
    new: &Newcomer,
    declines_replacement: bool,
    members: &Membership,
    local: &Local,
) -> Result<(), String> {
    let address = &new.address;
    let is_closed = policy(local) == Admission::Invitation;
    let is_stranger = policy(local) == Admission::Listed && !new.expected;
    // A login does not stop a repair: the members send the log to their configured addresses anyway.
    let is_repair = new.expected && configured_policy(local) != Admission::Invitation;
    let group = local.settings.group.map(|group| format!(" --group {group}")).unwrap_or_default();
    match predecessor(members, new).and_then(|id| members.nodes.get(&id)) {
        // A node that is admitted already, or that rejoins in place of its former self, needs no
        // invitation.
        _ if members.contains(new.node) || members.contains(new.former) => Ok(()),
        Some(Node { name, .. }) if (is_closed && !is_repair) || declines_replacement => {
            Err(format!(
                "the node has the name or address of member `{name}` but not its data, and does not \
             replace it automatically: check that its volume is mounted, or run `skiff member \
             replace {name} {address}{group}`"
            ))
        }
        None if is_closed => Err(format!(
            "the cluster admits members by invitation only: run `skiff member add {address}{group}`"
        )),
        Some(Node { name, address: old, .. }) if is_stranger => Err(format!(
            "the node has the name or address of member `{name}`, but has not answered at {old}: if \
             it is to take that member's place, run `skiff member replace {name} \
             {address}{group}`; if it belongs to another cluster, correct its peer list (--peers)"
        )),
        None if is_stranger => Err(format!(
            "the node has not answered at any address of this member's peer list: to admit it, run \
             `skiff member add {address}{group}`, or list it on a member; if it belongs to another \
             cluster, correct its peer list (--peers)"
        )),
        _ => Ok(()),
    }
}

/// Proposes the change that admits a node, or asks the leader to.
///
/// The error is the reason to send to the node. `Ok` does not mean that the change succeeds: if it
/// does not, the node's next hello repeats the request.
fn admit(new: &Newcomer, member: &mut Member, cx: &mut Context) -> Result<(), String> {
    let raft = &member.raft;
    let id = new.node;
    let members = raft.membership();
    if !raft.is_leader() {
        let leader = raft.leader().ok_or_else(|| why_no_leader(raft, cx))?;
        cx.peers.send_to(leader, Body::Newcomer(Box::new(new.clone())), &mut cx.local);
        return Ok(());
    }
    let node =
        Node { name: new.name.clone(), address: new.address.clone(), level: new.feature_level };
    // Without its version, the members would seem to differ, and commands would not be strict.
    let version = cx.peers.machine_version(id, &node, &cx.local);
    let node = node.with_machine_version(version);
    let is_learner = new.joins == Joins::AsLearner;
    let timeout = cx.local.timeouts.replacement;
    let change = match predecessor(members, new) {
        _ if members.contains(id) => return Ok(()),
        None if is_learner => Change::AddLearner { id, node },
        None => Change::AddVoter { id, node },
        Some(old) if is_learner && members.is_voter(old) => {
            return Err(format!(
                "the node asks to join as a learner, but voter {} has its name or address: \
                 start the node without --learner, or remove that voter first",
                View::of(raft).name_of(old)
            ));
        }
        // The new node may be a second process with the member's name. Only a long silence shows
        // that the member itself is gone.
        Some(old) if silence_of(old, member, cx) >= timeout => Change::Replace { old, id, node },
        Some(old) => {
            return Err(format!(
                "member {} has the same name or address; the node replaces that member once it \
                 has been unreachable for {} s",
                View::of(raft).name_of(old),
                timeout.div_ceil(SECOND)
            ));
        }
    };
    cx.local.propose_change(&mut member.raft, change);
    Ok(())
}

/// How long a member has been silent, as far as this leader can tell.
fn silence_of(id: NodeId, member: &Member, cx: &Context) -> u64 {
    let connections = cx.links().of_node(id).map(|(_, link)| link.heard_at);
    let seen = cx.links().seen(id).map(|seen| seen.heard_at);
    let replied = member.raft.status().peers.get(&id).and_then(|peer| peer.heard);
    // The member may have answered the previous leader.
    let last =
        connections.chain(seen).chain(replied).fold(member.leads_since(cx.local.now), Ord::max);
    if id == cx.local.id() { 0 } else { cx.local.now.since(last) }
}

/// Explains to a new node why there is no leader, and which voters to start if a quorum is missing.
fn why_no_leader(raft: &Raft, cx: &Context) -> String {
    let members = raft.membership();
    let is_up = |id: NodeId| id == cx.local.id() || cx.links().path(id).is_some();
    if members.has_quorum(is_up) {
        return "the cluster has no leader yet".to_owned();
    }
    let voters = members.members().filter(|id| members.is_voter(*id));
    let (up, down): (Vec<NodeId>, Vec<NodeId>) = voters.partition(|id| is_up(*id));
    let names = |ids: &[NodeId]| {
        ids.iter().map(|id| View::of(raft).name_of(*id)).collect::<Vec<_>>().join(", ")
    };
    let needed = quorum::majority(up.len() + down.len()).saturating_sub(up.len()).max(1);
    let which = if needed < down.len() { format!("{needed} of ") } else { String::new() };
    format!(
        "the cluster has no quorum and cannot admit a node (reachable voters: {}); start \
         {which}{} with their data",
        names(&up),
        names(&down)
    )
}

/// On the leader, cancels the automatic replacement of a voter that has returned.
pub(crate) fn voter_returned(node: NodeId, raft: &mut Raft, local: &Local) {
    let members = raft.membership();
    let name = |id| members.nodes.get(id).map(|node| &node.name);
    let mut pending = members.wishes.iter().filter(|_| raft.is_leader());
    let successor = pending.find(|(id, old)| **old == Some(node) && name(id) == name(&node));
    if let Some((&id, _)) = successor {
        local.propose_change(raft, Change::Remove { id });
    }
}

/// The member that a new node would replace.
fn predecessor(members: &Membership, new: &Newcomer) -> Option<NodeId> {
    let former = Some(new.former).filter(|former| members.contains(*former));
    let at_address = || member_at(members, &new.address).filter(|_| !new.named);
    member_named(members, &new.name).or(former).or_else(at_address)
}

/// Whether this leader knows that a node was removed before it lost its data; it then stays out. If
/// a member has its name, it had instead begun to replace itself and lost its data again.
fn has_left(raft: &Raft, new: &Newcomer) -> bool {
    raft.is_leader()
        && new.former != NodeId::default()
        && raft.removed_as_of(new.former).is_some()
        && member_named(raft.membership(), &new.name).is_none()
}
