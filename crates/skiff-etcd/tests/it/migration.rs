//! Import and export. The differential test exchanges such files with etcd itself.

use std::io::Cursor;

use skiff::{At, Checkpoint, Snapshots, StateMachine};
use skiff_etcd::{
    Export, Import, ImportError, SnapshotFormat, Store, Summary,
    proto::{command::Kind, request_op::Request, *},
};

use crate::{
    cluster::{Member, builder},
    requests::{delete, put, put_many, txn},
};

const PAGE: usize = 4096;

fn store(commands: impl IntoIterator<Item = Kind>) -> Store {
    let mut store = Store::new();
    for command in commands {
        assert_eq!(store.apply(command.into(), At::default()).rejection(), Rejection::Accepted);
    }
    store
}

/// The database of an export, without its hash.
fn database(store: &Store) -> Vec<u8> {
    let export = Export::new(store).unwrap();
    let mut file = Vec::new();
    export.write(&mut file).unwrap();
    assert_eq!(file.len() as u64, export.size());
    file[..file.len() - 32].to_vec()
}

fn import(database: &[u8]) -> Result<Import, ImportError> {
    Import::read(Cursor::new(database), false)
}

fn snapshot(store: &Store) -> Vec<u8> {
    let mut bytes = Vec::new();
    store.snapshot().unwrap()(&mut bytes).unwrap();
    bytes
}

fn find(file: &[u8], bytes: &[u8]) -> usize {
    file.windows(bytes.len()).position(|found| found == bytes).unwrap()
}

#[track_caller]
fn assert_refused(result: Result<Import, ImportError>, reason: &str) {
    let error = result.unwrap_err().to_string();
    assert!(error.contains(reason), "{error}");
}

#[test]
fn compacted_bumped_and_deep_stores_survive_a_round_trip() {
    let publish = |cluster_id| {
        Kind::Publish(Publish { cluster_id, restore_bump: 1000, ..Default::default() })
    };
    let steps = [
        Kind::Txn(put_many("k", 3)),
        Kind::Txn(txn([
            Request::RequestDeleteRange(delete("k00000")),
            Request::RequestPut(put("k00001", "v")),
        ])),
        Kind::Compact(CompactionRequest { revision: 3, physical: false }),
        publish(1),
        publish(2),
        Kind::Put(put("k00002", "v")),
    ];
    let deep = store((0..101).map(|_| Kind::Put(put("k", [1; 20_000]))));
    for original in (0..=steps.len()).map(|count| store(steps[..count].to_vec())).chain([deep]) {
        let copy = import(&database(&original)).unwrap().store;
        assert!(database(&copy) == database(&original), "{original:?}");
        assert_eq!(copy.used_bytes(), original.used_bytes());
        assert_eq!(Summary::read(&snapshot(&copy)[..]).unwrap(), original.summary());
    }
}

#[tokio::test]
async fn a_saved_snapshot_is_refused_if_any_part_is_missing_or_changed() {
    let member =
        Member::start(builder(), |config| config.snapshot_format = SnapshotFormat::Etcd).await;
    let file = member.client.secure().await.0.snapshot().await;
    let read = |file: &[u8]| Import::read(Cursor::new(file), true);
    assert!(Import::recognizes(&file) && read(&file).unwrap().store.summary().auth_enabled);
    assert_refused(read(&file[..file.len() - 32]), "no hash");
    assert_refused(read(&file[..3 * PAGE]), "truncated to 12288");
    for at in (0..file.len()).step_by(97) {
        let mut changed = file.clone();
        changed[at] ^= 1;
        assert_refused(read(&changed), "hash is wrong");
        read(&file[..at]).unwrap_err();
    }
}

