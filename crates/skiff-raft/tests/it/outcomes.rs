//! Leaders are repeatedly partitioned, or transfer leadership, with requests in flight. Afterwards
//! any node must report the correct commit status of each request.

use std::{collections::BTreeMap, time::Duration};

use serde::{Deserialize, Serialize};
use skiff::{
    At, Client, CommandError, CommitStatus, Consistency, EntryPosition, Index, InstanceId, Node,
    Outcome, StateMachine, Term, transport::MemoryNetwork,
};
use tokio::task::JoinSet;

use crate::common::{NAMES, all_ready, soon, start_machines};

/// The number of requests in flight when the leader is deposed.
const CALLS: u64 = 16;
/// The variable that sets the number of deposed leaders for a long run.
const ROUNDS: &str = "SKIFF_OUTCOME_ROUNDS";

/// Counts how often each number was applied.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Seen(BTreeMap<u64, u64>);

impl StateMachine for Seen {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, number: u64, _: At) {
        *self.0.entry(number).or_default() += 1;
    }
}

/// The requests, grouped by outcome.
#[derive(Default)]
struct Ledger {
    answered: Vec<u64>,
    refused: Vec<u64>,
    unknown: Vec<(u64, EntryPosition)>,
    /// Requests with an unknown outcome and no log position.
    nowhere: Vec<u64>,
}

impl Ledger {
    fn note(&mut self, number: u64, answer: Result<(), CommandError>) {
        let Err(error) = answer else { return self.answered.push(number) };
        match (error.outcome(), error.position()) {
            (Outcome::NotApplied, _) => self.refused.push(number),
            (Outcome::AppliedResponseLost, _) => self.answered.push(number),
            (Outcome::Unknown, Some(position)) => self.unknown.push((number, position)),
            (Outcome::Unknown, None) => self.nowhere.push(number),
        }
    }
}

async fn three(network: &MemoryNetwork) -> Vec<Node<Seen>> {
    let nodes = start_machines::<Seen>(network, &NAMES, |builder| {
        builder
            .heartbeat_interval(Duration::from_millis(10))
            .min_election_timeout(Duration::from_millis(50))
            .max_election_timeout(Duration::from_millis(100))
            // By the time that their status is requested, the entries are in snapshots and not in
            // the log.
            .snapshot_after(Some(40), None)
            .log_keep(10, 0)
    })
    .await;
    all_ready(&nodes).await;
    nodes
}

/// Waits for a leader that all nodes follow.
async fn leader(nodes: &[Node<Seen>]) -> Node<Seen> {
    let mut watched: Vec<_> = nodes.iter().map(Node::watch).collect();
    let led = async {
        loop {
            let mut leaders = nodes.iter().map(|node| node.leader().map(|leader| leader.name));
            let first = leaders.next().flatten();
            if first.is_some() && leaders.all(|leader| leader == first) {
                let found = nodes.iter().find(|node| Some(node.id()) == first.as_deref());
                return found.unwrap().clone();
            }
            let [a, b, c] = &mut watched[..] else { panic!("there are three") };
            tokio::select! {
                next = a.next() => drop(next.unwrap()),
                next = b.next() => drop(next.unwrap()),
                next = c.next() => drop(next.unwrap()),
            }
        }
    };
    soon("a leader that all follow", led).await
}

/// Waits until the node knows the entry's commit status, and returns it.
async fn commit_status(node: &Node<Seen>, position: EntryPosition) -> CommitStatus {
    let mut watched = node.watch();
    let known = async {
        loop {
            match node.outcome(position).await.unwrap() {
                CommitStatus::Undecided => drop(watched.next().await.unwrap()),
                commit_status => return commit_status,
            }
        }
    };
    soon("a fate", known).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_unknown_outcome_is_eventually_resolved() {
    let rounds = std::env::var(ROUNDS).ok().and_then(|text| text.parse().ok()).unwrap_or(12);
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let mut ledger = Ledger::default();
    let mut number = 0;
    for round in 0..rounds {
        let leading = leader(&nodes).await;
        let others: Vec<&str> = NAMES.into_iter().filter(|name| *name != leading.id()).collect();
        let mut calls = JoinSet::new();
        for _ in 0..CALLS {
            let node = leading.clone();
            let mine = number;
            number += 1;
            calls.spawn(async move { (mine, node.command(mine).await) });
        }
        // The delay varies, so that some commands are committed, some are in flight, and some are
        // in no log.
        for _ in 0..round % 7 * 3 {
            tokio::task::yield_now().await;
        }
        if round % 4 == 3 {
            let _any = leading.transfer_leadership(None).await;
        } else {
            others.iter().for_each(|other| network.cut(leading.id(), other));
        }
        while let Some(done) = soon("an answer", calls.join_next()).await {
            let (number, answer) = done.unwrap();
            ledger.note(number, answer);
        }
        others.iter().for_each(|other| network.heal(leading.id(), other));
    }
    verify(&nodes, ledger).await;
}

async fn verify(nodes: &[Node<Seen>], ledger: Ledger) {
    leader(nodes).await;
    let read = nodes[0].read(Consistency::Linearizable, Clone::clone);
    let Seen(seen) = soon("a read", read).await.unwrap();
    assert!(seen.values().all(|times| *times == 1), "nothing takes effect twice");
    assert!(ledger.answered.iter().all(|number| seen.contains_key(number)));
    assert!(ledger.refused.iter().all(|number| !seen.contains_key(number)));
    assert!(ledger.nowhere.is_empty(), "who leads knows where an entry stands");
    let unknown = ledger.unknown.len();
    for (number, position) in ledger.unknown {
        let expected =
            if seen.contains_key(&number) { CommitStatus::Applied } else { CommitStatus::Never };
        for node in nodes {
            assert_eq!(commit_status(node, position).await, expected, "{number} at {position}");
        }
    }
    assert!(unknown > 0, "no outcome was unknown: this tests nothing");
    println!(
        "{unknown} unknown, {} answered, {} refused",
        ledger.answered.len(),
        ledger.refused.len()
    );
}

/// The client keeps a node's last response if it times out before the next one.
#[tokio::test]
async fn outcome_query_returns_undecided_even_if_nodes_stop_meanwhile() {
    let network = MemoryNetwork::new();
    let nodes = three(&network).await;
    let leading = leader(&nodes).await;
    leading.command(1_u64).await.unwrap();
    let status = leading.status().await;
    let client = Client::<Seen>::with_transport(network.transport(), "skiff", NAMES).unwrap();
    let instance = u128::from_str_radix(&status.instance.unwrap(), 16).unwrap();
    // No leader in this test reaches this term.
    let position =
        EntryPosition { instance: InstanceId(instance), term: Term(900), index: Index(9_000) };
    let long = client.clone().with_timeout(Duration::from_secs(3));
    let asked = tokio::spawn(async move { long.outcome(position).await });
    // By the time this shorter query ends, the longer one has received the same response.
    let brief = client.with_timeout(Duration::from_millis(300));
    assert_eq!(brief.outcome(position).await.unwrap(), CommitStatus::Undecided);
    for node in &nodes {
        node.stop().await.unwrap();
    }
    assert_eq!(asked.await.unwrap().unwrap(), CommitStatus::Undecided);
}
