//! Clients that continuously put, compare-and-set and read, each time through any node. Half of
//! them send each command once and accept any outcome. The others retry until they get a response.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};

use fastrand::Rng;
use skiff::{Client, CommandError, Consistency, Outcome, Tls};
use skiff_kv::{Answer, Command, Kv, Query, Response};
use tokio::{runtime::Handle, task::JoinSet};

use crate::{
    common::TIMEOUT,
    history::{End, History},
    store::{Action, Op, Reply},
};

/// The request timeout. It is short, because a client is idle while it waits for a partitioned
/// node.
pub(crate) const ATTEMPT: Duration = Duration::from_secs(1);
/// The request timeout in tests where no request may fail. It equals the default.
pub(crate) const UNHURRIED: Duration = Duration::from_secs(3);
/// The session timeout. It exceeds the duration of every test, so no session expires.
const SESSION: Duration = Duration::from_secs(24 * 3600);
/// `KEYS` keys are in use at a time, each for `CALLS_A_KEY` requests, because a longer history of
/// one key is more expensive to check.
const KEYS: u64 = 5;
const CALLS_A_KEY: u64 = 150;

/// How a client submits its commands.
#[derive(Clone, Copy)]
enum Way {
    Plain,
    /// In sessions, so that each command is applied once however often it is retried.
    Sessions,
    /// Like `Sessions`, but with a separate session for each command.
    Singles,
}

impl Way {
    const ALL: [Self; 4] = [Self::Plain, Self::Sessions, Self::Plain, Self::Singles];
}

pub(crate) struct Clients {
    tasks: JoinSet<()>,
    stop: Arc<AtomicBool>,
    runtime: Handle,
}

/// The state that all clients share.
struct Shared {
    history: Arc<History>,
    /// The addresses of the current nodes, to which clients send requests.
    addresses: Arc<Mutex<Vec<String>>>,
    /// The timeout of a request that any node may serve.
    timeout: Duration,
    tls: Option<Tls>,
    calls: AtomicU64,
    stop: Arc<AtomicBool>,
}

impl Clients {
    pub(crate) fn start(
        runtime: &Handle,
        history: &Arc<History>,
        addresses: &Arc<Mutex<Vec<String>>>,
        (count, timeout): (u64, Duration),
        tls: Option<Tls>,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let shared = Arc::new(Shared {
            history: Arc::clone(history),
            addresses: Arc::clone(addresses),
            timeout,
            tls,
            calls: AtomicU64::new(0),
            stop: Arc::clone(&stop),
        });
        let mut tasks = JoinSet::new();
        for (number, way) in (0..count).zip(Way::ALL.into_iter().cycle()) {
            tasks.spawn_on(
                call_on_and_on(Arc::clone(&shared), Rng::with_seed(number), way),
                runtime,
            );
        }
        Self { tasks, stop, runtime: runtime.clone() }
    }

    /// Stops the clients after their current requests.
    pub(crate) fn stop(mut self) {
        self.stop.store(true, Ordering::Relaxed);
        self.runtime.block_on(async {
            while let Some(ended) = self.tasks.join_next().await {
                ended.unwrap();
            }
        });
    }
}

async fn call_on_and_on(shared: Arc<Shared>, mut rng: Rng, way: Way) {
    let mut known = Vec::new();
    let mut all = None;
    while !shared.stop.load(Ordering::Relaxed) {
        let addresses = shared.addresses.lock().unwrap().clone();
        if known != addresses {
            let plain = client(addresses.clone(), shared.tls.as_ref());
            all = Some(match way {
                Way::Plain | Way::Singles => plain,
                Way::Sessions => plain.exactly_once(SESSION),
            });
            known = addresses;
        }
        let Some(one) = &all else { continue };
        let any = &one.clone().with_timeout(shared.timeout);
        let number = shared.calls.fetch_add(1, Ordering::Relaxed);
        let generation = number / (KEYS * CALLS_A_KEY);
        let key = format!("{}-{generation}", rng.u64(..KEYS));
        let invoked = shared.history.now();
        let (action, end) = match rng.u64(..10) {
            0..5 => (
                Action::Put(number + 1),
                change(any, way, Command::put(&key, text(number + 1))).await,
            ),
            5 | 6 => {
                let expected = (rng.u64(..4) > 0).then(|| rng.u64(1..=number + 1));
                let command = Command::CompareAndSet {
                    key: key.clone(),
                    expected: expected.map(|value| text(value).into()),
                    value: Some(text(number + 1).into()),
                };
                (
                    Action::CompareAndSet { expected, new: number + 1 },
                    change(any, way, command).await,
                )
            }
            7 => (Action::Get, get(any, None, &key).await),
            // Reads through one specific node, which may be a follower or may have been down.
            _ => {
                let at = rng.usize(..known.len());
                (Action::Get, get(one, Some(&known[at]), &key).await)
            }
        };
        shared.history.note(Op { key, action }, invoked, end);
    }
}

pub(crate) fn client(addresses: Vec<String>, tls: Option<&Tls>) -> Client<Kv> {
    let client = match tls {
        Some(tls) => Client::with_tls(tls.clone(), addresses),
        None => Client::new("skiff", addresses),
    };
    client.unwrap().with_timeout(ATTEMPT)
}

async fn change(client: &Client<Kv>, way: Way, command: Command) -> End {
    let long_waiting = client.clone().with_timeout(TIMEOUT);
    let answer = match way {
        Way::Plain => client.command(command).await,
        Way::Sessions => long_waiting.command(command).await,
        Way::Singles => long_waiting.command_once(command).await,
    };
    match answer {
        Ok(Response::Done { previous }) => End::Answered(Reply::Held(number(previous))),
        Ok(Response::Differs { found }) => End::Answered(Reply::Differs(number(found))),
        Ok(refused) => panic!("{refused:?}"),
        Err(error) if matches!(way, Way::Plain) => failed(&error),
        Err(error) => panic!("it was tried for {TIMEOUT:?} in vain: {error}"),
    }
}

fn failed(error: &CommandError) -> End {
    match error.outcome() {
        Outcome::NotApplied => End::Refused(error.to_string()),
        _ => End::Unknown(error.to_string()),
    }
}

/// Reads through the node at `address`, or through any node. A failed read has no effect.
pub(crate) async fn get(client: &Client<Kv>, address: Option<&str>, key: &str) -> End {
    let query = Query::Get { key: key.to_owned() };
    match client.query_at(address, Consistency::Linearizable, query).await {
        Ok(Answer::Value(value)) => End::Answered(Reply::Held(number(value))),
        Ok(answer) => panic!("{answer:?}"),
        Err(error) if address.is_some() => End::Silent(error.to_string()),
        Err(error) => End::Refused(error.to_string()),
    }
}

fn text(number: u64) -> String {
    number.to_string()
}

fn number(value: Option<bytes::Bytes>) -> Option<u64> {
    value.map(|value| String::from_utf8_lossy(&value).parse().unwrap())
}
