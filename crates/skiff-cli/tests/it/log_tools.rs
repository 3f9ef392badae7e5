//! `skiff log` on directories with each kind of corruption. The tests check its output, its exit
//! code, and that it modifies nothing.

mod hostile;
mod other_files;

use std::{
    fs,
    os::unix::fs::{MetadataExt, PermissionsExt, symlink},
    path::{Path, PathBuf},
    process::Output,
    sync::mpsc,
};

use rustix::process::geteuid;
use skiff::{
    Encoded, LogTime,
    core::{Entry, HardState, Index, Membership, Node, NodeId, Payload, Position, Term, Write},
    storage::{
        Done, Identity, InstanceId, OnLostData, Opening, Persistence, Recovered, SnapshotMeta,
        Standing, Store, StoreError,
    },
};
use skiff_kv::Command;
use skiff_wal::DiskPersistence;

use crate::common::{Server, free_address, output_text, path, segments, skiff};

const SOUND: i32 = 0;
const CANNOT: i32 = 1;
const CORRUPT: i32 = 5;

/// Every subcommand and output format that inspects a directory.
const LOOKS: [&[&str]; 7] = [
    &["dump"],
    &["dump", "--json"],
    &["verify"],
    &["repair-plan"],
    &["repair-plan", "--json"],
    &["export"],
    &["export", "--json"],
];

/// The directory of node `a` in a cluster with a given number of voters. Its log has entries 2 to 9
/// of term 1 and 10 to 13 of term 2, each in its own batch, across several segments.
struct Kept {
    directory: tempfile::TempDir,
}

impl Kept {
    fn of_cluster(voters: u128) -> Self {
        Self::with(voters, Standing::Member)
    }

    fn with(voters: u128, standing: Standing) -> Self {
        let kept = Self { directory: tempfile::tempdir().unwrap() };
        let mut store = kept.open();
        let mut membership = Membership::of((1..=voters).map(NodeId));
        for (id, node) in &mut membership.nodes {
            let name = char::from(b'a' + u8::try_from(id.0 - 1).unwrap()).to_string();
            *node = Node { name, address: format!("127.0.0.1:700{}", id.0), level: 0 };
        }
        let instance = InstanceId(5);
        let position = Position::new(1, 1);
        let codec = "codec".to_owned();
        let machine_version = 1;
        let meta = SnapshotMeta {
            instance,
            position,
            membership,
            machine_version,
            codec,
            ..SnapshotMeta::default()
        };
        store.snapshots.save(&meta, b"the beginning").unwrap();
        let identity = Identity { standing, instance: Some(instance), ..store.identity.clone() };
        store.log.identify(&identity).unwrap();
        write(&mut store, Write { begin_after: Some(position), ..bare(1) });
        for index in 2..14 {
            let term = if index < 10 { 1 } else { 2 };
            write(&mut store, Write { entries: vec![entry(term, index)], ..bare(term) });
        }
        kept
    }

    fn open(&self) -> Store {
        open(&self.dir()).unwrap().0
    }

    fn dir(&self) -> PathBuf {
        self.directory.path().join("data")
    }

    fn file(&self, name: &str) -> PathBuf {
        self.dir().join(name)
    }

    fn snapshot(&self) -> PathBuf {
        self.file("snapshot-00000000000000000001-00000000000000000001")
    }

    /// Flips a bit in the payload of each of these entries. Returns the segment of the last one.
    fn flip(&self, indexes: &[u64]) -> PathBuf {
        let holding = |value: &[u8]| {
            segments(&self.dir()).into_iter().find_map(|file| {
                let bytes = fs::read(&file).unwrap();
                let at = bytes.windows(value.len()).position(|window| window == value);
                at.map(|at| (file, bytes, at))
            })
        };
        let mut last = PathBuf::new();
        for index in indexes {
            let (file, mut bytes, at) = holding(value(*index).as_bytes()).unwrap();
            bytes[at] ^= 1;
            fs::write(&file, bytes).unwrap();
            last = file;
        }
        last
    }

    fn look(&self, how: &[&str]) -> Output {
        look(&self.dir(), how)
    }

