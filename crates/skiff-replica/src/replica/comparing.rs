//! Comparing the state machines of all members: when a digest is written, what becomes of it, and the end of a
//! node that holds something else than the others.

use skiff_core::{self as core, Change, Entry, Index, NodeId, Payload, Token};
use skiff_storage::{Identity, Standing};
use skiff_transport::Digest;

use super::{Out, Phase, Replica, transferring::NOBODY};
use crate::{
    calls::{Stage, Wanted},
    digests::Me,
    error::{Refused, ReplicaError},
    event::Event,
    job::Job,
    links::Peer,
    machine::Encoded,
    sessions::Proposal,
    settings::DIGESTS,
};

/// Members that hold something else, with no majority that holds the same, are told of after so many longest
/// election timeouts.
const PATIENCE: u64 = 4;
const NO_DIGEST: &str = "comparing a state machine without a digest";

impl Replica {
    const fn me(&self) -> Me {
        Me { node: self.identity.node, version: self.settings.machine.version }
    }

    /// These entries were handed to the machine, which stood at `before`: perhaps they end with a digest, or it
    /// is time for one.
    pub(super) fn handed_digest(&mut self, before: Index, entries: &[Entry]) {
        let (now, every) = (self.now, self.settings.compare_every);
        let Phase::Member(member) = &mut self.phase else { return };
        let Some(last) = entries.last() else { return };
        let part = |index: Index| every.and_then(|every| index.0.checked_div(every));
        member.digests.due |= part(before) < part(last.index);
        if last.payload == Payload::Digest {
            (member.digests.due, member.digests.appended) = (false, None);
            let members = member.raft.memberships_from(last.index).next().cloned();
            // A machine that has stored more than its mark says is not there, but further.
            if let Some(members) = members.filter(|_| member.marks.stands_at(last.index)) {
                member.digests.retain(|node| members.contains(node));
                member.digests.begin(last.index, members, now);
                self.jobs.push_back(Job::Digest { index: last.index });
            }
        }
        self.tend_digests();
    }

    /// Writes a digest if it is time for one and this node leads. Where members run a version that does not know
    /// it, this one is left out.
    pub(super) fn tend_digests(&mut self) {
        let Phase::Member(member) = &self.phase else { return };
        let is_due = member.digests.due && member.raft.is_leader();
        if is_due && self.write_digest().is_err() {
            let Phase::Member(member) = &mut self.phase else { return };
            member.digests.due = false;
        }
    }

    /// The digest that this leader has written, or writes now; `None` if it cannot at the moment.
    ///
    /// # Errors
    ///
    /// Why there will be none, in words.
    fn write_digest(&mut self) -> Result<Option<Index>, String> {
        let now = self.now;
        let Phase::Member(member) = &self.phase else { return Ok(None) };
        if member.digests.has_none {
            return Err(NO_DIGEST.to_owned());
        }
        let is_there = |at: &core::Position| member.raft.term_at(at.index) == Some(at.term);
        if let Some(at) = member.digests.appended.filter(is_there) {
            return Ok(Some(at.index));
        }
        if member.raft.membership().level < DIGESTS {
            self.require_digests()?;
            self.raise(DIGESTS);
            return Ok(None);
        }
        let Phase::Member(member) = &mut self.phase else { return Ok(None) };
        let (before, time) = (member.raft.last(), member.log_time(now));
        let payload = Payload::Digest;
        member.raft.step(now, core::Input::Propose { token: NOBODY, payload, time });
        let last = member.raft.last();
        member.digests.appended = (last != before).then_some(last);
        Ok(member.digests.appended.map(|at| at.index))
    }

    /// Fails unless all members, including disconnected ones, support digests.
    fn require_digests(&self) -> Result<(), String> {
        let Some(members) = self.membership() else { return Ok(()) };
        let is_old = |(id, node): &(&NodeId, &core::Node)| self.level_of(**id, node) < DIGESTS;
        if let Some((id, node)) = members.nodes.iter().find(is_old) {
            // Where an old node led, the log has forgotten what it does not know.
            let is_unheard = node.feature_level() == 0 && self.links.path(*id).is_none();
            let does =
                if is_unheard { "has not said what it knows" } else { "runs an older version" };
            return Err(format!("comparing while `{}` {does}", node.name));
        }
        Ok(())
    }

    /// Raises the cluster's feature level, once the membership records it for every member.
    pub(super) fn raise(&mut self, level: u32) {
        let Some(members) = self.membership() else { return };
        if members.nodes.values().all(|node| node.feature_level() >= level) {
            let change = Change::Raise { level };
            self.step_core(core::Input::ChangeMembership { token: NOBODY, change });
        }
    }

    /// Somebody wants all members to be compared, and this node leads.
    pub(super) fn compare(&mut self, token: Token) {
        match self.write_digest() {
            Ok(Some(index)) => {
                let until = self.calls.deadline_of(token).unwrap_or(self.now);
                let until = self.now.after(until.since(self.now) / 2);
                self.calls.advance(token, Stage::Comparing { index, until });
            }
            Ok(None) => self.hold(token, Wanted::Command(Proposal::Digest)),
            Err(why) => self.refuse(token, Refused::Unsupported { what: why }),
        }
    }

