//! While a lease is unexpired on its holder's clock, no leader of a later term has been elected,
//! and the lease's index covers every committed entry (dissertation 6.4.1).

use skiff_replica::{Index, Term, core::Lease};

use crate::failure::{Verdict, must};

/// `node` leads `term` and holds an unexpired lease. `elected` is the latest term with a leader.
pub(crate) fn held(
    node: usize,
    term: Term,
    lease: Lease,
    elected: Term,
    committed: Index,
) -> Verdict {
    must(elected <= term, || {
        format!("n{node} holds a lease in term {term}, but term {elected} has a leader")
    })?;
    must(lease.index >= committed, || {
        format!("n{node} holds a lease at index {}, but {committed} is committed", lease.index)
    })
}
