//! The invariants that are checked at every step.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_original::{Answer, Entry, Question};

use super::{Disk, World};

#[derive(Default)]
pub(crate) struct Checkers {
    leaders: BTreeMap<u64, String>,
    committed: BTreeMap<u64, Entry>,
    applied: BTreeSet<Bytes>,
    /// The commands whose callers were told that they are not applied.
    refused: BTreeSet<Bytes>,
    /// The highest index acknowledged to a client.
    last_acknowledged: u64,
}

impl Checkers {
    /// The sender has saved its term and vote, and a term has at most one leader.
    pub(crate) fn check_request(&mut self, node_index: usize, disk: &Disk, question: &Question) {
        match question {
            Question::RequestVote(request) => {
                assert_eq!(request.term, Some(disk.term), "the candidate's term is not saved");
                assert_eq!(
                    request.candidate_id, disk.voted_for,
                    "the candidate's vote is not saved"
                );
                assert_eq!(request.candidate_id, Some(World::id(node_index)));
            }
            Question::AppendEntries(request) => {
                let term = request.term.expect("a leader has a term");
                assert_eq!(term, disk.term, "the leader's term is not saved");
                let leader = request.leader_id.clone().expect("a leader has an id");
                let known = self.leaders.entry(term).or_insert_with(|| leader.clone());
                assert_eq!(*known, leader, "two leaders in term {term}");
            }
        }
    }

    /// A node has saved the vote or the entries that it acknowledges.
    pub(crate) fn check_response(
        &self,
        node_index: usize,
        disk: &Disk,
        question: &Question,
        answer: Answer,
    ) {
        assert!(answer.term <= Some(disk.term), "node {node_index} replied with an unsaved term");
        if !answer.agrees {
            return;
        }
        match question {
            Question::RequestVote(request) => {
                assert_eq!(request.candidate_id, disk.voted_for, "the granted vote is not saved");
                assert_eq!(request.term, Some(disk.term));
            }
            Question::AppendEntries(request) => {
                let prev = usize::try_from(request.prev_log_index.unwrap_or_default()).unwrap();
                let saved = disk.log.get(prev..prev + request.entries.len());
                assert_eq!(
                    saved,
                    Some(&request.entries[..]),
                    "the acknowledged entries are not saved"
                );
            }
        }
    }

    /// All nodes apply the same entries, and a node applies only entries that it has saved.
    pub(crate) fn check_apply(
        &mut self,
        node_index: usize,
        disk: &Disk,
        index: u64,
        entry: &Entry,
    ) {
        let offset = usize::try_from(index).unwrap() - 1;
        assert_eq!(disk.log.get(offset), Some(entry), "node {node_index} applied an unsaved entry");
        let committed = self.committed.entry(index).or_insert_with(|| entry.clone());
        assert_eq!(committed, entry, "node {node_index} diverged at index {index}");
        assert!(!self.refused.contains(&entry.command), "the refused entry {index} was applied");
        self.applied.insert(entry.command.clone());
    }

    /// A caller gets the result of its own command.
    pub(crate) fn check_result(&self, index: u64, command: &Bytes) {
        assert_eq!(self.committed[&index].command, command, "entry {index} has another caller");
    }

    /// A command that is refused as not applied is never applied, on any node.
    pub(crate) fn check_refusal(&mut self, command: Bytes) {
        assert!(!self.applied.contains(&command), "the applied command {command:?} was refused");
        self.refused.insert(command);
    }

    /// The entry applied at `index`.
    pub(crate) fn committed(&self, index: u64) -> Option<&Entry> {
        self.committed.get(&index)
    }

    pub(crate) fn acknowledged(&mut self, index: u64) {
        self.last_acknowledged = self.last_acknowledged.max(index);
    }

    pub(crate) fn last_acknowledged(&self) -> u64 {
        self.last_acknowledged
    }
}
