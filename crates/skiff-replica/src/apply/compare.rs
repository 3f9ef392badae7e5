//! Compares the members' state machines: appends digest entries and answers `compare` requests.

use skiff_core::{Entry, Index, Instant, Node, NodeId, Payload, Position, Token};
use skiff_transport::{Digest, DigestParts, Hello, Profile};

use super::{
    Member,
    digests::{Me, Received},
    tally::Difference,
};
use crate::{
    context::Context,
    error::Refused,
    event::Event,
    job::Job,
    level::DIGESTS,
    machine::{Encoded, StateDigest},
    peers::Peer,
    requests::{Stage, validation::raise_feature_level},
};

const NO_DIGEST: &str = "comparing state machines that provide no digest";

impl Member {
    /// Requests a digest if the submitted entries end with a digest entry, and appends one if the
    /// interval has passed. `before` is the previous submitted index.
    pub(super) fn digest_if_due(&mut self, before: Index, last: &Entry, cx: &mut Context) {
        let every = cx.local.settings.compare_every;
        let interval = |index: Index| every.and_then(|every| index.0.checked_div(every));
        if interval(before) < interval(last.index) && !self.is_turned_off_on_a_peer(cx) {
            self.digests.is_due = true;
        }
        if last.payload == Payload::Digest {
            self.digests.is_due = false;
            let is_own = self.digests.appended.take().is_some();
            let is_requested = self.is_requested(last.index, cx);
            // A node that has turned comparisons off may have local data in its state.
            let is_permitted = is_requested || every.is_some();
            let is_useful = is_permitted && (is_own || !self.is_outdated(last.position(), cx));
            let members = self.raft.memberships_from(last.index).next().cloned();
            // A durable state machine that has stored later entries is past this one. So may be one
            // that has stored only this entry, since a migration can follow without a batch record.
            let may_have_migrated =
                cx.local.settings.writes_environment && last.index == self.stored();
            let is_past = last.index < self.stored() || may_have_migrated;
            if let Some(members) = members.filter(|_| is_useful && !is_past) {
                self.digests.begin(last.index, members, cx.local.now);
                self.schedule.digest_requested(last.index, cx.local.now);
                cx.local.push(Job::Digest { index: last.index, is_requested });
            }
        }
        self.append_due_digest(cx);
    }

    /// Whether a caller has requested the digest entry at `index`. The leader sends that index in
    /// its profile, ahead of the entry.
    fn is_requested(&self, index: Index, cx: &Context) -> bool {
        let peers = self.peer_profiles(cx);
        self.digests.requested == index || peers.iter().any(|peer| peer.requested_digest == index)
    }

    /// Whether a connected member has turned automatic comparisons off. The leader then appends no
    /// entry unrequested, because a member of 0.1.3 hashes its state at every digest entry.
    fn is_turned_off_on_a_peer(&self, cx: &Context) -> bool {
        self.peer_profiles(cx).iter().any(|peer| peer.compares_on_request)
    }

    /// The profiles of the connected members.
    fn peer_profiles(&self, cx: &Context) -> Vec<Profile> {
        let links = self.raft.membership().nodes.keys().filter_map(|id| cx.links().path(*id));
        links.map(|link| cx.links().profile(link)).collect()
    }

    /// Whether a later comparison replaces the one at this entry. A long log has thousands of digest
    /// entries, which would slow a replay down although no peer remembers its digests for them.
    fn is_outdated(&self, entry: Position, cx: &Context) -> bool {
        if self.digests.has_received(|index| index == entry.index) {
            return false;
        }
        let is_replayed = self.schedule.loaded().is_some_and(|at| at.is_as_up_to_date_as(entry));
        (is_replayed && cx.local.settings.compare_every.is_some())
            || self.digests.has_received(|index| index > entry.index)
    }

