//! Translates the core's outputs into saves, replies, calls and events of the 2014 protocol.

use skiff_core::{
    Apply, CommitStatus, Entry as CoreEntry, HardState, Index, Input as CoreInput, LoadError,
    Message, NodeId, Output as CoreOutput, Reject, StateName, Term, Write,
};

use super::{NamedNode, Node, Saving};
use crate::{
    message::Entry,
    outgoing::wire_entry,
    output::{Event, Output, Refused, Save},
};

impl Node {
    pub(super) fn translate(&mut self, output: CoreOutput) {
        match output {
            CoreOutput::Persist(write) => self.save(write),
            CoreOutput::Load { load, from, to, bytes_max } => {
                let result = self.load(from, to, bytes_max);
                self.step_core(CoreInput::Loaded { load, result });
            }
            CoreOutput::Apply(batch) => self.apply(batch),
            CoreOutput::Send { to, term, message } => self.send(to, term, message),
            // A later leader may still commit the entry, so the caller waits for that decision.
            CoreOutput::Rejected { token, reason: Reject::LeadershipLost { position, .. } } => {
                self.in_doubt.insert(token.0, position);
            }
            CoreOutput::Rejected { token, reason } => {
                let reason = self.translate_rejection(&reason);
                self.outputs.push_back(Output::Refused { token: token.0, reason });
            }
            CoreOutput::Event(event) => self.translate_event(&event),
            CoreOutput::Stop(fatal) => self.outputs.push_back(Output::Stop(fatal)),
            // This node never compacts its log, and requests no reads or membership changes.
            CoreOutput::RestoreSnapshot { .. }
            | CoreOutput::SendSnapshot { .. }
            | CoreOutput::ReadReady { .. }
            | CoreOutput::Done { .. } => {}
        }
    }

    /// Emits a committed batch, which also completes the commands in doubt whose entries it has.
    fn apply(&mut self, Apply { entries, tokens }: Apply) {
        let first = entries.first().map_or(0, |entry| entry.index.0);
        let end = first + entries.len() as u64;
        let mut tokens: Vec<_> =
            tokens.into_iter().map(|(index, token)| (index.0, token.0)).collect();
        self.in_doubt.retain(|token, position| {
            let is_in_batch = (first..end).contains(&position.index.0)
                && self.raft.commit_status(*position) == CommitStatus::Applied;
            if is_in_batch {
                tokens.push((position.index.0, *token));
            }
            !is_in_batch
        });
        tokens.sort_unstable();
        let entries = entries.into_iter().map(wire_entry).collect();
        self.outputs.push_back(Output::Apply { first, entries, tokens });
    }

    /// Refuses the commands in doubt that no leader can commit any more. It is not enough that this
    /// node has truncated an entry: another node that has it can still be elected.
    pub(super) fn refuse_ruled_out(&mut self) {
        if self.in_doubt.is_empty() {
            return;
        }
        let reason = Refused::NotLeader { leader: self.leader().map(ToOwned::to_owned) };
        self.in_doubt.retain(|token, position| {
            let is_ruled_out = self.raft.commit_status(*position) == CommitStatus::Never;
            if is_ruled_out {
                self.outputs.push_back(Output::Refused { token: *token, reason: reason.clone() });
            }
            !is_ruled_out
        });
    }

    /// The first entry of a lone term is saved with its leader's ID, which a restart reads.
    fn saved_entry(&self, entry: CoreEntry) -> Entry {
        let lone = self.lone_terms.get(entry.term).filter(|lone| lone.index == entry.index.0);
        Entry { lone_leader: lone.map(|lone| lone.leader.clone()), ..wire_entry(entry) }
    }

