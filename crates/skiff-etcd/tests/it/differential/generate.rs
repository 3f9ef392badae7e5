//! Random requests. Few keys, values and leases are used, so that requests meet each other's data.

use bytes::Bytes;
use fastrand::Rng;
use skiff_etcd::proto::{compare::TargetUnion, request_op::Request as Operation, *};

use super::exemptions;

/// The number of keys that a wide phase starts with, and their range.
pub(crate) const WIDE_KEYS: usize = 300;
pub(crate) const WIDE_RANGE: (&str, &str) = ("a/", "a0");
pub(crate) const LEASES: [i64; 7] = [1, 2, 0xabc, i64::MAX, -1, -0xabc, i64::MIN];
/// In seconds.
pub(crate) const LONG_TTL: i64 = 10_000_000;
const TTL_MAX: i64 = 9_000_000_000;
const OPERATIONS_MAX: usize = 128;
const OPEN_END: Bytes = Bytes::from_static(&[0]);

pub(crate) struct Generator {
    pub(crate) rng: Rng,
    pub(crate) revision: i64,
    pub(crate) compacted: i64,
    /// Whether most keys are from [`WIDE_RANGE`].
    pub(crate) is_wide: bool,
    /// The last key that was read, for comparisons that may hold.
    pub(crate) sample: KeyValue,
}

pub(crate) fn wide_key(index: usize) -> Bytes {
    format!("{}{index:03}", WIDE_RANGE.0).into()
}

pub(crate) const fn operation(request: Operation) -> RequestOp {
    RequestOp { request: Some(request) }
}

impl Generator {
    pub(crate) fn new(seed: u64) -> Self {
        let rng = Rng::with_seed(seed);
        let sample = KeyValue::default();
        Self { rng, revision: 1, compacted: 0, is_wide: false, sample }
    }

    pub(crate) fn one_in(&mut self, count: u32) -> bool {
        self.rng.u32(..count) == 0
    }

    pub(crate) fn pick<T: Clone>(&mut self, choices: &[T]) -> T {
        choices[self.rng.usize(..choices.len())].clone()
    }

    /// One of the first `count` values of an enum, or rarely an unknown one.
    fn variant(&mut self, count: i32) -> i32 {
        if self.one_in(60) { self.pick(&[-1, count]) } else { self.rng.i32(0..count) }
    }

    fn key(&mut self) -> Bytes {
        if self.one_in(150) {
            return Bytes::new();
        } else if self.is_wide && !self.one_in(8) {
            return wide_key(self.rng.usize(..WIDE_KEYS));
        }
        let length = self.pick(&[1, 1, 1, 2, 2, 2, 2, 3]);
        (0..length).map(|_| self.pick(&[0, b'a', b'b', 0xff])).collect()
    }

    /// A key and a range end.
    fn span(&mut self) -> (Bytes, Bytes) {
        let key = self.key();
        let other = self.key();
        match self.rng.u32(..16) {
            0..5 => (key, Bytes::new()),
            5..9 => (key.clone().min(other.clone()), key.max(other)),
            9..11 => {
                let prefix = key.slice(..key.len().saturating_sub(1).max(key.len().min(1)));
                (prefix.clone(), prefix_end(&prefix))
            }
            11 => (key, other),
            12 => (key.clone(), [&key[..], self.pick(&[&[][..], &[0]])].concat().into()),
            13 | 14 => (key, OPEN_END),
            _ => (OPEN_END, OPEN_END),
        }
    }

    pub(crate) fn value(&mut self) -> Bytes {
        match self.rng.u32(..4) {
            0 => (0..self.rng.usize(..40)).map(|_| self.rng.u8(..)).collect(),
            _ => self.pick(&[&b""[..], b"\0", b"x", b"xy", b"y", b"\xff"]).into(),
        }
    }

    pub(crate) fn lease(&mut self) -> i64 {
        self.pick(&LEASES)
    }

    /// A revision near a bound of the history, or within it.
    pub(crate) fn some_revision(&mut self) -> i64 {
        match self.rng.u32(..16) {
            0..3 => self.compacted + self.rng.i64(-1..=1),
            3..6 => self.revision + self.rng.i64(-1..=1),
            6 => self.pick(&[i64::MIN, -1, 1, i64::MAX]),
            _ => self.rng.i64(self.compacted..=self.revision),
        }
    }

    fn revision_in(&mut self, count: u32) -> i64 {
        if self.one_in(count) { self.some_revision() } else { 0 }
    }

    pub(crate) fn range(&mut self) -> RangeRequest {
        let (key, range_end) = self.span();
        let is_sorted = self.rng.bool();
        let mut range = RangeRequest {
            key,
            range_end,
            limit: self.pick(&[0, 0, 0, 0, 1, 1, 2, 3, 5, 20, 100, -1]),
            revision: self.revision_in(3),
            sort_order: if is_sorted { self.rng.i32(0..3) } else { 0 },
            sort_target: if is_sorted { self.rng.i32(0..5) } else { 0 },
            serializable: self.one_in(3),
            keys_only: self.one_in(6),
            count_only: self.one_in(8),
            min_mod_revision: self.revision_in(10),
            max_mod_revision: self.revision_in(10),
            min_create_revision: self.revision_in(10),
            max_create_revision: self.revision_in(10),
        };
        exemptions::avoid_partial_sort(&mut range);
        range
    }