    /// Adds the facts by which the leader schedules digests.
    pub(crate) fn describe_digests(&self, profile: &mut Profile, now: Instant) {
        profile.compare_after = self.schedule.loaded();
        profile.digest_cost = self.schedule.cost(self.applied, now);
        profile.requested_digest = self.digests.requested;
    }

    pub(crate) fn set_hosted_groups(&mut self, groups: u64) {
        self.schedule.set_groups(groups);
    }

    /// Whether a digest waits for entries that the state machine has not reported as applied.
    pub(crate) fn digest_awaits_apply(&self) -> bool {
        self.schedule.awaits_apply(self.applied)
    }

    /// On the leader, makes a digest entry due if the schedule asks for one.
    pub(crate) fn schedule_digest(&mut self, cx: &mut Context) {
        let is_enabled = cx.local.settings.compare_every.is_some() && !self.digests.is_unsupported;
        if !is_enabled || !self.raft.is_caught_up_leader() || cx.space().refuses(0).is_some() {
            return;
        }
        if self.raft.membership().nodes.len() < 2 || self.is_turned_off_on_a_peer(cx) {
            return;
        }
        let peers = self.peer_profiles(cx);
        if self.schedule.is_due(&peers, &cx.local) {
            self.digests.is_due = true;
        }
    }

    /// On the leader, appends a digest entry that is due. It is skipped if that is impossible.
    pub(crate) fn append_due_digest(&mut self, cx: &Context) {
        if self.digests.is_due && self.raft.is_leader() && self.append_digest(cx).is_err() {
            self.digests.is_due = false;
        }
    }

    /// The index of this leader's pending digest entry, appended now if necessary. `None` if that
    /// is not possible yet; an error if it is not possible at all.
    fn append_digest(&mut self, cx: &Context) -> Result<Option<Index>, String> {
        if self.digests.is_unsupported {
            return Err(NO_DIGEST.to_owned());
        }
        let is_in_log = |at: &Position| self.raft.term_at(at.index) == Some(at.term);
        if let Some(at) = self.digests.appended.filter(is_in_log) {
            return Ok(Some(at.index));
        }
        if self.raft.membership().level < DIGESTS {
            self.require_digest_support(cx)?;
            raise_feature_level(DIGESTS, &mut self.raft, &cx.local);
            return Ok(None);
        }
        self.digests.appended = self.append(Token::ZERO, Payload::Digest, &cx.local);
        Ok(self.digests.appended.map(|at| at.index))
    }

    /// Fails while a member that was last recorded without digests has not returned.
    fn require_digest_support(&self, cx: &Context) -> Result<(), String> {
        let is_old =
            |(id, node): &(&NodeId, &Node)| cx.peers.feature_level(**id, node, &cx.local) < DIGESTS;
        let Some((_, Node { name, .. })) = self.raft.membership().nodes.iter().find(is_old) else {
            return Ok(());
        };
        Err(format!("comparing state machines while member `{name}` is absent since the upgrade"))
    }

    /// Starts a comparison on the leader. Returns `false` if the request must be retried later.
    pub(crate) fn compare(&mut self, token: Token, cx: &mut Context) -> bool {
        match self.append_digest(cx) {
            Ok(Some(index)) => {
                self.digests.requested = index;
                let now = cx.local.now;
                // After half of the caller's time, the request is answered with the digests that
                // have arrived. A silent member then appears in the result instead of causing a
                // timeout.
                let until = now.after(cx.requests.deadline_of(token).unwrap_or(now).since(now) / 2);
                cx.requests.advance(token, Stage::Comparing { index, until });
            }
            Ok(None) => return false,
            Err(what) => cx.refuse(token, Refused::Unsupported { what }),
        }
        true
    }

