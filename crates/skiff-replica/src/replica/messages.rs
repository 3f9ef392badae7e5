//! Dispatches the events of connections and the messages of peers.
//!
//! A *link* is one connection. Each end first sends a *hello*, which describes it. A node repeats
//! its hello periodically, and at once after some changes. Other messages count only once the
//! peer's hello is accepted, except for the membership that a node of another instance shows.
//! Because hellos repeat, they also serve as retries: each one prompts the receiver to resend what
//! the peer still lacks, such as its initial state or the news of its removal. A busy group omits
//! the repetitions that no peer needs; see `peers::repetition`.
//!
//! An *instance* is one lifetime of a cluster; a bootstrap, restore or recovery creates a new one.
//! The *genesis* is a bootstrapped instance's initial snapshot, and the *founders* are the members
//! listed in it. A *profile* reports a node's fitness to lead, its priority, and its *lease
//! promise*: how long after an Append it supports no election, except in a leadership transfer.
//!
//! The *log time* is the clock that leaders record in entries, and the state machine's *timer*
//! fires by it. A *digest* is a hash of the state machine, by which members detect divergence. The
//! *feed* is the stream of applied commands that consumers follow; a member may copy from its peers
//! the part that it must retain but lacks. An idle cluster may *sleep*, which stops its heartbeats
//! and periodic hellos. An *invitation* is a request to add the node at an address, which waits for
//! that node's hello.

use skiff_core::{self as core, Membership, NodeId};
use skiff_transport::{Admission, Body, Genesis, Offer, Signal};

use super::{Replica, phase::Phase};
use crate::{
    apply::records,
    bootstrap::duplicates,
    error::{Refused, ReplicaError},
    event::{Event, Refusal},
    membership::{admission, changes, removal, replacement},
    peers::{MISNAMED, Peer, Received, Verdict, addresses, verify_hello},
    sleep::Point,
    types::LinkId,
    view::{member_at, member_named},
};

const REJECTED: &str = "the peer was rejected";

impl Replica {
    /// Handles an event of one connection: it came up, went down, or delivered an envelope.
    pub(super) fn signal(&mut self, link: LinkId, signal: Signal) -> Result<(), ReplicaError> {
        let cx = &mut self.cx;
        match signal {
            _ if cx.peers.is_probe(link) => cx.peers.probe_signalled(link, &signal, &mut cx.local),
            Signal::Up => {
                // The previous connection is gone, even if no signal said so.
                self.disconnected(link, "the peer reconnected");
                if self.cx.peers.connected(link, self.cx.local.now) {
                    self.send_hello(link);
                }
            }
            Signal::Down(reason) => {
                self.disconnected(link, &reason);
                // A dialled link stays, because the transport reconnects it. An accepted one never
                // comes back.
                if matches!(link, LinkId::Accepted(_)) && self.cx.links().get(link).is_some() {
                    self.cx.peers.close(link, false, &mut self.cx.local);
                }
            }
            Signal::Received(envelope) => {
                match cx.peers.receive(link, envelope, self.phase.view(), &cx.local) {
                    Some(Received::Message(from, body)) => self.message(link, from, body)?,
                    Some(Received::Hello(peer)) => self.hello(link, *peer),
                    Some(Received::OtherInstance(shown)) => {
                        self.other_instance_shown(link, &shown)?
                    }
                    Some(Received::Host) => {
                        self.reject(link, &self.cx.links().address(link), Refusal::Host)
                    }
                    Some(Received::BeforeHello) => {
                        let reason =
                            Refusal::Protocol { what: "it sent a message before its handshake" };
                        self.reject(link, &self.cx.links().address(link), reason);
                    }
                    None => {}
                }
            }
        }
        Ok(())
    }

