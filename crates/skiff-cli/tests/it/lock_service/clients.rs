//! Clients that compete for locks, and consumers of the feed.

use std::{
    sync::{
        Mutex, MutexGuard,
        atomic::{AtomicBool, Ordering::SeqCst},
    },
    thread,
    time::Duration,
};

use fastrand::Rng;
use serde_json::{Value, json};

use super::{
    history::{Applied, History, Observation},
    http::{Pending, Reply, request},
};
use crate::common::eventually;

/// Limits the load, so that the nodes of other tests get their share of the CPU.
const THINK_TIME: Duration = Duration::from_millis(10);

pub(super) struct Clients {
    http: Vec<String>,
    history: Mutex<History>,
    is_stopped: AtomicBool,
}

/// Ends the clients' loops, also when an assertion fails.
pub(super) struct StopOnDrop<'a>(pub(super) &'a Clients);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.is_stopped.store(true, SeqCst);
    }
}

impl Clients {
    pub(super) fn new(http: &[String]) -> Self {
        Self { http: http.to_vec(), history: Mutex::default(), is_stopped: AtomicBool::new(false) }
    }

    pub(super) fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    /// Acquires locks, and renews, releases or abandons them, each time through a random node.
    pub(super) fn compete(&self, client: u64, mut rng: Rng) {
        let mut round = 0;
        while !self.is_stopped.load(SeqCst) {
            round += 1;
            let name = format!("lock-{}", rng.u64(..3));
            let owner = format!("{client}-{round}");
            let acquire = json!({ "acquire": { "owner": owner, "ttl_ms": rng.u64(20..220) } });
            let holder = self.retry(&mut rng, &name, &acquire).and_then(|seen| seen.holder);
            let Some(lock) = holder.filter(|lock| lock.owner == owner) else {
                self.inspect(self.any_node(&mut rng), &name, || ());
                continue;
            };
            for _ in 0..rng.u64(..3) {
                // Some renewals come too late.
                thread::sleep(Duration::from_millis(rng.u64(..100)));
                let renew = json!({ "renew": { "token": lock.token, "ttl_ms": rng.u64(1..100) } });
                self.retry(&mut rng, &name, &renew);
            }
            if rng.u64(..3) > 0 {
                self.retry(&mut rng, &name, &json!({ "release": { "token": lock.token } }));
            }
        }
    }

    /// Follows the feed, and moves to a random node after a few commands or a failure.
    pub(super) fn consume(&self, mut rng: Rng) -> Vec<Applied> {
        let mut feed = Vec::new();
        while !self.is_stopped.load(SeqCst) {
            let node = self.any_node(&mut rng);
            let count = rng.u64(1..21);
            let last = feed.last().map_or(0, |applied: &Applied| applied.index);
            self.resume(node, &mut feed, last + count);
            thread::sleep(THINK_TIME);
        }
        feed
    }

    /// Extends `feed` from one node up to the command at index `last`.
    pub(super) fn complete(&self, node: usize, feed: &mut Vec<Applied>, last: u64) {
        eventually("the end of the feed", || self.resume(node, feed, last));
        feed.retain(|applied| applied.index <= last);
    }

    /// Sends one command. `None` if its outcome is unknown.
    pub(super) fn send(&self, node: usize, name: &str, action: &Value) -> Option<Observation> {
        *self.history().attempts.entry((name.to_owned(), action.to_string())).or_default() += 1;
        let reply = request(&self.http[node], &format!("/locks/{name}"), Some(action))?;
        let seen = self.observe(name, &reply)?;
        let result = ((name.to_owned(), action.clone()), reply.status == 200);
        let other = self.history().acknowledged.insert(seen.index, result);
        assert_eq!(other, None, "two commands were acknowledged at index {}", seen.index);
        Some(seen)
    }

    /// Reads a lock, and checks that the result is not stale. Calls `sent` before it waits.
    pub(super) fn inspect(
        &self,
        node: usize,
        name: &str,
        sent: impl FnOnce(),
    ) -> Option<Observation> {
        let acknowledged = self.history().last_index();
        let pending = Pending::send(&self.http[node], &format!("/locks/{name}"), None);
        sent();
        let seen = self.observe(name, &pending?.reply()?)?;
        assert!(seen.index >= acknowledged, "node {node} read {seen:?} after index {acknowledged}");
        Some(seen)
    }

    fn retry(&self, rng: &mut Rng, name: &str, action: &Value) -> Option<Observation> {
        while !self.is_stopped.load(SeqCst) {
            thread::sleep(THINK_TIME);
            if let Some(seen) = self.send(self.any_node(rng), name, action) {
                return Some(seen);
            }
        }
        None
    }

    fn observe(&self, name: &str, reply: &Reply) -> Option<Observation> {
        if reply.status == 503 {
            return None;
        }
        assert!(matches!(reply.status, 200 | 409), "{reply:?}");
        let seen: Observation = serde_json::from_str(&reply.body).unwrap();
        self.history().observations.push((name.to_owned(), seen.clone()));
        Some(seen)
    }

    /// Extends `feed` until it reaches the index `last`. `None` if the connection fails first.
    fn resume(&self, node: usize, feed: &mut Vec<Applied>, last: u64) -> Option<()> {
        let next = |feed: &[Applied]| feed.last().map_or(0, |applied| applied.index + 1);
        let mut stream = Pending::send(&self.http[node], &format!("/feed/{}", next(feed)), None)?;
        assert_eq!(stream.status()?, 200);
        while next(feed) <= last {
            feed.push(serde_json::from_str(&stream.line()?).unwrap());
        }
        Some(())
    }

    fn any_node(&self, rng: &mut Rng) -> usize {
        rng.usize(..self.http.len())
    }
}
