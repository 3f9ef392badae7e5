//! Runs the example `sharded_kv` as processes, with faults and moves, and checks each shard's
//! history. `SKIFF_SHARDS` sets the number of shards, and `SKIFF_SHARDED_KV` another build.

use std::{
    collections::HashMap,
    env, fs,
    process::Stdio,
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering::SeqCst},
    },
    time::Duration,
};

use futures_util::future::join_all;
use rustix::process::{Pid, Signal, kill_process};
use skiff::{At, Client, Consistency, Outcome, Queries, StateMachine, disk::journal::Inspection};
use skiff_sim::linearizability::{self, Observed, Register, RegisterOp, RegisterOutput, Verdict};
use skiff_test_support::{Wait, example, free_address, print_line, rng};
use tokio::{
    io::{self, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader, Lines},
    net::{TcpListener, TcpStream},
    process::{Child, ChildStdout, Command},
    time::sleep,
};

use super::Site;

const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const WAIT: Wait = Wait::within(Duration::from_secs(120));
/// Longer than the transport's idle timeout.
const FAULT: Duration = Duration::from_secs(4);

fn shard_count() -> u64 {
    env::var("SKIFF_SHARDS").map_or(20, |it| it.parse().unwrap())
}

/// The types of the example's state machine.
struct Shard;

impl StateMachine for Shard {
    type Command = (String, String);
    type Response = ();

    fn apply(&mut self, _: Self::Command, _: At) {}
}

impl Queries for Shard {
    type Query = String;
    type Answer = Option<String>;

    fn query(&self, _: String) -> Option<String> {
        None
    }
}

/// A proxy at each host's advertised address. Clients are never cut off.
struct Network {
    advertised: [String; 4],
    isolated: Mutex<Option<usize>>,
    /// The host that dialled each connection ID, known from its hello.
    diallers: Mutex<HashMap<Vec<u8>, usize>>,
}

impl Network {
    async fn relay(
        self: Arc<Self>,
        mut near: TcpStream,
        to: usize,
        address: String,
    ) -> io::Result<()> {
        let mut far = TcpStream::connect(address).await?;
        let mut preamble = [0; 36];
        near.set_nodelay(true).and_then(|()| far.set_nodelay(true))?;
        near.read_exact(&mut preamble).await?;
        far.write_all(&preamble).await?;
        let id = &preamble[16..32];
        let is_hosts_control_lane = preamble[12..14] == [0, 0];
        let copy = async |mut from: tokio::net::tcp::OwnedReadHalf,
                          mut into: tokio::net::tcp::OwnedWriteHalf,
                          has_hello: bool| {
            let mut buffer = vec![0; 64 << 10];
            while let length @ 1.. = from.read(&mut buffer).await? {
                let bytes = &buffer[..length];
                let dialler = || self.diallers.lock().unwrap().get(id).copied();
                if has_hello && dialler().is_none() {
                    let named = |at| {
                        self.advertised.iter().position(|it| bytes[at..].starts_with(it.as_bytes()))
                    };
                    self.diallers
                        .lock()
                        .unwrap()
                        .extend((0..length).find_map(named).map(|it| (id.to_vec(), it)));
                }
                let is_cut =
                    |from| [Some(from), Some(to)].contains(&*self.isolated.lock().unwrap());
                while dialler().is_some_and(is_cut) {
                    sleep(Duration::from_millis(20)).await;
                }
                into.write_all(bytes).await?;
            }
            Ok(())
        };
        let near = near.into_split();
        let far = far.into_split();
        tokio::select! { ended = copy(near.0, far.1, is_hosts_control_lane) => ended, ended = copy(far.0, near.1, false) => ended }
    }
}

struct Process(Child, Lines<BufReader<ChildStdout>>);

impl Process {
    async fn start(dir: &std::path::Path, arguments: &[&str]) -> Self {
        let mut command = Command::new(
            env::var_os("SKIFF_SHARDED_KV").map_or_else(|| example("sharded_kv"), Into::into),
        );
        command.args(arguments).current_dir(dir);
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut child = command.kill_on_drop(true).spawn().unwrap();
        let mut log = BufReader::new(child.stderr.take().unwrap()).lines();
        tokio::spawn(async move {
            while let Ok(Some(line)) = log.next_line().await {
                println!("{line}")
            }
        });
        let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
        lines.next_line().await.unwrap().expect("the host did not start");
        Self(child, lines)
    }

    async fn ask(&mut self, line: &str) -> String {
        self.0.stdin.as_mut().unwrap().write_all(format!("{line}\n").as_bytes()).await.unwrap();
        self.1.next_line().await.unwrap().expect("the host has exited")
    }

    fn signal(&self, signal: Signal) {
        kill_process(Pid::from_raw(self.0.id().unwrap().cast_signed()).unwrap(), signal).unwrap();
    }

    async fn all_ready(&mut self, shards: u64) {
        let expected = format!("{shards} shards, {shards} ready");
        WAIT.eventually_async(&expected, async || {
            skiff_test_support::such_that(self.ask("status").await, |it| it.starts_with(&expected))
        })
        .await;
    }
}