    /// Dispatches a message from a peer whose hello was accepted.
    ///
    /// Clients and nodes that have yet to join are accepted too, so the guards decide which senders
    /// may use each message. `is_ours` means a peer that claims to be a member of this instance.
    /// The local membership is not consulted, since a lagging log may not list a legitimate leader.
    /// A message that fails its guard is dropped, and counted unless it is `Sleep` or `Wake`.
    fn message(&mut self, link: LinkId, from: NodeId, body: Body) -> Result<(), ReplicaError> {
        let Some(peer) = self.cx.links().peer(link) else { return Ok(()) };
        let is_member = peer.is_member();
        let is_new_peer = peer.is_new();
        let is_ours = is_member && peer.instance() == self.cx.local.identity.instance;
        // A node in `Phase::New` has yet to join or rejoin. It may know no instance, or have only a
        // placeholder for a lost ID, so it listens to any member. If it does know its instance, the
        // handshake has already rejected the members of others.
        let is_new = matches!(self.phase, Phase::New);
        let may_admit = is_ours || (is_member && is_new);
        if is_ours && self.cx.local.settings.sleep {
            self.wake_for(&body);
        }
        match body {
            Body::Raft { term, message } if is_ours => {
                // A reply counts towards a lease only with the promise made on its own connection.
                // The peer may have restarted with other settings since an earlier one.
                if self.cx.local.settings.lease_drift_ppm.is_some()
                    && let Some(member) = self.phase.member()
                {
                    member.raft.set_promise(from, self.cx.links().profile(link).lease_promise);
                }
                self.phase
                    .step_core(self.cx.local.now, core::Input::Message { from, term, message });
            }
            // This needs no guard, and a node sends it even before it has joined. A profile is
            // stored with its link, and is read only for the link of a node that the membership
            // lists or that `is_ours`. The calls below merely repeat this node's own checks.
            Body::Profile(profile) => {
                self.cx.peers.set_profile(link, profile);
                // The profile also says which part of the feed the peer can supply.
                self.update_retention();
                // A learner's profile shows whether it may replace a voter.
                if let Some(member) = self.phase.member() {
                    replacement::restrict(&mut member.raft, &self.cx);
                }
                // A leader whose disk is full or hangs does not poll for a successor while it
                // sleeps, so this profile may be its only news of a voter that can take over.
                if self.is_asleep() && self.cx.log.cannot_append() {
                    self.seek_successor();
                }
                // A sleeping leader does not run its periodic check for a voter of higher priority,
                // which *places* the leadership there by a transfer. `place_in_sleep` runs that
                // check, and does nothing on any node but a sleeping leader.
                if profile.priority > self.cx.local.settings.priority {
                    self.place_in_sleep();
                }
            }
            // The peer shares the log time that has passed since its last entry.
            Body::Clock { last, time } if is_ours => {
                if let Some(member) = self.phase.member() {
                    member.time_shared(last, time, &self.cx.local);
                }
            }
            // The leader orders sleep at its current heartbeat round and last entry. By the round,
            // a follower recognises an outdated or duplicate order.
            Body::Sleep { term, round, last } if is_ours => {
                self.sleep_ordered(from, Point { term, round, last })
            }
            // `wake_for` has already acted on a member's `Wake`. From any other peer, both messages
            // are ignored.
            Body::Sleep { .. } | Body::Wake => {}
            // Any peer may send a request. An answer counts only on the link that carried its
            // request, which `answered` checks.
            Body::Request(request) => self.remote_request(link, *request),
            Body::Answer(answer) => self.answered(link, *answer),
            // A member of another instance sends its membership in this form. If that lists this
            // node, the node may have lost its directory and created its own cluster by mistake.
            Body::Genesis(shown) if is_member && !is_ours && self.bootstrapped_alone() => {
                self.other_instance_shown(link, &shown)?;
            }
            // A founder gets its initial state. A node that has joined already ignores repetitions.
            Body::Genesis(genesis) if is_member => {
                if is_new && self.bootstrap.accepts_genesis(link, &genesis, None, &mut self.cx) {
                    self.join(*genesis);
                }
            }
            // A node that is not a founder also needs the membership that lists it.
            Body::Admission(admission) if is_member => {
                let Admission { membership, genesis } = *admission;
                if is_new
                    && self.bootstrap.accepts_genesis(
                        link,
                        &genesis,
                        Some(&membership),
                        &mut self.cx,
                    )
                {
                    self.join(genesis);
                }
            }
            // A member passes a new node's request for admission on to the leader.
            Body::Newcomer(newcomer) if is_ours => {
                if let Some(member) = self.phase.member() {
                    admission::forwarded(&newcomer, member, &mut self.cx);
                }
            }
            // A member says why this node is not admitted, or that it was removed.
            Body::NotYet { reason, removed } if may_admit => {
                self.cx.peers.defer_admission(link, &reason);
                // A running core learns of its removal through Raft, unless its log ends before the
                // entry that added this node. Only then, or on a new node, is this message needed
                // to make the node leave.
                let me = self.cx.local.id();
                let is_unlisted =
                    |raft: &core::Raft| !raft.membership().contains(me) && !raft.was_removed(me);
                if removed && (is_new || self.raft().is_some_and(is_unlisted)) {
                    self.exit_removed();
                }
            }
            // The peer has seen newer data from this node than it has now. This report makes the
            // node give up its data directory, so the peer's claim to be a member is not enough:
            // this node's own data must list the peer.
            Body::OldCopy { reason } if is_ours && self.phase.knows_member(from) => {
                self.exit_stale(link, reason)
            }
            // A leader that seeks a successor or sheds load asks for the applied index; the next arm
            // is the reply.
            Body::Progress { is_reply: false, .. } if is_ours => self.report_progress(link),
            Body::Progress { applied, .. } if is_ours => {
                if let Some(member) = self.phase.member() {
                    self.overload.progress_received(from, applied, &member.raft, self.cx.local.now);
                }
                self.transfers.progress_received(from, applied);
                self.seek_successor();
            }
            // The peer repairs its corrupt log, and asks for entries. `Fetched` is the reply.
            Body::Fetch(fetch) if is_ours => {
                let Some(log) = self.phase.log() else { return Ok(()) };
                // If the requested entries are compacted here, a snapshot must replace them.
                if self.repair_server.fetch(link, *fetch, log, &mut self.cx) {
                    let newest = match &self.phase {
                        Phase::Repairing(repair) => repair.stored().snapshot.clone(),
                        _ => self.snapshots.newest().clone(),
                    };
                    // A peer whose state machine has lost its files sends an empty range. It needs
                    // a snapshot that includes all entries before `from`.
                    let needed = (fetch.from > fetch.last.index).then(|| fetch.from.prev());
                    if needed.is_none_or(|index| index <= newest.meta.position.index) {
                        // `None` is in place of the membership that admits a new node. This peer is
                        // a member already.
                        self.snapshots.supply(
                            from,
                            newest,
                            None,
                            self.phase.member(),
                            &mut self.cx,
                        );
                    } else if let Some(member) =
                        self.phase.member().filter(|it| Some(it.submitted()) >= needed)
                    {
                        // The newest snapshot is too old, but the state machine has been given that
                        // entry, so a new snapshot would do. The peer asks again.
                        self.snapshots.want(member, &mut self.cx);
                    }
                }
            }
            Body::Fetched(fetched) if is_ours => {
                if let Phase::Repairing(repair) = &mut self.phase {
                    let next = repair.fetched(from, *fetched, &mut self.cx);
                    self.continue_repair(next)?;
                }
            }
            Body::Results(results) if is_ours => self.results_received(from, *results),
            Body::FeedFetch(fetch) if is_ours => self.feed_requested(from, fetch),
            Body::FeedChunk(chunk) if is_ours => self.feed_received(from, *chunk),
            // A snapshot transfer is an `Offer`, then chunks, which the receiver acknowledges with
            // `Got`.
            Body::Offer(offer) if may_admit => self.snapshot_offered(link, from, *offer),
            Body::Piece(chunk) if may_admit => {
                self.snapshots.receiver.chunk(link, from, *chunk, &mut self.cx)
            }
            // A node that joins by snapshot acknowledges chunks before it is a member.
            Body::Got(ack) if is_ours || is_new_peer => {
                self.snapshots.acknowledged(from, *ack, self.phase.member(), &mut self.cx);
            }
            _ => self.cx.peers.count_dropped(),
        }
        Ok(())
    }

