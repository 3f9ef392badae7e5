//! Checks that a cluster which is slow but sound does not take its delays for faults.
//!
//! The other checks end the delays before they require progress, so they accept a node that discards
//! or repeats slow work. Here the distances, the links' rate and the disks' speed stay as they are.
//! The cluster must elect a leader and keep it, answer each request within a bound that follows from
//! those values, and send each entry and each chunk of a snapshot once. A leader must also find a
//! successor, transfer its leadership, and report a distance for which its timeouts are too short.
//!
//! The nodes have the library's default timeouts, which are shorter than many of the round trips.
//!
//! Round trips take up to 400 ms, links have 5 Mbit/s or more, syncs take up to 500 ms, and each
//! node is paused briefly.

use bytes::Bytes;
use fastrand::Rng;
use skiff_replica::{
    Notice,
    transport::{Ask, Consistency},
};

use super::{
    cluster::{self, LabCluster, TICK},
    links::SlowLinks,
    network::Traffic,
};
use crate::{
    failure::must,
    plan::{MS, SECOND, SimPlan, SnapshotKnobs},
    random::{pick, stream},
    registers::Registers,
    workload::Workload,
    world::node::Fallible,
};

/// The time for which the clients send requests, and the pause between two requests to one node.
const LOAD_TIME: u64 = 4 * SECOND;
const REQUEST_INTERVAL: u64 = 200 * MS;
/// A large command keeps the leader's link busy for this long, which is several election timeouts.
const LARGE_COMMAND_TIME: u64 = 800 * MS;
/// Each node is paused once for this long. With a heartbeat interval, it is below the election timeout.
const PAUSE: u64 = 60 * MS;
/// With slower disks, the target of a transfer does not store its vote within the deadline.
const TRANSFER_SYNC_MAX: u64 = 10 * MS;
/// The lab's ticks, and the heartbeat interval for which a commit index may wait.
const SLACK: u64 = 150 * MS;

/// The hardware of the cluster.
#[derive(Debug)]
struct Hardware {
    /// See [`SlowLinks`].
    distances: Vec<u64>,
    rate: u64,
    sync_time: u64,
}

impl Hardware {
    fn draw(random: &mut Rng) -> Self {
        let size = pick(random, &[3, 5]);
        // A round trip has four distances.
        let longest = pick(random, &[30, 70, 150, 300, 400]) * MS / 4;
        let shortest = pick(random, &[0, longest]);
        let distances = (0..size).map(|_| random.u64(shortest..=longest)).collect();
        let rate = pick(random, &[5, 10]) * 1_000_000 / 8;
        let sync_time = pick(random, &[0, 10, 100, 500]) * MS;
        Self { distances, rate, sync_time }
    }

    /// The longest that a request may take. Its entry crosses the network four times, and can wait
    /// for a large command, for a pause, and on two disks for one write besides its own.
    fn latency_max(&self) -> u64 {
        let round_trip = 4 * self.distances.iter().copied().max().unwrap_or(0);
        2 * round_trip + 4 * self.sync_time + LARGE_COMMAND_TIME + PAUSE + SLACK
    }

    fn large_command(&self) -> Fallible<Ask> {
        let followers = self.distances.len() as u64 - 1;
        let length = self.rate * LARGE_COMMAND_TIME / SECOND / followers;
        let mut command = Registers.command(1).to_vec();
        command.resize(length.try_into()?, 0);
        Ok(Ask::Command(command.into()))
    }
}

/// A request that has no answer yet.
struct Open {
    id: u64,
    node: usize,
    kind: &'static str,
    sent_at: u64,
}

pub(super) fn check(seed: u64) -> Fallible {
    let hardware = Hardware::draw(&mut stream(seed, 171));
    check_hardware(seed, &hardware).map_err(|error| format!("{error}, with {hardware:?}"))?;
    check_transfer_under_load(seed)?;
    check_snapshot(seed)
}

