//! Restores a backup as a new single-node cluster, which must hold its state and serve a command.

use skiff_replica::{
    Index, Input, InstanceId, Instant, Job, LocalRequest, Sessions, Term, Token,
    core::{NodeId, Raft},
    fencing::jump,
    storage::{Opening, SnapshotSource},
};
use skiff_wal::{
    Log, LogId, Options,
    backup::{Backup, Restore, restore},
    disk::sim::SimDisk,
};

use crate::{
    checker::snapshots::is_same_content,
    failure::must,
    plan::SECOND,
    world::{
        context::Context,
        node::{Fallible, Launcher, Standalone},
    },
};

/// The maximum number of wake-ups before the restored node must serve.
const WAKEUPS_MAX: u32 = 50;
const TOKEN: Token = Token(1);

/// The backup's `content`, with what the restored node may have added to its session `table`.
fn expected_state(table: &Sessions, index: Index, mut content: &[u8]) -> Fallible<Vec<u8>> {
    // The genesis snapshot has no session table. The node's may have a record of rejections.
    if index == Index(1) {
        let is_unused = table.is_empty() && table.feed_holds().is_empty();
        let head = if is_unused { table.head() } else { Default::default() };
        return Ok([&head[..], content].concat());
    }
    // A backup from below feature level 8 gets a secret. Any other keeps its own.
    let mut saved = Sessions::read_head(&mut content).map_err(|error| error.to_string())?;
    if let Some(added) = table.secret() {
        saved.offer_secret(added.since, added.secret);
    }
    Ok([&saved.head()[..], content].concat())
}

/// Restores `backup`, and runs the node until it leads. Its state must then equal `content`, and it
/// must apply a command.
pub(super) fn check(
    cx: &Context<'_>,
    launcher: &Launcher<'_>,
    backup: &Backup<SimDisk>,
    content: &[u8],
) -> Fallible {
    let mut node = start(launcher, backup, cx.seed(0xbac).into())?;
    let mut command = Some(cx.workload.command(cx.seed(0)));
    let mut input = None;
    let index = backup.info().meta.position.index;
    node.now = Instant(SECOND);
    for _ in 0..WAKEUPS_MAX {
        for job in node.run(input.take())? {
            match job {
                Job::Apply(apply) if apply.tokens.iter().any(|it| it.1 == TOKEN) => return Ok(()),
                Job::Refuse { .. } | Job::Stop(_) => Err(format!("the node emitted {job:?}"))?,
                _ => {}
            }
        }
        let applied = node.machine().applier().applied();
        let is_ready = node.replica().raft().is_some_and(Raft::is_leader) && applied >= index;
        if let Some(call) = command.take_if(|_| is_ready).map(LocalRequest::Command) {
            let expected = expected_state(node.machine().applier().sessions(), index, content)?;
            let state = node.machine().snapshot(applied)?;
            must(is_same_content(&state, &expected), || {
                format!("the state ({} bytes) differs from it ({})", state.len(), expected.len())
            })?;
            node.request(TOKEN, call, SECOND);
        } else {
            // The node is outside the event queue, so its clock skips to its next timer.
            let deadline = node.replica().deadline().ok_or("the node has no work and no timer")?;
            node.now = node.now.max(deadline);
            input = Some(Input::Timeout);
        }
    }
    Err(format!("the node does not serve: {:?}", node.replica().status()).into())
}

fn start(launcher: &Launcher<'_>, backup: &Backup<SimDisk>, seed: u128) -> Fallible<Standalone> {
    let disk = SimDisk::new();
    let options = Options { fresh_log: LogId(seed), ..launcher.options() };
    let cluster = "sim".to_owned();
    let name = "restored".to_owned();
    let node = NodeId(seed << 2 | 1);
    let instance = InstanceId(seed << 1 | 1);
    // The simulation has no wall clock, so this is the jump of a clock that was never set.
    let term = Term(jump(backup.info().meta.position.term.0, 0));
    let new = Restore { cluster, name, address: String::new(), node, instance, term, options };
    let identity = restore(disk.clone(), backup, &new)?;
    let opening = Opening { cluster: new.cluster, name: Some(new.name), ..Opening::default() };
    let opened = Log::open(disk, &opening, options)?;
    must(
        (opened.identity.node, opened.identity.instance) == (identity.node, Some(instance)),
        || format!("the data directory has the wrong identity: {:?}", opened.identity),
    )?;
    Standalone::new(launcher, opened)
}
