//! Checks and counts the events that replicas emit.

use skiff_replica::{ComparisonSubject, Event, Standing, core::Raft};

use crate::{
    failure::must,
    plan::Forming,
    world::{cluster::Cluster, context::Step},
};

pub(super) fn handle(cluster: &mut Cluster<'_>, node: usize, event: &Event) -> Step {
    cluster.cx.trace(node, || format!("emits {event:?}"));
    cluster.nodes[node].record_event(&mut cluster.cx, event);
    cluster.cx.checkers.processes[node].events.record(event);
    count(cluster, node, event);
    check(cluster, node, event)
}

/// Checks that an event is justified, and agrees with the node's state.
fn check(Cluster { cx, nodes, .. }: &mut Cluster<'_>, node: usize, event: &Event) -> Step {
    let now = nodes[node].now(cx);
    let Some(replica) = nodes[node].replica() else { return Ok(()) };
    match event {
        Event::SnapshotSent { node: to, .. } => {
            cx.checkers.in_flight.reset_in_flight(node, *to);
            Ok(())
        }
        Event::TransferStarted { .. } => {
            cx.coverage.stall_transfers += u64::from(replica.status().stalled.is_some());
            Ok(())
        }
        Event::LogCompacted { base } => {
            // A durable state machine replays the log from its checkpoint after a crash. Other
            // state machines have no checkpoint, and pass.
            let checkpoint = nodes[node].checkpoint().unwrap_or(*base);
            cx.require("marks", base.index <= checkpoint.index, || {
                format!("n{node} compacted its log to {base}, past its checkpoint at {checkpoint}")
            })?;
            let transfers = &cx.checkers.processes[node].transfers;
            cx.check("snapshots", transfers.compacted(node, replica, now, base.index))
        }
        Event::SnapshotInstalled { position } => {
            let members = replica.raft().and_then(|it| it.memberships_from(position.index).next());
            members.map_or(Ok(()), |members| cx.checkers.snapshot_members(position.index, members))
        }
        Event::MachineStalled { .. } | Event::MachineResumed => {
            let stalls = &mut cx.checkers.processes[node].stalls;
            let is_stalled = matches!(event, Event::MachineStalled { .. });
            let timeout = cx.plan.stall_timeout;
            let verdict = if is_stalled { stalls.stalled(now, timeout) } else { stalls.resumed() };
            cx.check("stalls", verdict)?;
            let agrees =
                replica.status().stalled.is_some() == is_stalled || replica.raft().is_none();
            cx.require("stalls", agrees, || format!("the health contradicts {event:?}"))
        }
        // No fault changes a response.
        Event::ReplicasDiffer(found) if found.subject != ComparisonSubject::State => {
            cx.checkers.strict("state_machine_safety", Err(format!("n{node} reports that {found}")))
        }
        // Only an injected disk fault, such as a full disk, excuses a timer that cannot fire.
        Event::TimerFailed { reason, .. } => {
            let is_excused =
                nodes.iter().any(|node| node.may_have_been_full() || node.history().was_detached);
            let verdict = must(is_excused, || format!("the timer of n{node} failed: {reason}"));
            cx.checkers.strict("timers", verdict)
        }
        Event::Reverted { node: peer, .. } => {
            // A follower can lose acknowledged entries only if a fault has destroyed synced data.
            let is_possible = nodes.iter().any(|it| it.disk.is_corrupt() || it.history().wipes > 0);
            cx.require("no_false_alarm", is_possible, || {
                format!("n{node} wrongly reported that {peer} lost its log")
            })
        }
        _ => Ok(()),
    }
}

/// Updates the coverage counters. Every node emits the events about a member, so these are counted
/// only on that member's own node.
fn count(cluster: &mut Cluster<'_>, number: usize, event: &Event) {
    let leader = cluster.leader();
    let has_wiped_member = cluster.has_wiped_member();
    let Cluster { cx, nodes, .. } = cluster;
    let node = &nodes[number];
    let reached = &mut cx.reached;
    let is_own = |name: &String| *name == format!("n{number}");
    let is_joint = |node: usize| nodes[node].raft().is_some_and(|it| it.membership().is_joint());
    match event {
        Event::Formed { founder, .. } if founder.as_ref().is_none_or(is_own) => {
            reached.clusters_formed += 1;
            reached.formed_by_joins += u64::from(cx.plan.knobs.forming != Forming::Closed);
            reached.formed_after_crash += u64::from(nodes.iter().any(|it| it.history().starts > 1));
        }
        Event::SnapshotTaken { .. } => reached.snapshots_taken += 1,
        Event::NeedsSnapshot { .. } if node.raft().is_some_and(is_changing_membership) => {
            reached.needed_in_change += 1
        }
        Event::LogCompacted { .. } => reached.compactions += 1,
        Event::SnapshotReceiving { .. } => reached.snapshots_offered += 1,
        Event::SnapshotInstalled { .. } if node.raft().is_some() => {
            reached.snapshots_installed += 1;
            let is_joint = is_joint(number) || leader.is_some_and(is_joint);
            reached.installed_while_joint += u64::from(is_joint);
        }
        Event::SnapshotInstalled { .. } if node.is(Standing::Fresh) => {
            reached.snapshots_begun_with += 1
        }
        Event::SnapshotInstalled { .. } => reached.holes_covered += 1,
        Event::SnapshotAborted { .. } => reached.snapshots_aborted += 1,
        Event::MemberMoved { name, .. } if is_own(name) => reached.moved += 1,
        Event::MemberJoined { name, .. } if is_own(name) => reached.admissions += 1,
        Event::MemberLeft { name, .. } if is_own(name) => reached.removals += 1,
        Event::MemberPromoted { name, .. } if is_own(name) => {
            reached.promotions += 1;
            reached.back_after_wipe += u64::from(has_wiped_member && node.history().wipes > 0);
        }
        Event::MachineStalled { .. } => cx.coverage.machines_stalled += 1,
        Event::SlowDisk { .. } => reached.slow_disks += 1,
        Event::TransferStarted { .. } => reached.transfers += 1,
        Event::TransferDone { .. } => reached.transfers_done += 1,
        Event::TransferAborted { .. } => reached.transfers_aborted += 1,
        _ => {}
    }
}

fn is_changing_membership(raft: &Raft) -> bool {
    let members = raft.membership();
    !members.wishes.is_empty() || members.is_joint() || raft.committed_membership().1 != *members
}
