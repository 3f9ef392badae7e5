//! A leader is paused while another is elected, and resumes unaware that it was deposed.

use rustix::process::Signal;
use skiff_kv::Command;

use crate::{
    clients::{ATTEMPT, get},
    cluster::Cluster,
    history::End,
    partitions::leader_receives_nothing,
    store::Reply,
};

/// Only the test writes this key, while the leader is paused.
const KEY: &str = "paused";

#[test]
fn paused_leader_serves_no_stale_reads() {
    pause_leaders(2);
}

#[test]
#[ignore = "takes minutes"]
fn paused_leader_serves_no_stale_reads_twenty_times() {
    pause_leaders(20);
}

fn pause_leaders(times: u64) {
    let cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients();
    for time in 0..times {
        cluster.history.wait_for_more(100);
        let leader = cluster.leader();
        let reader = cluster.client_of(leader);
        let at = cluster.address(leader);
        cluster.run(reader.status(at)).unwrap();
        cluster.signal(leader, Signal::STOP);
        // In every second round, a partition keeps the new leader's messages from arriving before
        // the read.
        if time % 2 == 0 {
            cluster.network.cut(leader_receives_nothing(3, leader));
        }
        let writer = cluster.client_of(cluster.until_another_leads(leader));
        cluster.run(writer.command_once(Command::put(KEY, time.to_string()))).unwrap();
        cluster.history.wait_for_more(200);

        let hasty = reader.clone().with_timeout(ATTEMPT);
        let go_on = async { cluster.signal(leader, Signal::CONT) };
        let (first, ()) = cluster.run(async { tokio::join!(get(&hasty, Some(at), KEY), go_on) });
        if let End::Answered(reply) = first {
            assert_eq!(reply, Reply::Held(Some(time)), "it read what it had before the pause");
        }
        cluster.network.heal();
        let End::Answered(reply) = cluster.run(get(&reader, Some(at), KEY)) else {
            panic!("it does not read again, through whoever leads now");
        };
        assert_eq!(reply, Reply::Held(Some(time)));
    }
    cluster.verify(clients, &format!("the leader paused and read at once, {times} times"));
}
