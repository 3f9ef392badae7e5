//! Runs the example of a durable state machine as processes that are killed repeatedly under load.
//! No command is lost or applied twice, and sessions survive.

use std::{
    env, fs,
    path::Path,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use skiff::{At, Client, Consistency, Queries, StateMachine};
use skiff_test_support::{Cluster, rng};
use tokio::sync::watch;

/// The variable that overrides `LONG`. `SHORT` and `LONG` count the rounds of kills.
const ROUNDS: &str = "SKIFF_DURABLE_ROUNDS";
const SHORT: u64 = 12;
const LONG: u64 = 400;
/// The number of concurrent clients.
const CLIENTS: usize = 4;

/// The client's view of the state machine.
struct Counter;

impl StateMachine for Counter {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, _: i64, _: At) -> i64 {
        unreachable!("it runs elsewhere")
    }
}

impl Queries for Counter {
    type Query = ();
    type Answer = Option<i64>;

    fn query(&self, (): ()) -> Option<i64> {
        unreachable!("it runs elsewhere")
    }
}

fn start(cluster: &mut Cluster, node: usize) {
    let mut command = Command::new(skiff_test_support::example("durable_counter"));
    command.arg(cluster.address(node)).arg(cluster.dir(node)).args(&cluster.addresses);
    cluster.start_as(node, command);
}

/// Repeatedly adds one until `ends` is set, and records each response in `results`.
async fn add(client: Client<Counter>, ends: Arc<AtomicBool>, results: watch::Sender<Vec<i64>>) {
    while !ends.load(Ordering::Relaxed) {
        let value = client.command(1).await.unwrap();
        results.send_modify(|results| results.push(value));
    }
}

async fn killed_again_and_again(rounds: u64) {
    let mut cluster = Cluster::of(3);
    let mut rng = rng();
    (0..3).for_each(|node| start(&mut cluster, node));
    let client = Client::<Counter>::new("skiff", cluster.addresses.clone()).unwrap();
    let client =
        client.with_timeout(Duration::from_secs(60)).exactly_once(Duration::from_secs(600));
    let ends = Arc::new(AtomicBool::new(false));
    assert_eq!(client.command(1).await.unwrap(), 1);
    let (results, mut grows) = watch::channel(vec![1]);
    let adding = (0..CLIENTS)
        .map(|_| tokio::spawn(add(client.clone(), Arc::clone(&ends), results.clone())))
        .collect::<Vec<_>>();
    for round in 0..rounds {
        // Waits for new commands before each kill, so that there is data to lose.
        let wanted = grows.borrow().len() + rng.usize(..300);
        grows.wait_for(|results| results.len() >= wanted).await.unwrap();
        // Every fourth round kills all nodes at once.
        let killed: Vec<usize> = if round % 4 == 3 { vec![0, 1, 2] } else { vec![rng.usize(..3)] };
        killed.iter().for_each(|node| cluster.server(*node).assert_runs());
        cluster.kill_at_once(&killed);
        killed.iter().for_each(|node| start(&mut cluster, *node));
    }
    ends.store(true, Ordering::Relaxed);
    for one in adding {
        one.await.unwrap();
    }
    // Each command got a distinct value, and the counter does not exceed the number of commands.
    let mut results = grows.borrow().clone();
    results.sort_unstable();
    let count = i64::try_from(results.len()).unwrap();
    assert_eq!(results, (1..=count).collect::<Vec<_>>());
    for address in cluster.addresses.clone() {
        let read = client.query_at(Some(&address), Consistency::Linearizable, ()).await;
        assert_eq!(read.unwrap(), Some(count), "{address}");
    }
    println!("{rounds} rounds of kills, {count} commands, each once");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn applied_index_with_data() {
    killed_again_and_again(SHORT).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "minutes; `just soak` runs it"]
async fn durable_soak() {
    let rounds = env::var(ROUNDS).ok().map(|rounds| rounds.parse().unwrap());
    killed_again_and_again(rounds.unwrap_or(LONG)).await;
}

/// The excerpt in `docs/large-state.md` matches the example.
#[test]
fn the_page_shows_the_example() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR"));
    let example = fs::read_to_string(root.join("examples/durable_counter.rs")).unwrap();
    let page = fs::read_to_string(root.join("../../docs/large-state.md")).unwrap();
    let block = page
        .split("```rust,ignore\n")
        .skip(1)
        .find(|block| !block.starts_with("fn "))
        .unwrap()
        .split("```")
        .next()
        .unwrap();
    assert!(example.contains(block), "{block}");
}
