//! Replays each target's corpus and regression inputs, and checks its allocation limit.
//!
//! `SKIFF_FUZZ_MUTATIONS` sets the number of mutated inputs per target, and `SKIFF_FUZZ_SEED` their
//! seed.

#![allow(clippy::unwrap_used, reason = "tests")]

use std::{
    collections::BTreeSet,
    env, fs,
    hint::black_box,
    panic::catch_unwind,
    path::{Path, PathBuf},
    thread,
};

use fastrand::Rng;
use skiff_fuzz::{TARGETS, Target};

/// The directories of saved inputs. Each has one subdirectory per target.
const INPUT_DIRS: [&str; 2] = ["corpus", "regressions"];
/// The maximum total size of the saved inputs, in bytes.
const LIMIT: u64 = 1 << 20;
/// The number of random inputs per target.
const RANDOM_INPUTS: u64 = 200;
/// These targets are slow and refuse random bytes at once, so they get only mutations.
const TEXT_TARGETS: [&str; 3] = ["config", "etcd", "pem"];
/// The default number of mutated inputs for each target.
const MUTATIONS: u64 = 10;
/// The tokens that a mutation may insert: boundary values, and the syntax of the text formats.
#[rustfmt::skip]
const TOKENS: &[&[u8]] = &[
    b"0", b"-1", b"1e999", b"9223372036854775807", b"18446744073709551615", b"null", b"\r\n", b"\"",
    b"\\u007f", b"\\u202e", b"\xff\xff\xff\xff\xff\xff\xff\xff\x7f", b"\0\0\0\0",
];

fn fuzz() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../../fuzz")
}

/// Returns the files in a directory, sorted by name.
fn files(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = fs::read_dir(dir) else { return Vec::new() };
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.unwrap().path()).collect();
    paths.sort();
    paths
}

/// Runs a target and returns the bytes that it allocated. Only this thread counts, because other
/// tests and the harness allocate at the same time.
fn run(target: &Target, input: &[u8]) -> usize {
    allocation_counter::measure(|| (target.run)(input)).bytes_total.try_into().unwrap()
}

fn check(target: &Target, input: &[u8], label: &str) {
    let used = run(target, input);
    let (base, per_byte) = target.memory;
    let limit = base + per_byte * input.len();
    assert!(used <= limit, "{} allocated {used} bytes (limit {limit}) for {label}", target.name);
}

fn replay(name: &str) {
    let target = TARGETS.iter().find(|target| target.name == name).unwrap();
    let mut inputs = Vec::new();
    for dir in INPUT_DIRS {
        for path in files(&fuzz().join(dir).join(name)) {
            println!("{}", path.display());
            let input = fs::read(&path).unwrap();
            check(target, &input, &path.display().to_string());
            inputs.push(input);
        }
    }
    assert!(!inputs.is_empty(), "no saved inputs for {name}");
    if !TEXT_TARGETS.contains(&name) {
        run_random(target);
    }
    run_mutated(target, &inputs);
}

/// Runs mutations of the saved inputs, the same ones for the same seed. Saves the first that fails.
fn run_mutated(target: &Target, inputs: &[Vec<u8>]) {
    let setting = |name, default| env::var(name).map_or(default, |text| text.parse().unwrap());
    let seed = setting("SKIFF_FUZZ_SEED", 0);
    let mut rng = Rng::with_seed(seed);
    for number in 0..setting("SKIFF_FUZZ_MUTATIONS", MUTATIONS) {
        let mut input = rng.choice(inputs).unwrap().clone();
        for _ in 0..1 << rng.u8(..3) {
            let other = rng.choice(inputs).unwrap();
            mutate(&mut input, other, &mut rng);
        }
        if catch_unwind(|| check(target, &input, "a mutation")).is_err() {
            let name = format!("{}-{seed}-{number}", target.name);
            let path = Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
            fs::write(&path, input).unwrap();
            panic!("a mutated input failed; it is saved as {}", path.display());
        }
    }
}

