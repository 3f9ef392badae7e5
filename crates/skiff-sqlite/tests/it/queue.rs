//! The example as three processes that are killed, frozen and restarted under load.

#[expect(dead_code, reason = "the processes run its `main`")]
#[path = "../../examples/sqlite_queue.rs"]
mod example;

use std::{collections::BTreeMap, process, time::Duration};

use rustix::process::Signal;
use skiff::{Client, Consistency};
use skiff_sqlite::{Sqlite, rusqlite::Connection};
use skiff_test_support::{
    Cluster, eventually, eventually_async, finish, output_text, rng, such_that,
};
use tokio::{sync::watch, task::JoinSet};

use self::example::{Command, Queue};

/// The acknowledged jobs, by their log index.
type Jobs = BTreeMap<u64, String>;

fn program(cluster: &Cluster, args: &[&str]) -> process::Command {
    let mut command = process::Command::new(skiff_test_support::example("sqlite_queue"));
    command.arg(cluster.nodes()).args(args).current_dir(&cluster.directory);
    command
}

fn start(cluster: &mut Cluster, node: usize) {
    let args = ["serve", cluster.address(node), &node.to_string(), "effects.db"];
    cluster.start_as(node, program(cluster, &args));
}

/// Waits for the effect `last`, and returns all effects.
fn effects(cluster: &mut Cluster, last: &str) -> Vec<String> {
    let sink = Connection::open(cluster.directory.path().join("effects.db")).unwrap();
    eventually(last, || {
        let read = sink
            .prepare("SELECT effect FROM effects WHERE effect NOT NULL ORDER BY rowid")
            .and_then(|mut rows| {
                rows.query_map([], |row| row.get(0))?.collect::<Result<Vec<String>, _>>()
            });
        let complete = read.ok().filter(|all| all.last().is_some_and(|effect| effect == last));
        let nodes = 0..cluster.addresses.len();
        complete
            .ok_or_else(|| Vec::from_iter(nodes.map(|node| cluster.server(node).lines_so_far())))
    })
}

async fn produce(client: Client<Sqlite<Queue>>, name: u8, jobs: watch::Sender<Jobs>) {
    for number in (0..).take_while(|_| !jobs.is_closed()) {
        let push = Command::Push(format!("{name}-{number}"));
        let (id, text) = client.command(push).await.unwrap().unwrap();
        jobs.send_modify(|jobs| assert_eq!(jobs.insert(id, text), None));
    }
}

async fn run(rounds: usize) {
    let mut cluster = Cluster::of(3);
    let mut rng = rng();
    (0..3).for_each(|node| start(&mut cluster, node));
    let client = Client::new("skiff", cluster.addresses.clone()).unwrap();
    let client: Client<Sqlite<Queue>> =
        client.with_timeout(Duration::from_secs(60)).exactly_once(Duration::from_secs(600));
    let count = async |address: &str| {
        let query = async || client.query_at(Some(address), Consistency::Linearizable, ()).await;
        eventually_async("the node serves", query).await
    };

    client.command(Command::Push("first".into())).await.unwrap().unwrap();
    client.command(Command::Take(Duration::from_millis(50))).await.unwrap().unwrap();
    effects(&mut cluster, "expired first");
    let output = output_text(&finish(program(&cluster, &["work"])));
    assert!(output.contains("\"first\"; 0 unfinished"), "{output}");

    let (jobs, mut progress) = watch::channel(Jobs::new());
    let producers: JoinSet<_> =
        (0..4).map(|name| produce(client.clone(), name, jobs.clone())).collect();
    let mut more_jobs = async move || {
        let wanted = progress.borrow().len() + rng.usize(20..200);
        let reached = progress.wait_for(|jobs| jobs.len() >= wanted);
        tokio::time::timeout(Duration::from_secs(90), reached).await.unwrap().unwrap();
    };
    // SIGINT on each node in turn is a rolling restart.
    for signal in [Signal::KILL, Signal::STOP, Signal::INT].repeat(rounds) {
        more_jobs().await;
        let status = async || {
            such_that(
                client.status(cluster.address(0)).await.ok().and_then(|it| it.leader),
                Option::is_some,
            )
        };
        let leader = eventually_async("a leader", status).await;
        let leader = cluster.addresses.iter().position(|it| Some(it) == leader.as_ref()).unwrap();
        for node in [leader, (leader + 1) % 3, (leader + 2) % 3] {
            count(cluster.address(node)).await;
            cluster.signal(node, signal);
            more_jobs().await;
            if signal == Signal::STOP {
                cluster.signal(node, Signal::CONT);
            } else {
                let server = cluster.server(node);
                assert_eq!(
                    server.ended().success(),
                    signal == Signal::INT,
                    "{:?}",
                    server.output()
                );
                start(&mut cluster, node);
            }
            count(cluster.address(node)).await;
        }
        cluster.kill_at_once(&[0, 1, 2]);
        (0..3).for_each(|node| start(&mut cluster, node));
    }
    drop(more_jobs);
    producers.join_all().await;

    client.command(Command::Push("last".into())).await.unwrap().unwrap();
    let jobs = jobs.borrow().clone();
    let first = ["pushed", "taken", "expired", "taken", "finished"].map(|it| format!("{it} first"));
    let pushed = jobs.values().map(String::as_str).chain(["last"]).map(|it| format!("pushed {it}"));
    assert_eq!(
        effects(&mut cluster, "pushed last"),
        first.into_iter().chain(pushed).collect::<Vec<_>>()
    );
    for address in &cluster.addresses {
        assert_eq!(count(address).await, jobs.len() as u64 + 1);
    }
    eventually_async("compaction", async || {
        client.command(Command::Expire).await.unwrap().unwrap_err();
        such_that(client.status(cluster.address(0)).await.unwrap().first, |first| *first > 2)
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_outbox_has_each_effect_once_and_in_order() {
    run(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "about a minute; the slice soak-storage runs it"]
async fn sqlite_queue_soak() {
    run(5).await;
}

#[tokio::test]
async fn jobs_that_are_due_together_expire_in_one_command() {
    // Without timers, the jobs stay due until the example's process opens the same directory.
    let mut cluster = Cluster::of(1);
    let address = cluster.address(0);
    let directory = cluster.directory.path().join("0");
    let file = directory.join("machine-queue.db");
    let node = skiff::Node::builder().state_machine_with(|| Sqlite::<Queue>::open(file));
    let node = node.data_dir(directory).id(address).listen(address).peers([address]);
    let node = node.timers(false).start().await.unwrap();
    node.ready().await.unwrap();
    for number in 0..20 {
        node.command(Command::Push(number.to_string())).await.unwrap().unwrap();
        node.command(Command::Take(Duration::ZERO)).await.unwrap().unwrap();
    }
    node.stop().await.unwrap();
    drop(node);

    start(&mut cluster, 0);
    let expired: Vec<_> = (0..20).map(|number| format!("expired {number}")).collect();
    assert_eq!(effects(&mut cluster, "expired 19")[40..], expired);
    // The outbox adds a row with the cursors after each command.
    let sink = Connection::open(cluster.directory.path().join("effects.db")).unwrap();
    let sql = "SELECT max(rowid) - min(rowid) + 1 FROM effects WHERE effect LIKE 'expired %'";
    assert_eq!(sink.query_row(sql, [], |row| row.get(0)), Ok(20));
}