    /// Decides whether the current phase needs an offered snapshot, and has the receiver answer.
    fn snapshot_offered(&mut self, link: LinkId, from: NodeId, offer: Offer) {
        let admits =
            offer.admits.as_ref().is_some_and(|members| members.contains(self.cx.local.id()));
        // The offer proves that this node's ID is in a committed membership. A node that lost its
        // data can therefore quarantine its old files, and must do so before it stores anything.
        if admits && self.bootstrap.quarantine_if_lost(link, &mut self.cx) {
            return; // The sender repeats its offer.
        }
        let is_needed = match &self.phase {
            Phase::Member(member) => self.snapshots.is_needed(offer.position, member),
            Phase::Repairing(repair) => repair.accepts(offer.position),
            Phase::New => admits,
            Phase::Joining(_) | Phase::Exiting(..) | Phase::Stopped => false,
        };
        let leader = self.raft().and_then(core::Raft::leader);
        self.snapshots.receiver.offered(link, from, offer, is_needed, leader, &mut self.cx);
    }

    /// Verifies a peer's hello, and accepts or rejects the peer.
    fn hello(&mut self, link: LinkId, peer: Peer) {
        let is_misnamed = self.phase.is_misnamed(&peer);
        let view = self.phase.view();
        let verdict = verify_hello(link, &peer, is_misnamed, self.cx.links(), view, &self.cx.local);
        let dialled = self.cx.links().dialled_at(link);
        // A valid node may still be the wrong one for a member's address, for example through stale
        // DNS. Closing the connection makes the address resolve again. An invited node is expected
        // there, although it is not the member.
        if !matches!(verdict, Verdict::Reject(_))
            && let Some(reason) = addresses::wrong_node(&dialled, &peer, view, &self.cx.local)
            && changes::inviting(&dialled, &self.cx).is_empty()
        {
            return self.reject(link, &dialled, reason);
        }
        if !matches!(verdict, Verdict::Reject(_)) && self.reject_duplicate(link, &dialled, &peer) {
            return;
        }
        match verdict {
            // A client's hello proves nothing about the node whose ID it carries.
            Verdict::Accept if peer.is_client() => {
                self.cx.peers.accept(link, peer, self.phase.view(), &mut self.cx.local);
            }
            Verdict::Accept => self.accept(link, peer),
            Verdict::Replace(replaced) => {
                self.close_all(replaced, "the peer restarted", true);
                self.accept(link, peer);
            }
            Verdict::Undecided => {}
            Verdict::Loop => self.cx.peers.close_loop(link, &mut self.cx.local),
            Verdict::Reject(reason) => self.reject_hello(link, peer, reason),
        }
    }