    /// The machine was looked at.
    pub(super) fn digested(&mut self, index: Index, result: Result<Option<u64>, String>) {
        let Phase::Member(member) = &mut self.phase else { return };
        let value = result.as_ref().ok().copied().flatten();
        member.digests.has_none |= result == Ok(None);
        member.digests.finish(index, value);
        if let Err(reason) = &result {
            self.tell(Event::Remark(format!("the digest at {index} could not be made: {reason}")));
        }
        if value.is_none() {
            let what = result.err().unwrap_or_else(|| NO_DIGEST.to_owned());
            self.refuse_comparisons(index, &what);
        }
        if value.is_some() {
            self.say_hello_to_all();
        }
        self.judge_digests();
    }

    /// What the machine here held last, for others to hear.
    pub(super) fn digest(&self) -> Option<Digest> {
        match &self.phase {
            Phase::Member(member) => member.digests.newest(),
            _ => None,
        }
    }

    /// When the machine here was last found to hold the same as a majority, and after which entry.
    pub(super) fn equal(&self) -> Option<(Index, u64)> {
        let Phase::Member(member) = &self.phase else { return None };
        member.digests.equal().map(|(index, at)| (index, self.now.since(at)))
    }

    /// A node tells what its machine held. Only what members say counts for anything.
    pub(super) fn hear_digest(&mut self, peer: &Peer) {
        let Phase::Member(member) = &mut self.phase else { return };
        let is_member = member.raft.membership().contains(peer.node);
        let said = peer.hello.digest.filter(|_| is_member);
        let version = peer.hello.machine_version;
        if said.is_some_and(|said| member.digests.hear(peer.node, version, said)) {
            self.judge_digests();
        }
    }

    /// Sees what follows from all that is known.
    pub(super) fn judge_digests(&mut self) {
        let (me, now) = (self.me(), self.now);
        let patience = PATIENCE * self.settings.core.max_election_timeout;
        let Phase::Member(member) = &mut self.phase else { return };
        let differs = member.digests.judge(me, now);
        if let Some(found) = member.digests.news(me, now, patience) {
            self.tell(Event::ReplicasDiffer(found));
        }
        self.answer_comparisons(differs.is_some());
        if let Some(index) = differs {
            self.part(index);
        }
    }

    /// Answers those who wait for a comparison that is complete, or has had its time.
    fn answer_comparisons(&mut self, is_last: bool) {
        for token in self.calls.find(|_, stage| matches!(stage, Stage::Comparing { .. })) {
            let Some(Stage::Comparing { index, until }) = self.calls.stage(token) else { continue };
            let (index, is_late) = (*index, is_last || *until <= self.now);
            let Phase::Member(member) = &self.phase else { return };
            let Some((found, silent)) = member.digests.compare(index, self.me()) else { continue };
            if is_late || silent.iter().all(|id| self.links.path(*id).is_none()) {
                match found.encode() {
                    Ok(response) => self.respond(token, response),
                    Err(error) => self.refuse(token, Refused::Unsupported { what: error.reason }),
                }
            }
        }
    }

    /// There is nothing to compare after this entry.
    fn refuse_comparisons(&mut self, at: Index, what: &str) {
        let waits =
            |_, stage: &Stage| matches!(stage, Stage::Comparing { index, .. } if *index == at);
        for token in self.calls.find(waits) {
            self.refuse(token, Refused::Unsupported { what: what.to_owned() });
        }
    }

    /// This node leads no more: whoever waits for a comparison asks the next leader.
    pub(super) fn give_up_comparisons(&mut self) {
        for token in self.calls.find(|_, stage| matches!(stage, Stage::Comparing { .. })) {
            self.hold_or_refuse(token, Wanted::Command(Proposal::Digest));
        }
    }

    /// A majority holds something else than the machine here: nobody may read that any more, and the node ends
    /// once it is written down that it is not to be trusted.
    fn part(&mut self, index: Index) {
        let Phase::Member(member) = &self.phase else { return };
        let agreed = member.digests.equal().map(|(agreed, _)| agreed);
        let error = ReplicaError::Differs { agreed, index };
        self.jobs.push_back(Job::CloseMachine { index, reason: error.to_string() });
        self.go_out(Out::Differs(error));
        for token in self.calls.find(|_, stage| !matches!(stage, Stage::Done)) {
            self.refuse_at_stop(token);
        }
        let identity = Identity { standing: Standing::Differs, ..self.identity.clone() };
        self.jobs.push_back(Job::Identify(Box::new(identity)));
    }

    /// It is written down that this node is not to be trusted, or cannot be. It ends with the next hello: until
    /// then the others hear what its machine held.
    pub(super) fn written_off(&mut self, result: Result<(), String>) {
        if let Err(reason) = result {
            self.tell(Event::Remark(format!(
                "it cannot be written down that this node differs from the others ({reason}): set its \
                 directory aside before it is started again, or it may serve what is wrong"
            )));
        }
        self.identity.standing = Standing::Differs;
        if self.links.open().next().is_none() {
            self.end_differing();
        }
    }

    /// Ends if that is all there is to do.
    pub(super) fn end_differing(&mut self) {
        if self.identity.standing == Standing::Differs
            && let Phase::Out(Out::Differs(error), _) = &self.phase
        {
            self.fail(error.clone());
        }
    }
}