#[test]
fn a_database_without_a_hash_is_checked_page_by_page() {
    let large = Kind::Put(put("k", [1; 20_000]));
    let compact = Kind::Compact(CompactionRequest { revision: 1, physical: false });
    let file = database(&store([large.clone(), large, compact]));
    let patched = |edits: &[(usize, &[u8])]| {
        let mut file = file.clone();
        edits.iter().for_each(|(at, bytes)| file[*at..][..bytes.len()].copy_from_slice(bytes));
        import(&file)
    };
    // Two leaves of five pages precede the branch, which the bucket `meta` follows.
    let leaf = 3 * PAGE;
    let child = 13 * PAGE + 24;
    let second_row = 14 * PAGE + 32;
    assert_refused(patched(&[(child, &[13])]), "page 13 is used twice");
    assert_refused(patched(&[(child, &[255; 8])]), "outside the database");
    assert_refused(patched(&[(child, &[8]), (child + 16, &[3])]), "out of order");
    assert_refused(patched(&[(leaf + 28, &[255; 4])]), "page 3 is malformed");
    assert_refused(patched(&[(40, &[9]), (PAGE + 40, &[9])]), "no valid meta page");
    assert!(patched(&[(40, &[9])]).is_ok() && patched(&[(PAGE + 40, &[9])]).is_ok());
    let row = find(&file, b"scheduledCompactRev");
    let versioned = |text| patched(&[(second_row + 8, &[14, 0, 0, 0, 5]), (row, text)]);
    versioned(b"storageVersion3.6.0").unwrap();
    assert_refused(versioned(b"storageVersion3.8.0"), "storage version 3.8.0");
}

#[test]
fn only_the_corrupt_alarm_prevents_an_import() {
    let raised =
        |alarm| database(&store([Kind::Alarm(AlarmRequest { action: 1, member_id: 1, alarm })]));
    import(&raised(1)).unwrap();
    assert_refused(import(&raised(2)), "CORRUPT");
}

#[test]
fn a_key_without_its_lease_is_kept_and_makes_no_node_diverge() {
    let grant = |id| Kind::Grant(LeaseGrantRequest { ttl: 60, id });
    let mut file =
        database(&store([grant(1), Kind::Put(PutRequest { lease: 1, ..put("k", "value") })]));
    let lease = find(&file, b"value") + 6;
    file[lease] = 2;
    let Import { mut store, keys_without_lease, .. } = import(&file).unwrap();
    assert_eq!((keys_without_lease, store.get(b"k")), (1, Some(&b"value"[..])));
    store.apply(grant(2).into(), At::default());
    let mut restored = Store::new();
    let checkpoint = Checkpoint::new(
        Default::default(),
        Default::default(),
        Default::default(),
        Default::default(),
    );
    restored.restore(&mut &snapshot(&store)[..], 1, checkpoint).unwrap();
    for node in [&mut store, &mut restored] {
        node.apply(Kind::Revoke(LeaseId { id: 2 }).into(), At::default());
    }
    assert_eq!(store.digest(), restored.digest());
}

#[test]
fn a_name_that_is_not_utf8_is_reported_with_a_remedy() {
    use auth_change::Change;
    let grant = GrantRoleRequest { user: "rene".into(), role: "note".into() };
    let file = database(&store([
        Change::AddUser(User { name: "rene".into(), ..User::default() }).into(),
        Change::AddRole(NameRequest { name: "note".into() }).into(),
        Change::AddRole(NameRequest { name: "idee".into() }).into(),
        Change::GrantRole(grant).into(),
    ]));
    for (name, reason) in
        [(b"rene", r"user `ren\xe9`"), (b"note", r"role `not\xe9`"), (b"idee", r"role `ide\xe9`")]
    {
        // Every occurrence of the name gets a Latin-1 letter at its end.
        let mut latin1 = file.clone();
        for at in (0..file.len()).filter(|at| file[*at..].starts_with(name)) {
            latin1[at + 3] = 0xe9;
        }
        assert_refused(import(&latin1), reason);
        assert_refused(import(&latin1), "delete the original in etcd");
    }
}
