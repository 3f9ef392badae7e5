//! Compares the members' state machines: appends digest entries and answers `compare` requests.

use skiff_core::{Entry, Index, Node, NodeId, Payload, Position, Token};
use skiff_transport::Digest;

use super::{Member, digests::Me};
use crate::{
    context::Context,
    error::{Refused, ReplicaError},
    event::Event,
    job::Job,
    machine::Encoded,
    peers::Peer,
    requests::{Stage, validation::raise_feature_level},
    settings::DIGESTS,
};

const NO_DIGEST: &str = "comparing state machines that provide no digest";

impl Member {
    /// Requests a digest if the submitted entries end with a digest entry, and appends one if the
    /// interval has passed. `before` is the previous submitted index.
    pub(super) fn digest_if_due(&mut self, before: Index, last: &Entry, cx: &mut Context) {
        let every = cx.local.settings.compare_every;
        let interval = |index: Index| every.and_then(|every| index.0.checked_div(every));
        self.digests.is_due |= interval(before) < interval(last.index);
        if last.payload == Payload::Digest {
            self.digests.is_due = false;
            self.digests.appended = None;
            let members = self.raft.memberships_from(last.index).next().cloned();
            // A durable state machine that has stored later entries is past this one.
            if let Some(members) = members.filter(|_| last.index >= self.stored()) {
                self.digests.begin(last.index, members, cx.local.now);
                cx.local.push(Job::Digest { index: last.index });
            }
        }
        self.append_due_digest(cx);
    }

    /// On the leader, appends a digest entry that is due. It is skipped if a member is too old.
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

    /// Fails unless all members, including disconnected ones, support digests.
    fn require_digest_support(&self, cx: &Context) -> Result<(), String> {
        let is_old =
            |(id, node): &(&NodeId, &Node)| cx.peers.feature_level(**id, node, &cx.local) < DIGESTS;
        let Some((id, node)) = self.raft.membership().nodes.iter().find(is_old) else {
            return Ok(());
        };
        // An older leader drops the feature levels from the membership.
        let is_unknown = node.feature_level() == 0 && cx.links().path(*id).is_none();
        let does =
            if is_unknown { "has an unknown feature level" } else { "runs an older release" };
        Err(format!("comparing state machines while member `{}` {does}", node.name))
    }

    /// Starts a comparison on the leader. Returns `false` if the request must be retried later.
    pub(crate) fn compare(&mut self, token: Token, cx: &mut Context) -> bool {
        match self.append_digest(cx) {
            Ok(Some(index)) => {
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
        result: Result<Option<u64>, String>,
        cx: &mut Context,
    ) -> bool {
        self.digests.is_unsupported |= result == Ok(None);
        self.digests.finish(index, result.as_ref().ok().copied().flatten());
        let what = match result {
            Ok(Some(_)) => return true,
            Ok(None) => NO_DIGEST.to_owned(),
            Err(reason) => {
                let remark = format!("cannot compute the digest at index {index}: {reason}");
                cx.local.emit(Event::Remark(remark));
                reason
            }
        };
        let waits = |stage: &_| matches!(stage, Stage::Comparing { index: at, .. } if *at == index);
        for token in cx.requests.find(waits) {
            cx.refuse(token, Refused::Unsupported { what: what.clone() });
        }
        false
    }

    pub(crate) fn newest_digest(&self) -> Option<Digest> {
        self.digests.newest()
    }

    /// The last index at which this node agreed with a majority, and how long ago that was found.
    pub(crate) fn last_agreement(&self, cx: &Context) -> Option<(Index, u64)> {
        self.digests.agreed().map(|agreed| (agreed.index, cx.local.now.since(agreed.found_at)))
    }

    /// Records the digest in a member's hello. Returns whether it is new.
    pub(crate) fn receive_digest(&mut self, Peer { node, hello, .. }: &Peer) -> bool {
        let digest = hello.digest.filter(|_| self.raft.membership().contains(*node));
        digest.is_some_and(|digest| self.digests.receive(*node, hello.machine_version, digest))
    }

    /// Reports divergence and answers finished comparisons. If this node has diverged from the
    /// majority, closes its state machine and returns the error to stop with.
    pub(crate) fn check_digests(&mut self, cx: &mut Context) -> Result<(), ReplicaError> {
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
                match found.encode() {
                    Ok(response) => cx.respond(token, response),
                    Err(error) => cx.refuse(token, Refused::Unsupported { what: error.reason }),
                }
            }
        }
        let Some(index) = diverged else { return Ok(()) };
        let agreed = self.digests.agreed().map(|agreed| agreed.index);
        let error = ReplicaError::Differs { agreed, index };
        cx.local.push(Job::CloseMachine { index, reason: error.to_string() });
        Err(error)
    }
}
