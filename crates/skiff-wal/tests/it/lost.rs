//! Directories whose data loss cannot be repaired. They stay locked and unchanged until their files
//! are quarantined, and no file is deleted.

use std::{collections::BTreeMap, fs, sync::mpsc};

use skiff_core::NodeId;
use skiff_storage::{
    Done, Identity, InstanceId, OnLostData, Opening, Persistence, Remark, SnapshotMeta,
    SnapshotStore, Standing,
};
use skiff_wal::{
    DiskPersistence, Lost,
    disk::{
        Disk,
        sim::{CrashOutcome, SimDisk},
    },
};

use crate::common::{
    TINY, append, begin_after, close, open, opening, options, put, random, try_open_with_gaps,
};

const INSTANCE: Option<InstanceId> = Some(InstanceId(0xfeed));

fn with_repair() -> Opening {
    Opening { on_lost_data: OnLostData::Mend, ..opening() }
}

/// Returns a member's directory with several segments and a snapshot.
fn member() -> SimDisk {
    let disk = SimDisk::new();
    let mut opened = open(&disk, TINY);
    let meta =
        SnapshotMeta { position: skiff_core::Position::new(1, 1), ..SnapshotMeta::default() };
    opened.snapshots.save(&meta, b"genesis").unwrap();
    put(&mut opened.log, begin_after(1, 1, append(1, 2, 3)));
    let identity =
        Identity { standing: Standing::Member, instance: INSTANCE, ..opened.identity.clone() };
    opened.log.identify(&identity).unwrap();
    for from in 0..40 {
        put(&mut opened.log, append(1, 3 + 3 * from, 6 + 3 * from));
    }
    close(opened);
    disk
}

/// Returns the content of each file, keyed by its name without the quarantine prefix.
fn files(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let names = disk.list().unwrap().into_iter().filter(|name| name != "LOCK");
    let old = |name: &String| {
        let rest = name.strip_prefix("aside-").and_then(|rest| rest.split_once('-'));
        rest.map_or_else(|| name.clone(), |(_, name)| name.to_owned())
    };
    names.map(|name| (old(&name), disk.content(&name).unwrap())).collect()
}

/// Returns directories that cannot be opened, each with a description of its data loss.
fn losses() -> Vec<(&'static str, SimDisk)> {
    let no_identity = member();
    let bad_identity = member();
    let no_log = member();
    let no_tail = member();
    no_identity.take_away("IDENTITY");
    bad_identity.flip_bit("IDENTITY", 40, 3);
    let segments = |disk: &SimDisk| -> Vec<String> {
        let mut names = disk.list().unwrap();
        names.retain(|name| name.starts_with("log-"));
        names.sort();
        names
    };
    segments(&no_log).iter().for_each(|name| no_log.take_away(name));
    no_tail.take_away(segments(&no_tail).last().unwrap());
    let all = [
        ("IDENTITY gone", no_identity),
        ("IDENTITY corrupt", bad_identity),
        ("the log gone", no_log),
        ("its last segment gone", no_tail),
    ];
    all.into_iter().collect()
}

#[test]
fn lost_directory_stays_locked_and_unchanged() {
    for (case, disk) in losses() {
        let before = disk.image();
        let error = try_open_with_gaps(&disk, TINY).unwrap_err();
        assert!(error.is_damage(), "{case}: {error}");
        let refused = Lost::keep(disk.clone(), &opening(), error.clone()).unwrap_err();
        assert_eq!(refused.to_string(), error.to_string(), "{case}: losses are to be refused");
        let lost = Lost::keep(disk.clone(), &with_repair(), error.clone()).unwrap();
        assert_eq!(lost.identity().standing, Standing::Lost);
        let is_known = !case.starts_with("IDENTITY");
        assert_eq!(lost.identity().instance, INSTANCE.filter(|_| is_known), "{case}");
        assert_eq!(lost.identity().node, NodeId(if is_known { 7 } else { 0 }), "{case}");
        assert_eq!(lost.recovered().remarks, [Remark::Other(error.to_string())]);
        assert!(
            try_open_with_gaps(&disk, TINY).unwrap_err().to_string().contains("in use"),
            "{case}"
        );
        drop(lost);
        assert_eq!(files(&disk), {
            let untouched = SimDisk::new();
            untouched.restore_image(&before);
            files(&untouched)
        });
    }
}

