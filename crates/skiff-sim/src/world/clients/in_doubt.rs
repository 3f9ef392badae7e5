//! Commands with an unknown outcome, whose clients query the commit status later.

use bytes::Bytes;
use skiff_replica::{CommitStatus, EntryPosition, Refused};

use crate::{
    plan::SECOND,
    world::{
        cluster::Cluster,
        context::{Context, Response, Step},
        queue::ClientEvent,
    },
};

const CHECKER: &str = "fates";

#[derive(Default)]
pub(super) struct InDoubt(Vec<Command>);

struct Command {
    position: EntryPosition,
    command: Bytes,
    since: u64,
    /// The final commit status that a node reported.
    status: Option<CommitStatus>,
}

impl InDoubt {
    /// Schedules a query at a random node.
    pub(super) fn add(&mut self, cx: &mut Context<'_>, position: EntryPosition, command: Bytes) {
        let node = cx.random.client.usize(0..cx.plan.node_count());
        let delay = cx.random.client.u64(0..2 * SECOND);
        cx.queue.after(delay, node, ClientEvent::QueryStatus(self.0.len()));
        self.0.push(Command { position, command, since: cx.now(), status: None });
    }

    pub(super) fn position(&self, number: usize) -> EntryPosition {
        self.0[number].position
    }

    /// The number of commands that are too old to be still in flight. They come first.
    pub(super) fn settled(&self, now: u64) -> usize {
        self.0.partition_point(|command| now - command.since >= SECOND)
    }

    pub(super) fn responded(
        &mut self,
        cluster: &mut Cluster<'_>,
        node: usize,
        number: usize,
        response: Response,
    ) -> Step {
        // The node is stopping, or the deadline passed during a pause.
        if let Err(Refused::Stopped { .. } | Refused::Timeout { .. }) = response {
            return Ok(());
        }
        // The checkers must first see the entries that the node has just committed.
        cluster.observe(node)?;
        let has_stopped = cluster.raft(node).is_none();
        let cx = &mut cluster.cx;
        let response = response.map_err(|it| format!("n{node} rejected a status query: {it:?}"));
        let status = String::from_utf8_lossy(&cx.check(CHECKER, response)?).parse();
        let status: CommitStatus = cx.check(CHECKER, status)?;
        if status != CommitStatus::Undecided {
            self.0[number].status = Some(status);
        }
        cx.reached.asked_afterwards += 1;
        cx.reached.found_applied += u64::from(status == CommitStatus::Applied);
        cx.reached.found_never += u64::from(status == CommitStatus::Never);
        if status == CommitStatus::Applied && (cx.plan.knobs.turn_max > 0 || has_stopped) {
            // A busy or stopping node may report a commit before the checkers have seen it, so the
            // status is checked at the end of the run.
            return Ok(());
        }
        cx.checkers.status_reported(status, self.position(number).place())
    }

    /// At the end of the run, checks that every reported commit status was correct.
    pub(super) fn check(&self, cx: &Context<'_>) -> Step {
        self.0.iter().try_for_each(|Command { position, command, status, .. }| {
            let check = |it| cx.checkers.check_commit_status(it, position.place(), command);
            status.map_or(Ok(()), check)
        })
    }
}
