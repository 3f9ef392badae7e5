//! Lets a new node take a member's place only once its state machine works.
//!
//! The core sees only logs. A node can store the whole log and yet fail to apply it, for example
//! because its build panics on one command. The replaced member is gone by then, and a host deletes
//! its data.
//!
//! So the new node, the *successor*, first joins as a learner. It must then apply the committed
//! membership that lists it, and with that entry all that was committed before the replacement
//! began. Its profile reports the applied index.
//!
//! - For a voter, the membership records the pending replacement, so any leader completes it.
//! - For a learner, the membership has no such record. The request itself takes both steps, and
//!   must be repeated if it times out between them.

use std::collections::BTreeMap;

use skiff_core::{Change, Index, Membership, NodeId, Raft};

use crate::{context::Context, status::Waiting, view::View};

/// Tells the core which learners may replace a voter. Every role does, since any voter may lead
/// next.
pub(crate) fn restrict(raft: &mut Raft, cx: &Context) {
    let working = voter_successors(raft).filter(|id| has_applied(*id, raft, cx)).collect();
    raft.restrict_replacements(working);
}

/// The learners that are to replace voters, according to the committed membership.
fn voter_successors(raft: &Raft) -> impl Iterator<Item = NodeId> {
    let wishes = raft.committed_membership().1.wishes.iter();
    wishes.filter(|(_, old)| old.is_some()).map(|(id, _)| *id)
}

/// Whether a learner has applied the committed membership, according to its profile.
fn has_applied(learner: NodeId, raft: &Raft, cx: &Context) -> bool {
    let (index, members) = raft.committed_membership();
    let Some(link) = cx.links().path(learner).filter(|_| members.contains(learner)) else {
        return false;
    };
    cx.links().profile(link).feed.is_some_and(|feed| feed.complete_at >= *index)
}

/// Whether this node is a learner, and has reached the index that a leader may be waiting for by
/// applying the entries after `previous` up to `applied`.
pub(crate) fn has_just_applied(previous: Index, applied: Index, raft: &Raft) -> bool {
    let (index, members) = raft.committed_membership();
    previous < *index && *index <= applied && members.learners.contains(&raft.id())
}

/// Why a replacement must not begin while another is pending, if so.
pub(super) fn conflict(change: &Change, raft: &Raft, cx: &Context) -> Option<String> {
    let Change::Replace { old, id, .. } = change else { return None };
    let members = raft.membership();
    // A repeated request whose old member is gone changes nothing.
    if old == id || !members.contains(*old) {
        return None;
    }
    let name = |id| View::of(raft).name_of(id);
    let pending = learner_successors(raft, cx);
    // One node in the places of two members would leave the cluster a member short.
    let replaces = members.wishes.get(id).copied().flatten().or_else(|| pending.get(id).copied());
    if let Some(other) = replaces.filter(|other| other != old) {
        return Some(format!(
            "{} is about to replace {}: use another node",
            name(*id),
            name(other)
        ));
    }
    // A second successor would leave the first one as a further learner.
    let (first, _) = pending.into_iter().find(|(new, replaced)| replaced == old && new != id)?;
    Some(format!(
        "{} is about to replace {}: remove it to use another node",
        name(first),
        name(*old)
    ))
}

/// The change that the core should make next for a request. `None` while a learner's successor has
/// yet to apply the log.
pub(super) fn next_step(change: Change, raft: &Raft, cx: &mut Context) -> Option<Change> {
    let Change::Replace { old, id, node } = &change else { return Some(change) };
    let members = raft.membership();
    // A node with the old learner's name or address cannot be a member beside it. That learner has
    // lost its data anyway.
    let is_distinct = members
        .nodes
        .get(old)
        .is_some_and(|other| other.name != node.name && other.address != node.address);
    if !is_plain_learner(*old, members) || !is_distinct || old == id {
        return Some(change);
    }
    cx.learner_successors.retain(|_, old| members.contains(*old));
    if !members.contains(*id) {
        cx.learner_successors.insert(*id, *old);
        return Some(Change::AddLearner { id: *id, node: node.clone() });
    }
    if is_plain_learner(*id, members) && !has_applied(*id, raft, cx) {
        cx.learner_successors.insert(*id, *old);
        return None;
    }
    Some(change)
}

fn is_plain_learner(id: NodeId, members: &Membership) -> bool {
    members.learners.contains(&id) && !members.wishes.contains_key(&id)
}

/// The learners that this node has added as successors of other learners, each with the learner
/// that it has yet to replace.
pub(crate) fn learner_successors(raft: &Raft, cx: &Context) -> BTreeMap<NodeId, NodeId> {
    let members = raft.membership();
    let mut pending = cx.learner_successors.clone();
    pending.retain(|new, old| is_plain_learner(*new, members) && is_plain_learner(*old, members));
    pending
}

/// On the leader: the successors that have stored the log, but have yet to apply it.
pub(crate) fn waits(raft: &Raft, cx: &Context) -> Vec<Waiting> {
    if !raft.is_leader() {
        return Vec::new();
    }
    let (index, members) = raft.committed_membership();
    let mut successors: Vec<_> = learner_successors(raft, cx).into_keys().collect();
    successors.extend(voter_successors(raft));

    let mut waits = Vec::new();
    for id in successors {
        let has_stored = raft.status().peers.get(&id).is_some_and(|peer| peer.matched >= *index);
        if let Some(node) = members.nodes.get(&id)
            && has_stored
            && !has_applied(id, raft, cx)
        {
            waits.push(Waiting::Apply { learner: node.name.clone(), index: *index });
        }
    }
    waits
}
