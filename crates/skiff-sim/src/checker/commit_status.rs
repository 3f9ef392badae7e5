//! The commit status reported for a command with an unknown outcome is correct and stays correct.

use skiff_replica::{CommitStatus, Index, Position};

use crate::failure::{Verdict, must};

/// Checks the status reported for the command at `position` against its current commit state.
pub(crate) fn reported(status: CommitStatus, position: Position, is_committed: bool) -> Verdict {
    match status {
        CommitStatus::Applied => must(is_committed, || {
            format!("the command at {position} was reported as applied, but is not committed")
        }),
        CommitStatus::Never => must(!is_committed, || {
            format!("the command at {position} was reported as never applied, but is committed")
        }),
        CommitStatus::Undecided => Ok(()),
        status => Err(format!("unexpected commit status for the command at {position}: {status}")),
    }
}

/// Rechecks a status at the end of the run. `index` is `None` unless the command was committed
/// exactly once, since other commands may be identical.
pub(crate) fn recheck(
    status: CommitStatus,
    position: Position,
    is_committed: bool,
    index: Option<Index>,
) -> Verdict {
    let is_there = is_committed && index.is_none_or(|index| index == position.index);
    must(is_there == (status == CommitStatus::Applied), || {
        format!(
            "the command at {position} was reported as {status}, but its committed index is {index:?}"
        )
    })
}
