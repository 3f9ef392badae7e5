//! The state machine alone, and in the simulator.

use std::time::Duration;

use bytes::Bytes;
use skiff::{At, Checkpoint, Encoded, LogTime, Snapshots, StateMachine};
use skiff_etcd::{
    Store,
    proto::{command::Kind, request_op::Request, *},
};
use skiff_sim::{Check, Rng};

use crate::requests::{delete, modified_at, put, put_many, range, txn};

const SECOND: Duration = Duration::from_secs(1);

fn operation(rng: &mut Rng, depth: u8) -> Request {
    let key = *rng.pick(&["a", "ab", "b", "bc", "c"]);
    match rng.below(if depth < 2 { 6 } else { 5 }) {
        0 => Request::RequestRange(RangeRequest { revision: number(rng, 20), ..range(key) }),
        1 => Request::RequestDeleteRange(delete(rng.pick::<&str>(&["a*", "b", "c"]))),
        5 => {
            let mut nested = txn((0..rng.below(4)).map(|_| operation(rng, depth + 1)));
            nested.failure = txn((0..rng.below(3)).map(|_| operation(rng, depth + 1))).success;
            nested.compare.push(modified_at(key, number(rng, 2)));
            Request::RequestTxn(nested)
        }
        _ => {
            let value = vec![b'v'; usize::try_from(rng.below(40)).unwrap()];
            Request::RequestPut(PutRequest { lease: number(rng, 3), ..put(key, value) })
        }
    }
}

fn number(rng: &mut Rng, end: u64) -> i64 {
    rng.below(end).cast_signed()
}

fn command(rng: &mut Rng) -> Command {
    let kind = match rng.below(40) {
        0..=3 => Kind::Grant(LeaseGrantRequest { ttl: number(rng, 4), id: number(rng, 3) }),
        4 => Kind::Revoke(LeaseId { id: number(rng, 3) }),
        5 => Kind::Renew(Renewals { leases: vec![1, 2] }),
        6..=8 => Kind::Compact(CompactionRequest { revision: number(rng, 100), physical: false }),
        9 => Kind::Tick(Empty {}),
        10 => {
            let action = *rng.pick(&[1, 2, 2, 2]);
            Kind::Alarm(AlarmRequest { action, member_id: 1, alarm: *rng.pick(&[1, 1, 2]) })
        }
        11 => Kind::Publish(Publish {
            member: Some(ClientUrls { name: rng.below(3).to_string(), urls: vec!["u".into()] }),
            quota: *rng.pick(&[0, 5000, 1 << 20]),
            cluster_id: rng.below(3),
            restore_bump: rng.below(3),
        }),
        12..=15 => auth_change(rng).into(),
        _ => match operation(rng, 0) {
            Request::RequestPut(put) => Kind::Put(put),
            Request::RequestDeleteRange(delete) => Kind::Delete(delete),
            request => Kind::Txn(txn([request])),
        },
    };
    let name = (*rng.pick(&["root", "root", "a"])).to_owned();
    Command { kind: Some(kind), user: Some(Principal { name, ..Principal::default() }) }
}

fn auth_change(rng: &mut Rng) -> auth_change::Change {
    use auth_change::Change;
    let name = (*rng.pick(&["root", "a"])).to_owned();
    let perm = Some(Permission { perm_type: 2, key: "b".into(), range_end: vec![0].into() });
    match rng.below(6) {
        0 => Change::AddUser(User { name, ..User::default() }),
        1 => Change::AddRole(NameRequest { name }),
        2 => Change::GrantRole(GrantRoleRequest { user: name.clone(), role: name }),
        3 => Change::GrantPermission(GrantPermissionRequest { name, perm }),
        4 => Change::DeleteRole(RoleRequest { role: name }),
        _ => Change::Enable(Secrets::default()),
    }
}

#[test]
fn the_store_passes_the_simulators_check() {
    let seeds = std::env::var("CHECK_SEEDS").map_or(8, |seeds| seeds.parse().unwrap());
    Check::new(Store::new, command).seeds(seeds).run().unwrap();
}

/// A store with its log time.
#[derive(Default)]
struct Timed {
    store: Store,
    now: LogTime,
    term: u64,
}

impl Timed {
    fn apply(&mut self, command: impl Into<Command>) -> Outcome {
        let mut at = At::default();
        at.time = self.now;
        at.term = skiff::Term(self.term);
        self.store.apply(command.into(), at)
    }

