//! A recorded log of the etcd state machine. Nodes of different releases apply the same log, so
//! each command must keep its exact effect.
//!
//! A line holds an entry's log time, its command, its outcome and the digest of the state after it.

use std::{fmt::Write as _, fs};

use bytes::Bytes;
use skiff::{At, Encoded, Index, InstanceId, LogTime, StateMachine, Term, core::Position};
use skiff_etcd::{
    Store,
    proto::{command::Kind, compare::TargetUnion, request_op::Request, *},
};

use super::{later_releases, unpack, write::output};

/// The final digest of each release's log.
const DIGESTS: [(&str, u64); 4] = [
    ("4383d9b", 0x8e23_652f_bc57_7435),
    ("e54399b", 0x8e23_652f_bc57_7435),
    ("928033d", 0x8e23_652f_bc57_7435),
    ("2bbf032", 0x8e23_652f_bc57_7435),
];
const SECOND: u64 = 1_000_000_000;

#[test]
fn a_recorded_etcd_log_reaches_its_digest() {
    assert!(later_releases().eq(DIGESTS.map(|(release, _)| release)));
    for (release, digest) in DIGESTS {
        let recorded = fs::read_to_string(unpack(release, "etcd-log").path().join("log")).unwrap();
        let mut log = Log::default();
        for line in recorded.lines() {
            let fields: Vec<&str> = line.split(' ').collect();
            let byte = |at| u8::from_str_radix(&fields[1][at..at + 2], 16).unwrap();
            let bytes: Bytes = (0..fields[1].len()).step_by(2).map(byte).collect();
            let command = || Command::decode(&bytes).unwrap();
            log.time = fields[0].parse().unwrap();
            let (outcome, result) = log.apply(command());
            assert_eq!(result, fields[2..].join(" "), "{:?} gave {outcome:?}", command());
        }
        assert_eq!(log.store.digest(), Some(digest), "{release}");
    }
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let mut log = Log::default();
    let mut rng = Rng(1);
    for _ in 0..1000 {
        log.pass([0, 1, SECOND / 50, SECOND / 5][index(&mut rng, 4)]);
        // An outage, in which no timer fires.
        log.time += if rng.below(100) == 0 { 60 * SECOND } else { 0 };
        log.record(random_command(&mut rng, log.store.revision()));
    }
    record_limits(&mut log);
    let unreached = [Rejection::TooLarge, Rejection::TooManyKeys].map(i32::from);
    let missing = (0..=17).filter(|code| !log.rejections.contains(code));
    assert_eq!(missing.collect::<Vec<_>>(), unreached);
    fs::create_dir(output("etcd-log")).unwrap();
    fs::write(output("etcd-log/log"), log.text).unwrap();
}

#[derive(Default)]
struct Log {
    store: Store,
    index: u64,
    time: u64,
    text: String,
    rejections: Vec<i32>,
}

impl Log {
    /// Returns the outcome, and the last two fields of the entry's line.
    fn apply(&mut self, command: Command) -> (Outcome, String) {
        self.index += 1;
        let position = Position { term: Term(2), index: Index(self.index) };
        let outcome =
            self.store.apply(command, At::new(InstanceId(7), position, LogTime(self.time)));
        let result = format!("{} {:016x}", hex(&outcome), self.store.digest().unwrap());
        (outcome, result)
    }

    fn record(&mut self, command: impl Into<Command>) {
        let command = command.into();
        let bytes = hex(&command);
        let (outcome, result) = self.apply(command);
        self.rejections.push(outcome.rejection);
        writeln!(self.text, "{} {bytes} {result}", self.time).unwrap();
    }

    /// Lets time pass, and records the timer's commands as a leader would.
    fn pass(&mut self, nanos: u64) {
        let end = self.time + nanos;
        while let Some((due, tick)) = self.store.timer().filter(|(due, _)| due.0 <= end) {
            self.time = self.time.max(due.0);
            self.record(tick);
        }
        self.time = end;
    }
}

/// A linear congruential generator. The releases' test helpers have none in common.
struct Rng(u64);

impl Rng {
    const fn below(&mut self, end: u64) -> u64 {
        self.0 = self.0.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (self.0 >> 33) % end
    }
}

/// Records commands on both sides of the limits that random commands do not reach.
fn record_limits(log: &mut Log) {
    let txn = |success: Vec<Request>| {
        let success = success.into_iter().map(|it| RequestOp { request: Some(it) }).collect();
        TxnRequest { success, ..TxnRequest::default() }
    };
    let put = |key: usize| {
        let key = key.to_string().into();
        Request::RequestPut(PutRequest { key, lease: 11, ..PutRequest::default() })
    };
    let publish = |cluster_id, restore_bump| {
        Kind::Publish(Publish { member: None, quota: 1 << 30, cluster_id, restore_bump })
    };
    let alarm = |action, member_id, alarm| Kind::Alarm(AlarmRequest { action, member_id, alarm });
    log.record(publish(0, 0));
    (1..=2).for_each(|kind| log.record(alarm(2, 0, kind)));
    for (id, ttl) in [(11, 2), (12, 2), (13, 9_000_000_000), (14, 9_000_000_001)] {
        log.record(Kind::Grant(LeaseGrantRequest { ttl, id }));
    }
    for count in [128, 129] {
        log.record(Kind::Txn(txn((0..count).map(put).collect())));
    }
    for levels in [40, 41] {
        let nest = |inner, _| txn(vec![Request::RequestTxn(inner)]);
        log.record(Kind::Txn((1..levels).fold(txn(vec![put(0)]), nest)));
    }
    // One tick neither ends both leases nor releases all of this history.
    let batch = |first| Request::RequestTxn(txn((first..first + 64).map(put).collect()));
    log.record(Kind::Txn(txn((0..2048).step_by(64).map(batch).collect())));
    log.pass(2 * SECOND);
    log.record(publish(9, u64::MAX));
    log.pass(7 * SECOND);
    (0..=256).for_each(|member_id| log.record(alarm(1, member_id, 1)));
}