    /// Asserts the command's exit code, and returns its stdout.
    fn out(&self, how: &[&str], exit: i32) -> String {
        let output = self.look(how);
        assert_eq!(output.status.code(), Some(exit), "{how:?}: {}", output_text(&output));
        String::from_utf8(output.stdout).unwrap()
    }

    fn plan(&self, exit: i32) -> serde_json::Value {
        serde_json::from_str(&self.out(&["repair-plan", "--json"], exit)).unwrap()
    }

    fn export(&self, exit: i32) -> Vec<serde_json::Value> {
        let text = self.out(&["export", "--json"], exit);
        text.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
    }
}

/// Opens a directory as a node does.
fn open(dir: &Path) -> Result<(Store, Recovered), StoreError> {
    let opening = Opening {
        cluster: "skiff".to_owned(),
        name: Some("a".to_owned()),
        fresh_name: String::new(),
        fresh_node: NodeId(1),
        on_lost_data: OnLostData::Mend,
        rejoin: false,
    };
    let mut store = DiskPersistence::new(dir).segment_size(32 << 10).open(&opening)?;
    let recovered = store.log.load()?;
    Ok((store, recovered))
}

/// Performs the part of a start that needs no peers. Returns the result that a repair plan should
/// have predicted.
fn start(dir: &Path) -> &'static str {
    let Ok((store, recovered)) = open(dir) else { return "refuses" };
    let is_member = store.identity.standing == Standing::Member;
    let snapshot = store.snapshots.newest().ok().flatten().map(|(meta, _)| meta.position);
    match is_member {
        // A snapshot names the other members.
        _ if store.identity.standing == Standing::Lost && snapshot.is_some() => "begins_anew",
        _ if store.identity.standing == Standing::Lost => "refuses",
        false => "new",
        true if snapshot.is_none_or(|at| at.index < recovered.base.index) => "refuses",
        true if recovered.holes.is_empty() => "goes_on",
        true => "mends",
    }
}

fn bare(term: u64) -> Write {
    Write { hard_state: HardState { term: Term(term), vote: None }, ..Write::default() }
}

fn value(index: u64) -> String {
    format!("value-of-{index:03}")
}

fn entry(term: u64, index: u64) -> Entry {
    let command = Command::put(format!("key-{index}"), value(index));
    let payload = Payload::Command(command.encode().unwrap());
    Entry { term: Term(term), index: Index(index), time: LogTime(1_000 + index), payload }
}

fn write(store: &mut Store, write: Write) {
    let (sender, receiver) = mpsc::channel();
    store.log.write(write, Done::new(move |result| sender.send(result).unwrap())).unwrap();
    receiver.recv().unwrap().unwrap();
}

fn look(dir: &Path, how: &[&str]) -> Output {
    skiff(&[&["log", how[0], path(dir)], &how[1..]].concat())
}

fn assert_mentions(text: &str, all: &[&str]) {
    for one in all {
        assert!(text.contains(one), "`{one}` is missing in: {text}");
    }
}

/// Everything that would reveal a modification: paths, types, permissions, times, sizes and
/// contents.
fn state(dir: &Path) -> Vec<(PathBuf, u32, i64, i64, u64, Vec<u8>)> {
    let mut found = Vec::new();
    let mut paths = vec![dir.to_owned()];
    while let Some(path) = paths.pop() {
        let metadata = fs::symlink_metadata(&path).unwrap();
        if metadata.is_dir() {
            paths.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        }
        let content = if metadata.is_file() { fs::read(&path).unwrap_or_default() } else { vec![] };
        let mode = metadata.mode();
        let size = metadata.size();
        found.push((path, mode, metadata.mtime(), metadata.mtime_nsec(), size, content));
    }
    found.sort();
    found
}

/// Runs every command in [`LOOKS`], and returns the exit codes. Asserts that no command modifies
/// the directory or panics, that each code is a documented one, and that each failure prints a
/// message.
fn look_in_every_way(dir: &Path) -> Vec<i32> {
    let before = state(dir);
    let codes = LOOKS.iter().map(|how| {
        let output = look(dir, how);
        let code = output.status.code();
        let text = output_text(&output);
        assert!(matches!(code, Some(SOUND | CANNOT | CORRUPT)), "{how:?}: {code:?} {text}");
        assert!(!text.contains("panicked"), "{how:?}: {text}");
        assert!(code == Some(SOUND) || !output.stderr.is_empty(), "{how:?} says nothing");
        code.unwrap()
    });
    let codes = codes.collect();
    assert!(state(dir) == before, "something has changed in {}", dir.display());
    codes
}