    /// Lets time pass, and applies the timer's commands as a leader would. Returns their number.
    fn run_for(&mut self, duration: Duration) -> usize {
        let end = self.now + duration;
        let mut ticks = 0;
        while let Some((due, command)) = self.store.timer().filter(|(due, _)| *due <= end) {
            self.now = self.now.max(due);
            ticks += 1;
            self.apply(command);
        }
        self.now = end;
        ticks
    }

    fn put_leased(&mut self, key: &str, id: i64, ttl: i64) {
        self.apply(Kind::Grant(LeaseGrantRequest { ttl, id }));
        self.apply(Kind::Put(PutRequest { lease: id, ..put(key, "") }));
        assert!(self.store.get(key.as_bytes()).is_some());
    }

    fn snapshot(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        self.store.snapshot().unwrap()(&mut bytes).unwrap();
        bytes
    }
}

fn restore(mut bytes: &[u8]) -> Option<Store> {
    let mut store = Store::new();
    store.restore(&mut bytes, 0, Checkpoint::default()).ok().map(|()| store)
}

#[test]
fn a_lease_ends_at_its_deadline_and_not_before() {
    let mut timed = Timed::default();
    timed.put_leased("k", 1, 10);
    timed.run_for(9 * SECOND);
    assert_eq!(timed.apply(Kind::Renew(Renewals { leases: vec![1, 2] })).ttls, [10, 0]);
    timed.run_for(10 * SECOND - Duration::from_nanos(1));
    timed.apply(Kind::Tick(Empty {}));
    assert!(timed.store.get(b"k").is_some());
    timed.run_for(Duration::from_nanos(1));
    assert!(timed.store.get(b"k").is_none() && timed.store.timer().is_none());
}

#[test]
fn an_outage_counts_as_two_seconds() {
    let mut timed = Timed::default();
    timed.put_leased("k", 1, 10);
    timed.now = timed.now + 3600 * SECOND;
    timed.run_for(7 * SECOND);
    assert!(timed.store.get(b"k").is_some());
    timed.run_for(SECOND);
    assert!(timed.store.get(b"k").is_none());
}

#[test]
fn etcd_deposed_leader_revokes_no_renewed_lease() {
    let mut timed = Timed::default();
    timed.put_leased("k", 1, 2);
    timed.run_for(SECOND * 3 / 2);
    // The command that a leader prepared for the expiry reaches the log after a renewal.
    let (due, expiry) = timed.store.timer().unwrap();
    timed.apply(Kind::Renew(Renewals { leases: vec![1] }));
    timed.now = due;
    timed.apply(expiry);
    assert!(timed.store.get(b"k").is_some());
}

/// The expiry of lease 1, as a keeper logs it if that lease has this deadline in seconds.
fn expiry(term: u64, deadline: u64) -> Kind {
    let lease = StoredLease { id: 1, deadline: deadline * 1_000_000_000, ..StoredLease::default() };
    Kind::Expire(Expiries { term, leases: vec![lease] })
}

#[test]
fn only_the_current_keeper_ends_a_kept_lease_and_a_logged_renewal_overrules_it() {
    let mut timed = Timed { term: 1, ..Timed::default() };
    timed.apply(Kind::Keep(1));
    timed.put_leased("k", 1, 10);
    assert_eq!(timed.run_for(60 * SECOND), 0);
    timed.apply(Kind::Tick(Empty {}));
    timed.apply(Kind::Renew(Renewals { leases: vec![1] }));
    timed.apply(expiry(1, 10));
    timed.term = 2;
    timed.apply(Kind::Keep(2));
    timed.apply(Kind::Keep(1));
    timed.apply(expiry(1, 70));
    assert!(timed.store.get(b"k").is_some());

    let restored = restore(&timed.snapshot()).unwrap();
    assert_eq!((restored.digest(), restored.snapshot_version()), (timed.store.digest(), 3));
    timed.apply(expiry(2, 70));
    assert!(timed.store.get(b"k").is_none());
}

#[test]
fn the_timer_takes_over_from_a_keeper_with_a_whole_ttl() {
    let mut timed = Timed { term: 1, ..Timed::default() };
    timed.apply(Kind::Keep(1));
    timed.put_leased("k", 1, 10);
    timed.run_for(60 * SECOND);
    timed.term = 2;
    timed.apply(Kind::Put(put("other", "")));
    timed.run_for(9 * SECOND);
    assert!(timed.store.get(b"k").is_some());
    timed.run_for(SECOND);
    assert!(timed.store.get(b"k").is_none());
}

