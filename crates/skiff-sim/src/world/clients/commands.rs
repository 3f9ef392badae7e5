//! Checks that a successful command is in the log, in its order and at the index that it returned.

use bytes::{Buf, Bytes};
use skiff_replica::{Index, core::Payload};

use super::attempts::{Attempt, WorkloadCall};
use crate::{
    checker::submission_order::SubmissionOrder,
    failure::must,
    plan::Request,
    world::{cluster::Cluster, context::Step},
};

/// The commands that were sent to one process.
#[derive(Default)]
pub(super) struct Commands {
    order: SubmissionOrder,
    last_ordered: Option<usize>,
}

impl Commands {
    /// Records the attempt of an ordered command. Returns the previous one.
    pub(super) const fn submit_ordered(&mut self, attempt: usize) -> Option<usize> {
        self.last_ordered.replace(attempt)
    }

    /// Returns the state machine's response. `index` is known if the command completed locally.
    pub(super) fn succeeded(
        &mut self,
        cluster: &mut Cluster<'_>,
        attempt: &Attempt,
        WorkloadCall { call, command, .. }: &WorkloadCall,
        mut index: Option<Index>,
        mut response: Bytes,
    ) -> Step<Bytes> {
        let follows = cluster.raft(attempt.node).is_some_and(|raft| !raft.is_leader());
        let cx = &mut cluster.cx;
        if call.request == Request::IndexedCommand {
            let returned = response.try_get_u64_le().ok().map(Index);
            index = Some(cx.check("answers", returned.ok_or("a response lacks its index"))?);
            cx.coverage.indexed_commands += 1;
            cx.coverage.indexed_forwarded += u64::from(follows);
        }
        if let Some(index) = index {
            let payload = cx.reference.entry(index).map(|entry| &entry.payload);
            let verdict =
                must(matches!(payload, Some(Payload::Command(it)) if it == command), || {
                    format!("a command returned index {index}, but is not there")
                });
            cx.checkers.strict("answers", verdict)?;
        }
        cx.checkers.strict("answers", cx.checkers.responses.succeeded(command))?;
        cx.reached.commands_answered += 1;
        // An ordered command that was forwarded returns no index. The checkers know the index,
        // unless an equal command was committed too.
        if call.request == Request::OrderedCommand
            && let Some(index) = index.or_else(|| cx.checkers.responses.only_index_of(command))
        {
            cx.coverage.ordered_commands += 1;
            cx.coverage.ordered_forwarded += u64::from(follows);
            let verdict = self.order.succeeded(attempt.token, index);
            cx.checkers.strict("submission_order", verdict)?;
        }
        Ok(response)
    }
}