#[test]
fn every_log_command_accepts_an_intact_directory() {
    let kept = Kept::of_cluster(3);
    assert_eq!(look_in_every_way(&kept.dir()), [SOUND; 7]);
    let verified = kept.out(&["verify"], SOUND);
    assert_mentions(
        &verified,
        &["is intact: 12 entries, from 2 to 13, term 2, in ", "0 repair chunks"],
    );
    let plan = kept.plan(SOUND);
    assert_eq!((&plan["start"], &plan["refused"]), (&"goes_on".into(), &serde_json::Value::Null));
    let exported = kept.export(SOUND);
    let indexes: Vec<u64> = exported.iter().map(|line| line["index"].as_u64().unwrap()).collect();
    assert_eq!(indexes, (2..14).collect::<Vec<_>>());
    assert!(exported.iter().all(|line| line["certain"] == true));
    let expected = serde_json::json!({
        "index": 11, "term": 2, "time": 1_011, "kind": 1, "certain": true,
        "holds": "put \"key-11\", 12 bytes",
        "payload": "01066b65792d31310c76616c75652d6f662d303131",
    });
    assert_eq!(exported[9], expected);
    let words = kept.out(&["export"], SOUND);
    assert!(words.starts_with("2/t1  time 1002  kind 1  put \"key-2\", 12 bytes\n"), "{words}");
}

/// A node retains some entries that its newest snapshot covers, so such a directory is valid.
#[test]
fn snapshot_in_the_middle_of_the_log_is_not_corruption() {
    let kept = Kept::of_cluster(1);
    let store = kept.open();
    let (first, _) = store.snapshots.newest().unwrap().unwrap();
    let later = SnapshotMeta { position: Position::new(2, 11), ..first };
    store.snapshots.save(&later, b"what came of it").unwrap();
    drop(store);
    assert_eq!(look_in_every_way(&kept.dir()), [SOUND; LOOKS.len()]);
    assert_eq!(start(&kept.dir()), "goes_on");
}

#[test]
fn log_gap_is_reported_with_its_repair_plan() {
    let kept = Kept::of_cluster(3);
    let file = kept.flip(&[6, 7, 8]);
    assert_eq!(look_in_every_way(&kept.dir()), [CORRUPT; 7]);
    let verified = output_text(&kept.look(&["verify"]));
    assert_mentions(
        &verified,
        &[
            "is corrupt: 12 entries, from 2 to 13, 3 of them corrupt",
            "entries 6 to 8 are corrupt: ",
            "at byte ",
            "shows that this data was synced",
            "the node will fetch these entries from other members when it starts",
        ],
    );
    let plan = kept.out(&["repair-plan"], CORRUPT);
    assert_mentions(
        &plan,
        &[
            "would fetch entries 6 to 8 (ending in term 1) from `b` at 127.0.0.1:7002 and `c` at \
             127.0.0.1:7003",
            "start      repairs the log",
            "advice     start the node with `b` at 127.0.0.1:7002 and `c` at \
             127.0.0.1:7003 running",
        ],
    );
    assert!(plan.lines().last().unwrap().starts_with("advice "), "{plan}");
    let plan = kept.plan(CORRUPT);
    assert_eq!(plan["start"], "mends");
    let gap = &plan["holes"][0];
    assert_eq!((&gap["first"], &gap["last"]), (&6.into(), &8.into()));
    assert_eq!(gap["last_term"], 1);
    assert!(Path::new(gap["path"].as_str().unwrap()).exists(), "{gap}");
    assert_eq!(plan["asked"][1]["address"], "127.0.0.1:7003");

    let exported = kept.export(CORRUPT);
    let shown = |line: &serde_json::Value| {
        (line["index"].as_u64().unwrap(), line["certain"].as_bool().unwrap())
    };
    let before = (2..6).map(|index| (index, false));
    let expected: Vec<_> = before.chain((9..14).map(|index| (index, true))).collect();
    assert_eq!(exported.iter().map(shown).collect::<Vec<_>>(), expected);
    let aside = String::from_utf8(kept.look(&["export"]).stderr).unwrap();
    assert_mentions(
        &aside,
        &["missing: entries 6 to 8, up to term 1: ", "uncertain: entries 2 to 5"],
    );
    assert!(file.starts_with(kept.dir()));
}