#[test]
fn many_leases_and_much_history_are_freed_in_steps() {
    let mut timed = Timed::default();
    (1..=5000).for_each(|id| timed.put_leased(&format!("k{id}"), id, 2));
    assert!(timed.run_for(2 * SECOND) > 4);
    let revision = timed.apply(Kind::Put(put("last", ""))).revision;
    assert_eq!(revision, 1 + 5000 + 5000 + 1);
    timed.apply(Kind::Compact(CompactionRequest { revision, physical: false }));
    let used = timed.store.used_bytes();
    assert!(used < 1000 && timed.snapshot().len() > 100_000, "{used}");
    assert!(timed.run_for(10 * SECOND) > 4);
    assert!(timed.store.used_bytes() == used && timed.snapshot().len() < 1000);
}

#[test]
fn compacting_at_a_delete_frees_the_deleted_values() {
    let mut timed = Timed::default();
    timed.apply(Kind::Put(put("deleted", [1; 50_000])));
    timed.apply(Kind::Put(put("replaced", [1; 50_000])));
    let both =
        [Request::RequestDeleteRange(delete("deleted")), Request::RequestPut(put("replaced", "v"))];
    let revision = timed.apply(Kind::Txn(txn(both))).revision;
    timed.apply(Kind::Compact(CompactionRequest { revision, physical: false }));
    timed.run_for(4 * SECOND);
    let bytes = timed.snapshot();
    assert!(bytes.len() < 1000 && timed.store.timer().is_none(), "{}", bytes.len());
    assert_eq!(restore(&bytes).unwrap().digest(), timed.store.digest());
}

#[test]
fn comparisons_cannot_stall_the_state_machine() {
    let mut timed = Timed::default();
    let revision = timed.apply(Kind::Txn(put_many("k", 4000))).revision;
    let compares = TxnRequest { compare: vec![modified_at("k*", revision); 64], ..txn([]) };
    let mut operations = vec![Request::RequestTxn(compares); 8];
    operations.push(Request::RequestPut(put("new", "")));
    let outcome = timed.apply(Kind::Txn(txn(operations)));
    assert_eq!((outcome.rejection(), outcome.revision), (Rejection::TooManyKeys, revision));
}

#[test]
fn a_truncated_or_extended_snapshot_is_refused() {
    let mut timed = Timed::default();
    timed.put_leased("k", 1, 10);
    timed.apply(Kind::Delete(delete("k")));
    let bytes = timed.snapshot();
    assert_eq!(restore(&bytes).unwrap().digest(), timed.store.digest());
    assert!((0..bytes.len()).all(|length| restore(&bytes[..length]).is_none()));
    assert!(restore(&[&bytes[..], &[0]].concat()).is_none());
}

#[test]
fn foreign_and_unknown_commands_are_refused() {
    let known = Encoded::encode(&Command::from(Kind::Put(put("k", "v")))).unwrap();
    assert!(Command::check(&known).is_ok());
    for bytes in [Bytes::new(), known.slice(1..), Bytes::from_static(b"\xe7\xfa\x01\x00")] {
        assert!(Command::check(&bytes).is_err(), "{bytes:?}");
    }
}

/// Nodes of different releases exchange these bytes and compare these digests.
#[test]
fn the_stored_formats_are_stable() {
    let mut timed = Timed::default();
    timed.put_leased("a", 7, 60);
    let revision = timed.apply(Kind::Put(put("b", "1"))).revision;
    timed.apply(Kind::Compact(CompactionRequest { revision, physical: false }));
    timed.run_for(5 * SECOND);
    timed.apply(Kind::Delete(delete("b")));
    let hex = |bytes: &[u8]| bytes.iter().map(|byte| format!("{byte:02x}")).collect::<String>();
    let command = Encoded::encode(&Command::from(Kind::Put(put("k", "v")))).unwrap();
    assert_eq!(hex(&command), "e70a060a016b120176");
    let snapshot = concat!(
        "2100000008011001180220042806300139751a48f25fa35d8d4080e497d0124880e497d012",
        "0b0000000807103c1880b09dc2df01",
        "0b0000000a01611002180220013007",
        "0e000000120c0a01621003180320012a0131",
        "09000000080112050a01621804",
    );
    assert_eq!(hex(&timed.snapshot()), snapshot);
    assert_eq!(timed.store.digest(), Some(10_858_145_833_861_311_290));
}
