//! Leaders are killed with requests in flight. A retry in the same session resolves each unknown
//! outcome, and the log must agree with the result.

use std::{
    fmt::Display,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::{Duration, Instant},
};

use rustix::process::Signal;
use skiff::{Consistency, Node, Outcome, Session};
use skiff_kv::{Command, Kv, Response};
use tokio::{
    sync::watch,
    task::JoinSet,
    time::{sleep, timeout},
};

use crate::{
    cluster::Cluster,
    common::{TIMEOUT, free_address, print_line},
};

const CALLERS: usize = 8;
/// The request timeout. A failover that takes longer leaves the request's outcome unknown.
const BRIEF: Duration = Duration::from_millis(100);
/// The number of requests that complete between two kills.
const CALLS: u64 = 40;

#[test]
fn unknown_outcomes_are_resolved_after_leader_kills() {
    kill_leaders(3);
}

#[test]
#[ignore = "takes minutes"]
fn unknown_outcomes_are_resolved_after_a_thousand_leader_kills() {
    kill_leaders(1000);
}

/// Counts of the callers' completed requests.
#[derive(Default)]
struct Tally {
    answered: u64,
    /// The requests whose outcome was unknown until a retry resolved it.
    resolved: u64,
}

fn kill_leaders(times: u64) {
    // Without snapshots, each restart would replay all earlier rounds.
    let mut cluster = Cluster::bootstrapped_with(3, |_| &["--snapshot-after", "2000"]);
    let clients = cluster.clients();
    let node = cluster.run(member(&cluster.founders()));
    let (tally, mut seen) = watch::channel(Tally::default());
    let tally = Arc::new(tally);
    let stop = Arc::new(AtomicBool::new(false));
    let mut callers = JoinSet::new();
    cluster.run(async {
        for caller in 0..CALLERS {
            let node = node.clone();
            let tally = Arc::clone(&tally);
            let stop = Arc::clone(&stop);
            callers.spawn(call_on_and_on(node, caller, tally, stop));
        }
    });
    let mut killed = 0;
    // A failover may be so fast that no outcome is unknown. The test then kills more leaders.
    while killed < times || seen.borrow().resolved == 0 {
        assert!(killed < 10 * times, "no outcome was unknown: this tests nothing");
        killed += 1;
        let wanted = seen.borrow().answered + CALLS;
        cluster.run(async {
            let more = timeout(TIMEOUT, seen.wait_for(|tally| tally.answered >= wanted)).await;
            drop(more.expect("nothing is answered any more").unwrap());
        });
        let leader = cluster.leader();
        if killed >= times && seen.borrow().resolved == 0 {
            // Failovers were faster than the callers' timeout. Paused nodes answer no call in time.
            (0..3).for_each(|node| cluster.signal(node, Signal::STOP));
            cluster.run(async { sleep(3 * BRIEF).await });
            (1..3).for_each(|next| cluster.signal((leader + next) % 3, Signal::CONT));
        }
        cluster.kill(&[leader]);
        cluster.start(leader);
    }
    stop.store(true, Ordering::Relaxed);
    let given: Vec<String> = cluster.run(callers.join_all()).into_iter().flatten().collect();
    cluster.run(async {
        let absent = |kv: &Kv| given.iter().filter(|key| kv.get(key).is_none()).count();
        let missing = answered(|| node.read(Consistency::Linearizable, absent)).await;
        assert_eq!(missing, 0, "so many keys were acknowledged, and are not there");
        node.stop().await.unwrap();
    });
    let Tally { answered, resolved } = *seen.borrow();
    print_line(&format!(
        "{killed} leaders killed: of {answered} calls {resolved} were in doubt, and none is any more"
    ));
    cluster.verify(clients, &format!("leaders killed in mid-call, {killed} times"));
}

/// Starts a learner in this process, which forwards commands to the leader.
pub(crate) async fn member(peers: &[&str]) -> Node<Kv> {
    let address = free_address();
    let node = Node::builder()
        .state_machine(Kv::default())
        .id("caller")
        .listen(&address)
        .in_memory()
        .forward_commands(true)
        .command_timeout(BRIEF)
        .start()
        .await
        .unwrap();
    let client = skiff::Client::<Kv>::new("skiff", peers.iter().copied()).unwrap();
    client.with_timeout(TIMEOUT).add_learner(address).await.unwrap();
    node.ready_within(TIMEOUT).await.unwrap();
    node
}

/// Puts new keys, each exactly once, and returns them.
async fn call_on_and_on(
    node: Node<Kv>,
    caller: usize,
    tally: Arc<watch::Sender<Tally>>,
    stop: Arc<AtomicBool>,
) -> Vec<String> {
    let mut session = answered(|| node.session()).await;
    let mut keys = Vec::new();
    while !stop.load(Ordering::Relaxed) {
        let key = format!("caller-{caller}-{}", keys.len());
        let in_doubt = put(&mut session, &key).await;
        keys.push(key);
        tally.send_modify(|tally| {
            tally.answered += 1;
            tally.resolved += u64::from(in_doubt);
        });
    }
    keys
}

/// Retries `ask` until it succeeds. The node times out each attempt after [`BRIEF`].
pub(crate) async fn answered<T, E: Display, F>(ask: impl Fn() -> F) -> T
where
    F: Future<Output = Result<T, E>>,
{
    let end = Instant::now() + TIMEOUT;
    loop {
        match ask().await {
            Ok(answer) => return answer,
            Err(error) => assert!(Instant::now() < end, "not answered: {error}"),
        }
    }
}

/// Puts a new key, and retries until the put is acknowledged. Returns whether the outcome of any
/// attempt was unknown.
async fn put(session: &mut Session<Kv>, key: &str) -> bool {
    let end = Instant::now() + TIMEOUT;
    let command = || Command::put(key, "");
    let mut in_doubt = false;
    let mut answer = session.command(command()).await;
    loop {
        let error = match answer {
            // If the put had been applied twice, the key would have a previous value.
            Ok(response) => {
                assert_eq!(response, Response::Done { previous: None }, "{key}");
                return in_doubt;
            }
            Err(error) => error,
        };
        assert!(Instant::now() < end, "{key} stays in doubt: {error}");
        answer = match error.outcome() {
            Outcome::Unknown => {
                in_doubt = true;
                session.retry().await
            }
            // The attempt had no effect, so the put is sent as a new command.
            _ => {
                sleep(Duration::from_millis(5)).await;
                session.command(command()).await
            }
        };
    }
}
