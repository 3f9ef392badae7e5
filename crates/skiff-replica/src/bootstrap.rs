//! How a node becomes a member: by creating a cluster, by receiving the initial state (genesis) or
//! a snapshot of one, or by restarting from its store.
//!
//! - `agreement` decides whether a set of new nodes may create a cluster. They become its
//!   *founders*.
//! - `duplicates` keeps one node from counting as two of them.
//! - `genesis` sends the initial state to a new node, and verifies it there.
//! - `joining` makes that state and the node's membership durable, in an order that survives a
//!   crash.
//! - `restart` starts an existing member from its store.
//! - `rejoin` gives a node that has lost data a new ID, under which it asks for admission.

mod agreement;
pub(crate) mod duplicates;
mod genesis;
mod joining;
mod rejoin;
pub(crate) mod restart;

use skiff_core::{Instant, Membership, Node, NodeId};
use skiff_storage::{InstanceId, Standing};
use skiff_transport::{Genesis, Hello, Listed};

pub(crate) use self::joining::{Joining, Started};
use self::{
    agreement::{Agreement, Survey},
    rejoin::Lost,
};
use crate::{
    context::Context,
    event::{Event, Refusal},
    local::Local,
    peers::Peer,
    status::Waiting,
    types::GENESIS,
};

#[derive(Debug)]
pub(crate) struct Bootstrap {
    agreement: Agreement,
    /// The peer list in this node's hello.
    advertised: PeerList,
    started_at: Instant,
    /// The first membership of the cluster, if known.
    founders: Option<Membership>,
    /// The cluster's genesis, once this node is a member.
    genesis: Option<Genesis>,
    /// Why the state machine cannot read the genesis that was last offered.
    unreadable_genesis: Option<String>,
    /// Set while the node waits to rejoin after losing its data.
    lost: Option<Lost>,
}

#[derive(Debug, Default, PartialEq, Eq)]
struct PeerList {
    is_closed: bool,
    nodes: Vec<Listed>,
    unresolved: Vec<String>,
}

impl Bootstrap {
    pub(crate) fn new(founders: Option<Membership>, local: &Local) -> Self {
        Self {
            agreement: Agreement::new(local),
            advertised: PeerList::default(),
            started_at: local.now,
            founders,
            genesis: None,
            unreadable_genesis: None,
            lost: None,
        }
    }

    pub(crate) const fn founders(&self) -> Option<&Membership> {
        self.founders.as_ref()
    }

    /// Whether the stored genesis is of no use to new nodes: it is not sent from memory, and no
    /// founder still needs its membership to be admitted.
    pub(crate) fn is_genesis_unused(&self, members: &Membership, cx: &Context) -> bool {
        let has_joined = |node: NodeId| {
            let peer = cx.links().path(node).and_then(|link| cx.links().peer(link));
            node == cx.local.id() || !members.contains(node) || peer.is_some_and(Peer::is_member)
        };
        self.genesis.as_ref().is_some_and(|genesis| genesis.position != GENESIS)
            && self.founders.as_ref().is_some_and(|founders| founders.members().all(has_joined))
    }

    pub(crate) const fn peer_added(&mut self, now: Instant) {
        self.agreement.peer_added(now);
    }

    pub(crate) const fn close_peer_list(&mut self) {
        self.agreement.close();
    }

    /// Notes a peer that this new node has refused. If the peer belongs to a cluster, the node
    /// must not create another one beside it.
    pub(crate) fn peer_refused(&mut self, peer: &Peer, address: &str, reason: &Refusal) {
        let Some(instance) = peer.instance() else { return };
        self.agreement.remember(&Waiting::Admission {
            name: peer.hello.name.clone(),
            address: address.to_owned(),
            instance,
            reason: reason.to_string(),
        });
    }

    pub(crate) fn waits(&self) -> &[Waiting] {
        self.agreement.waits()
    }