fn check_hardware(seed: u64, hardware: &Hardware) -> Fallible {
    let size = hardware.distances.len();
    let plan = SimPlan::new(seed, size, 0);
    let mut lab = cluster::lab_for(&plan);
    lab.links = Some(SlowLinks::new(hardware.distances.clone(), hardware.rate));
    let cluster = &mut LabCluster::bootstrap(lab, size, hardware.sync_time)?;
    // The first leader may have a rival whose election is still in progress.
    cluster.leader = cluster.wait_for("a leader whose log all nodes have", settled_leader)?;

    let term = cluster.raft(cluster.leader)?.term();
    let first = cluster.raft(cluster.leader)?.last().index;
    cluster.lab.traffic = Traffic::default();
    check_requests(cluster, hardware)?;

    let leader = cluster.raft(cluster.leader)?;
    must(leader.is_leader() && leader.term() == term, || "the leader did not stay".into())?;
    let needed = (leader.last().index.0 - first.0) * (size as u64 - 1);
    let sent = cluster.lab.traffic.entries;
    must(sent <= needed, || format!("the followers needed {needed} entries, but got {sent}"))?;
    check_silent_loss(cluster)?;
    check_report(cluster, hardware)?;
    // With these timeouts, near voters may elect one of their own before a distant target has won.
    let is_even = hardware.distances.iter().all(|distance| *distance == hardware.distances[0]);
    if is_even && hardware.sync_time <= TRANSFER_SYNC_MAX {
        cluster.request(cluster.leader, &Ask::Transfer { to: None })?;
        check_search_under_load(cluster)?;
    }
    Ok(())
}

/// The target of a transfer waits for two writes to catch up, and its election takes two more. Only
/// each step by itself fits into the election timeout.
fn check_transfer_under_load(seed: u64) -> Fallible {
    const SYNC_TIME: u64 = 100 * MS;

    let plan = SimPlan::new(seed, 3, 0);
    let cluster = &mut LabCluster::bootstrap(cluster::lab_for(&plan), 3, SYNC_TIME)?;
    cluster.leader = cluster.wait_for("a leader whose log all nodes have", settled_leader)?;
    let [target, _] = cluster.followers();
    for number in 0..2 {
        cluster.send(cluster.leader, Ask::Command(Registers.command(number)))?;
        cluster.run_for(TICK)?;
    }
    let to = Some(cluster::NAMES[target].to_owned());
    cluster.request(cluster.leader, &Ask::Transfer { to }).map(drop)
}

/// An unavailable leader needs a successor that is current, although each report is a round trip old.
fn check_search_under_load(cluster: &mut LabCluster<'_>) -> Fallible {
    const STEP: u64 = 5 * TICK;
    const LIMIT: u64 = 5 * SECOND;

    let leader = cluster.wait_for("a leader after the transfer", settled_leader)?;
    for step in 0..(LOAD_TIME + LIMIT) / STEP {
        if step == LOAD_TIME / STEP {
            cluster.lab.nodes[leader].process.notify(Notice::Available(false));
        }
        cluster.send(leader, Ask::Command(Registers.command(1)))?;
        cluster.run_for(STEP)?;
    }
    Ok(must(!cluster.raft(leader)?.is_leader(), || "an unavailable leader has stayed".into())?)
}

/// The leader reports round trips over 75 ms, which is half of its minimum election timeout.
fn check_report(cluster: &mut LabCluster<'_>, hardware: &Hardware) -> Fallible {
    cluster.run_for(12 * SECOND)?;
    let leader = cluster.leader;
    let others = hardware.distances.iter().enumerate().filter(|(node, _)| *node != leader);
    let farthest = others.map(|(_, distance)| *distance).max().unwrap_or(0);
    let round_trip = 2 * (hardware.distances[leader] + farthest);
    let report = cluster.replica(leader).short_timeouts();
    // Each direction is rounded up to a tick.
    let is_right = match report {
        Some(report) => round_trip + 2 * TICK > 75 * MS && report.advised >= 5 * round_trip,
        None => round_trip <= 75 * MS,
    };
    Ok(must(is_right, || format!("the report for {} ms is {report:?}", round_trip / MS))?)
}

fn settled_leader(cluster: &LabCluster<'_>) -> Option<usize> {
    let leader = cluster.common_leader()?;
    let last = cluster.raft(leader).ok()?.last().index;
    let is_current = |node| cluster.raft(node).is_ok_and(|raft| raft.status().applied == last);
    (0..cluster.lab.nodes.len()).all(is_current).then_some(leader)
}

