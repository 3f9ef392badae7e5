//! Verifies a peer's hello: its cluster, instance, feature level, boot counter and name.
//!
//! A *hello* is the handshake message, which a peer repeats on its connection, or *link*. An
//! *instance* is one lifetime of a cluster; a bootstrap, restore or recovery creates a new one. A
//! *feature level* is a set of protocol features. The operator can choose a node's *name*, whereas
//! its *node ID* is generated.
//!
//! A node that runs twice, or from an old copy of its directory, could vote twice in a term or lack
//! entries that it has acknowledged. It cannot detect that itself, but its peers can. Each start
//! increments the directory's *boot counter*, and draws a random *nonce*. A hello carries both,
//! with the durable term and log index, and each node remembers the latest values of its peers.
//!
//! For example, a peer was seen with boot counter 7. A hello with 7 and the same nonce is from the
//! same process, and one with 8 may be from a restart. A hello with 6, or with 7 and another nonce,
//! comes from a stale or copied directory.

use skiff_core::{Index, NodeId, Raft};
use skiff_transport::Standing;

use super::links::{Link, Links, Peer};
use crate::{event::Refusal, local::Local, types::LinkId, view::View};

/// The rejection of a peer that uses a member's node ID under another name.
pub(crate) const MISNAMED: Refusal =
    Refusal::Protocol { what: "it has the node ID of a member with a different name" };

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Accept,
    /// Accept the peer, and close these connections of its previous process or of a silent node
    /// with its name.
    Replace(Vec<LinkId>),
    /// The peer is a recently heard node at a new address, or a copy of it. By its next hello the
    /// original has either been heard again or timed out.
    Undecided,
    /// The connection leads to this node itself.
    Loop,
    Reject(Refusal),
}

/// Decides what to do with the hello that `peer` has sent on `link`. Changes nothing.
///
/// `is_misnamed` is whether the membership lists the peer's node ID under another name.
pub(crate) fn verify_hello(
    link: LinkId,
    peer: &Peer,
    is_misnamed: bool,
    links: &Links,
    view: View<'_>,
    local: &Local,
) -> Verdict {
    Handshake { peer, is_misnamed, links, view, local }.verify(link).unwrap_or_else(Verdict::Reject)
}

struct Handshake<'a> {
    peer: &'a Peer,
    is_misnamed: bool,
    links: &'a Links,
    view: View<'a>,
    local: &'a Local,
}

