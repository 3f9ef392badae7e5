//! Membership changes under load.

use std::time::Duration;

use rustix::process::Signal;
use skiff::MemberChange;

use crate::{
    cluster::Cluster,
    common::{Wait, eventually, name, print_line, such_that},
};

#[test]
fn each_of_three_voters_is_replaced_in_turn() {
    replace_all(1);
}

#[test]
#[ignore = "takes minutes"]
fn each_of_three_voters_is_replaced_in_turn_ten_times() {
    replace_all(10);
}

fn replace_all(times: usize) {
    let mut cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients();
    let mut members = vec![0, 1, 2];
    for _ in 0..times {
        for place in 0..3 {
            cluster.history.wait_for_more(100);
            let old = members[place];
            let new = cluster.add();
            cluster.ask_no_more(old);
            cluster.change(cluster.replace(old, new)).unwrap();
            members[place] = new;
            cluster.server(old).wait_for_line("this node was removed from its cluster");
            cluster.kill(&[old]);
            cluster.ask(new);
            cluster.until_voters(&members);
        }
    }
    cluster.history.wait_for_more(100);
    cluster.verify(clients, &format!("each of three replaced in turn, {times} times"));
}

#[test]
fn two_members_are_added_two_killed_two_removed() {
    add_kill_remove(1);
}

#[test]
#[ignore = "takes minutes"]
fn two_members_are_added_two_killed_two_removed_ten_times() {
    add_kill_remove(10);
}

fn add_kill_remove(times: usize) {
    let mut cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients();
    let mut members = vec![0, 1, 2];
    for _ in 0..times {
        for _ in 0..2 {
            cluster.history.wait_for_more(50);
            let new = cluster.add();
            cluster.change(cluster.invite(new)).unwrap();
            members.push(new);
            cluster.until_voters(&members);
            cluster.ask(new);
        }
        // Kills the two oldest members, which may include the leader.
        let gone: Vec<usize> = members.drain(..2).collect();
        gone.iter().for_each(|node| cluster.ask_no_more(*node));
        cluster.kill(&gone);
        cluster.history.wait_for_more(100);
        for node in gone {
            cluster.change(MemberChange::Remove { name: name(node) }).unwrap();
        }
        cluster.until_voters(&members);
    }
    cluster.history.wait_for_more(100);
    cluster.verify(clients, &format!("two added, two killed and two removed, {times} times"));
}

#[test]
fn adding_and_removing_a_member_fails_no_request() {
    more_and_less(1);
}

#[test]
#[ignore = "takes minutes"]
fn adding_and_removing_a_member_fails_no_request_twenty_times() {
    more_and_less(20);
}

fn more_and_less(times: usize) {
    let mut cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients_with_long_timeout();
    let mut members = vec![0, 1, 2];
    for _ in 0..times {
        let new = cluster.add();
        cluster.history.wait_for_more(50);
        cluster.change(cluster.invite(new)).unwrap();
        members.push(new);
        cluster.until_voters(&members);
        cluster.history.wait_for_more(50);
        let leader = cluster.leader();
        let place = members.iter().position(|node| *node != leader).unwrap();
        let old = members.remove(place);
        cluster.ask_no_more(old);
        cluster.ask(new);
        cluster.change(MemberChange::Remove { name: name(old) }).unwrap();
        cluster.until_voters(&members);
        cluster.kill(&[old]);
    }
    cluster.history.wait_for_more(50);
    let failed = cluster.history.failed();
    cluster.verify(clients, &format!("a member more and one less, {times} times"));
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed.last());
}

#[test]
fn leader_kill_leaves_no_partial_membership_change() {
    kill_in_mid_change(1);
}

#[test]
#[ignore = "takes minutes"]
fn leader_kill_leaves_no_partial_membership_change_twenty_times() {
    kill_in_mid_change(20);
}

/// The leader can send but not receive, so the joint membership reaches the followers but is not
/// committed. The leader is then killed, and the change is not requested again.
fn kill_in_mid_change(times: usize) {
    let mut cluster = Cluster::bootstrapped(5);
    let clients = cluster.clients();
    let mut members = vec![0, 1, 2, 3, 4];
    let mut hits = 0;
    let mut tries = 0;
    while hits < times {
        tries += 1;
        assert!(tries < 10 * times, "it was half done in {hits} of {tries} only");
        cluster.history.wait_for_more(50);
        let leader = cluster.leader();
        let others: Vec<usize> = members.iter().copied().filter(|node| *node != leader).collect();
        let gone = others[0];
        cluster.network.cut(others.iter().map(|other| (*other, leader)));
        let caller = cluster.begin(leader, MemberChange::Remove { name: name(gone) });
        let half_done = is_half_done(&cluster, &others);
        cluster.kill(&[leader]);
        caller.abort();
        cluster.network.heal();
        cluster.start(leader);
        let left = settled(&cluster);
        if half_done {
            assert_eq!(left, 4, "what the others hold of the change is brought to its end");
            hits += 1;
        }
        if left == 4 {
            members.retain(|node| *node != gone);
            cluster.ask_no_more(gone);
            cluster.kill(&[gone]);
            let new = cluster.add();
            cluster.change(cluster.invite(new)).unwrap();
            members.push(new);
            cluster.ask(new);
        }
        cluster.until_voters(&members);
    }
    print_line(&format!("{hits} of {tries} changes were half done when the leader was killed"));
    cluster.verify(clients, &format!("leaders killed in mid-change, {times} times"));
}

/// Returns whether most of `others` receive the joint membership before the partitioned leader
/// steps down. If fewer nodes have it, the next election may discard it.
fn is_half_done(cluster: &Cluster, others: &[usize]) -> bool {
    let leaves = |node: &&usize| {
        let members = cluster.status(**node).unwrap_or_default().members;
        members.iter().any(|member| member.role == "leaving")
    };
    let wait = Wait::within(Duration::from_secs(1)).max_pause_ms(2);
    wait.poll(|| others.iter().filter(leaves).count() > others.len() / 2).is_ok()
}

/// Waits until no membership change is in progress, and returns the number of members.
fn settled(cluster: &Cluster) -> usize {
    let members = eventually("the end of the change", || {
        let members = cluster.status(cluster.leader()).unwrap_or_default().members;
        such_that(members, |all| !all.is_empty() && all.iter().all(|one| one.role == "voter"))
    });
    members.len()
}

/// The bug: a request to a peer that accepts connections but never reads blocked all other
/// requests, even after that peer was removed.
#[test]
fn hung_call_isolated_while_a_member_is_removed() {
    let mut cluster = Cluster::bootstrapped(3);
    let clients = cluster.clients_with_long_timeout();
    let leader = cluster.leader();
    let hung = (leader + 1) % 3;
    cluster.ask_no_more(hung);
    cluster.history.wait_for_more(50);
    cluster.signal(hung, Signal::STOP);
    cluster.change(MemberChange::Remove { name: name(hung) }).unwrap();
    cluster.history.wait_for_more(100);
    cluster.signal(hung, Signal::CONT);
    // The resumed node learns that it was removed.
    cluster.server(hung).wait_for_line("this node was removed from its cluster");
    cluster.kill(&[hung]);
    cluster.history.wait_for_more(50);
    let failed = cluster.history.failed();
    cluster.verify(clients, "a member removed that stands still");
    assert!(failed.is_empty(), "{} failed: {:?}", failed.len(), failed.last());
}
