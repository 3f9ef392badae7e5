//! Checks that an overloaded cluster keeps doing useful work, and refuses nothing that it can do.
//!
//! One resource limits the cluster to ten commands a second, and clients send more without waiting
//! for the answers. Most of the capacity must go to commands that succeed, few may end with an
//! unknown outcome, reads must get through, and the cluster must serve again soon after the load.
//! Bursts and a stall must fail nothing, before and after it. A slightly slower follower must still
//! serve reads, and a far slower one must not slow the others down.

use std::collections::BTreeMap;

use bytes::Bytes;
use skiff_replica::transport::{Ask, Consistency, Outcome};

use super::{
    cluster::{self, LabCluster, TICK},
    links::SlowLinks,
};
use crate::{
    failure::must,
    plan::{MS, SECOND, SimPlan},
    random::{pick, stream},
    registers::Registers,
    workload::Workload,
    world::node::Fallible,
};

const COMMAND_BYTES: usize = 20_000;
/// The time that the scarce resource takes for one command.
const COMMAND_TIME: u64 = 100 * MS;
const READ_TIMEOUT: u64 = SECOND;
const MEASURED_TIME: u64 = 10 * SECOND;
const RECOVERY_TIME: u64 = 2 * SECOND;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Resource {
    Link,
    Disk,
    StateMachine,
}

#[derive(Clone, Copy, Debug)]
struct Load {
    resource: Resource,
    /// The offered load, in percent of the capacity.
    percent: u64,
    timeout: u64,
    /// Whether the clients also send commands to the followers.
    is_forwarded: bool,
    /// The node that gets the reads, as an offset from the leader.
    reader: usize,
}

const TWICE_THE_CAPACITY: Load = Load {
    resource: Resource::StateMachine,
    percent: 200,
    timeout: SECOND,
    is_forwarded: false,
    reader: 0,
};

/// The results of the requests that were sent in one phase.
#[derive(Debug, Default)]
struct Results {
    succeeded: u64,
    refused: u64,
    unknown: u64,
    failed_reads: u64,
}

pub(super) fn check(seed: u64) -> Fallible {
    let random = &mut stream(seed, 172);
    let load = Load {
        resource: pick(random, &[Resource::Link, Resource::Disk, Resource::StateMachine]),
        percent: pick(random, &[140, 200, 1_000]),
        timeout: pick(random, &[1, 3]) * SECOND,
        is_forwarded: random.bool(),
        reader: 0,
    };
    check_load(seed, load)?;
    check_full_forwarding_link(seed)?;
    check_slower_followers(seed)?;
    check_lulls(seed)
}

fn check_load(seed: u64, load: Load) -> Fallible {
    let plan = SimPlan::new(seed, 3, 0);
    let cluster = &mut LabCluster::bootstrap(cluster::lab_for(&plan), 3, 0)?;
    limit(cluster, load.resource);
    let checked = check_burst_and_stall(cluster, load)
        .and_then(|()| check_steady(cluster, load))
        .and_then(|()| check_later_bursts(cluster, load));
    Ok(checked.map_err(|error| format!("{error}, with {load:?}"))?)
}

/// A burst fills a follower's link before the first refusal, so each refusal misses its deadline.
fn check_full_forwarding_link(seed: u64) -> Fallible {
    let plan = SimPlan::new(seed, 3, 0);
    let cluster = &mut LabCluster::bootstrap(cluster::lab_for(&plan), 3, 0)?;
    limit(cluster, Resource::Link);
    let follower = (cluster.leader + 1) % 3;
    for _ in 0..40 {
        cluster.send_within(follower, command(), SECOND)?;
    }
    let load =
        Load { resource: Resource::Link, percent: 1_000, is_forwarded: true, ..TWICE_THE_CAPACITY };
    send_for(cluster, load, 5 * SECOND, &mut Results::default())?;
    Ok(check_steady(cluster, load).map_err(|error| format!("{error}, behind a full link"))?)
}