#[test]
fn each_of_several_log_gaps_is_reported() {
    let kept = Kept::of_cluster(2);
    kept.flip(&[3, 8, 11]);
    let plan = kept.plan(CORRUPT);
    let firsts: Vec<_> =
        plan["holes"].as_array().unwrap().iter().map(|gap| &gap["first"]).collect();
    assert_eq!(firsts, [3, 8, 11]);
    assert_mentions(
        &output_text(&kept.look(&["verify"])),
        &["entry 3 is corrupt", "entry 8 is", "entry 11 is"],
    );
    assert_eq!(kept.export(CORRUPT).len(), 9);
}

/// Peers supply the corrupt entries, and the tools then report how much of the log was repaired.
#[test]
fn log_tools_count_repair_chunks() {
    let kept = Kept::of_cluster(3);
    kept.flip(&[6]);
    let mut store = kept.open();
    store.log.mend(Position::new(1, 5), &[entry(1, 6)]).unwrap();
    drop(store);
    assert_mentions(&kept.out(&["verify"], SOUND), &["and 1 repair chunk\n"]);
    assert_eq!(kept.plan(SOUND)["log"]["mended"], 1);
    assert_eq!(kept.export(SOUND).len(), 12);
}

#[test]
fn repair_plan_advises_a_restore_for_a_corrupt_sole_voter() {
    let kept = Kept::of_cluster(1);
    let file = kept.flip(&[5]);
    let plan = kept.plan(CORRUPT);
    assert_eq!(plan["start"], "refuses");
    assert_mentions(plan["refused"].as_str().unwrap(), &["the only voter"]);
    assert_mentions(
        plan["advice"].as_str().unwrap(),
        &["restore ", path(&file), "skiff log export"],
    );
    assert_eq!(kept.export(CORRUPT).len(), 11);
}

/// Part of the last write before a crash is missing.
#[test]
fn torn_write_is_reported_but_is_not_corruption() {
    let kept = Kept::of_cluster(3);
    let mut store = kept.open();
    let synced_before = fs::read(kept.file("SYNCED")).unwrap();
    let command = Command::put("long", "x".repeat(600)).encode().unwrap();
    let long = Entry { payload: Payload::Command(command), ..entry(2, 14) };
    write(&mut store, Write { entries: vec![long], ..bare(2) });
    // As after `kill -9`, the copy has no marker of a clean shutdown.
    let copy = tempfile::tempdir().unwrap();
    for file in fs::read_dir(kept.dir()).unwrap().map(|file| file.unwrap().path()) {
        fs::copy(&file, copy.path().join(file.file_name().unwrap())).unwrap();
    }
    // A torn write was never recorded as synced.
    fs::write(copy.path().join("SYNCED"), synced_before).unwrap();
    drop(store);
    // Preallocated segments contain no batch.
    let last_batch = |file: &PathBuf| {
        fs::read(file).unwrap().windows(8).rposition(|window| window == b"SKIFFBAT")
    };
    let files = segments(copy.path()).into_iter().rev();
    let (file, at) =
        files.filter_map(|file| Some((file.clone(), last_batch(&file)?))).next().unwrap();
    let mut bytes = fs::read(&file).unwrap();
    bytes[at + 512..at + 1024].fill(0);
    fs::write(&file, bytes).unwrap();
    assert_eq!(look_in_every_way(copy.path()), [SOUND; 7]);
    let plan = output_text(&look(copy.path(), &["repair-plan"]));
    assert_mentions(
        &plan,
        &["dropped    the last write (batch ", "no evidence that it was synced"],
    );
    assert_mentions(&plan, &["starts normally", "--skip INDEX"]);
}

