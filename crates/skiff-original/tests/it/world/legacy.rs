//! A simulated peer, like the scripted peers of programs that use the 2014 library. The peer
//! follows and votes, saves immediately, and may omit the term from a reply.

use fastrand::Rng;
use skiff_original::{Answer, AppendEntries, Entry, Question, RequestVote};

#[derive(Debug, Default)]
pub(crate) struct LegacyPeer {
    term: u64,
    voted_for: Option<String>,
    pub(crate) log: Vec<Entry>,
}

impl LegacyPeer {
    pub(crate) fn answer(&mut self, question: Question, rng: &mut Rng) -> Answer {
        let request_term = match &question {
            Question::RequestVote(request) => request.term,
            Question::AppendEntries(request) => request.term,
        };
        let request_term = request_term.expect("a Skiff node always sends its term");
        if request_term > self.term {
            self.term = request_term;
            self.voted_for = None;
        }
        let agrees = request_term == self.term
            && match question {
                Question::RequestVote(request) => self.on_request_vote(request),
                Question::AppendEntries(request) => self.on_append_entries(request),
            };
        // A rejection of a stale term must include the current term, or the sender would not learn
        // that its own term is stale.
        let term = (request_term < self.term || rng.bool()).then_some(self.term);
        Answer { term, agrees }
    }

    fn on_request_vote(&mut self, request: RequestVote) -> bool {
        let candidate_last =
            (request.last_log_term.unwrap_or(0), request.last_log_index.unwrap_or(0));
        let own_last = (self.log.last().map_or(0, |last| last.term), self.log.len() as u64);
        let can_vote = self.voted_for.is_none() || self.voted_for == request.candidate_id;
        let agrees = can_vote && candidate_last >= own_last;
        if agrees {
            self.voted_for = request.candidate_id;
        }
        agrees
    }

    fn on_append_entries(&mut self, request: AppendEntries) -> bool {
        let prev = usize::try_from(request.prev_log_index.unwrap_or(0)).unwrap();
        if prev > 0 && self.log.get(prev - 1).map(|entry| entry.term) != request.prev_log_term {
            return false;
        }
        for (offset, entry) in (prev..).zip(request.entries) {
            if self.log.get(offset).is_some_and(|local| local.term != entry.term) {
                self.log.truncate(offset);
            }
            if offset == self.log.len() {
                self.log.push(entry);
            }
        }
        true
    }
}