/// Changes a byte, or replaces a span with nothing, a token or a span of `other`.
fn mutate(input: &mut Vec<u8>, other: &[u8], rng: &mut Rng) {
    let span = |rng: &mut Rng, length: usize| {
        let start = rng.usize(..=length);
        let most = 1 << rng.u8(..9);
        start..length.min(start + rng.usize(..most))
    };
    let at = span(rng, input.len());
    match (rng.u8(..7), input.get_mut(at.start)) {
        (0 | 1, Some(byte)) => *byte ^= 1 << rng.u8(..8),
        (2, Some(byte)) => *byte = rng.u8(..),
        (3, _) => drop(input.drain(at)),
        (4, _) => drop(input.splice(at.start..at.start, rng.choice(TOKENS).unwrap().to_vec())),
        (5, _) => drop(input.splice(at.start..at.start, other[span(rng, other.len())].to_vec())),
        _ => drop(input.splice(at, other[span(rng, other.len())].to_vec())),
    }
}

/// Runs the target on pseudo-random inputs from a fixed seed.
fn run_random(target: &Target) {
    let mut state = 0x5eed_u64;
    let mut next = || {
        state =
            state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        state.to_be_bytes()[0]
    };
    for number in 0..RANDOM_INPUTS {
        let length = usize::from(next()) * usize::from(next()) % 2_000;
        let input: Vec<u8> = (0..length).map(|_| next()).collect();
        println!("random input {number}");
        check(target, &input, "random bytes");
    }
}

macro_rules! replays {
    ($($name:ident)*) => {
        $(#[test] fn $name() { replay(stringify!($name)); })*
        const REPLAYED: &[&str] = &[$(stringify!($name)),*];
    };
}

replays! {
    bbolt config etcd etcd_wal frames handshake identity kv log_bytes log_damage payload pem replica snapshot step wire
}

#[test]
fn each_fuzz_target_is_replayed_and_has_a_corpus_and_source_file() {
    let names: BTreeSet<String> = TARGETS.iter().map(|target| target.name.to_owned()).collect();
    assert_eq!(names, REPLAYED.iter().map(ToString::to_string).collect());
    let stem = |path: PathBuf| path.file_stem().unwrap().to_string_lossy().into_owned();
    let called: BTreeSet<String> =
        files(&fuzz().join("fuzz_targets")).into_iter().map(stem).collect();
    assert_eq!(names, called);
    let corpora: BTreeSet<String> = files(&fuzz().join("corpus")).into_iter().map(stem).collect();
    assert_eq!(names, corpora);
    let regressions = files(&fuzz().join("regressions")).into_iter().map(stem);
    assert!(regressions.collect::<BTreeSet<_>>().is_subset(&names));
}

#[test]
fn stored_fuzz_inputs_stay_within_the_size_limit() {
    let dirs = INPUT_DIRS.iter().flat_map(|dir| files(&fuzz().join(dir)));
    let all = dirs.flat_map(|dir| files(&dir));
    let bytes: u64 = all.map(|path| fs::metadata(path).unwrap().len()).sum();
    assert!(bytes <= LIMIT, "{bytes} bytes of saved inputs exceed the limit of {LIMIT}");
}

#[test]
fn allocations_of_a_target_are_counted() {
    let greedy = Target {
        name: "greedy",
        run: |input| drop(vec![0_u8; 50_000 * input.len()]),
        memory: (0, 0),
    };
    assert!(run(&greedy, &[1, 2]) >= 100_000);
}

#[test]
fn allocations_of_other_threads_are_not_counted() {
    let neighbour = Target {
        name: "neighbour",
        run: |_| thread::spawn(|| drop(black_box(vec![0_u8; 1 << 20]))).join().unwrap(),
        memory: (0, 0),
    };
    assert!(run(&neighbour, &[]) < 1 << 20);
}