/// After the power cut, the directory is either still lost or belongs to the new node. Each file
/// survives under its original or its quarantined name.
#[test]
fn power_cut_during_quarantine_loses_no_files() {
    let next = Identity {
        standing: Standing::Fresh,
        cluster: "test".to_owned(),
        instance: INSTANCE,
        name: "a".to_owned(),
        node: NodeId(99),
        boot: 1,
    };
    let mut rejoined = 0;
    let mut still_lost = 0;
    let mut state = 1;
    for (case, corrupted) in losses() {
        let before = files(&corrupted);
        for operations in 0..60 {
            for choice in 0..4 {
                let disk = corrupted.fork();
                disk.kill();
                let error = try_open_with_gaps(&disk, TINY).unwrap_err();
                let lost = Lost::keep(disk.clone(), &with_repair(), error).unwrap();
                disk.halt_after(operations);
                let _halted = lost.begin_anew(&next, options(TINY));
                drop(lost);
                disk.crash(|_| match choice {
                    0 => CrashOutcome::Keep,
                    1 => CrashOutcome::Drop,
                    _ if random(&mut state).is_multiple_of(2) => CrashOutcome::Keep,
                    _ => CrashOutcome::Drop,
                });
                let at = format!("{case}, {operations} operations, choice {choice}");
                match try_open_with_gaps(&disk, TINY) {
                    Ok(opened) => {
                        rejoined += 1;
                        assert_eq!(opened.identity.node, next.node, "{at}");
                        assert_eq!(opened.identity.instance, INSTANCE, "{at}");
                        assert_eq!(opened.identity.standing, Standing::Fresh, "{at}");
                        assert_eq!(opened.recovered.last.index.0, 0, "{at}");
                    }
                    Err(error) => {
                        still_lost += 1;
                        assert!(error.is_damage(), "{at}: {error}");
                        // A second attempt to rejoin succeeds.
                        let lost = Lost::keep(disk.clone(), &with_repair(), error).unwrap();
                        lost.begin_anew(&next, options(TINY)).unwrap();
                    }
                }
                let after = files(&disk);
                for (name, content) in before.iter().filter(|(name, _)| *name != "IDENTITY") {
                    let all: Vec<_> = disk.list().unwrap();
                    let exists = all.iter().any(|one| {
                        one.ends_with(name.as_str()) && disk.content(one).as_ref() == Some(content)
                    });
                    assert!(exists, "{at}: {name} is gone from {all:?}, {:?}", after.len());
                }
            }
        }
    }
    assert!(rejoined > 100 && still_lost > 20, "{rejoined} {still_lost}");
}

/// Uses the storage traits as a node does, in a real directory that also holds state machine files.
#[test]
fn lost_store_is_reset_in_the_same_directory() {
    let directory = tempfile::TempDir::new().unwrap();
    let persistence = DiskPersistence::new(directory.path()).segment_size(64 << 10);
    let mut store = persistence.open(&with_repair()).unwrap();
    let identity =
        Identity { standing: Standing::Member, instance: INSTANCE, ..store.identity.clone() };
    store.log.identify(&identity).unwrap();
    drop(store);
    fs::write(directory.path().join("machine-own"), b"data").unwrap();
    let foreign = ["lost+found", "backups", "log-archive"].map(|name| directory.path().join(name));
    foreign.iter().for_each(|path| fs::create_dir(path).unwrap());
    for file in fs::read_dir(directory.path()).unwrap() {
        let path = file.unwrap().path();
        if path.file_name().unwrap().to_string_lossy().starts_with("log-0") {
            fs::remove_file(path).unwrap();
        }
    }
    let mut store = persistence.open(&with_repair()).unwrap();
    assert_eq!(store.identity.standing, Standing::Lost);
    assert!(store.log.load().unwrap().remarks[0].to_string().contains("log is missing"));
    let write = |store: &mut skiff_storage::Store| {
        let (sender, receiver) = mpsc::channel();
        let done = Done::new(move |result| sender.send(result).unwrap());
        store.log.write(begin_after(1, 1, append(1, 2, 3)), done).map(|_| receiver.recv().unwrap())
    };
    assert!(write(&mut store).unwrap_err().to_string().contains("lost"));
    assert!(persistence.open(&with_repair()).is_err(), "the directory must stay locked");
    let next =
        Identity { standing: Standing::Fresh, node: NodeId(99), boot: 1, ..store.identity.clone() };
    let rejoined = store.log.begin_anew(&next).unwrap();
    assert!(rejoined.remarks[0].to_string().contains("aside-1-"), "{:?}", rejoined.remarks);
    assert_eq!(fs::read(directory.path().join("aside-1-machine-own")).unwrap(), b"data");
    assert!(directory.path().join("aside-1-IDENTITY").exists());
    assert!(foreign.iter().all(|path| path.exists()), "a foreign file was renamed");
    write(&mut store).unwrap().unwrap();
    assert_eq!(
        store.log.reader().read(skiff_core::Index(2), skiff_core::Index(3), 0).unwrap().len(),
        1
    );
    drop(store);
    let store = persistence.open(&with_repair()).unwrap();
    assert_eq!(store.identity, Identity { boot: 2, ..next });
}
