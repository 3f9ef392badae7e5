//! The invariants that are checked at every step.

use std::collections::BTreeMap;

use skiff_original::{Answer, Entry, Question};

use super::{Disk, World};

#[derive(Default)]
pub(crate) struct Checkers {
    leaders: BTreeMap<u64, String>,
    agreed: BTreeMap<u64, Entry>,
    /// The highest index acknowledged to a client.
    last_acknowledged: u64,
}

impl Checkers {
    /// The sender has saved its term and vote, and a term has at most one leader.
    pub(crate) fn check_request(&mut self, at: usize, disk: &Disk, question: &Question) {
        match question {
            Question::RequestVote(asked) => {
                assert_eq!(asked.term, Some(disk.term), "campaigns in a term that is not saved");
                assert_eq!(asked.candidate_id, disk.voted_for, "its own vote is not saved");
                assert_eq!(asked.candidate_id, Some(World::id(at)));
            }
            Question::AppendEntries(asked) => {
                let term = asked.term.expect("a leader has a term");
                assert_eq!(term, disk.term, "leads in a term that is not saved");
                let leader = asked.leader_id.clone().expect("a leader has an id");
                let known = self.leaders.entry(term).or_insert_with(|| leader.clone());
                assert_eq!(*known, leader, "two leaders in term {term}");
            }
        }
    }

    /// A node has saved the vote or the entries that it acknowledges.
    pub(crate) fn check_response(
        &self,
        at: usize,
        disk: &Disk,
        question: &Question,
        answer: Answer,
    ) {
        assert!(answer.term <= Some(disk.term), "{at} names a term that is not saved");
        if !answer.agrees {
            return;
        }
        match question {
            Question::RequestVote(asked) => {
                assert_eq!(asked.candidate_id, disk.voted_for, "a vote that is not saved");
                assert_eq!(asked.term, Some(disk.term));
            }
            Question::AppendEntries(asked) => {
                let prev = usize::try_from(asked.prev_log_index.unwrap_or_default()).unwrap();
                let saved = disk.log.get(prev..prev + asked.entries.len());
                assert_eq!(saved, Some(&asked.entries[..]), "entries that are not saved");
            }
        }
    }

    /// All nodes apply the same entries, and only saved ones.
    pub(crate) fn check_apply(&mut self, at: usize, disk: &Disk, index: u64, entry: &Entry) {
        let place = usize::try_from(index).unwrap() - 1;
        assert_eq!(disk.log.get(place), Some(entry), "{at} applies what it has not saved");
        let agreed = self.agreed.entry(index).or_insert_with(|| entry.clone());
        assert_eq!(agreed, entry, "{at} applies something else at {index}");
    }

    /// The entry applied at `index`.
    pub(crate) fn agreed(&self, index: u64) -> Option<&Entry> {
        self.agreed.get(&index)
    }

    pub(crate) fn acknowledged(&mut self, index: u64) {
        self.last_acknowledged = self.last_acknowledged.max(index);
    }

    pub(crate) fn last_acknowledged(&self) -> u64 {
        self.last_acknowledged
    }
}