    /// Passes a node's valid hello to each component that uses it. This runs for every repetition
    /// of the hello too.
    fn accept(&mut self, link: LinkId, peer: Peer) {
        let node = peer.node;
        let is_new_node = peer.is_new();
        // `receive_digest` returns whether the hello brings a member's digest that this node did
        // not have. It borrows `peer`, which `Peers::accept` takes below. If the check finds that
        // this node has diverged, the node exits, and the later steps for a member are skipped.
        if self.phase.member().is_some_and(|member| member.receive_digest(&peer)) {
            self.check_digests();
        }
        // `None` if this is the first hello on the connection. It must be read before the new hello
        // replaces the old one.
        let before = self.cx.links().peer(link).map(|before| before.hello.leaving);
        let starts_shutdown = peer.hello.leaving && before != Some(true);
        self.cx.peers.accept(link, peer, self.phase.view(), &mut self.cx.local);
        // The peer may lead next, and needs the current log time to fire the timer punctually.
        if let Some(member) = self.phase.member().filter(|_| self.timer.is_set())
            && let Some(clock) = member.share_time(link, &self.cx)
        {
            self.cx.send(link, clock);
        }
        // The peer belongs to no cluster. It gets its initial state once it is admitted. Until
        // then, an invitation or its own request may start the admission.
        if let Some(raft) = self.raft().filter(|_| is_new_node) {
            // Only a committed membership admits a node, since an uncommitted one may be truncated.
            let members = raft.committed_membership().1.clone();
            if members.contains(node) {
                self.welcome(link, &members);
            } else {
                // If an invitation makes this node, as the leader, add the peer here, `consider`
                // finds the peer in the membership, and does not tell it that it lacks an
                // invitation.
                self.resume_invitations();
                self.phase
                    .member()
                    .into_iter()
                    .for_each(|member| admission::consider(link, member, &mut self.cx));
            }
        }
        if starts_shutdown {
            // The peer has announced its graceful shutdown. Before it stops, it waits for a hello
            // with `farewell`, which says that this node expects no more answers from it. If this
            // is also its first hello, it gets the profile with the next periodic hello.
            self.send_hello(link);
        } else if before.is_none() {
            self.send_profile(link);
        }
        if let Some(member) = self.phase.member() {
            // A returning peer may have been removed while it was away, and must learn that. If it
            // is still a voter, the leader cancels its pending replacement by a node of the same
            // name.
            removal::notify(link, node, &mut member.raft, &mut self.cx);
            admission::voter_returned(node, &mut member.raft, &self.cx.local);
        }
        // This peer may be the leader that deferred requests wait for, a source of lost entries, or
        // the receiver of an interrupted snapshot.
        self.route_deferred();
        self.request_repair();
        self.snapshots.peer_heard(node, before.is_none(), self.phase.member(), &mut self.cx);
        if before.is_none() {
            // A sleeping node must resume its heartbeats and timers for a peer that has just
            // connected. An invitation may also be waiting for this peer even if it is not new, for
            // example for a member at another address.
            self.wake();
            self.resume_invitations();
        }
    }