    /// Records the state machine's digest. Returns whether there is one to send to the peers.
    pub(crate) fn digested(
        &mut self,
        index: Index,
        result: Result<Option<StateDigest>, String>,
        cx: &mut Context,
    ) -> bool {
        self.digests.is_unsupported = result == Ok(None);
        self.schedule.digest_finished(index, result.is_ok(), cx.local.now);
        self.digests.finish(index, result.clone().ok().flatten());
        let previous_failure = self.digests.failure.take();
        let what = match result {
            Ok(Some(_)) => return true,
            Ok(None) => NO_DIGEST.to_owned(),
            Err(reason) => {
                // Automatic comparisons would repeat the message every few seconds.
                if previous_failure.as_ref() != Some(&reason) {
                    let remark = format!("cannot compute the digest at index {index}: {reason}");
                    cx.local.emit(Event::Remark(remark));
                }
                self.digests.failure = Some(reason.clone());
                reason
            }
        };
        let waits = |stage: &_| matches!(stage, Stage::Comparing { index: at, .. } if *at == index);
        for token in cx.requests.find(waits) {
            cx.refuse(token, Refused::Unsupported { what: what.clone() });
        }
        false
    }

    /// Adds this node's newest digest to a hello. The field that 0.1.3 reads gets only a digest
    /// that 0.1.3 computes alike.
    pub(crate) fn announce_digest(&self, hello: &mut Hello) {
        let Some((index, digest)) = self.digests.newest() else { return };
        match digest.as_own() {
            Some(value) => hello.digest = Some(Digest { index, value }),
            None => hello.digest_parts = Some(DigestParts { index, parts: digest.parts.clone() }),
        }
    }

    /// The index at which this node's digest differs from `peer`'s, if no majority has decided.
    pub(crate) fn digest_differs_from(&self, peer: NodeId) -> Option<Index> {
        self.digests.disputes.get(&peer).copied()
    }

    /// The last index at which this node agreed with a majority, and how long ago that was found.
    pub(crate) fn last_agreement(&self, cx: &Context) -> Option<(Index, u64)> {
        self.digests.agreed().map(|agreed| (agreed.index, cx.local.now.since(agreed.found_at)))
    }

    /// Records the digest in a member's hello. Returns whether it is new.
    pub(crate) fn receive_digest(&mut self, Peer { node, hello, .. }: &Peer) -> bool {
        if !self.raft.membership().contains(*node) {
            return false;
        }
        let (index, digest) = match (hello.digest, &hello.digest_parts) {
            (Some(own), _) => (own.index, StateDigest::own(own.value)),
            (None, Some(all)) => (all.index, StateDigest { parts: all.parts.clone() }),
            (None, None) => return false,
        };
        self.digests.receive(*node, Received { version: hello.machine_version, index, digest })
    }

    /// Reports divergence and answers finished comparisons. If this node has diverged from the
    /// majority, returns the range in which that happened.
    pub(crate) fn check_digests(&mut self, cx: &mut Context) -> Option<Difference> {
        let me = Me { node: cx.local.id(), version: cx.local.settings.machine.version };
        let now = cx.local.now;
        let diverged = self.digests.check(me, now);
        if let Some(found) = self.digests.report(me, now, cx.local.timeouts.divergence_report) {
            cx.local.emit(Event::ReplicasDiffer(found));
        }
        for token in cx.requests.find(|stage| matches!(stage, Stage::Comparing { .. })) {
            let Some(&Stage::Comparing { index, until }) = cx.requests.stage(token) else {
                continue;
            };
            let Some((found, silent)) = self.digests.compare(index, me) else { continue };
            // The answer does not wait for disconnected members. A diverged node answers at once,
            // because it is about to stop.
            let is_complete = silent.iter().all(|id| cx.links().path(*id).is_none());
            if is_complete || until <= now || diverged.is_some() {
                if found.is_equal() && silent.is_empty() {
                    self.digests.confirmed = index;
                }
                match found.encode() {
                    Ok(response) => cx.respond(token, response),
                    Err(error) => cx.refuse(token, Refused::Unsupported { what: error.reason }),
                }
            }
        }
        let agreed = self.digests.agreed().map(|agreed| agreed.index);
        diverged.map(|index| Difference { agreed, index })
    }
}
