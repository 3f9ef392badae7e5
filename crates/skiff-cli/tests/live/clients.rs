//! Clients that put, compare and read without a pause, each call through any of the nodes. Half of them give each
//! command once and take what comes; the others have it tried until it is answered.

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
    common::PATIENCE,
    history::{End, History},
    store::{Act, Op, Told},
};

/// How long one call may take. A client that asks a node cut off does nothing else meanwhile, so it is
/// short.
pub(crate) const ATTEMPT: Duration = Duration::from_secs(1);
/// How long it may take where none is to fail: as long as by default.
pub(crate) const UNHURRIED: Duration = Duration::from_secs(3);
/// Longer than any of these tests: what is known of a session's commands is never forgotten.
const SESSION: Duration = Duration::from_secs(24 * 3600);
/// So many keys are in use at a time, each for so many calls: the longer the history of a key, the
/// harder it is to judge.
const KEYS: u64 = 5;
const CALLS_A_KEY: u64 = 150;

/// How a client gives its commands.
#[derive(Clone, Copy)]
enum Way {
    Plain,
    /// In sessions, so that each is executed once however often it is tried.
    Sessions,
    /// Likewise, each a session by itself.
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

/// What the clients have in common.
struct Shared {
    history: Arc<History>,
    /// Where they ask: the addresses of the nodes there are.
    addresses: Arc<Mutex<Vec<String>>>,
    /// How long a call may take that any of them can answer.
    patience: Duration,
    tls: Option<Tls>,
    calls: AtomicU64,
    stop: Arc<AtomicBool>,
}

impl Clients {
    pub(crate) fn start(
        runtime: &Handle,
        history: &Arc<History>,
        addresses: &Arc<Mutex<Vec<String>>>,
        (count, patience): (u64, Duration),
        tls: Option<Tls>,
    ) -> Self {
        let stop = Arc::new(AtomicBool::new(false));
        let shared = Arc::new(Shared {
            history: Arc::clone(history),
            addresses: Arc::clone(addresses),
            patience,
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

    /// Lets each finish the call it is at.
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
        let any = &one.clone().with_timeout(shared.patience);
        let number = shared.calls.fetch_add(1, Ordering::Relaxed);
        let generation = number / (KEYS * CALLS_A_KEY);
        let key = format!("{}-{generation}", rng.u64(..KEYS));
        let invoked = shared.history.now();
        let (act, end) = match rng.u64(..10) {
            0..5 => {
                (Act::Put(number + 1), change(any, way, Command::put(&key, text(number + 1))).await)
            }
            5 | 6 => {
                let expected = (rng.u64(..4) > 0).then(|| rng.u64(1..=number + 1));
                let command = Command::CompareAndSet {
                    key: key.clone(),
                    expected: expected.map(|value| text(value).into()),
                    value: Some(text(number + 1).into()),
                };
                (Act::CompareAndSet { expected, new: number + 1 }, change(any, way, command).await)
            }
            7 => (Act::Get, get(any, None, &key).await),
            // A read through one node only, be it a follower, or one that was away.
            _ => {
                let at = rng.usize(..known.len());
                (Act::Get, get(one, Some(&known[at]), &key).await)
            }
        };
        shared.history.note(Op { key, act }, invoked, end);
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
    let patient = client.clone().with_timeout(PATIENCE);
    let answer = match way {
        Way::Plain => client.command(command).await,
        Way::Sessions => patient.command(command).await,
        Way::Singles => patient.command_once(command).await,
    };
    match answer {
        Ok(Response::Done { previous }) => End::Answered(Told::Held(number(previous))),
        Ok(Response::Differs { found }) => End::Answered(Told::Differs(number(found))),
        Ok(refused) => panic!("{refused:?}"),
        Err(error) if matches!(way, Way::Plain) => failed(&error),
        Err(error) => panic!("it was tried for {PATIENCE:?} in vain: {error}"),
    }
}

fn failed(error: &CommandError) -> End {
    match error.outcome() {
        Outcome::NotApplied => End::Refused(error.to_string()),
        _ => End::Unknown(error.to_string()),
    }
}

/// A read through this node, or through any. If it is not answered it has no effect.
pub(crate) async fn get(client: &Client<Kv>, address: Option<&str>, key: &str) -> End {
    let query = Query::Get { key: key.to_owned() };
    match client.query_at(address, Consistency::Linearizable, query).await {
        Ok(Answer::Value(value)) => End::Answered(Told::Held(number(value))),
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