fn random_command(rng: &mut Rng, revision: i64) -> Kind {
    match rng.below(50) {
        0..5 => Kind::Grant(LeaseGrantRequest { ttl: number(rng, 6) - 1, id: number(rng, 3) }),
        5 => Kind::Revoke(LeaseId { id: number(rng, 3) }),
        6 | 7 => Kind::Renew(Renewals { leases: vec![1, number(rng, 3)] }),
        8..11 => {
            Kind::Compact(CompactionRequest { revision: near(rng, revision), physical: false })
        }
        11 => Kind::Tick(Empty {}),
        12..16 => Kind::Alarm(AlarmRequest {
            action: [0, 1, 2, 2, 2, 2, 2, 2, 2, 2][index(rng, 10)],
            member_id: 0,
            alarm: [0, 1, 1, 2, 2][index(rng, 5)],
        }),
        16 => Kind::Publish(Publish {
            member: Some(ClientUrls { name: word(rng).into(), urls: vec![word(rng).into()] }),
            quota: [0, 3000, 1 << 20][index(rng, 3)],
            cluster_id: rng.below(3),
            restore_bump: rng.below(3),
        }),
        17..32 => Kind::Txn(random_txn(rng, revision, 0)),
        32..36 => Kind::Delete(random_delete(rng)),
        _ => Kind::Put(random_put(rng)),
    }
}

fn random_txn(rng: &mut Rng, revision: i64, depth: u64) -> TxnRequest {
    let mut branch = || {
        let operation = |rng: &mut Rng| match rng.below(if depth < 2 { 7 } else { 6 }) {
            0 => Request::RequestRange(RangeRequest {
                key: word(rng).into(),
                revision: near(rng, revision),
                sort_order: if rng.below(20) == 0 { 9 } else { 0 },
                ..RangeRequest::default()
            }),
            1 => Request::RequestDeleteRange(random_delete(rng)),
            6 => Request::RequestTxn(random_txn(rng, revision, depth + 1)),
            _ => Request::RequestPut(random_put(rng)),
        };
        (0..rng.below(3)).map(|_| RequestOp { request: Some(operation(rng)) }).collect()
    };
    let success = branch();
    let failure = branch();
    let compare = (0..rng.below(3)).map(|_| {
        let (target, operand) = match rng.below(5) {
            0 => (0, TargetUnion::Version(number(rng, 3))),
            1 => (1, TargetUnion::CreateRevision(near(rng, revision))),
            2 => (2, TargetUnion::ModRevision(near(rng, revision))),
            3 => (3, TargetUnion::Value(word(rng).into())),
            _ => (4, TargetUnion::Lease(number(rng, 3))),
        };
        let DeleteRangeRequest { key, range_end, .. } = random_delete(rng);
        let result = [0, 1, 2, 3][index(rng, 4)];
        Compare { result, target, key, range_end, target_union: Some(operand) }
    });
    TxnRequest { compare: compare.collect(), success, failure }
}

fn random_put(rng: &mut Rng) -> PutRequest {
    let ignore_value = rng.below(12) == 0;
    let ignore_lease = rng.below(12) == 0;
    PutRequest {
        key: if rng.below(100) == 0 { "" } else { word(rng) }.into(),
        value: if ignore_value && rng.below(4) > 0 { "" } else { word(rng) }.into(),
        lease: [0, 0, 0, 0, 1, 2][index(rng, 6)],
        prev_kv: false,
        ignore_value,
        ignore_lease,
    }
}

fn random_delete(rng: &mut Rng) -> DeleteRangeRequest {
    let range_end = ["", "", "", "", "b", "c", "\0"][index(rng, 7)].into();
    DeleteRangeRequest { key: word(rng).into(), range_end, prev_kv: false }
}

fn word(rng: &mut Rng) -> &'static str {
    ["a", "ab", "b", "bc", "c", "d"][index(rng, 6)]
}

/// A revision from a little before the current one to just after it.
fn near(rng: &mut Rng, revision: i64) -> i64 {
    revision + 1 - number(rng, 10)
}

fn number(rng: &mut Rng, end: u64) -> i64 {
    rng.below(end).cast_signed()
}

fn index(rng: &mut Rng, end: u64) -> usize {
    rng.below(end).try_into().unwrap()
}

fn hex(value: &impl Encoded) -> String {
    value.encode().unwrap().iter().map(|byte| format!("{byte:02x}")).collect()
}
