//! Describes the node: its status for users, and its hello for peers. Changes nothing.
//!
//! A *hello* is the handshake message, which a node repeats on each connection. A node's *standing*
//! is its data directory's relation to the cluster, and its *phase* is what it is doing now. An
//! *instance* is one lifetime of a cluster; a node is *superseded* once a recovered or restored
//! instance has replaced its own. A *digest* is a hash of the state machine, by which members
//! detect divergence. A store is *detached* if its files were deleted or replaced while open.

use std::collections::BTreeSet;

use skiff_core::{self as core, Index, NodeId, Raft, quorum};
use skiff_storage::Standing;
use skiff_transport::{self as wire, Hello};

use super::{
    Replica,
    phase::{Exit, Phase},
};
use crate::{
    bootstrap::Bootstrap,
    context::Context,
    membership::{self, admission, progress::Progress, replacement},
    peers::{addresses, supersession},
    requests::{Replay, validation::full_quorum},
    status::{PeerProgress, PeerStatus, State, Status, TrailsBy, Waiting},
    stored::Durable,
    types::LinkId,
    view::View,
};

/// The node's role, progress and peers, what it is waiting for, and what restricts its service.
///
/// The core runs only in the `Member` phase. In any other, the role is `Idle`, and the term and the
/// indexes are zero.
pub(super) fn status(replica: &Replica) -> Status {
    let Replica { phase, bootstrap, snapshots, progress, application, retention, cx, .. } = replica;
    let identity = &cx.local.identity;
    let view = phase.view();
    let core = view.raft.map(Raft::status);
    let mut waiting_for = match phase {
        Phase::New | Phase::Stopped => bootstrap.waits().to_vec(),
        // The node is storing its initial state. With any other standing, it is already a member
        // and only loads a snapshot.
        Phase::Joining(_) if identity.standing == Standing::Fresh => vec![Waiting::Founding],
        Phase::Repairing(repair) => repair.waits(),
        // A leader lists the learners that wait for unreachable voters, or for their own state
        // machines.
        Phase::Member(member) => {
            let mut waits = membership::blocked_promotions(&member.raft, &cx.local);
            waits.extend(replacement::waits(&member.raft, cx));
            waits
        }
        Phase::Exiting(Exit::Removed, _) => vec![Waiting::Removed],
        Phase::Joining(_) | Phase::Exiting(..) => Vec::new(),
    };
    // In any phase, the node may need a snapshot that its state machine cannot read.
    let upgrade = snapshots.receiver.waits_for_upgrade(view.raft);
    let unreadable_state = match &upgrade {
        Some(Waiting::Snapshot { reason }) => Some(reason.clone()),
        _ if view.raft.is_none() => bootstrap.unreadable_genesis().map(str::to_owned),
        _ => None,
    };
    waiting_for.extend(upgrade);
    let members = view.members.into_iter().flat_map(|members| &members.nodes);
    let versions = members.map(|(id, node)| (*id, cx.peers.machine_version(*id, node, &cx.local)));
    // A leader also refuses writes while its quorum needs a voter whose disk is full.
    let quorum = || Some(cx.space().with_hold(full_quorum(view.raft?, cx.links(), &cx.local)?));
    let refusal = cx.space().refusal(0).or_else(quorum);
    let lacks_space = cx.space().is_low() || (cx.space().is_full() && !cx.space().is_blocked());
    let dials = || cx.links().dials().iter();
    // For each dialled address: the node that answers there, or why it was rejected.
    let reached =
        dials().filter_map(|dial| Some((dial.address.clone(), cx.links().peer(dial.link?)?.node)));
    let rejections =
        dials().filter_map(|dial| Some((dial.address.clone(), dial.rejection.clone()?)));
    let lease = view.raft.and_then(Raft::lease).map(|lease| lease.until.since(cx.local.now));
    let superseded = phase.superseded_by().map(|successor| supersession(successor, &cx.local));
    Status {
        name: identity.name.clone(),
        node: identity.node,
        cluster: identity.cluster.clone(),
        instance: identity.instance,
        address: cx.local.settings.address.clone(),
        standing: identity.standing,
        state: view.raft.map_or(State::Idle, |raft| raft.state().into()),
        term: view.raft.map(Raft::term).unwrap_or_default(),
        leader: view.leader(),
        voter: view.is_voter(identity.node),
        // How many more voters may fail without a loss of quorum.
        tolerates: view
            .raft
            .filter(|raft| raft.is_leader())
            .map(|raft| fault_tolerance(raft, progress, cx)),
        first: core.as_ref().map_or(Index::ZERO, |core| core.base.index.next()),
        snapshot: core.as_ref().map_or(Index::ZERO, |core| core.snapshot.index),
        room: cx.space().room().cloned(),
        peers: peers(view, core.as_ref(), cx),
        waiting_for,
        refused: cx.peers.rejected(),
        waiting_calls: cx.requests.len(),
        waiting_bytes: cx.requests.waiting_bytes(),
        sending: snapshots.transfers(),
        receiving: snapshots.receiver.status(),
        // The last index at which this node's digest matched a majority, and how long ago.
        equal: if let Phase::Member(member) = phase { member.last_agreement(cx) } else { None },
        core,
        unreadable_state,
        replaying: replica.is_replaying(),
        replay_end: replica.replay.as_ref().and_then(Replay::end),
        priority: cx.local.settings.priority,
        last_resort: cx.local.settings.last_resort,
        unavailable: application.is_unavailable(),
        // The time left in which this leader can serve reads alone. A sole voter's lease has no
        // end, so the value is capped. The cap is the longest election timeout, which no other
        // lease exceeds if the members have the same timeouts.
        lease: lease.filter(|left| *left > 0).map(|left| left.min(cx.local.timeouts.election)),
        // A detached store is reported as neither full nor hung: its missing files matter more,
        // since a restart would then lose data.
        disk_full: cx.space().detached().is_none() && lacks_space,
        disk_hung: cx.space().detached().is_none() && cx.log.is_hung(),
        feature_level: cx.local.settings.feature_level,
        // The membership records 0 until a feature raises the level, but the baseline is level 1.
        feature_level_in_use: view.members.map(|members| members.level.max(1)),
        election_timeout: cx.local.timeouts.election,
        reached: reached.collect(),
        rejections: rejections.collect(),
        refusal_cause: refusal.as_ref().map(|refusal| refusal.cause),
        writes_refused: refusal.map(|refusal| refusal.reason),
        detached: cx.space().detached().map(str::to_owned),
        // Contacts with other instances expire, but being superseded is permanent.
        conflicts: superseded.into_iter().chain(cx.peers.conflicts(cx.local.now)).collect(),
        quota_bytes: cx.local.settings.quota_bytes,
        feed_holds: view.raft.map(|raft| retention.status(raft, cx)).unwrap_or_default(),
        superseded_by: phase.superseded_by(),
        admission: admission::policy(&cx.local),
        machine_versions: versions.collect(),
        lagging: view.raft.map(|raft| lagging_voters(raft, progress, cx)).unwrap_or_default(),
        learner_successors: view
            .raft
            .map(|raft| replacement::learner_successors(raft, cx))
            .unwrap_or_default(),
        commit_stalled: view.raft.and_then(|raft| progress.commit_stalled_for(raft, &cx.local)),
        // How long the state machine has made no progress, once that exceeds its timeout.
        stalled: if let Phase::Member(member) = phase {
            member.stalled_for(cx.local.now)
        } else {
            None
        },
    }
}