    pub(crate) fn put(&mut self) -> PutRequest {
        let ignore_value = self.one_in(10);
        let ignore_lease = self.one_in(10);
        let has_value = !ignore_value || self.one_in(6);
        let has_lease = self.one_in(if ignore_lease { 8 } else { 4 });
        PutRequest {
            key: self.key(),
            value: if has_value { self.value() } else { Bytes::new() },
            lease: if has_lease { self.lease() } else { 0 },
            prev_kv: self.rng.bool(),
            ignore_value,
            ignore_lease,
        }
    }

    pub(crate) fn delete(&mut self) -> DeleteRangeRequest {
        // Frequent deletes of ranges would keep the store nearly empty.
        let is_range = self.one_in(if self.is_wide { 30 } else { 3 });
        let (key, range_end) = if is_range { self.span() } else { (self.key(), Bytes::new()) };
        DeleteRangeRequest { key, range_end, prev_kv: self.rng.bool() }
    }

    fn comparison(&mut self) -> Compare {
        let (key, range_end) = match self.rng.u32(..3) {
            0 => self.span(),
            1 if !self.sample.key.is_empty() => (self.sample.key.clone(), Bytes::new()),
            _ => (self.key(), Bytes::new()),
        };
        let target = self.variant(5);
        let sample = self.sample.clone();
        let operand = if self.one_in(15) { self.rng.i32(0..6) } else { target };
        let mut near = |number: i64| {
            self.pick(&[0, number, number, number.wrapping_sub(1), number.wrapping_add(1)])
        };
        let target_union = match operand {
            0 => Some(TargetUnion::Version(near(sample.version))),
            1 => Some(TargetUnion::CreateRevision(near(sample.create_revision))),
            2 => Some(TargetUnion::ModRevision(near(sample.mod_revision))),
            3 if self.rng.bool() => Some(TargetUnion::Value(sample.value)),
            3 => Some(TargetUnion::Value(self.value())),
            4 => Some(TargetUnion::Lease([0, sample.lease, self.lease()][self.rng.usize(..3)])),
            _ => None,
        };
        Compare { result: self.variant(4), target, key, range_end, target_union }
    }

    pub(crate) fn txn(&mut self) -> TxnRequest {
        let is_read_only = self.one_in(6);
        let mut txn = self.nested_txn(0, is_read_only);
        if self.one_in(25) {
            self.pad_to_limit(&mut txn);
        }
        exemptions::avoid_crash(&mut txn);
        txn
    }

    fn nested_txn(&mut self, depth: u32, is_read_only: bool) -> TxnRequest {
        let compare = (0..self.pick(&[0, 1, 1, 1, 2, 3])).map(|_| self.comparison()).collect();
        let [success, failure] = [(); 2].map(|()| {
            let count = self.rng.u32(..=if depth == 0 { 4 } else { 2 });
            (0..count).map(|_| self.operation(depth, is_read_only)).collect()
        });
        TxnRequest { compare, success, failure }
    }

    fn operation(&mut self, depth: u32, is_read_only: bool) -> RequestOp {
        operation(match self.rng.u32(..200) {
            0 => return RequestOp::default(),
            1..30 if depth < 3 => Operation::RequestTxn(self.nested_txn(depth + 1, is_read_only)),
            30..110 if !is_read_only => Operation::RequestPut(self.put()),
            110..145 if !is_read_only => Operation::RequestDeleteRange(self.delete()),
            _ => Operation::RequestRange(self.range()),
        })
    }

    /// Extends one list to about the most items allowed.
    fn pad_to_limit(&mut self, txn: &mut TxnRequest) {
        let length = self.rng.usize(OPERATIONS_MAX - 2..=OPERATIONS_MAX + 2);
        let key = self.key();
        let range = RangeRequest { key: key.clone(), count_only: true, ..RangeRequest::default() };
        match self.rng.u32(..3) {
            0 => txn.compare.resize(length, Compare { key, ..Compare::default() }),
            1 => txn.success.resize(length, operation(Operation::RequestRange(range))),
            _ => txn.failure.resize(length, operation(Operation::RequestRange(range))),
        }
    }

    /// A grant of a lease that outlasts the run, or of one with too large a TTL.
    pub(crate) fn grant(&mut self) -> LeaseGrantRequest {
        let long = LONG_TTL + self.rng.i64(0..100);
        let ttl = self.pick(&[long, long, long, long, TTL_MAX, TTL_MAX + 1, i64::MAX]);
        LeaseGrantRequest { id: self.lease(), ttl }
    }

    pub(crate) fn watch(&mut self) -> WatchCreateRequest {
        let (key, range_end) = self.span();
        let start_revision = match self.rng.u32(..10) {
            0..3 => 0,
            3 => self.revision + self.rng.i64(1..30),
            4 => self.compacted - self.rng.i64(0..3),
            _ => self.some_revision(),
        };
        WatchCreateRequest {
            key,
            range_end,
            start_revision,
            progress_notify: self.one_in(4),
            filters: (0..self.pick(&[0, 0, 0, 1, 1, 2])).map(|_| self.variant(2)).collect(),
            prev_kv: self.rng.bool(),
            watch_id: self.pick(&[0, 0, 0, 0, 1, 1, 2, 2, -7, i64::MAX]),
            fragment: self.one_in(4),
        }
    }
}

/// The first key after all keys with this prefix.
fn prefix_end(prefix: &[u8]) -> Bytes {
    match prefix.iter().rposition(|byte| *byte < 0xff) {
        Some(last) => [&prefix[..last], &[prefix[last] + 1]].concat().into(),
        None => OPEN_END,
    }
}
