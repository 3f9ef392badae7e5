//! Counts what a run has exercised, so that a weakened generator fails the test.

use std::{collections::BTreeMap, fmt};

use skiff_etcd::proto::{TxnResponse, response_op::Response as Outcome};

use super::api::{METHODS, Reply, Request, Response};

const EXPECTED: &[&str] = &[
    "error: \"leader\" field must be provided",
    "error: election: no leader",
    "error: election: not leader",
    "error: etcdserver: duplicate key given in txn request",
    "error: etcdserver: key is not provided",
    "error: etcdserver: key not found",
    "error: etcdserver: lease already exists",
    "error: etcdserver: lease is provided",
    "error: etcdserver: mvcc: required revision has been compacted",
    "error: etcdserver: mvcc: required revision is a future revision",
    "error: etcdserver: request is too large",
    "error: etcdserver: requested lease not found",
    "error: etcdserver: too large lease TTL",
    "error: etcdserver: too many operations in txn request",
    "error: etcdserver: value is provided",
    "range: cut by its limit",
    "range: in the past",
    "range: over 100 keys",
    "txn: failure branch",
    "txn: nested",
    "txn: success branch",
    "watch: cancelled",
    "watch: compacted",
    "watch: created",
    "watch: delete event",
    "watch: event with prev_kv",
    "watch: fragment from etcd",
    "watch: fragment from skiff",
    "watch: progress",
    "watch: put event",
    "watch: refused: mvcc: duplicate watch ID provided on the WatchStream",
    "watch: refused: mvcc: watcher range is empty",
    "watch: starts ahead",
    "watch: starts in the past",
];

#[derive(Default)]
pub(crate) struct Coverage(BTreeMap<String, u64>);

impl Coverage {
    pub(crate) fn add(&mut self, name: &str, count: usize) {
        *self.0.entry(name.to_owned()).or_default() += count as u64;
    }

    pub(crate) fn record(&mut self, request: &Request, reply: &Reply) {
        match reply {
            Ok(_) => self.add(&format!("ok: {}", request.method()), 1),
            Err((_, text)) => self.add(&format!("error: {text}"), 1),
        }
        match (request, reply) {
            (Request::Range(range), Ok(Response::Range(response))) => {
                self.add("range: cut by its limit", response.more.into());
                self.add("range: in the past", (range.revision > 0).into());
                self.add("range: over 100 keys", (response.count > 100).into());
            }
            (_, Ok(Response::Txn(txn))) => self.record_txn(txn),
            _ => {}
        }
    }

    fn record_txn(&mut self, txn: &TxnResponse) {
        self.add(if txn.succeeded { "txn: success branch" } else { "txn: failure branch" }, 1);
        for outcome in &txn.responses {
            if let Some(Outcome::ResponseTxn(nested)) = &outcome.response {
                self.add("txn: nested", 1);
                self.record_txn(nested);
            }
        }
    }

    pub(crate) fn assert_complete(&self, seed: u64, requests: u64) {
        let count = |name: &str| self.0.get(name).copied().unwrap_or(0);
        let methods = METHODS.iter().map(|method| format!("ok: {method}"));
        let names = methods.chain(EXPECTED.iter().map(ToString::to_string));
        let missing: Vec<_> = names.filter(|name| count(name) == 0).collect();
        assert!(missing.is_empty(), "seed {seed} never produced {missing:?}; send more requests");
        let events = count("watch: put event") + count("watch: delete event");
        assert!(events >= requests / 4, "seed {seed} produced only {events} events");
    }
}

impl fmt::Display for Coverage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().try_for_each(|(name, count)| writeln!(f, "{count:>9} {name}"))
    }
}