/// The peers, with their replication lag if this node leads.
pub(super) fn peers(view: View<'_>, core: Option<&core::Status>, cx: &Context) -> Vec<PeerStatus> {
    let progress = |node| {
        let last = core?.last.index;
        let matched = core?.peers.get(&node)?.matched;
        let lag = cx.log.growth().lag(matched);
        let trails_by = TrailsBy {
            entries: last.0.saturating_sub(matched.0),
            bytes: lag.map(|lag| lag.bytes),
            nanos: lag.map(|lag| lag.since.map_or(0, |at| cx.local.now.since(at))),
        };
        Some(PeerProgress { matched, trails_by })
    };
    let peers = cx.peers.statuses(view, &cx.local).into_iter();
    peers.map(|peer| PeerStatus { progress: peer.node.and_then(progress), ..peer }).collect()
}

/// Whether a peer is connected, and reports no full disk.
fn is_writable(peer: NodeId, cx: &Context) -> bool {
    cx.links().hello_of(peer).is_some_and(|hello| !hello.full)
}

/// On a leader: the other voters that do not keep up, although they are writable, and have been
/// connected for long enough to catch up after a restart.
fn lagging_voters(raft: &Raft, progress: &Progress, cx: &Context) -> BTreeSet<NodeId> {
    let mut lagging = BTreeSet::new();
    for (id, peer) in raft.status().peers {
        let Some(since) = cx.links().connected_since(id) else { continue };
        let should_keep_up = raft.membership().is_voter(id)
            && is_writable(id, cx)
            && cx.local.now.since(since) >= cx.local.timeouts.progress;
        if should_keep_up && !progress.keeps_up(peer.matched, raft) {
            lagging.insert(id);
        }
    }
    lagging
}