impl Handshake<'_> {
    /// Runs the checks in order, and returns the first rejection. Each hello on a link is checked
    /// again.
    fn verify(&self, link: LinkId) -> Result<Verdict, Refusal> {
        let peer = self.peer;
        let hello = &self.peer.hello;
        let identity = &self.local.identity;
        if hello.cluster != identity.cluster {
            let ours = identity.cluster.clone();
            let theirs = hello.cluster.clone();
            return Err(Refusal::OtherCluster { ours, theirs });
        }
        // A new node has no instance yet. A node that lost its instance ID has a placeholder, which
        // `may_be` matches with any instance.
        if let (Some(ours), Some(theirs)) = (identity.instance, peer.instance())
            && !ours.may_be(theirs)
        {
            return Err(Refusal::OtherInstance { name: hello.name.clone(), ours, theirs });
        }
        let before = self.links.peer(link);
        let changed = "its identity changed during the connection";
        // The node ID in a client's hello is ignored, so the checks below do not apply. A
        // connection that began as a node's must not turn into a client's.
        if peer.is_client() {
            let is_same = before.is_none_or(Peer::is_client);
            return is_same.then_some(Verdict::Accept).ok_or(Refusal::Protocol { what: changed });
        }
        // With this node's own nonce, the node has dialled itself. With another, a second process
        // runs from a copy of its directory.
        if peer.node == identity.node {
            let is_loop = hello.nonce == self.local.settings.nonce;
            let copied = || Refusal::CopiedData { other: self.own_address() };
            return is_loop.then_some(Verdict::Loop).ok_or_else(copied);
        }
        // A restart opens a new connection, so the identity on one connection never changes.
        let is_same = |before: &Peer| {
            (before.node, before.boot, &before.hello.name) == (peer.node, peer.boot, &hello.name)
        };
        if !before.is_none_or(is_same) {
            return Err(Refusal::Protocol { what: changed });
        }
        // A transport can authenticate only the name, so this peer may be using another member's
        // ID. The check precedes those whose verdict would affect that member, by closing its links
        // or removing it.
        if self.is_misnamed {
            return Err(MISNAMED);
        }
        if peer.node == NodeId::default() {
            return Err(Refusal::Protocol { what: "its handshake has no node ID" });
        }
        // Such a peer would have bypassed the comparison of instances above.
        if peer.is_member() && hello.instance.is_none() {
            return Err(Refusal::Protocol {
                what: "it claims to be a member but names no cluster instance",
            });
        }
        // The peer itself reports that it was removed from the cluster.
        if hello.standing == Standing::Removed {
            return Err(Refusal::Removed { name: hello.name.clone() });
        }
        self.verify_level()?;
        let boot = self.verify_boot()?;
        let name = self.verify_name()?;
        // Either check can reject. Otherwise the boot counter's verdict comes first: `Undecided`
        // must not accept the peer, and its `Replace` already includes the links that the check of
        // the name would close.
        Ok(if boot == Verdict::Accept { name } else { boot })
    }

    /// The peer must understand all messages of this node, and each side must support the feature
    /// level that the other's cluster uses.
    fn verify_level(&self) -> Result<(), Refusal> {
        let hello = &self.peer.hello;
        let name = hello.name.clone();
        let theirs = hello.feature_level;
        // The level in use does not keep an old release out, because it is often 1 or 2.
        if theirs < self.local.settings.min_peer_level {
            return Err(Refusal::OldRelease { name, theirs });
        }
        let used = self.view.members.map_or(0, |members| members.level);
        if theirs < used {
            return Err(Refusal::TooOld { name, theirs, used });
        }
        let used = hello.level_in_use;
        let ours = self.local.settings.feature_level;
        if ours < used { Err(Refusal::TooNew { name, ours, used }) } else { Ok(()) }
    }

    /// Detects a copied or rolled-back data directory, whose boot counter, term or log is behind
    /// the node's earlier hellos.
    fn verify_boot(&self) -> Result<Verdict, Refusal> {
        let peer = self.peer;
        let links = self.links;
        let Some(seen) = links.seen(peer.node) else { return Ok(Verdict::Accept) };
        let is_recent = self.local.now.since(seen.heard_at) <= self.local.timeouts.peer_silence;
        if peer.boot < seen.boot {
            return Err(Refusal::OldData { theirs: peer.boot, seen: seen.boot });
        }
        // The same counter with another nonce means that two processes started from the same state
        // of the directory.
        if peer.boot == seen.boot {
            return match links.of_node(peer.node).next() {
                _ if peer.hello.nonce == seen.nonce => Ok(Verdict::Accept),
                Some((other, _)) => Err(Refusal::CopiedData { other: links.address(other) }),
                None if is_recent => Err(Refusal::CopiedData { other: seen.address.clone() }),
                // The directory was rolled back to before its previous start.
                None => {
                    Err(Refusal::OldData { theirs: peer.boot, seen: seen.boot.saturating_add(1) })
                }
            };
        }
        // An old copy can reach a higher counter by restarting, but it still lacks durable
        // progress. The log is compared with the commit index, since later entries may have been
        // truncated.
        if peer.hello.term < seen.term {
            return Err(Refusal::OldTerm { theirs: peer.hello.term, seen: seen.term });
        }
        if peer.hello.durable < seen.committed {
            return Err(Refusal::OldLog { theirs: peer.hello.durable, seen: seen.committed });
        }
        // If an earlier process is still alive, this peer is a copy and not a restart.
        let earlier = links.of_node(peer.node).find(|(_, link)| {
            self.is_alive(link) && link.peer.as_ref().is_some_and(|old| old.boot < peer.boot)
        });
        if let Some((link, _)) = earlier {
            return Err(Refusal::CopiedData { other: links.address(link) });
        }
        let has_moved = peer.hello.address != seen.address;
        Ok(if has_moved && is_recent { Verdict::Undecided } else { self.replace() })
    }

    /// A name belongs to the member that has it, or else to the first live node that claimed it.
    fn verify_name(&self) -> Result<Verdict, Refusal> {
        let peer = self.peer;
        let identity = &self.local.identity;
        let taken = |other| Refusal::NameTaken { name: peer.hello.name.clone(), other };
        let both_vote = |other| self.view.both_vote(peer.node, other);
        // The peer may have replaced this node by an entry that this node lacks.
        let is_ahead = peer.is_member()
            && peer.hello.committed > self.view.raft.map_or(Index::ZERO, Raft::committed)
            && peer.instance() == identity.instance;
        if peer.hello.name == identity.name && !both_vote(identity.node) && !is_ahead {
            return Err(taken(self.own_address()));
        }
        let mut verdict = Verdict::Accept;
        for (_, other) in self.links.peers().filter(|(_, other)| self.is_rival(other)) {
            // A returning voter takes its name back from the learner that was to replace it.
            let outranks = self.rank(peer.node) > self.rank(other.node);
            match self.links.of_node(other.node).find(|(_, link)| self.is_alive(link)) {
                Some((link, _)) if !outranks => return Err(taken(self.links.address(link))),
                _ => verdict = self.replace(),
            }
        }
        Ok(verdict)
    }

    /// Accepts the peer in place of its own earlier processes and of the other nodes with its name.
    fn replace(&self) -> Verdict {
        let is_replaced = |old: &Peer| {
            self.is_rival(old) || (old.node == self.peer.node && old.boot < self.peer.boot)
        };
        let links = self.links.open();
        Verdict::Replace(links.filter(|id| self.links.peer(*id).is_some_and(is_replaced)).collect())
    }

    /// Whether `other` competes with the peer for its name. During a replacement, the old and the
    /// new voter share a name, and a quorum may need both.
    fn is_rival(&self, other: &Peer) -> bool {
        other.shares_name(self.peer) && !self.view.both_vote(self.peer.node, other.node)
    }

    fn is_alive(&self, link: &Link) -> bool {
        self.local.now.since(link.heard_at) <= self.local.timeouts.peer_silence
    }

    /// Voters rank above learners, and learners above non-members.
    fn rank(&self, node: NodeId) -> (bool, bool) {
        (self.view.is_voter(node), self.view.is_member(node))
    }

    fn own_address(&self) -> String {
        let address = &self.local.settings.address;
        if address.is_empty() { "this node".to_owned() } else { address.clone() }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{connect, context, peer};

    #[test]
    fn handshake_distinguishes_restart_from_copied_and_stale_data() {
        let mut cx = context();
        let first = connect(&mut cx, 2);
        let verify = |cx: &crate::context::Context, boot| {
            let peer = Peer { boot, ..peer(2) };
            verify_hello(LinkId::Accepted(9), &peer, false, cx.links(), View::default(), &cx.local)
        };
        assert_eq!(verify(&cx, 0), Verdict::Reject(Refusal::OldData { theirs: 0, seen: 1 }));
        assert!(matches!(verify(&cx, 2), Verdict::Reject(Refusal::CopiedData { .. })));
        cx.local.now = cx.local.now.after(cx.local.timeouts.peer_silence + 1);
        assert_eq!(verify(&cx, 2), Verdict::Replace(vec![first]));
    }
}
