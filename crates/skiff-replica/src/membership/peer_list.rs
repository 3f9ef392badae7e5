//! Warns once if a restarted member's configured peer list differs from the stored membership.

use skiff_core::{Instant, Membership, Node, NodeId, Raft};
use skiff_storage::Standing;

use crate::{
    context::Context,
    event::Event,
    local::Local,
    peers::{Dial, Links},
};

#[derive(Debug, Default)]
pub(crate) struct PeerListCheck {
    /// When the list was configured. `None` if no check is pending.
    since: Option<Instant>,
}

impl PeerListCheck {
    /// Schedules the check, unless the node is new: it may list just one member in order to join.
    pub(crate) fn schedule(&mut self, local: &Local) {
        self.since = (local.identity.standing == Standing::Member).then_some(local.now);
    }

    /// Compares the list with the membership once both are settled.
    pub(crate) fn check(&mut self, raft: &Raft, cx: &mut Context) {
        if self.since.take_if(|since| is_settled(*since, raft, &cx.local)).is_some()
            && let Some(warning) = difference(raft.membership(), cx.links(), cx.local.id())
        {
            cx.local.emit(Event::Remark(warning));
        }
    }
}

/// Whether handshakes have had time to reveal aliases, and the log has the changes that this node
/// missed while it was down. Without a leader, the stored membership is all there is to compare.
fn is_settled(since: Instant, raft: &Raft, local: &Local) -> bool {
    let waited = local.now.since(since);
    if raft.leader().is_none() {
        return waited >= local.timeouts.peer_list;
    }
    waited >= local.timeouts.address_gossip && raft.term_at(raft.committed()) == Some(raft.term())
}

/// Describes how the list differs from `members`, ignoring this node itself.
fn difference(members: &Membership, links: &Links, me: NodeId) -> Option<String> {
    links.listed().next()?;
    let leads_to = |dial: &Dial, (id, node): (&NodeId, &Node)| {
        let peer = dial.link.and_then(|link| links.peer(link));
        dial.address.eq_ignore_ascii_case(&node.address) || peer.is_some_and(|it| it.node == *id)
    };
    let unknown: Vec<String> = links
        .listed()
        .filter(|dial| !dial.is_own && !members.nodes.iter().any(|member| leads_to(dial, member)))
        .map(|dial| dial.address.escape_debug().to_string())
        .collect();
    let unlisted: Vec<String> = (members.nodes.iter())
        .filter(|(id, node)| **id != me && !node.address.is_empty())
        .filter(|member| !links.listed().any(|dial| leads_to(dial, *member)))
        .map(|(_, node)| {
            format!("`{}` at {}", node.name.escape_debug(), node.address.escape_debug())
        })
        .collect();
    let parts = [("listed but not members", unknown), ("members but not listed", unlisted)];
    let parts: Vec<String> = (parts.into_iter())
        .filter(|(_, items)| !items.is_empty())
        .map(|(label, mut items)| {
            items.sort();
            format!("{label}: {}", items.join(", "))
        })
        .collect();
    (!parts.is_empty()).then(|| {
        format!(
            "the peer list (--peers) differs from the stored membership, which takes precedence; \
             {}; update or remove the list",
            parts.join("; ")
        )
    })
}