    /// Sends its initial state to a new node that is in the committed `members`.
    pub(super) fn welcome(&mut self, link: LinkId, members: &Membership) {
        if !admission::refuse_amnesiac(link, members, self.bootstrap.founders(), &mut self.cx)
            && let Some(member) = self.phase.member()
        {
            self.bootstrap.send_initial_state(
                link,
                members,
                &mut self.snapshots,
                member,
                &mut self.cx,
            );
        }
    }

    /// Rejects a peer whose hello failed verification.
    ///
    /// The connection normally closes at once. In the first three cases it lingers instead, because
    /// the peer or this node may need a last message to find out that it must stop.
    fn reject_hello(&mut self, link: LinkId, peer: Peer, reason: Refusal) {
        // The link has not stored this hello, so `Links::address` may not know the address that a
        // peer advertises on an accepted connection.
        let address = self.cx.peers.claimed_address(link, &peer.hello);
        let node = peer.node;
        // The latest membership is committed, and does not list the peer.
        let is_removed = self.raft().is_some_and(|raft| raft.removed_as_of(node).is_some());
        match (&reason, peer.is_member()) {
            // A member of another instance contests a member of this one if it has that member's
            // address or name. It may be that member, bootstrapped again after losing its
            // directory, or the result of a recovery or restore.
            (&Refusal::OtherInstance { theirs, .. }, is_member) => {
                let members = self.phase.view().members.filter(|_| is_member);
                let contested = members.and_then(|members| {
                    member_at(members, &address).or_else(|| member_named(members, &peer.hello.name))
                });
                let is_listed = self.cx.links().listed().any(|dial| dial.link == Some(link));
                if let Some(members) = members
                    && is_listed
                    && member_at(members, &address).is_none()
                {
                    let cx = &mut self.cx;
                    cx.peers.check_listed_peer(&address, &peer.hello, members, &mut cx.local);
                }
                if is_listed && is_member && self.is_new_cluster_of_one() {
                    self.cx.peers.listed_peer_is_apart(&address, theirs, &mut self.cx.local);
                }
                // Each side shows its membership if the other contests one of its members, so that
                // the other can find out whether it was bootstrapped by mistake. The link lingers
                // even if this node has nothing to show, since the peer may have. A peer that is no
                // member shows nothing, and its link just expires. `member_contested` also reads
                // the peer's hello from the lingering link.
                self.linger(link, peer, &reason);
                if let Some(id) = contested {
                    let view = self.phase.view();
                    let cx = &mut self.cx;
                    view.raft.iter().for_each(|raft| {
                        self.bootstrap.show_membership(link, raft.membership(), cx)
                    });
                    // If the other instance has provably replaced this one, any further write here
                    // would be lost. The proof is that its ID marks it as recovered or restored
                    // from this one, and that this node, with a current log, has found it by
                    // dialling the address of a silent member. The event makes the driver record
                    // that on disk.
                    if cx.peers.member_contested(id, link, theirs, view, &mut cx.local) {
                        cx.local.emit(Event::Superseded { instance: theirs });
                        // This reports the conflict itself, in place of the rejection.
                        return self.exit_superseded(theirs);
                    }
                }
            }
            // The peer has less data than it reported earlier, and cannot know that by itself.
            (Refusal::OldData { .. } | Refusal::OldTerm { .. } | Refusal::OldLog { .. }, true) => {
                self.linger(link, peer, &reason);
                self.report_stale(link, reason.to_string());
            }
            // A removed member has returned after its replacement took its name. It must learn of
            // its removal.
            (Refusal::NameTaken { .. }, true) if is_removed => {
                self.linger(link, peer, &reason);
                if let Some(member) = self.phase.member() {
                    removal::notify(link, node, &mut member.raft, &mut self.cx);
                }
            }
            _ => {
                // A peer that reports itself as removed will never take part. If the membership
                // still lists it, the leader removes it.
                if let (Refusal::Removed { .. }, Some(member)) = (&reason, self.phase.member()) {
                    removal::remove_again(&peer, &mut member.raft, &self.cx);
                }
                if let (Refusal::OldRelease { .. }, Phase::New) = (&reason, &self.phase) {
                    self.bootstrap.peer_refused(&peer, &address, &reason);
                }
                return self.reject(link, &address, reason);
            }
        }
        // Unlike `reject`, `linger` does not report the rejection.
        self.cx.peers.report(&address, reason, &mut self.cx.local);
    }

