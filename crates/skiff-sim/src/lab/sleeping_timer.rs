//! Checks that a group sleeps through most of three hours before its timer, records the log time
//! meanwhile, and fires the timer punctually.
//!
//! The clocks jump from one deadline to the next, so a group that forgets to set a deadline misses
//! the timer.

use skiff_replica::{LogTime, Notice};

use super::cluster::{self, LabCluster};
use crate::{
    failure::must,
    plan::{MS, SECOND},
    registers::Registers,
    workload::Workload,
    world::node::Fallible,
};

const DELAY: u64 = 3 * 3_600 * SECOND;
/// The leader records the time about 90 times, and is awake for two or three heartbeats each time.
const AWAKE_MAX: u64 = 20 * SECOND;
/// A leader need not record less log time than this.
const UNRECORDED_MIN: u64 = 500 * MS;
const UNRECORDED_MAX: u64 = 600 * SECOND;
/// A leader that has never restarted does not wake its group for this long.
const FIRST_SLEEP_MIN: u64 = 400 * SECOND;

pub(super) fn check(seed: u64) -> Fallible {
    let plan = cluster::group_plan(seed);
    cluster::run(&plan, check_cluster)?;
    cluster::run_with(&plan, |lab| lab.has_restarts = true, check_cluster)
}

fn check_cluster(cluster: &mut LabCluster<'_>) -> Fallible {
    let leader = cluster.leader;
    // The leader has just appended its first entry, so that entry has the current log time.
    let start = cluster.raft(leader)?.last_time().0;
    let due = LogTime(start + DELAY);
    for node in &mut cluster.lab.nodes {
        node.process.notify(Notice::Timer(Ok(Some((due, Registers.command(1))))));
    }
    let mut elapsed = 0;
    let mut awake = 0;
    loop {
        let pause = until_next_deadline(cluster).ok_or("no node has a deadline")?;
        elapsed += pause;
        if !cluster.replica(leader).is_asleep() {
            awake += pause;
        }
        must(awake <= AWAKE_MAX, || format!("the leader was awake for {awake} of {elapsed} ns"))?;
        // A crash of all nodes would lose the time since the last entry.
        let recorded = cluster.raft(leader)?.last_time().0 - start;
        let unrecorded = elapsed.saturating_sub(recorded);
        let allowed = (DELAY.saturating_sub(recorded) / 10).clamp(UNRECORDED_MIN, UNRECORDED_MAX);
        must(unrecorded <= allowed, || format!("{unrecorded} of {elapsed} ns are unrecorded"))?;
        if cluster.lab.has_restarts {
            // The nodes may be in a crash loop, in which a part of each run must count.
            let keeps_a_quarter = unrecorded <= 3 * recorded + UNRECORDED_MIN;
            must(keeps_a_quarter, || format!("only {recorded} of {elapsed} ns are recorded"))?;
        } else {
            let is_early = (1..FIRST_SLEEP_MIN).contains(&recorded);
            must(!is_early, || format!("the first record came after only {recorded} ns"))?;
        }
        if elapsed >= DELAY {
            must(elapsed == DELAY, || format!("the timer fires after {elapsed} ns"))?;
            return check_fires(cluster, pause, due);
        }
        cluster.lab.advance(pause)?;
    }
}

fn until_next_deadline(cluster: &LabCluster<'_>) -> Option<u64> {
    let processes = cluster.lab.nodes.iter().map(|node| &node.process);
    let pause = processes.filter_map(|it| Some(it.replica().deadline()?.since(it.now))).min()?;
    // Time must pass even if a deadline stays due, or the check would never end.
    Some(if pause == 0 { MS } else { pause })
}

fn check_fires(cluster: &mut LabCluster<'_>, pause: u64, due: LogTime) -> Fallible {
    // Nothing clears this timer, so it would fire again as soon as its entry is committed.
    cluster.lab.has_latency = true;
    cluster.lab.advance(pause)?;
    let time = cluster.raft(cluster.leader)?.last_time();
    Ok(must(time == due, || format!("the last entry has the time {time:?}, not {due:?}"))?)
}

#[cfg(test)]
mod tests {
    use skiff_replica::transport::Ask;

    use super::*;

    #[test]
    fn a_group_sleeps_until_its_timer_is_near() {
        for seed in 0..20 {
            check(seed).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        }
    }

    #[test]
    fn a_timed_digest_waits_until_its_idle_group_wakes() {
        let mut plan = cluster::group_plan(1);
        plan.knobs.compare_every = Some(1 << 20);
        let check = |cluster: &mut LabCluster<'_>| {
            let leader = cluster.leader;
            let command = Ask::Command(Registers.command(1));
            cluster.request(leader, &command)?;
            cluster.wait_for("sleep", |it| it.replica(leader).is_asleep().then_some(()))?;
            cluster.run_for(SECOND)?;
            let last = cluster.raft(leader)?.last().index;
            let messages = cluster.lab.traffic.all;
            cluster.run_for(600 * SECOND)?;
            assert_eq!(cluster.lab.traffic.all, messages, "the idle group has sent messages");

            // The comparison was due all along, so the digest entry follows the next command.
            cluster.request(leader, &command)?;
            cluster.run_for(SECOND)?;
            assert_eq!(cluster.raft(leader)?.last().index.0, last.0 + 2);
            Ok(())
        };
        cluster::run(&plan, check).unwrap();
    }
}
