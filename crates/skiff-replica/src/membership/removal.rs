//! Informs a removed node of its removal.

use skiff_core::{self as core, Change, Message, NodeId, Raft, Token};
use skiff_transport::Body;

use crate::{context::Context, peers::Peer, requests::Stage, types::LinkId};

pub(super) const REMOVED: &str =
    "the node was removed from the cluster: to join again, start it with --rejoin";

/// Tells a peer that claims to be a member that it was removed. All members that it knows may be
/// gone, so it cannot be expected to ask.
pub(crate) fn notify(link: LinkId, node: NodeId, raft: &mut Raft, cx: &mut Context) {
    let claims_membership = cx.links().claimed(link).is_some_and(Peer::is_member);
    let Some(index) = raft.removed_as_of(node).filter(|_| claims_membership) else { return };
    let term = raft.durable_hard_state().term;
    let message = Message::Removed { index };
    cx.send(link, Body::Raft { term, message });
    // A peer whose log ends before its admission ignores that message. But this node may be the one
    // that lags, so it confirms with a read before it insists.
    let is_check =
        |token: &Token| matches!(cx.requests.stage(*token), Some(Stage::RemovalCheck(_)));
    if !cx.requests.of_link(link).iter().any(is_check) {
        let deadline = cx.local.now.after(cx.local.timeouts.removal_check);
        let token = cx.requests.open_internal(link, Stage::RemovalCheck(node), deadline);
        raft.step(cx.local.now, core::Input::Read { token });
    }
}

/// The read of [`notify`] is ready, so the membership here is current.
pub(crate) fn confirm(token: Token, node: NodeId, raft: &Raft, cx: &mut Context) {
    if let Some((_, Some(origin))) = cx.requests.close(token)
        && raft.removed_as_of(node).is_some()
    {
        cx.send(origin.link, Body::NotYet { reason: REMOVED.to_owned(), removed: true });
    }
}

/// On the leader, removes a member that reports itself as removed: it was added again just before
/// it learned of its removal, and will never take part. A copy of its directory is not believed.
pub(crate) fn remove_again(peer: &Peer, raft: &mut Raft, cx: &Context) {
    let id = peer.node;
    let is_original = cx.links().seen(id).is_none_or(|seen| {
        let is_restarted = peer.boot > seen.boot && cx.links().of_node(id).next().is_none();
        peer.hello.nonce == seen.nonce || is_restarted
    });
    if is_original && raft.is_leader() && raft.membership().contains(id) {
        cx.local.propose_change(raft, Change::Remove { id });
    }
}