    /// Rejects a new node that two addresses of the peer list lead to. Returns whether it did.
    fn reject_duplicate(&mut self, link: LinkId, dialled: &str, peer: &Peer) -> bool {
        let Some(entry) = duplicates::other_entry(dialled, peer, &self.cx) else { return false };
        let other = entry.address.clone();
        // If the node advertises neither address, either may be wrong, so both are resolved again.
        if other != peer.hello.address {
            self.close_all(Vec::from_iter(entry.link), REJECTED, true);
            self.cx.peers.doubt_own(&other, &self.cx.local);
        }
        self.reject(link, dialled, Refusal::ListedTwice { name: peer.hello.name.clone(), other });
        true
    }

    /// Closes the connection of a rejected peer at once, and reports the reason.
    fn reject(&mut self, link: LinkId, address: &str, reason: Refusal) {
        self.disconnected(link, REJECTED);
        self.cx.peers.reject(link, &reason, &mut self.cx.local);
        if let Refusal::NameTaken { .. } = reason {
            changes::name_taken(address, &reason, &mut self.cx);
        }
        self.cx.peers.report(address, reason, &mut self.cx.local);
    }

    /// Rejects a peer, but keeps its connection open briefly for a last message.
    fn linger(&mut self, link: LinkId, peer: Peer, reason: &Refusal) {
        self.disconnected(link, REJECTED);
        self.cx.peers.linger(link, peer, reason, &self.cx.local);
    }

    /// Tells a member that its data directory is stale.
    pub(super) fn report_stale(&mut self, link: LinkId, reason: String) {
        self.cx.send(link, Body::OldCopy { reason });
    }

    /// Handles the membership that a node of another instance has sent. Fails if it shows that this
    /// node bootstrapped by mistake.
    fn other_instance_shown(&mut self, link: LinkId, shown: &Genesis) -> Result<(), ReplicaError> {
        let is_alone = self.is_new_cluster_of_one();
        let Some(members) = self.phase.view().members else { return Ok(()) };
        self.cx.peers.other_instance_shown(link, shown, members, is_alone, &mut self.cx.local)
    }