/// How many more may fail of the voters that are connected and writable, and keep up. In a joint
/// membership, the lower of both halves.
fn fault_tolerance(raft: &Raft, progress: &Progress, cx: &Context) -> usize {
    let peers = raft.status().peers;
    let is_up = |id: &&NodeId| {
        if **id == cx.local.id() {
            return progress.keeps_up(raft.durable(), raft);
        }
        is_writable(**id, cx)
            && peers.get(id).is_some_and(|peer| progress.keeps_up(peer.matched, raft))
    };
    let spare = |voters: &BTreeSet<NodeId>| {
        voters.iter().filter(is_up).count().saturating_sub(quorum::majority(voters.len()))
    };
    let halves = [&raft.membership().voters, &raft.membership().outgoing];
    halves.into_iter().filter(|half| !half.is_empty()).map(spare).min().unwrap_or(0)
}

/// Builds the handshake message for `link`. `leaving` announces a graceful shutdown.
///
/// Peers remember the term and the commit index, and reject a later process whose term is lower or
/// whose log ends before that index. The hello therefore reports only durable progress, which a
/// crash cannot take back.
pub(super) fn hello(
    link: LinkId,
    leaving: bool,
    phase: &Phase,
    bootstrap: &Bootstrap,
    cx: &Context,
) -> Hello {
    let identity = &cx.local.identity;
    let settings = &cx.local.settings;
    let view = phase.view();
    let Durable { term, last, committed } = phase.durable();
    let mut hello = Hello {
        cluster: identity.cluster.clone(),
        instance: identity.instance.map(|instance| instance.0),
        name: identity.name.clone(),
        address: settings.address.clone(),
        standing: match identity.standing {
            // A node that lost its data asks for admission under a new ID, like any new node.
            Standing::Fresh | Standing::Lost => wire::Standing::Fresh,
            // The protocol has no standing for a diverged node, which is still in the membership.
            // It stops soon.
            Standing::Member | Standing::Differs => wire::Standing::Member,
            Standing::Removed => wire::Standing::Removed,
        },
        // This random number tells two processes apart that run from copies of one directory.
        nonce: settings.nonce,
        term,
        durable: last,
        // A lagging peer concludes that it is superseded too only once it has all entries that its
        // peers report as committed. A superseded node will never send its entries, so it reports
        // none.
        committed: if phase.superseded_by().is_some() { Index::ZERO } else { committed },
        feature_level: settings.feature_level,
        leaving,
        // A peer that shuts down waits for this confirmation before it stops.
        farewell: is_done_with(link, cx),
        full: cx.space().refuses(0).is_some(),
        // Whether the name was configured rather than generated. A new node with a generated name
        // may be taken for the replacement of the member at its address.
        named: settings.named,
        // The protocol features that the cluster uses; `feature_level` is what this node supports.
        // The peer only checks that it supports this level, so 0 need not be raised to 1.
        level_in_use: view.members.map_or(0, |members| members.level),
        machine_version: settings.machine.version,
        // These fields are a new node's peer list, and the former ID of a node that rejoins.
        ..bootstrap.hello(&cx.local)
    };
    if let Phase::Member(member) = phase {
        member.announce_digest(&mut hello);
        // Members that changed their addresses at once find each other through these hints.
        hello.moved = addresses::moved(&member.raft, cx.links(), &cx.local);
    }
    // Only a node in `Phase::New` may ask to join, as a voter or as a learner.
    admission::request(&mut hello, link, matches!(phase, Phase::New), cx);
    hello
}

/// Whether the peer on `link` is shutting down and owes this node no answer.
pub(super) fn is_done_with(link: LinkId, cx: &Context) -> bool {
    cx.links().peer(link).is_some_and(|peer| peer.hello.leaving)
        && cx.requests.forwarded_on(link).is_empty()
}