    /// Turns a write of the core into a save, which names the vote and the entries to keep.
    fn save(&mut self, write: Write) {
        let Write { id, hard_state: HardState { term, vote }, truncate_from, entries, .. } = write;
        let own = (self.raft.id(), &self.settings.id);
        let names = self.voted_for.iter().map(|node| (node.id, &node.name)).chain([own]);
        let voted_for = names.filter(|(id, _)| Some(*id) == vote).map(|(_, name)| name.clone());
        // A failed save may have stored some of its entries, so every save truncates first.
        let first_replaced = entries.first().map(|first| first.index).or(truncate_from);
        let keep = first_replaced.map_or(self.saved, |index| index.prev().0);
        self.saving = Saving { write: id, end: entries.last().map_or(keep, |last| last.index.0) };
        self.outputs.push_back(Output::Save(Save {
            save: id.0,
            term: term.0,
            voted_for: { voted_for }.next(),
            keep,
            entries: entries.into_iter().map(|entry| self.saved_entry(entry)).collect(),
        }));
    }

    /// Reads up to `bytes` of the entries that were recovered at startup, but at least one entry.
    /// The core does not request entries that it has truncated since startup.
    fn load(&self, from: Index, to: Index, bytes: usize) -> Result<Vec<CoreEntry>, LoadError> {
        let offset = |index: Index| usize::try_from(index.prev().0).unwrap_or(usize::MAX);
        let range = offset(from)..offset(to).min(self.recovered.len());
        let entries = self.recovered.get(range).ok_or(LoadError::Failed)?;
        let mut remaining = bytes;
        let fits = |entry: &&CoreEntry| {
            let fits = remaining == bytes || entry.size() <= remaining;
            remaining = remaining.saturating_sub(entry.size());
            fits
        };
        Ok(entries.iter().take_while(fits).cloned().collect())
    }

    /// Turns a message of the core into replies to pending calls, or queues it as a new call.
    fn send(&mut self, to: NodeId, term: Term, message: Message) {
        match message {
            Message::VoteReply { granted } => {
                if granted && let Some(NamedNode { name, .. }) = self.voted_for.clone() {
                    self.outputs.push_back(Output::Event(Event::VoteGranted { candidate: name }));
                    self.outputs.push_back(Output::Event(Event::TimerReset));
                }
                self.outputs.extend(self.incoming.on_vote_reply(to, term, granted));
            }
            Message::AppendReply(reply) => {
                self.outputs.extend(self.incoming.on_append_reply(to, term, &reply));
            }
            Message::Vote { .. } | Message::Append(_) => {
                if let Some(calls) = self.outgoing.iter_mut().find(|calls| calls.id == to) {
                    calls.enqueue(term, message);
                }
            }
            // The 2014 protocol has no other messages.
            _ => {}
        }
    }

    fn translate_rejection(&self, reason: &Reject) -> Refused {
        let leader = self.leader().map(ToOwned::to_owned);
        match reason {
            Reject::Busy { .. } | Reject::TooLarge { .. } => Refused::Busy(reason.to_string()),
            Reject::Stopped { position } => Refused::Stopped { appended: position.is_some() },
            _ => Refused::NotLeader { leader },
        }
    }

    /// Translates an event of the core into the events of the 2014 library.
    fn translate_event(&mut self, event: &skiff_core::Event) {
        let term = self.raft.term().0;
        match event {
            // The core stays a candidate across elections, but the 2014 library enters that state
            // again for each election.
            skiff_core::Event::ElectionTimeout => {
                let state = Event::State { state: StateName::Candidate, term };
                self.outputs.extend([state, Event::ElectionTimeout].map(Output::Event));
            }
            skiff_core::Event::State(state) if *state != StateName::Candidate => {
                if *state == StateName::Leader && self.outgoing.is_empty() {
                    self.elected_alone = Some(self.raft.term());
                }
                let state = Event::State { state: *state, term };
                self.outputs.push_back(Output::Event(state));
            }
            skiff_core::Event::Leader { term, .. } => {
                let leader = self.leader().map(ToOwned::to_owned);
                let event = Event::Leader { leader, term: term.0 };
                self.outputs.push_back(Output::Event(event));
            }
            skiff_core::Event::SlowDisk { .. } => {
                self.outputs.push_back(Output::Event(Event::SlowSave));
            }
            _ => {}
        }
    }
}