    /// For a new node without transport, directory or peers: when it creates a cluster of one.
    pub(crate) fn alone_at(&self, cx: &Context) -> Option<Instant> {
        let local = &cx.local;
        let is_alone = local.settings.lone
            && !local.settings.forbid_bootstrap
            && cx.links().listed().next().is_none();
        is_alone.then(|| self.started_at.after(local.timeouts.election))
    }

    /// The deadline of a new node.
    pub(crate) fn deadline(&self, cx: &Context) -> Option<Instant> {
        self.alone_at(cx).or_else(|| self.agreement.deadline(&cx.local))
    }

    /// Whether a new node may create a cluster. A node that had one never does.
    pub(crate) const fn is_allowed(local: &Local) -> bool {
        local.identity.instance.is_none() && !local.settings.forbid_bootstrap
    }

    /// Compares the peer lists of all new nodes. Also returns whether this node's hello changed.
    pub(crate) fn survey(&mut self, cx: &Context) -> (Survey, bool) {
        let rejoins = cx.local.identity.instance.map(|instance| match &self.lost {
            Some(lost) => Waiting::Lost { reason: lost.reason.clone() },
            None => Waiting::Return { instance },
        });
        let survey = self.agreement.survey(rejoins, cx.links(), &cx.local);
        let list = PeerList {
            // No peer creates a cluster while a list is open, so a node that knows of an existing
            // cluster keeps its list open. So does one that finds another import.
            is_closed: survey.is_closed && !survey.sees_cluster() && survey.has_equal_imports,
            nodes: survey.list.iter().cloned().collect(),
            unresolved: survey.unresolved.clone(),
        };
        let has_changed = list != self.advertised;
        self.advertised = list;
        (survey, has_changed)
    }

    /// Returns the first members, if this node is to create the cluster now.
    pub(crate) fn conclude(
        &mut self,
        survey: Survey,
        local: &mut Local,
    ) -> Option<Vec<(NodeId, Node)>> {
        self.agreement.set_waits(survey.waits, local);
        survey.members.filter(|_| self.agreement.is_stable(local))
    }

    /// Reports that the node no longer waits, because it has found its cluster.
    pub(crate) fn end_wait(&mut self, local: &mut Local) {
        self.agreement.set_waits(Vec::new(), local);
    }

    /// A hello with only the fields that describe the bootstrap.
    pub(crate) fn hello(&self, local: &Local) -> Hello {
        let former = self.lost.as_ref().map(|lost| lost.former).unwrap_or_default();
        let mut hello = Hello { former, ..Hello::default() };
        if local.identity.standing == Standing::Fresh {
            let PeerList { is_closed, nodes, unresolved } = &self.advertised;
            hello.list_closed = *is_closed;
            hello.list = nodes.clone();
            hello.unresolved = unresolved.clone();
        }
        hello
    }

    /// Records that the node is now a running member, and keeps the genesis for new members.
    pub(crate) fn finish(
        &mut self,
        mut genesis: Genesis,
        newest_size: u64,
        is_new: bool,
        local: &mut Local,
    ) {
        let is_genesis = genesis.position == GENESIS;
        // A node that joined with a later snapshot does not know the founders. A restarted node
        // without the genesis keeps those that its store reported.
        if is_genesis || is_new {
            self.founders = is_genesis.then(|| genesis.membership.clone());
        }
        if is_new && is_genesis && genesis.membership.contains(local.id()) {
            let names = genesis.membership.nodes.values().map(|node| node.name.clone());
            let mut members: Vec<String> = names.collect();
            members.sort();
            // The node with the lowest name creates the cluster.
            let instance = InstanceId(genesis.instance);
            let founder = members.first().cloned();
            local.emit(Event::Formed { instance, founder, members });
        }
        // Only a complete, small genesis is kept in memory. Otherwise new nodes get the newest
        // snapshot.
        let came_in_chunks = is_new && newest_size != genesis.content.len() as u64;
        if came_in_chunks || genesis.content.len() > local.settings.genesis_bytes {
            genesis = genesis::without_content(genesis);
        }
        self.genesis = Some(genesis);
    }
}