#[test]
fn repair_plan_gives_the_reason_and_remedy_for_each_refusal() {
    let assert_verdict =
        |start: &str, spoil: &dyn Fn(&Kept), exit: i32, why: &[&str], advice: &[&str]| {
            let kept = Kept::of_cluster(3);
            spoil(&kept);
            let codes = look_in_every_way(&kept.dir());
            assert!(codes[2..].iter().all(|code| *code == exit), "{codes:?}");
            let plan = kept.plan(exit);
            assert_eq!(plan["start"], start, "{plan}");
            assert_mentions(plan["refused"].as_str().unwrap(), why);
            assert_mentions(plan["advice"].as_str().unwrap(), advice);
            assert_mentions(&kept.out(&["repair-plan"], exit), &[plan["advice"].as_str().unwrap()]);
        };
    let refusal = |spoil: &dyn Fn(&Kept), exit, why: &[&str], advice: &[&str]| {
        assert_verdict("refuses", spoil, exit, why, advice);
    };
    // The node knows its peers, which do not need its data, so it can rejoin.
    let return_of = |spoil: &dyn Fn(&Kept), why: &[&str]| {
        assert_verdict(
            "begins_anew",
            spoil,
            CORRUPT,
            why,
            &["start the node with `b`", "rejoins as a new node"],
        );
    };
    let remove = |path: PathBuf| fs::remove_file(path).unwrap();
    assert_verdict(
        "begins_anew",
        &|kept| remove(kept.file("IDENTITY")),
        CORRUPT,
        &["IDENTITY is missing"],
        &["start the node with `a`", "rejoins as a new node"],
    );
    assert_verdict(
        "begins_anew",
        &|kept| fs::write(kept.file("IDENTITY"), "nothing like it").unwrap(),
        CORRUPT,
        &["IDENTITY is corrupt"],
        &["start the node with `a`", "rejoins as a new node"],
    );
    refusal(
        &|kept| newer(&kept.file("IDENTITY")),
        CANNOT,
        &["format 7"],
        &["the version of skiff that wrote it"],
    );
    return_of(
        &|kept| remove(segments(&kept.dir()).pop().unwrap()),
        &["is missing, but log-", " continues in it"],
    );
    return_of(
        &|kept| segments(&kept.dir()).into_iter().for_each(remove),
        &["IDENTITY exists, but the log is missing"],
    );
    refusal(
        &|kept| fs::write(kept.snapshot(), "not at all").unwrap(),
        CORRUPT,
        &["snapshot-", "is corrupt"],
        &["restore ", "from any copy of it"],
    );
    refusal(
        &|kept| remove(kept.snapshot()),
        CORRUPT,
        &["which no snapshot covers"],
        &["restore the missing data"],
    );
    refusal(
        &|kept| {
            let file = segments(&kept.dir()).remove(1);
            remove(file.clone());
            fs::create_dir(file).unwrap();
        },
        CANNOT,
        &["cannot read", "directory"],
        &["make ", " readable, or restore it"],
    );
    refusal(
        &|kept| {
            remove(kept.file("LOCK"));
            fs::create_dir(kept.file("LOCK")).unwrap();
        },
        SOUND,
        &["LOCK is not writable"],
        &["a file must be a regular file"],
    );
}

fn newer(file: &Path) {
    let mut bytes = fs::read(file).unwrap();
    bytes[12..16].copy_from_slice(&7_u32.to_le_bytes());
    let checksum = crc32c::crc32c(&bytes[12..]);
    bytes[8..12].copy_from_slice(&checksum.to_le_bytes());
    fs::write(file, bytes).unwrap();
}

/// The entries in the other segments are exported, although the log cannot be opened.
#[test]
fn a_file_that_cannot_be_opened_hides_no_other() {
    let kept = Kept::of_cluster(3);
    let all = segments(&kept.dir());
    let whole = kept.export(SOUND).len();
    fs::remove_file(&all[1]).unwrap();
    fs::create_dir(&all[1]).unwrap();
    let left = kept.export(CANNOT);
    assert!(left.len() < whole && left.last().unwrap()["index"] == 13, "{left:?}");
    assert!(left.iter().all(|line| line["certain"] == false));
}