fn check_slower_followers(seed: u64) -> Fallible {
    // Only the first of these followers gets the reads.
    for (percent, reader) in [(108, 1), (140, 0), (300, 0)] {
        let plan = SimPlan::new(seed, 3, 0);
        let cluster = &mut LabCluster::bootstrap(cluster::lab_for(&plan), 3, 0)?;
        let load = Load { reader, ..TWICE_THE_CAPACITY };
        limit(cluster, load.resource);
        let [follower, _] = cluster.followers();
        cluster.lab.nodes[follower].process.apply_time = COMMAND_TIME * percent / 100;
        send_for(cluster, load, 20 * SECOND, &mut Results::default())?;
        let checked = check_steady(cluster, load);
        checked.map_err(|error| format!("{error}, beside a follower that takes {percent} %"))?;
    }
    Ok(())
}

/// In a lull the leader is busy, but refuses nothing, as when its followers throttle their commands.
fn check_lulls(seed: u64) -> Fallible {
    let plan = SimPlan::new(seed, 3, 0);
    let cluster = &mut LabCluster::bootstrap(cluster::lab_for(&plan), 3, 0)?;
    let load = TWICE_THE_CAPACITY;
    limit(cluster, load.resource);
    send_for(cluster, load, 5 * SECOND, &mut Results::default())?;
    let mut results = Results::default();
    let mut open = send_for(cluster, Load { percent: 95, ..load }, 4 * SECOND, &mut results)?;
    open.extend(send_for(cluster, load, 4 * SECOND, &mut results)?);
    await_answers(cluster, open, &mut results)?;
    must(results.unknown + results.failed_reads == 0, || format!("a lull led to {results:?}"))?;

    // A light load ends the shedding, although it never leaves the queue empty for long.
    send_for(cluster, Load { percent: 30, ..load }, 3 * SECOND, &mut Results::default())?;
    let mut results = Results::default();
    let open = send_for(cluster, Load { percent: 1_000, ..load }, SECOND / 15, &mut results)?;
    await_answers(cluster, open, &mut results)?;
    Ok(must(results.refused == 0, || format!("a burst after a light load had {results:?}"))?)
}

fn limit(cluster: &mut LabCluster<'_>, resource: Resource) {
    let bytes = COMMAND_BYTES as u64;
    if resource == Resource::Link {
        // The leader sends each command to two followers.
        cluster.lab.links = Some(SlowLinks::new(vec![0; 3], 2 * bytes * SECOND / COMMAND_TIME));
    }
    for node in &mut cluster.lab.nodes {
        match resource {
            Resource::Link => {}
            Resource::Disk => node.process.byte_time = COMMAND_TIME / bytes,
            Resource::StateMachine => node.process.apply_time = COMMAND_TIME,
        }
    }
}

fn check_burst_and_stall(cluster: &mut LabCluster<'_>, load: Load) -> Fallible {
    // This takes 3 s, and an impatient caller at its end must not fail the patient ones.
    let mut results = Results::default();
    let burst = Load { percent: 300, timeout: 7 * SECOND, ..load };
    let mut open = send_for(cluster, burst, SECOND, &mut results)?;
    cluster.send_within(cluster.leader, command(), SECOND)?;
    open.extend(send_for(cluster, Load { percent: 100, ..burst }, SECOND, &mut results)?);
    await_answers(cluster, open, &mut results)?;

    let calm = Load { percent: 30, timeout: 3 * SECOND, ..load };
    cluster.run_for(RECOVERY_TIME)?;
    cluster.lab.nodes.iter_mut().for_each(|node| node.process.is_machine_paused = true);
    let mut open = send_for(cluster, calm, 2 * SECOND, &mut results)?;
    cluster.lab.nodes.iter_mut().for_each(|node| node.process.is_machine_paused = false);
    open.extend(send_for(cluster, calm, SECOND, &mut results)?);
    await_answers(cluster, open, &mut results)?;
    Ok(must(results.refused + results.unknown == 0, || {
        format!("a burst or a stall within the deadlines had {results:?}")
    })?)
}

fn check_steady(cluster: &mut LabCluster<'_>, load: Load) -> Fallible {
    // The commands that arrive until the leader has measured its speed must drain first.
    let onset = if load.resource == Resource::Disk { 25 } else { 5 } * load.timeout;
    send_for(cluster, load, onset, &mut Results::default())?;
    let mut results = Results::default();
    let open = send_for(cluster, load, MEASURED_TIME, &mut results)?;
    let ended_at = cluster.lab.elapsed;
    await_answers(cluster, open, &mut results)?;

    let Results { succeeded, refused, unknown, failed_reads } = results;
    let is_useful = succeeded * COMMAND_TIME >= MEASURED_TIME / 10 * 8;
    let is_certain = unknown * 20 < succeeded + refused + unknown;
    must(is_useful && is_certain && failed_reads == 0, || format!("the load had {results:?}"))?;
    cluster.request(cluster.leader, &command())?;
    let took = cluster.lab.elapsed - ended_at;
    Ok(must(took <= RECOVERY_TIME, || format!("the recovery took {} ms", took / MS))?)
}

