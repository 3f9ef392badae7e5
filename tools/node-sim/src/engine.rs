//! The state machines that run in a simulation, and the keys and values of their commands.
//!
//! [`Ledger`] and `RedbKv` take the commands of `skiff-kv`, so one workload serves both. `Ledger`
//! also reports each command that it applies, emits an item for it, and has a timer.

use std::{fmt, sync::Arc, thread, time::Duration};

use bytes::{Buf, BufMut, Bytes};
use serde::{Deserialize, Serialize};
use skiff::{
    At, ComparisonSubject, DeferredAnswer, Emitter, LogTime, Node, Queries, Snapshots, StateMachine,
};
use skiff_kv::{Answer, Command, Kv, Query, Response};
use skiff_redb::RedbKv;

use crate::{
    checks::{Applied, Op, State},
    world::{Instance, lock},
};

pub(crate) const KEYS: usize = 4;
/// The index of a key that the linearizability checker covers.
pub(crate) type Key = usize;

/// A put to this key blocks `apply` for a millisecond for each byte of its value.
pub(crate) const SLOW_KEY: &str = "slow";
/// A put to this key sets the timer, which deletes the key after a millisecond for each byte.
pub(crate) const TIMER_KEY: &str = "timer";
/// A put to this key is the command that only a diverging state machine rejects.
pub(crate) const DISPUTED_KEY: &str = "disputed";
/// Holds the log time at which the timer is due.
const DUE_KEY: &str = "due";
pub(crate) const REDB_FILE: &str = "machine-kv.redb";

pub(crate) fn key_name(key: Key) -> String {
    format!("k{key}")
}

/// A value that only one command of a run writes.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct Value {
    pub(crate) id: u32,
    /// The length of its encoding, at least 4.
    pub(crate) length: usize,
}

impl fmt::Debug for Value {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "#{}", self.id)
    }
}

impl Value {
    pub(crate) fn encode(self) -> Bytes {
        let mut bytes = Vec::with_capacity(self.length);
        bytes.put_u32(self.id);
        bytes.resize(self.length, b'x');
        bytes.into()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Self {
        let length = bytes.len();
        let Ok(id) = bytes.try_get_u32() else { fail!(Reads, "no command wrote {bytes:?}") };
        Self { id, length }
    }

    pub(crate) fn of_command(command: &Command) -> Option<Self> {
        match command {
            Command::Put { value, .. } | Command::CompareAndSet { value: Some(value), .. } => {
                Some(Self::decode(value))
            }
            _ => None,
        }
    }

    /// The value that a query has found.
    pub(crate) fn of_answer(answer: Answer) -> Option<Self> {
        let Answer::Value(value) = answer else { fail!(Reads, "a get returned {answer:?}") };
        value.as_deref().map(Self::decode)
    }
}

impl Op {
    pub(crate) fn command(self) -> Command {
        match self {
            Self::Read(_) => unreachable!("a read is no command"),
            Self::Set(key, Some(value)) => Command::put(key_name(key), value.encode()),
            Self::Set(key, None) => Command::delete(key_name(key)),
            Self::CompareAndSet { key, expected, new } => Command::CompareAndSet {
                key: key_name(key),
                expected: expected.map(Value::encode),
                value: Some(new.encode()),
            },
        }
    }
}

/// The value that a command has found.
pub(crate) fn found_by(response: &Response) -> Option<Value> {
    match response {
        Response::Done { previous: found } | Response::Differs { found } => {
            found.as_deref().map(Value::decode)
        }
        other => fail!(Outcomes, "a valid command returned {other:?}"),
    }
}

/// A state machine with the commands and queries of `skiff-kv`.
pub(crate) trait KvMachine:
    Snapshots<Command = Command, Response = Response> + Queries<Query = Query, Answer = Answer>
{
    fn value(&self, key: String) -> Option<Value> {
        Value::of_answer(self.query(Query::Get { key }))
    }

    fn state(&self) -> State {
        std::array::from_fn(|key| self.value(key_name(key)))
    }
}

impl KvMachine for Ledger {}
impl KvMachine for RedbKv {}

/// Its snapshots are those of [`Kv`], so it also reads the backups of `RedbKv`.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Ledger {
    pairs: Kv,
    #[serde(skip)]
    observer: Option<Observer>,
}

/// The record that a ledger reports to, and the server that the ledger runs on.
#[derive(Clone)]
struct Observer {
    instance: Arc<Instance>,
    server: usize,
}