/// Sends commands and linearizable reads to every node, and one large command to the leader.
fn check_requests(cluster: &mut LabCluster<'_>, hardware: &Hardware) -> Fallible {
    let command = Ask::Forward(Box::new(Ask::Command(Registers.command(1))));
    let read = Ask::Query { query: Bytes::new(), consistency: Consistency::Linearizable };
    let size = cluster.lab.nodes.len();
    let mut open = Vec::new();
    for round in 0..LOAD_TIME / REQUEST_INTERVAL {
        for node in 0..size {
            open.push(send(cluster, node, "command", command.clone())?);
            open.push(send(cluster, node, "read", read.clone())?);
        }
        if round == 5 {
            open.push(send(cluster, cluster.leader, "large command", hardware.large_command()?)?);
        }
        let now = cluster.lab.elapsed;
        if let Some(node) = cluster.lab.nodes.get_mut(usize::try_from(round)?) {
            node.paused_until = now + PAUSE;
        }
        for _ in 0..REQUEST_INTERVAL / TICK {
            tick(cluster, &mut open, hardware.latency_max())?;
        }
    }
    while !open.is_empty() {
        tick(cluster, &mut open, hardware.latency_max())?;
    }
    Ok(())
}

fn send(cluster: &mut LabCluster<'_>, node: usize, kind: &'static str, ask: Ask) -> Fallible<Open> {
    cluster.send(node, ask)?;
    Ok(Open { id: cluster.last_request, node, kind, sent_at: cluster.lab.elapsed })
}

/// Lets time pass, and closes the answered requests. Fails if a request is refused or late.
fn tick(cluster: &mut LabCluster<'_>, open: &mut Vec<Open>, latency_max: u64) -> Fallible {
    cluster.lab.advance(TICK)?;
    for answer in cluster.lab.answers.drain(..) {
        for Open { kind, node, .. } in open.extract_if(.., |request| request.id == answer.id) {
            must(answer.result.is_ok(), || format!("node {node} refused a {kind}: {answer:?}"))?;
        }
    }
    let Some(Open { kind, node, sent_at, .. }) = open.first() else { return Ok(()) };
    Ok(must(cluster.lab.elapsed - sent_at <= latency_max, || {
        format!("a {kind} at node {node} has no answer after {} ms", latency_max / MS)
    })?)
}

/// A custom transport may drop the last entry without a trace. No later entry reveals that gap.
fn check_silent_loss(cluster: &mut LabCluster<'_>) -> Fallible {
    let [follower, _] = cluster.followers();
    cluster.drop_entries_to(&[follower]);
    cluster.request(cluster.leader, &Ask::Command(Registers.command(1)))?;
    cluster.drop_entries_to(&[]);
    cluster.wait_for("a follower to get a lost entry", settled_leader).map(drop)
}

/// A follower catches up by a snapshot, over a link on which one chunk takes over two timeouts.
fn check_snapshot(seed: u64) -> Fallible {
    /// The links scale such a chunk up to 512 KiB.
    const CHUNK_BYTES: usize = 32;
    const RATE: u64 = 5_000_000 / 8;
    /// The leader retains no log for a follower that has been silent for this long.
    const ABSENCE: u64 = 20 * SECOND;

    let mut plan = SimPlan::new(seed, 3, 0);
    plan.knobs.snapshots = Some(SnapshotKnobs {
        entries: 10,
        bytes: u64::MAX,
        keep_entries: 0,
        keep_bytes: 0,
        piece_bytes: CHUNK_BYTES,
        window_bytes: 4 * CHUNK_BYTES as u64,
        rate: None,
    });
    cluster::run(&plan, |cluster| {
        let [follower, _] = cluster.followers();
        cluster.drop_entries_to(&[follower]);
        cluster.lab.nodes[follower].paused_until = cluster.lab.elapsed + ABSENCE;
        cluster.run_for(ABSENCE - SECOND)?;
        for number in 0..30 {
            cluster.request(cluster.leader, &Ask::Command(Registers.command(number)))?;
        }
        cluster.drop_entries_to(&[]);
        cluster.lab.links = Some(SlowLinks::new(vec![0; 3], RATE));
        cluster.wait_for("a snapshot over a slow link", |cluster| {
            let base = cluster.raft(cluster.leader).ok()?.snapshot();
            (cluster.raft(follower).ok()?.snapshot() == base).then_some(())
        })?;
        let Traffic { chunk_bytes, snapshot_bytes, .. } = cluster.lab.traffic;
        Ok(must(chunk_bytes == snapshot_bytes && chunk_bytes > 0, || {
            format!("a snapshot of {snapshot_bytes} bytes took chunks of {chunk_bytes} bytes")
        })?)
    })
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_slow_cluster_keeps_its_leader_answers_in_time_and_sends_each_entry_once() {
        let failure = |seed| super::check(seed).err().map(|it| format!("seed {seed}: {it}"));
        let failures: Vec<_> = (0..40).filter_map(failure).collect();
        assert!(failures.is_empty(), "{failures:#?}");
    }
}