/// Each burst exceeds the short backlog, and follows sooner than the shedding would end by itself.
fn check_later_bursts(cluster: &mut LabCluster<'_>, load: Load) -> Fallible {
    let mut results = Results::default();
    let burst = Load { percent: 1_000, is_forwarded: false, ..load };
    for _ in 0..3 {
        cluster.run_for(SECOND)?;
        let open = send_for(cluster, burst, load.timeout / 15, &mut results)?;
        await_answers(cluster, open, &mut results)?;
    }
    Ok(must(results.refused + results.unknown == 0, || format!("later bursts had {results:?}"))?)
}

fn command() -> Ask {
    let mut command = Registers.command(1).to_vec();
    command.resize(COMMAND_BYTES, 0);
    Ask::Forward(Box::new(Ask::Command(command.into())))
}

#[derive(Clone, Copy)]
enum Kind {
    Command,
    Read,
}

/// The requests without an answer, by their IDs.
type Open = BTreeMap<u64, Kind>;

/// Sends commands at the load's rate, and two reads a second. The answers stay in the lab.
fn send_for(
    cluster: &mut LabCluster<'_>,
    load: Load,
    duration: u64,
    results: &mut Results,
) -> Fallible<Open> {
    let mut open = Open::new();
    let mut sent = 0;
    for elapsed in (0..duration / TICK).map(|tick| tick * TICK) {
        while sent * COMMAND_TIME * 100 <= elapsed * load.percent {
            let node = if load.is_forwarded { usize::try_from(sent % 3)? } else { cluster.leader };
            cluster.send_within(node, command(), load.timeout)?;
            open.insert(cluster.last_request, Kind::Command);
            sent += 1;
        }
        if elapsed.is_multiple_of(SECOND / 2) {
            let read = Ask::Query { query: Bytes::new(), consistency: Consistency::Linearizable };
            cluster.send_within((cluster.leader + load.reader) % 3, read, READ_TIMEOUT)?;
            open.insert(cluster.last_request, Kind::Read);
        }
        cluster.lab.advance(TICK)?;
    }
    count_answers(cluster, &mut open, results);
    Ok(open)
}

fn await_answers(cluster: &mut LabCluster<'_>, mut open: Open, results: &mut Results) -> Fallible {
    // Each request is answered by its deadline.
    while !open.is_empty() {
        cluster.lab.advance(TICK)?;
        count_answers(cluster, &mut open, results);
    }
    Ok(())
}

fn count_answers(cluster: &mut LabCluster<'_>, open: &mut Open, results: &mut Results) {
    cluster.lab.answers.retain(|answer| {
        let Some(kind) = open.remove(&answer.id) else { return true };
        match (kind, &answer.result) {
            (Kind::Read, result) => results.failed_reads += u64::from(result.is_err()),
            (Kind::Command, Ok(_)) => results.succeeded += 1,
            (Kind::Command, Err(it)) if it.outcome == Outcome::NotApplied => results.refused += 1,
            (Kind::Command, Err(_)) => results.unknown += 1,
        }
        false
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_overloaded_cluster_keeps_doing_useful_work() {
        let mut failures = Vec::new();
        for resource in [Resource::Link, Resource::Disk, Resource::StateMachine] {
            for percent in [140, 200, 1_000] {
                for (timeout, is_forwarded) in [(1, false), (1, true), (3, false), (3, true)] {
                    let load = Load {
                        resource,
                        percent,
                        timeout: timeout * SECOND,
                        is_forwarded,
                        reader: 0,
                    };
                    failures.extend(check_load(1, load).err().map(|error| error.to_string()));
                }
            }
        }
        for check in [check_full_forwarding_link, check_slower_followers, check_lulls] {
            failures.extend(check(1).err().map(|error| error.to_string()));
        }
        assert!(failures.is_empty(), "{failures:#?}");
    }
}