impl Ledger {
    pub(crate) fn observed_by(instance: Arc<Instance>, server: usize) -> Self {
        Self { pairs: Kv::new(), observer: Some(Observer { instance, server }) }
    }

    fn diverges(&self, subject: ComparisonSubject) -> bool {
        self.observer.as_ref().is_some_and(|it| it.instance.diverges(it.server, subject))
    }

    fn due(&self) -> Option<LogTime> {
        self.pairs.get(DUE_KEY).map(|due| LogTime(due.clone().get_u64()))
    }

    /// Sets or clears the timer, or blocks, as the command's key asks.
    fn apply_special_key(&mut self, command: &Command, at: At) {
        match command {
            Command::Put { key, value } if key == SLOW_KEY => {
                thread::sleep(Duration::from_millis(value.len() as u64));
            }
            Command::Put { key, value } if key == TIMER_KEY => {
                let due = at.time.0 + value.len() as u64 * 1_000_000;
                self.pairs.apply(Command::put(DUE_KEY, due.to_be_bytes().to_vec()), at);
            }
            // The timer's command names the value that set it, because another may have moved it.
            Command::CompareAndSet { key, expected, .. }
                if key == TIMER_KEY && self.pairs.get(key) == expected.as_ref() =>
            {
                let due = self.due();
                require!(Some(at.time) >= due, Timers, "a timer for {due:?} fired at {at:?}");
                self.pairs.apply(Command::delete(DUE_KEY), at);
            }
            _ => {}
        }
    }
}

impl StateMachine for Ledger {
    type Command = Command;
    type Response = Response;

    const EMITS: bool = true;
    const IS_REJECTION: Option<fn(&Response) -> bool> =
        Some(|response| matches!(response, Response::Differs { .. }));
    const VERIFY_SNAPSHOTS: bool = Kv::VERIFY_SNAPSHOTS;
    const VERIFY_RESPONSES: bool = Kv::VERIFY_RESPONSES;

    fn apply_and_emit(&mut self, command: Command, at: At, feed: &mut Emitter<Self>) -> Response {
        self.apply_special_key(&command, at);
        let value = Value::of_command(&command);
        let is_disputed = matches!(&command, Command::Put { key, .. } if key == DISPUTED_KEY);
        let response = self.pairs.apply(command, at);
        feed.emit(&at.random);
        if let Some(Observer { instance, .. }) = &self.observer {
            let applied = Applied { value, term: Some(at.term.0), digest: self.pairs.digest() };
            lock(&instance.log).record(at.index.0, applied);
        }
        if is_disputed && self.diverges(ComparisonSubject::Rejections) {
            return Response::Differs { found: None };
        }
        response
    }

    fn timer(&self) -> Option<(LogTime, Command)> {
        let expected = self.pairs.get(TIMER_KEY).cloned();
        let command = Command::CompareAndSet { key: TIMER_KEY.into(), expected, value: None };
        Some((self.due()?, command))
    }

    fn quota_usage(&self) -> u64 {
        self.pairs.quota_usage()
    }

    fn frees_space(command: &Command) -> bool {
        Kv::frees_space(command)
    }

    fn digest(&self) -> Option<u64> {
        let error = u64::from(self.diverges(ComparisonSubject::State));
        self.pairs.digest().map(|digest| digest ^ error)
    }

    fn keep_local(&mut self, previous: Self) {
        self.observer = previous.observer;
    }
}

impl Queries for Ledger {
    type Query = Query;
    type Answer = Answer;

    fn query(&self, query: Query) -> Answer {
        self.pairs.query(query)
    }

    fn defer_query(&self, query: &Query) -> Option<DeferredAnswer<Answer>> {
        if *query != (Query::Get { key: key_name(0) }) {
            return None;
        }
        let view = self.pairs.clone();
        let query = query.clone();
        Some(Box::new(move || view.query(query)))
    }
}

/// A node with any of the state machines.
#[derive(Clone)]
pub(crate) enum AnyNode {
    Memory(Node<Ledger>),
    Redb(Node<RedbKv>),
    Etcd(Node<skiff_etcd::Store>),
}

/// Evaluates an expression with the typed node inside an [`AnyNode`].
macro_rules! with_node {
    ($any:expr, $node:ident => $body:expr) => {
        match $any {
            $crate::engine::AnyNode::Memory($node) => $body,
            $crate::engine::AnyNode::Redb($node) => $body,
            $crate::engine::AnyNode::Etcd($node) => $body,
        }
    };
}
pub(crate) use with_node;