#[derive(Default)]
struct History {
    clock: AtomicU64,
    operations: Mutex<Vec<Observed<(u64, RegisterOp), RegisterOutput>>>,
}

impl History {
    /// Returns whether the operation succeeded.
    async fn record(&self, client: &Client<Shard>, shard: u64, is_write: bool) -> bool {
        let client = client.group(shard);
        let invoked = self.clock.fetch_add(1, SeqCst);
        let (op, output) = if is_write {
            match client.command(("register".to_owned(), invoked.to_string())).await {
                Err(error) if error.outcome() == Outcome::NotApplied => return false,
                result => {
                    (RegisterOp::Write(invoked), result.ok().map(|()| RegisterOutput::Written))
                }
            }
        } else {
            let Ok(value) = client.query(Consistency::Linearizable, "register".into()).await else {
                return false;
            };
            (RegisterOp::Read, Some(RegisterOutput::Value(value.map(|it| it.parse().unwrap()))))
        };
        let returned = output.map(|output| (self.clock.fetch_add(1, SeqCst), output));
        self.operations.lock().unwrap().push(Observed { op: (shard, op), invoked, returned });
        returned.is_some()
    }
}

/// Overwrites a page of the journal that holds writes, and returns the number of affected shards.
fn corrupt_a_page(dir: &std::path::Path) -> usize {
    let files = fs::read_dir(dir.join("journal")).unwrap().map(|it| it.unwrap().path());
    let affected = files
        .filter(|it| it.file_name().unwrap().to_str().unwrap().starts_with("log-"))
        .find_map(|path| {
            let mut bytes = fs::read(&path).ok()?;
            let page = bytes.windows(8).position(|it| it == b"register")? / 4096 * 4096;
            bytes[page..page + 4096].fill(0xA5);
            fs::write(path, bytes).unwrap();
            let host = Inspection::of(dir).unwrap()?;
            assert!(host.groups().iter().all(|it| it.standing != skiff::storage::Standing::Lost));
            let affected = host
                .groups()
                .iter()
                .filter(|it| !host.log(it.group).unwrap().holes.is_empty())
                .count();
            // The segment may have been compacted.
            (affected > 0).then_some(affected)
        });
    affected.unwrap()
}

