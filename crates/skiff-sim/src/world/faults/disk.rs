//! Slow, full, failing, lying and corrupt disks.

use skiff_replica::Index;
use skiff_wal::disk::Disk;

use super::{corruption, outsiders::Outsiders};
use crate::{
    plan::{Action, Damage, Fault, Lie, Mode},
    world::{
        cluster::Cluster,
        node::{Crash, FOREVER},
        queue::Event,
    },
};

/// Injects a disk fault. `number` is the action's number in the plan. Access through `failing`
/// marks the disk, so that the checkers allow the node to stop with an I/O error.
pub(super) fn inject(
    cluster: &mut Cluster<'_>,
    outsiders: &mut Outsiders,
    number: usize,
    action: Action,
) -> bool {
    let now = cluster.cx.now();
    match action {
        Action::Fault(Fault::SlowDisk { who, each, nanos }) => {
            cluster.target(who).0.disk.slow_down(each, now.saturating_add(nanos));
        }
        Action::Fault(Fault::SlowDisks { each, nanos }) => {
            let until = now.saturating_add(nanos);
            cluster.nodes.iter_mut().for_each(|node| node.disk.slow_down(each, until));
        }
        Action::Fault(Fault::FullDisk { who, nanos }) => {
            cluster.target(who).0.disk.failing().limit(Some(0));
            cluster.cx.queue.after(nanos, cluster.find(who), Event::ActionEnds(number));
        }
        Action::Fault(Fault::FailSync { who, nth }) => {
            cluster.target(who).0.disk.failing().fail_sync(nth)
        }
        Action::Fault(Fault::FailWrite { who, nth }) => {
            cluster.target(who).0.disk.failing().fail_write(nth)
        }
        Action::Fault(Fault::FailReads { who, count }) => {
            cluster.target(who).0.disk.failing().fail_reads(count)
        }
        Action::Fault(Fault::Lie { who, lie, place }) => {
            start_lying(cluster, cluster.find(who), lie, place)
        }
        Action::Fault(Fault::Damage { who, damage: kind, place: seed, down }) => {
            let number = cluster.find(who);
            let (node, cx) = cluster.target(who);
            if kind == Damage::Wipe && cx.plan.mode == Mode::Crash {
                // The cluster must survive, so all other nodes must be members already.
                let are_members = cx.checkers.logs.iter().all(|it| it.last() > Index::ZERO);
                if !node.is_running() || !are_members {
                    return true;
                }
                cx.reached.wiped += 1;
            }
            // Half of the corruptions of bytes leave a node running. Whole files change only while
            // the node is down.
            let keeps_running = node.is_running() && kind.is_of_bytes() && seed >> 40 & 1 == 1;
            if !keeps_running {
                node.crash(cx, Crash::PowerCut, FOREVER);
                cx.queue.after(down, number, Event::Start);
            }
            corrupt(cluster, outsiders, number, kind, seed);
        }
        _ => return false,
    }
    true
}

pub(super) fn end(cluster: &mut Cluster<'_>, node: usize, action: Action) {
    if let Action::Fault(Fault::FullDisk { .. }) = action {
        cluster.nodes[node].disk.files().limit(None);
    }
}

/// Applies a corruption, and records it for the checkers.
fn corrupt(
    cluster: &mut Cluster<'_>,
    outsiders: &mut Outsiders,
    node: usize,
    kind: Damage,
    seed: u64,
) {
    let Cluster { cx, nodes, .. } = cluster;
    cx.trace(node, || format!("disk is corrupted: {kind:?}"));
    match kind {
        Damage::Wipe => {
            nodes[node].wipe(cx);
            outsiders.wiped(node, seed);
            // Once every node has been wiped, a second cluster may bootstrap.
            cx.checkers.is_relaxed |= nodes.iter().all(|node| node.history().wipes > 0);
        }
        Damage::RollBack => nodes[node].roll_back(cx),
        Damage::FlipBit | Damage::ZeroSector | Damage::LoseFile => {
            if !corruption::inject(cluster, node, kind, seed) {
                return;
            }
            // A node that has lost its last file cannot be distinguished from a wiped one.
            if corruption::looks_unused(cluster.nodes[node].disk.files()) {
                corrupt(cluster, outsiders, node, Damage::Wipe, seed);
            }
        }
    }
    cluster.cx.reached.damages += 1;
}

/// Makes a disk misreport its operations, and disables the checks that assume reliable disks.
fn start_lying(cluster: &mut Cluster<'_>, number: usize, lie: Lie, seed: u64) {
    let (node, cx) = cluster.node(number);
    let mut names = node.disk.files().list().unwrap_or_default();
    names.sort();
    let count = names.len().max(1) as u64;
    let Some(name) = usize::try_from(seed % count).ok().and_then(|n| names.get(n)) else { return };
    cx.trace(number, || format!("disk starts to lie: {lie:?}, {name}"));
    cx.checkers.is_relaxed = true;
    cx.reached.lies += 1;
    node.disk.set_corrupt(true);
    match lie {
        Lie::Syncs(count) => node.disk.files().lie_syncs(count),
        Lie::Astray(nth) => {
            let size = node.disk.files().content(name).map_or(1, |it| it.len() as u64).max(1);
            node.disk.files().misdirect_write(nth, name, seed / count % size / 512 * 512);
        }
        Lie::Stale(down) => {
            node.crash(cx, Crash::Kill, down);
            let older = node.disk.swap_image().image();
            node.disk.files().stale_reads(name, 0..u64::MAX, &older, 0..u64::MAX);
        }
    }
}
