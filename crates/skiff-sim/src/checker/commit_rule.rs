//! A leader advances its commit index only to an entry of its own term (dissertation 3.6.2).

use skiff_replica::{Index, core::Raft};

use crate::failure::{Verdict, must};

/// A leader has advanced its commit index from `before`.
pub(crate) fn advanced(raft: &Raft, before: Index) -> Verdict {
    let term = raft.term();
    let committed = raft.committed();
    must(raft.term_at(committed) == Some(term), || {
        let of = raft.term_at(committed);
        format!(
            "the leader of term {term} advanced its commit index from {before} to {committed}, an \
             entry of term {of:?}"
        )
    })
}
