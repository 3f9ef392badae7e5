//! Busy groups do not starve the quiet groups that share their host's connections.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

use std::{future::pending, num::NonZero, sync::mpsc, thread, time::Duration};

use futures_util::future::join_all;
use skiff::{Host, Node, Role};
use skiff_sim_kernel::Machine;
use tokio::time::{Instant, sleep, sleep_until};

use crate::{DATA_DIR, SECOND, run_on, simulate, three_machines};

const BUSY_GROUPS: usize = 40;
const QUIET_GROUPS: usize = 3;
const LARGE_BYTES: usize = 100_000;
/// 8 Mbit/s, at which the busy groups of one host queue 5 s of entries.
const RATE: NonZero<u64> = NonZero::new(1_000_000).unwrap();
/// The hosts have balanced their leaders by then.
const LOAD_AFTER: Duration = Duration::from_secs(40);
const LOAD_TIME: Duration = Duration::from_secs(15);

#[derive(Debug, Default)]
struct Counts {
    large: usize,
    small: usize,
    failures: Vec<String>,
}

/// Sends one command at a time while this replica leads.
async fn call(node: &Node, bytes: usize, timeout: Duration, end: Instant) -> Counts {
    let mut counts = Counts::default();
    while Instant::now() < end && node.role() == Role::Leader {
        match node.command_within(vec![0; bytes], timeout).await {
            Ok(_) if bytes == LARGE_BYTES => counts.large += 1,
            Ok(_) => counts.small += 1,
            Err(error) => counts.failures.push(format!("{bytes} bytes: {error}")),
        }
        sleep(SECOND / 10).await;
    }
    counts
}

async fn serve(machine: Machine, address: String, peers: [String; 3], out: mpsc::Sender<Counts>) {
    let load_at = Instant::now() + LOAD_AFTER;
    let host = Host::builder().id(&address).listen(address.as_str()).insecure(true);
    let host = host.data_dir(DATA_DIR).start().await.unwrap();
    let mut nodes = Vec::new();
    for group in 1..=BUSY_GROUPS + QUIET_GROUPS {
        nodes.push(host.group(group as u64).peers(peers.clone()).start().await.unwrap());
    }
    sleep_until(load_at).await;
    machine.set_send_rate(RATE);
    let end = load_at + LOAD_TIME;
    let (busy, quiet) = nodes.split_at(BUSY_GROUPS);
    let large = busy.iter().chain(busy).map(|node| call(node, LARGE_BYTES, 60 * SECOND, end));
    let small = quiet.iter().map(|node| call(node, 16, 2 * SECOND, end));
    let (large, small) = tokio::join!(join_all(large), join_all(small));
    for counts in large.into_iter().chain(small) {
        out.send(counts).unwrap();
    }
    pending().await
}

#[test_fork::test]
fn small_writes_do_not_wait_for_the_queues_of_busy_groups() {
    let total = simulate(1, |_| {
        let (machines, addresses) = three_machines();
        let (out, results) = mpsc::channel();
        for (machine, address) in machines.into_iter().zip(addresses.clone()) {
            run_on(machine, serve(machine, address, addresses.clone(), out.clone()));
        }
        thread::sleep(LOAD_AFTER + 3 * LOAD_TIME);
        machines.into_iter().for_each(Machine::cut_power);
        let mut total = Counts::default();
        for counts in results.try_iter() {
            total.large += counts.large;
            total.small += counts.small;
            total.failures.extend(counts.failures);
        }
        total
    });
    assert!(total.failures.is_empty(), "{total:?}");
    assert!(total.large >= 4 * BUSY_GROUPS && total.small >= 10 * QUIET_GROUPS, "{total:?}");
}
