//! A leader only appends to its own log (dissertation 3.2).

use skiff_replica::{Position, Term, core::Raft};

use crate::failure::{Verdict, must};

/// A node that led `term` with its log ending at `last` is observed again.
pub(crate) fn observe(raft: &Raft, term: Term, last: Position) -> Verdict {
    let still_leads = raft.is_leader() && raft.term() == term;
    must(!still_leads || raft.term_at(last.index) == Some(last.term), || {
        format!("the leader of term {term} removed entry {last} from its own log")
    })
}
