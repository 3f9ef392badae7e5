//! A commit interval delays Appends that carry only a commit index, within bounds.

use skiff_core::{Index, Input};

use crate::common::{
    Cluster, MS,
    craft::{A, B, C},
};

const INTERVAL: u64 = 5 * MS;

/// An idle cluster just after a heartbeat of its leader, `A`.
fn idle() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.member(A).raft.as_mut().unwrap().set_commit_interval(INTERVAL);
    cluster.time_out(A);
    cluster.settle();
    cluster
}

fn commit(cluster: &mut Cluster, token: u64) -> Index {
    cluster.propose(A, token, "x");
    cluster.settle();
    cluster.answer(A, token).unwrap().unwrap()
}

#[test]
fn an_isolated_commit_is_not_delayed() {
    let mut cluster = idle();
    for token in 1..=3 {
        let index = commit(&mut cluster, token);
        assert_eq!([B, C].map(|id| cluster.raft(id).committed()), [index; 2]);
        cluster.now = cluster.now.after(INTERVAL);
    }
}

#[test]
fn a_later_commit_goes_out_with_entries_or_after_the_interval() {
    let mut cluster = idle();
    let start = cluster.now;
    let first = commit(&mut cluster, 1);
    let second = commit(&mut cluster, 2);
    assert_eq!(cluster.raft(B).committed(), first);
    let third = commit(&mut cluster, 3);
    assert_eq!(cluster.raft(B).committed(), second);
    assert_eq!(cluster.raft(A).deadline(), Some(start.after(INTERVAL)));
    cluster.time_out(A);
    cluster.settle();
    assert_eq!([B, C].map(|id| cluster.raft(id).committed()), [third; 2]);
    assert!(cluster.raft(A).deadline() > Some(cluster.now.after(INTERVAL)));
}

#[test]
fn a_follower_read_does_not_wait_for_the_interval() {
    let mut cluster = idle();
    commit(&mut cluster, 1);
    let index = commit(&mut cluster, 2);
    cluster.read(B, 3);
    cluster.settle();
    assert_eq!(cluster.members[&B].reads.values().collect::<Vec<_>>(), [&index]);
}

#[test]
fn a_commit_that_cannot_be_sent_leaves_no_deadline_in_the_past() {
    for is_disconnected in [false, true] {
        let mut cluster = Cluster::new(&[1, 2, 3], |config| config.window_messages = 1);
        cluster.make_leader(A);
        cluster.member(A).raft.as_mut().unwrap().set_commit_interval(INTERVAL);
        cluster.isolate(&[C]);
        if is_disconnected {
            cluster.step(A, Input::Unreachable { node: C });
        }
        for token in 1..=40 {
            commit(&mut cluster, token);
            if token % 2 == 0 {
                cluster.time_out(A);
            }
            assert!(cluster.raft(A).deadline() > Some(cluster.now));
        }
    }
}

#[test]
fn a_commit_index_that_overtakes_its_entry_takes_effect_with_it() {
    let mut cluster = idle();
    cluster.propose(A, 1, "x");
    let late: Vec<_> = cluster.flights.extract_if(.., |flight| flight.to == B).collect();
    cluster.settle();
    let index = cluster.answer(A, 1).unwrap().unwrap();
    assert!(cluster.raft(B).committed() < index);
    late.into_iter().for_each(|flight| cluster.deliver(flight));
    assert_eq!(cluster.raft(B).committed(), index);
}