    /// Ends everything that was in flight on a connection.
    fn disconnected(&mut self, link: LinkId, reason: &str) {
        let cx = &mut self.cx;
        // A peer usually has two connections, and is lost only with the last one.
        if let Some(node) = cx.peers.disconnected(link, reason, self.phase.view(), &mut cx.local) {
            // This precedes `Unreachable`, on which a follower schedules its campaign.
            self.prepare_failover(node);
            let cx = &mut self.cx;
            self.phase.step_core(cx.local.now, core::Input::Unreachable { node });
            if !self.phase.view().is_member(node) {
                cx.peers.forget_node(node);
            }
            self.wake();
        }
        let cx = &mut self.cx;
        // The leader may have appended these commands, so a retry could execute them twice.
        // Membership changes are idempotent, and are retried.
        for token in cx.requests.forwarded_on(link) {
            cx.refuse(token, Refused::Disconnected);
        }
        changes::connection_lost(link, cx);
        // The answers to the peer's own requests can no longer be delivered.
        for token in cx.requests.of_link(link) {
            self.cancel(token);
        }
    }

    pub(super) fn close_all(&mut self, links: Vec<LinkId>, reason: &str, redial: bool) {
        for link in links {
            self.disconnected(link, reason);
            self.cx.peers.close(link, redial, &mut self.cx.local);
        }
    }

    /// Keeps the connections in line with the core's membership.
    pub(super) fn follow_membership(&mut self) {
        let Some(member) = self.phase.member() else { return };
        if !self.roster.update(&member.raft, &mut self.cx) {
            return;
        }
        replacement::restrict(&mut member.raft, &self.cx);
        if let Some(event) = self.known_leader.membership_changed(&member.raft) {
            self.cx.local.emit(event);
        }
        self.reject_misnamed();
        self.undial_others();
        self.seek_successor();
    }

    /// Rejects the peers that were accepted before this node learned the name for their ID.
    pub(super) fn reject_misnamed(&mut self) {
        let links = self.cx.links();
        let peers = links.open().filter_map(|link| Some((link, links.peer(link)?)));
        let misnamed: Vec<_> = peers
            .filter(|(_, peer)| self.phase.is_misnamed(peer))
            .map(|(link, peer)| (link, peer.node, links.address(link)))
            .collect();
        for (link, node, address) in misnamed {
            self.reject(link, &address, MISNAMED);
            // Its boot counter and term must not make the real member look stale.
            self.cx.peers.forget_node(node);
        }
    }

    /// Closes the connections to addresses that this node no longer has a reason to dial.
    fn undial_others(&mut self) {
        let Some(member) = self.phase.member() else { return };
        let links = self.roster.undial_others(&member.raft, &mut self.cx);
        self.close_all(links, "the peer is no longer a member", false);
    }

    /// The periodic work that recurs in each hello interval, and precedes sleep.
    pub(super) fn periodic_work(&mut self) {
        let hints = self.phase.member().map(|member| {
            records::record_member_updates(&mut member.raft, &self.cx);
            addresses::hinted(&member.raft, self.cx.links(), &self.cx.local)
        });
        // A hint is the address at which a peer reaches a member that this node cannot reach.
        for address in hints.into_iter().flatten() {
            if self.cx.links().dials().iter().all(|dial| dial.address != address) {
                // Outdated hints must not pile up.
                self.undial_others();
                self.cx.peers.dial(&address, &mut self.cx.local);
            }
        }
        if let Some(member) = self.phase.member() {
            self.peer_list.check(&member.raft, &mut self.cx);
            self.progress.observe(&member.raft, &self.cx.local);
            self.timing.observe(&member.raft, &self.cx);
            member.schedule_digest(&mut self.cx);
            member.append_due_digest(&self.cx);
            self.transfers.place(&mut member.raft, &self.cx);
        }
        self.compare_periodically();
    }
}