#[tokio::test]
async fn every_shard_stays_linearizable_under_faults_and_moves() {
    let shards = shard_count();
    let site = Site::new();
    let advertised = [(); 4].map(|()| free_address());
    let (isolated, diallers) = Default::default();
    let network = Arc::new(Network { advertised, isolated, diallers });
    for (at, address) in site.addresses.clone().into_iter().enumerate() {
        let listener = TcpListener::bind(&network.advertised[at]).await.unwrap();
        let network = network.clone();
        tokio::spawn(async move {
            while let Ok((stream, _)) = listener.accept().await {
                tokio::spawn(network.clone().relay(stream, at, address.clone()));
            }
        });
    }
    let start = async |at: usize| {
        let hosts = network.advertised[..3].join(",");
        let name = NAMES[at];
        let arguments =
            [name, &site.addresses[at], name, &shards.to_string(), &hosts, &network.advertised[at]];
        Process::start(site.dir.path(), &arguments).await
    };
    let mut hosts = join_all((0..3).map(&start)).await;
    let mut fourth = start(3).await;
    assert_eq!(join_all(hosts.iter_mut().map(|it| it.ask("create"))).await, ["ok"; 3]);
    join_all(hosts.iter_mut().map(|it| it.all_ready(shards))).await;
    WAIT.eventually_async("a put", async || hosts[0].ask("put colour blue").await == "ok").await;

    let history = History::default();
    let is_done = AtomicBool::new(false);
    let mut rng = rng();
    let clients = [(); 2].map(|()| {
        Client::new("skiff", &network.advertised).unwrap().with_timeout(Duration::from_secs(1))
    });
    let caller = async |mut rng: fastrand::Rng| {
        while !is_done.load(SeqCst) {
            // Some shards are contended, and the others sleep between requests.
            let last = if rng.bool() { 5 } else { shards };
            history.record(&clients[rng.usize(..2)], rng.u64(1..=last), rng.bool()).await;
            sleep(Duration::from_millis(rng.u64(..100))).await;
        }
    };
    let callers = join_all((0..8 + shards / 10).map(|_| caller(rng.fork())));
    let moved = 4 + shards / 25;
    let moves = async {
        for shard in 3..3 + moved {
            WAIT.eventually_async("a move", async || {
                let started = clients[0].start_replica(shard, &network.advertised[3]).await;
                let replaced = clients[0].group(shard).replace("a", &network.advertised[3]).await;
                let members = clients[0]
                    .group(shard)
                    .status(&network.advertised[3])
                    .await
                    .map(|it| it.members);
                members
                    .is_ok_and(|it| it.len() == 3 && it.iter().all(|it| it.name != "a"))
                    .then_some(())
                    .ok_or((started, replaced))
            })
            .await;
            sleep(5 * FAULT / u32::try_from(moved).unwrap()).await;
        }
    };
    let faults = async {
        sleep(FAULT / 2).await;
        hosts[0].0.kill().await.unwrap();
        sleep(FAULT / 2).await;
        hosts[0] = start(0).await;
        sleep(FAULT / 2).await;
        hosts[1].signal(Signal::STOP);
        sleep(FAULT).await;
        hosts[1].signal(Signal::CONT);
        sleep(FAULT / 2).await;
        *network.isolated.lock().unwrap() = Some(2);
        WAIT.eventually_async("the partition", async || {
            hosts[2].ask("status").await.contains(" 0 ready")
        })
        .await;
        *network.isolated.lock().unwrap() = None;
        sleep(FAULT / 2).await;
        hosts[1].0.kill().await.unwrap();
        let dir = site.dir.path().join("b");
        let affected = tokio::task::spawn_blocking(move || corrupt_a_page(&dir)).await.unwrap();
        hosts[1] = start(1).await;
        hosts[1].all_ready(shards).await;
        affected
    };
    let (_, affected) = tokio::join!(callers, async {
        let ((), affected) = tokio::join!(moves, faults);
        is_done.store(true, SeqCst);
        affected
    });

    hosts[0].all_ready(shards - moved).await;
    fourth.all_ready(moved).await;
    // The repaired host is now part of every quorum.
    hosts[2].0.kill().await.unwrap();
    for (shard, is_write) in (1..=shards).flat_map(|shard| [(shard, false), (shard, true)]) {
        WAIT.eventually_async("a request", async || {
            history.record(&clients[0], shard, is_write).await
        })
        .await;
    }
    assert_eq!(fourth.ask("get colour").await, r#"Some("blue")"#);
    let operations = history.operations.into_inner().unwrap();
    print_line(&format!(
        "{shards} shards: {} operations, {moved} moves, {affected} repairs",
        operations.len()
    ));
    assert_eq!(linearizability::check(&Register, &operations), Verdict::Linearizable);
}

#[tokio::test]
#[ignore = "a long trial; the slice `soak-groups` runs it"]
async fn no_request_fails_while_a_host_is_drained_and_a_killed_one_is_replaced() {
    let shards = shard_count();
    let dir = tempfile::tempdir().unwrap();
    let addresses = [(); 5].map(|()| free_address());
    let mut hosts = Vec::new();
    for (name, address) in ["a", "b", "c", "d", "e"].into_iter().zip(&addresses) {
        let arguments = [name, address, name, &shards.to_string(), &addresses[..3].join(",")];
        hosts.push(Process::start(dir.path(), &arguments).await);
    }
    assert_eq!(join_all(hosts[..3].iter_mut().map(|it| it.ask("create"))).await, ["ok"; 3]);
    join_all(hosts[..3].iter_mut().map(|it| it.all_ready(shards))).await;

    // The client is never given `d` or `e`, and uses no sessions.
    let client = Client::new("skiff", &addresses[..3]).unwrap();
    let client = client.with_timeout(Duration::from_secs(60));
    let history = History::default();
    let is_done = AtomicBool::new(false);
    // The crash itself may fail the commands in flight. Each holds this lock for reading.
    let may_fail = AtomicBool::new(false);
    let in_flight = tokio::sync::RwLock::new(());
    let caller = async |mut rng: fastrand::Rng| {
        while !is_done.load(SeqCst) {
            sleep(Duration::from_millis(rng.u64(..20))).await;
            let _in_flight = in_flight.read().await;
            // The last shard stays unused.
            let shard = rng.u64(1..shards);
            let has_succeeded = history.record(&client, shard, rng.bool()).await;
            assert!(has_succeeded || may_fail.load(SeqCst), "a request to shard {shard} failed");
        }
    };
    let mut rng = rng();
    let callers = join_all((0..16).map(|_| caller(rng.fork())));
    tokio::join!(callers, async {
        assert_eq!(hosts[2].ask(&format!("drain a {}", addresses[..4].join(","))).await, "ok");
        hosts[0].all_ready(0).await;
        hosts[0].0.kill().await.unwrap();
        hosts[3].all_ready(shards).await;

        may_fail.store(true, SeqCst);
        hosts[1].0.kill().await.unwrap();
        drop(in_flight.write().await);
        may_fail.store(false, SeqCst);
        assert_eq!(hosts[2].ask(&format!("replace b {}", addresses[4])).await, "ok");
        hosts[4].all_ready(shards).await;
        is_done.store(true, SeqCst);
    });

    // Only the new hosts remain, so every quorum needs both.
    hosts[2].0.kill().await.unwrap();
    for shard in 1..=shards {
        assert!(history.record(&client, shard, false).await, "shard {shard}");
    }
    let operations = history.operations.into_inner().unwrap();
    print_line(&format!("{shards} shards moved twice: {} operations", operations.len()));
    assert_eq!(linearizability::check(&Register, &operations), Verdict::Linearizable);
}
