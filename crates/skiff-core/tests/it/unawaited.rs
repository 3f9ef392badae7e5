//! A busy leader awaits only the inputs that commit an entry, apply one or confirm a round.

use crate::common::{
    Cluster, Flight,
    craft::{A, B, C},
};

/// The writes of the leader `A` end only when the test says so.
fn led_by_a() -> Cluster {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    cluster.make_leader(A);
    cluster.settle();
    let leader = cluster.member(A);
    leader.raft.as_mut().unwrap().set_piggybacking(true);
    leader.slow_disk = true;
    cluster
}

/// Delivers the leader's messages, and returns the last reply of `B` and of `C`.
fn replies(cluster: &mut Cluster) -> [Flight; 2] {
    cluster.deliver_if(|_| true);
    let flights = std::mem::take(&mut cluster.flights);
    [B, C].map(|from| flights.iter().rfind(|flight| flight.from == from).unwrap().clone())
}

fn awaits(cluster: &Cluster, reply: &Flight) -> bool {
    !cluster.raft(A).unawaited().has_message(reply.term, &reply.message)
}

fn awaits_write(cluster: &Cluster) -> bool {
    !cluster.raft(A).unawaited().has_write()
}

#[test]
fn only_the_first_reply_to_a_command_is_awaited() {
    let mut cluster = led_by_a();
    cluster.propose(A, 1, "one");
    assert!(!awaits_write(&cluster));
    cluster.persist(A);
    let [first, second] = replies(&mut cluster);
    assert!(awaits(&cluster, &first) && awaits(&cluster, &second));
    cluster.deliver(first);
    assert!(cluster.answer(A, 1).is_some());
    assert!(!awaits(&cluster, &second));
}

#[test]
fn a_write_is_awaited_once_it_would_commit_or_apply_an_entry() {
    let mut cluster = led_by_a();
    cluster.propose(A, 1, "one");
    for reply in replies(&mut cluster) {
        cluster.deliver(reply);
        assert!(awaits_write(&cluster));
    }
}

#[test]
fn a_write_is_awaited_while_further_entries_wait_for_it() {
    let mut cluster = led_by_a();
    cluster.propose(A, 1, "one");
    cluster.propose(A, 2, "two");
    assert!(awaits_write(&cluster));
}

#[test]
fn the_replies_to_a_new_round_are_awaited() {
    let mut cluster = led_by_a();
    cluster.read(A, 1);
    for reply in replies(&mut cluster) {
        assert!(awaits(&cluster, &reply));
        cluster.deliver(reply);
    }
}