#[test]
fn repair_plan_reports_a_removed_node_and_an_empty_directory() {
    let kept = Kept::with(3, Standing::Removed);
    let plan = kept.plan(SOUND);
    assert_mentions(plan["refused"].as_str().unwrap(), &["`a` was removed from its cluster"]);
    let empty = tempfile::tempdir().unwrap();
    assert_eq!(look_in_every_way(empty.path()), [SOUND; 7]);
    let plan = output_text(&look(empty.path(), &["repair-plan"]));
    assert_mentions(&plan, &["start      creates a new node", "If it was a member before"]);
    assert_mentions(&output_text(&look(empty.path(), &["export"])), &["contains no data yet"]);
}

#[test]
fn log_commands_report_a_path_that_is_not_a_directory() {
    let directory = tempfile::tempdir().unwrap();
    let at = |name| directory.path().join(name);
    fs::write(at("file"), "a file").unwrap();
    symlink(at("loop"), at("loop")).unwrap();
    symlink(at("nowhere"), at("dangling")).unwrap();
    for name in ["file", "loop", "dangling", "nothing"] {
        for how in LOOKS {
            let output = look(&at(name), how);
            assert_eq!(output.status.code(), Some(CANNOT), "{}", output_text(&output));
            assert_mentions(&output_text(&output), &[path(&at(name)), "skiff serve --data-dir"]);
        }
    }
}

#[test]
fn symlinked_segments_are_followed_or_reported() {
    let kept = Kept::of_cluster(3);
    let file = segments(&kept.dir()).remove(0);
    let moved = kept.directory.path().join("elsewhere");
    fs::rename(&file, &moved).unwrap();
    symlink(&moved, &file).unwrap();
    assert_eq!(look_in_every_way(&kept.dir()), [SOUND; 7]);
    fs::remove_file(&file).unwrap();
    symlink(&file, &file).unwrap();
    assert_eq!(look_in_every_way(&kept.dir())[2..], [CANNOT; 5]);
    fs::remove_file(&file).unwrap();
    // The lost segment starts at entry 1, and only the next segment shows that it existed.
    symlink("/dev/zero", &file).unwrap();
    assert_eq!(look_in_every_way(&kept.dir()), [CORRUPT; 7]);
}

/// A file whose header declares a short length is not read in full, because it may exceed memory.
#[test]
fn oversized_snapshot_file_is_reported_as_corrupt() {
    let kept = Kept::of_cluster(3);
    let file = fs::OpenOptions::new().write(true).open(kept.snapshot()).unwrap();
    file.set_len(1 << 42).unwrap();
    let output = kept.look(&["repair-plan"]);
    assert_eq!(output.status.code(), Some(CORRUPT), "{}", output_text(&output));
    assert_mentions(
        &output_text(&output),
        &["is corrupt at byte", "the checksum of its content is wrong"],
    );
}

/// Flips a bit of `value` in each segment that contains it.
fn flip_value(dir: &Path, value: &str) {
    for file in segments(dir) {
        let mut bytes = fs::read(&file).unwrap();
        let found = bytes.windows(value.len()).position(|window| window == value.as_bytes());
        if let Some(at) = found {
            bytes[at] ^= 1;
            fs::write(&file, bytes).unwrap();
        }
    }
}

#[test]
fn sole_voter_with_lost_entries_exits_with_the_corruption_code() {
    let directory = tempfile::tempdir().unwrap();
    let listen = free_address();
    let dir = directory.path().join("data");
    let args = ["--listen", &listen, "--data-dir", path(&dir), "--bootstrap"];
    let mut server = Server::start(&args);
    server.wait_for_line("leads in term");
    for value in ["first-value", "second-value"] {
        assert!(skiff(&["put", "key", value, "--nodes", &listen]).status.success());
    }
    server.kill();
    flip_value(&dir, "first-value");
    assert_mentions(
        &output_text(&look(&dir, &["repair-plan"])),
        &["refuses: this node is the only voter"],
    );
    let mut server = Server::start(&args);
    server.wait_for_line("and this node is the only voter");
    assert_eq!(server.ended().code(), Some(CORRUPT));
}
