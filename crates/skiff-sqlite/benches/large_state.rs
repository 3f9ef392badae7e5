//! Measures disk, memory, slow queries and a new member with a large database on three processes.
//! Runs on Linux, in `TMPDIR`, which needs eight times the size:
//! `cargo bench -p skiff-sqlite --bench large_state -- MIB`.

#![allow(clippy::unwrap_used, reason = "a benchmark may panic")]

use std::{
    env, fs,
    process::Command,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering::Relaxed},
    },
    time::{Duration, Instant},
};

use skiff::{At, Client, Consistency, MemberChange, Node, Raw};
use skiff_sqlite::{
    Application, Sqlite, Transaction,
    rusqlite::{Connection, Result},
};
use skiff_test_support::Cluster;
use tokio::{task::JoinSet, time::sleep};

const ROW_BYTES: usize = 32 << 10;
const WRITERS: usize = 8;
const QUERY: Duration = Duration::from_secs(4);
const ROUNDS: usize = 7;

struct Rows;

impl Application for Rows {
    type Command = Raw;
    type Response = ();
    /// Scans the table for this long, and returns the number of rows.
    type Query = Duration;
    type Answer = u64;
    const SCHEMA: &str = "CREATE TABLE rows (id INTEGER PRIMARY KEY, value BLOB)";

    fn apply(db: &mut Transaction<'_>, Raw(value): Raw, _: At) -> Result<()> {
        db.prepare_cached("INSERT INTO rows (value) VALUES (?)")?.execute([&*value]).map(drop)
    }

    fn query(db: &Connection, duration: Duration) -> Result<u64> {
        let began = Instant::now();
        let mut scan = db.prepare("SELECT instr(value, x'00') FROM rows")?;
        while began.elapsed() < duration {
            let mut rows = scan.query([])?;
            while began.elapsed() < duration && rows.next()?.is_some() {}
        }
        db.query_row("SELECT count(*) FROM rows", [], |row| row.get(0))
    }
}

#[tokio::main(flavor = "current_thread")]
async fn main() {
    match &env::args().skip(1).filter(|arg| arg != "--bench").collect::<Vec<_>>()[..] {
        [] => measure(2048).await,
        [mib] => measure(mib.parse().unwrap()).await,
        [address, dir, peers @ ..] => {
            let file = format!("{dir}/machine-rows.db");
            let node = Node::builder().state_machine_with(|| Sqlite::<Rows>::open(file));
            let node = node.answer_queries().snapshots_on_demand(true).data_dir(dir);
            let node = node.id(address).listen(address).peers(peers).start().await.unwrap();
            node.stopped().await.unwrap();
        }
    }
}

async fn measure(mib: u64) {
    let mut cluster = Cluster::of(4);
    let founders = cluster.addresses[..3].to_vec();
    (0..3).for_each(|node| start(&mut cluster, node, &founders));
    let client = Client::new("skiff", founders).unwrap().with_timeout(Duration::from_secs(600));

    let mut peak = 0;
    let fill = async {
        while (0..3).any(|node| file_mib(&cluster, node, true) < mib) {
            peak = (0..3).map(|node| file_mib(&cluster, node, false)).fold(peak, u64::max);
            sleep(Duration::from_millis(100)).await;
        }
    };
    write_during("fill", &client, ROW_BYTES, fill).await;
    println!("Skiff's files on a node: at most {peak} MiB");

    let mut ratios = Vec::new();
    for _ in 0..ROUNDS {
        let alone = write_during("no query", &client, 256, sleep(QUERY)).await;
        let query = async { client.query(Consistency::Linearizable, QUERY).await.unwrap() };
        ratios.push(write_during("query", &client, 256, query).await.div_duration_f64(alone));
    }
    ratios.sort_by(f64::total_cmp);
    println!("p99 with a query over p99 without: {ratios:.2?}");

    start(&mut cluster, 3, &[]);
    let count = async |node| {
        let address = Some(cluster.address(node));
        client.query_at(address, Consistency::Linearizable, Duration::ZERO).await.unwrap()
    };
    let join = async {
        let address = cluster.address(3).to_owned();
        client.change(MemberChange::AddVoter { address }).await.unwrap();
        count(3).await
    };
    write_during("new member", &client, 256, join).await;
    assert_eq!(count(0).await, count(3).await);

    sleep(Duration::from_secs(30)).await;
    for node in 0..4 {
        let status =
            fs::read_to_string(format!("/proc/{}/status", cluster.server(node).pid())).unwrap();
        let memory = status.lines().find_map(|line| line.strip_prefix("VmHWM:")).unwrap().trim();
        let [database, own] = [true, false].map(|kind| file_mib(&cluster, node, kind));
        println!("node {node}: database {database} MiB, Skiff {own} MiB, peak memory {memory}");
    }
}

fn start(cluster: &mut Cluster, node: usize, peers: &[String]) {
    let mut command = Command::new(env::current_exe().unwrap());
    command.arg(cluster.address(node)).arg(cluster.dir(node)).args(peers);
    cluster.start_as(node, command);
}

/// The size of a node's database files, or of all its other files.
fn file_mib(cluster: &Cluster, node: usize, of_database: bool) -> u64 {
    let files = fs::read_dir(cluster.dir(node)).into_iter().flatten().flatten();
    let files =
        files.filter(|it| it.file_name().to_string_lossy().starts_with("machine-") == of_database);
    files.filter_map(|file| file.metadata().ok()).map(|it| it.len()).sum::<u64>() >> 20
}

/// Inserts rows until `work` ends. Prints their latencies, and returns the 99th percentile.
async fn write_during(
    name: &str,
    client: &Client<Sqlite<Rows>>,
    bytes: usize,
    work: impl Future,
) -> Duration {
    let (is_over, began, mut writers) =
        (Arc::new(AtomicBool::new(false)), Instant::now(), JoinSet::new());
    for _ in 0..WRITERS {
        let (client, is_over) = (client.clone(), Arc::clone(&is_over));
        writers.spawn(async move {
            let (row, mut latencies) = (Raw(vec![1; bytes].into()), Vec::new());
            while !is_over.load(Relaxed) {
                let sent = Instant::now();
                if let Err(error) = client.command(row.clone()).await {
                    println!("a write failed: {error}");
                }
                latencies.push(sent.elapsed());
            }
            latencies
        });
    }
    work.await;
    is_over.store(true, Relaxed);
    let mut latencies = writers.join_all().await.concat();
    latencies.sort();
    let (count, took) = (latencies.len(), began.elapsed());
    let [p50, p99, max] = [50, 99, 100].map(|percent| latencies[(count - 1) * percent / 100]);
    println!("{name}: {count} writes in {took:.1?}, p50 {p50:.1?}, p99 {p99:.1?}, max {max:.1?}");
    p99
}
