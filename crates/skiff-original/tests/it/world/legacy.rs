//! A peer like those that the original's users script. It follows and votes, saves immediately, and
//! omits optional fields from its responses.

use fastrand::Rng;
use skiff_original::{Answer, AppendEntries, Entry, Question, RequestVote};

#[derive(Debug, Default)]
pub(crate) struct Old {
    term: u64,
    voted_for: Option<String>,
    pub(crate) log: Vec<Entry>,
}

impl Old {
    pub(crate) fn answer(&mut self, question: Question, rng: &mut Rng) -> Answer {
        let asked = match &question {
            Question::RequestVote(asked) => asked.term,
            Question::AppendEntries(asked) => asked.term,
        };
        let asked = asked.expect("ours name their terms");
        if asked > self.term {
            self.term = asked;
            self.voted_for = None;
        }
        let agrees = asked == self.term
            && match question {
                Question::RequestVote(asked) => self.votes(asked),
                Question::AppendEntries(asked) => self.appends(asked),
            };
        // A rejection of a stale term must include the current term, or the sender would not learn
        // it.
        let term = (asked < self.term || rng.bool()).then_some(self.term);
        Answer { term, agrees }
    }

    fn votes(&mut self, asked: RequestVote) -> bool {
        let last = (asked.last_log_term.unwrap_or(0), asked.last_log_index.unwrap_or(0));
        let own = (self.log.last().map_or(0, |last| last.term), self.log.len() as u64);
        let free = self.voted_for.is_none() || self.voted_for == asked.candidate_id;
        let agrees = free && last >= own;
        if agrees {
            self.voted_for = asked.candidate_id;
        }
        agrees
    }

    fn appends(&mut self, asked: AppendEntries) -> bool {
        let prev = usize::try_from(asked.prev_log_index.unwrap_or(0)).unwrap();
        if prev > 0 && self.log.get(prev - 1).map(|one| one.term) != asked.prev_log_term {
            return false;
        }
        for (at, entry) in (prev..).zip(asked.entries) {
            if self.log.get(at).is_some_and(|one| one.term != entry.term) {
                self.log.truncate(at);
            }
            if at == self.log.len() {
                self.log.push(entry);
            }
        }
        true
    }
}
