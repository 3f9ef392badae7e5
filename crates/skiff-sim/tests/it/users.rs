//! `Check` passes correct state machines, and reports the right finding for each kind of bug.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    io,
    process::Command,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use serde::{Deserialize, Serialize};
use skiff_replica::{
    At, Checkpoint, Emitter, LogTime, MachineError, SnapshotWriter, Snapshots, StateMachine,
};
use skiff_sim::{Cause, Check, Finding, Rng};

fn number(rng: &mut Rng) -> u64 {
    rng.below(50)
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Counter {
    value: i64,
}

impl StateMachine for Counter {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, by: i64, _: At) -> i64 {
        self.value += by;
        self.value
    }
}

#[test]
fn correct_state_machine_passes() {
    let passed =
        Check::new(Counter::default, |rng| rng.below(50).cast_signed()).seeds(20).run().unwrap();
    assert_eq!((passed.seeds, passed.failed.len()), (20, 0));
    assert!(passed.reached.commands_answered > 100, "{:?}", passed.reached);
    assert!(passed.reached.power_cuts > 0 && passed.reached.leaders_replaced > 0);
}

/// Takes its time and randomness from `At`, which is deterministic.
#[derive(Clone, Default, Serialize, Deserialize)]
struct UsesLogTime {
    values: BTreeMap<u64, u64>,
}

impl StateMachine for UsesLogTime {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, key: u64, at: At) -> u64 {
        let value = at.random ^ at.time.0;
        *self.values.entry(key).or_insert(value)
    }
}

#[test]
fn state_machine_using_log_time_and_randomness_passes() {
    assert!(Check::new(UsesLogTime::default, number).seeds(20).run().is_ok());
}

/// Ticks every 5 ms after its first command. `BUG` selects a bug in its timer.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Ticker<const BUG: u8> {
    last: Option<u64>,
    #[serde(skip)]
    delay: u64,
}

const CORRECT: u8 = 0;
const READS_A_SKIPPED_FIELD: u8 = 1;
const READS_ITS_ADDRESS: u8 = 2;
const NEVER_MOVES: u8 = 3;

impl<const BUG: u8> StateMachine for Ticker<BUG> {
    /// Zero is the tick, which clients also send.
    type Command = u64;
    type Response = ();

    fn apply(&mut self, command: u64, at: At) {
        if self.last.is_none() || (command == 0 && BUG != NEVER_MOVES) {
            self.last = Some(at.time.0);
        }
        self.delay += 1;
    }

    fn timer(&self) -> Option<(LogTime, u64)> {
        let extra = match BUG {
            READS_A_SKIPPED_FIELD => self.delay,
            READS_ITS_ADDRESS => std::ptr::from_ref(self).addr() as u64,
            _ => 0,
        };
        Some((LogTime(self.last? + extra) + Duration::from_millis(5), 0))
    }
}

#[test]
fn a_periodic_timer_runs_and_passes() {
    let seeds = std::env::var("SKIFF_SEEDS").map_or(6, |it| it.parse().unwrap());
    let passed = Check::new(Ticker::<CORRECT>::default, number).seeds(seeds).run().unwrap();
    let reached = passed.reached;
    assert!(reached.commits > reached.commands_answered + 300 * seeds, "{reached:?}");
}

#[test]
fn a_timer_that_differs_between_instances_is_found() {
    let found = Check::new(Ticker::<READS_ITS_ADDRESS>::default, number).run().unwrap_err();
    assert!(matches!(found, Finding::TimersDiffer { number: 1, .. }), "{found}");
}

#[test]
fn a_timer_that_a_restore_changes_is_found() {
    let found = Check::new(Ticker::<READS_A_SKIPPED_FIELD>::default, number).run().unwrap_err();
    assert!(matches!(found, Finding::SnapshotForgetsTimer { restored: 25, .. }), "{found}");
}

#[test]
fn a_timer_that_its_command_never_moves_is_found() {
    let check = Check::new(Ticker::<NEVER_MOVES>::default, number).threads(1).nanos(1_000_000_000);
    let found = check.run().unwrap_err();
    assert!(found.to_string().contains("still set after firing"), "{found}");
}

#[test]
#[ignore = "long form: .ci/run runs it"]
fn a_timer_that_its_command_never_moves_is_found_long_form() {
    let found = Check::new(Ticker::<NEVER_MOVES>::default, number).run().unwrap_err();
    assert!(found.to_string().contains("still set after firing"), "{found}");
}

/// Uses a hash map, but never iterates it.
#[derive(Clone, Default, Serialize, Deserialize)]
struct HashCounts {
    counts: HashMap<u64, u64>,
}

impl StateMachine for HashCounts {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, key: u64, _: At) -> u64 {
        let count = self.counts.entry(key).or_default();
        *count += 1;
        *count
    }
}

#[test]
fn hash_map_with_unobserved_iteration_order_passes() {
    assert!(Check::new(HashCounts::default, number).seeds(20).run().is_ok());
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct HashOrder {
    seen: HashSet<u64>,
}

impl StateMachine for HashOrder {
    type Command = u64;
    type Response = Vec<u64>;

    fn apply(&mut self, key: u64, _: At) -> Vec<u64> {
        self.seen.insert(key);
        self.seen.iter().copied().collect()
    }
}

#[test]
fn state_machine_that_iterates_a_hash_map_is_detected() {
    let found = Check::new(HashOrder::default, number).run().unwrap_err();
    assert!(matches!(found, Finding::NotDeterministic { cause: Cause::Order, .. }), "{found}");
    assert!(found.to_string().contains("replace any hash map that it iterates"), "{found}");
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct WallClock {
    nanos: u128,
}

impl StateMachine for WallClock {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, _: u64, _: At) {
        use std::time::{SystemTime, UNIX_EPOCH};
        let start = Instant::now();
        // Two instances must not read the same clock tick.
        while start.elapsed().is_zero() {}
        self.nanos += SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_nanos();
    }
}

#[test]
fn state_machine_that_reads_the_clock_is_detected() {
    let found = Check::new(WallClock::default, number).run().unwrap_err();
    assert!(matches!(found, Finding::StatesDiffer { .. }), "{found}");
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct SkippedField {
    sum: u64,
    #[serde(skip)]
    largest: u64,
}

impl StateMachine for SkippedField {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, by: u64, _: At) -> u64 {
        self.sum += by;
        self.largest = self.largest.max(by);
        self.largest
    }
}

#[test]
fn a_snapshot_that_forgets_a_field_is_found() {
    let found = Check::new(SkippedField::default, number).run().unwrap_err();
    assert!(matches!(found, Finding::SnapshotForgets { .. }), "{found}");
}

/// Its clones share the counter.
#[derive(Clone, Default, Serialize, Deserialize)]
#[serde(from = "u64", into = "u64")]
struct Shallow(Arc<Mutex<u64>>);

impl From<u64> for Shallow {
    fn from(count: u64) -> Self {
        Self(Arc::new(Mutex::new(count)))
    }
}

impl From<Shallow> for u64 {
    fn from(shallow: Shallow) -> Self {
        *shallow.0.lock().unwrap()
    }
}

impl StateMachine for Shallow {
    type Command = u64;
    type Response = ();

    fn apply(&mut self, by: u64, _: At) {
        *self.0.lock().unwrap() += by;
    }
}

#[test]
fn a_small_state_may_share_data_with_its_clones() {
    Check::new(Shallow::default, number).seeds(1).run().unwrap();
}

/// Its snapshot reads the counter only when it is written.
#[derive(Default)]
struct Lazy(Shallow);

impl StateMachine for Lazy {
    skiff_replica::forward!(StateMachine to 0: Shallow);

    fn apply(&mut self, by: u64, at: At) {
        self.0.apply(by, at);
    }
}

impl Snapshots for Lazy {
    const KEEPS_MARKS: bool = false;

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let shared = self.0.clone();
        Ok(Box::new(move |to| shared.snapshot().map_err(io::Error::other)?(to)))
    }

    fn restore(
        &mut self,
        from: &mut dyn io::Read,
        version: u32,
        mark: Checkpoint,
    ) -> Result<(), MachineError> {
        self.0.restore(from, version, mark)
    }
}

#[test]
fn state_shared_by_a_shallow_clone_is_found() {
    let found = Check::new(Lazy::default, number).seeds(1).run().unwrap_err();
    assert!(found.to_string().contains("shallow clone"), "{found}");
}

#[derive(Serialize, Deserialize)]
struct Job {
    #[serde(skip_serializing_if = "String::is_empty")]
    name: String,
}

#[derive(Clone, Serialize, Deserialize)]
struct Jobs;

impl StateMachine for Jobs {
    type Command = Job;
    type Response = ();

    fn apply(&mut self, _: Job, _: At) {}
}

#[test]
fn an_undecodable_command_is_found_with_its_cause() {
    let found = Check::new(|| Jobs, |_| Job { name: String::new() }).run().unwrap_err();
    assert!(found.to_string().contains("missing field `name`"), "{found}");
}

#[derive(Clone, Default, Serialize, Deserialize)]
struct Panicking {
    count: u64,
}

impl StateMachine for Panicking {
    type Command = u64;
    type Response = u64;

    fn apply(&mut self, by: u64, _: At) -> u64 {
        self.count += 1;
        assert!(by != 49, "cannot apply 49");
        self.count
    }
}

#[test]
fn state_machine_panic_is_reported_with_its_message() {
    let found = Check::new(Panicking::default, number).run().unwrap_err();
    assert!(matches!(found, Finding::Fails { .. }), "{found}");
    assert!(found.to_string().contains("cannot apply 49"), "{found}");
}

/// Deterministic until it has seen three terms, which happens only in a cluster.
#[derive(Clone, Default, Serialize, Deserialize)]
struct FailsInThirdTerm {
    terms: HashSet<u64>,
}

impl StateMachine for FailsInThirdTerm {
    type Command = u64;
    type Response = Vec<u64>;

    fn apply(&mut self, _: u64, at: At) -> Vec<u64> {
        // The standalone check applies every command in term 1.
        self.terms.insert(at.term.0);
        if self.terms.len() > 2 { self.terms.iter().copied().collect() } else { Vec::new() }
    }
}

#[test]
fn cluster_only_failure_is_reported_with_its_seed() {
    let check = Check::new(FailsInThirdTerm::default, number);
    let found = check.run().unwrap_err();
    let Finding::InCluster { seed, failure } = found else { panic!("{found}") };
    assert_eq!(failure.judge, "state_machine_safety", "{failure}");
    let mut lines = 0;
    check.trace(seed, |_| lines += 1);
    assert!(lines > 100);
}

/// The documentation of `Check` refers its readers to this example.
#[test]
fn check_example_reports_its_expected_findings() {
    let output = Command::new(skiff_test_support::example("check_a_machine")).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    assert!(output.status.success() && text.contains("Words: passed"), "{text}");
    assert!(!text.contains("no problem found"), "{text}");
}

/// The documentation of `Workload` refers its readers to this example.
#[test]
fn workload_example_has_linearizable_histories() {
    let output = Command::new(skiff_test_support::example("check_a_workload")).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
}

#[test]
#[ignore = "long simulation: .ci/run runs it"]
#[allow(clippy::cast_possible_wrap, reason = "quotes the README")]
fn the_line_in_the_readme_runs() -> Result<(), Finding> {
    let readme = include_str!("../../../../README.md");
    let line = "\nskiff_sim::Check::new(Counter::default, |rng| rng.below(100) as i64).run()?;\n";
    assert!(readme.contains(line));
    Check::new(Counter::default, |rng| rng.below(100) as i64).run()?;
    Ok(())
}

/// Emits one item for each command. `BUG` selects what the item wrongly depends on.
#[derive(Clone, Default, Serialize, Deserialize)]
struct Announcer<const BUG: u8> {
    #[serde(skip)]
    count: u64,
}

impl<const BUG: u8> StateMachine for Announcer<BUG> {
    type Command = u64;
    type Response = ();
    const EMITS: bool = true;

    fn apply_and_emit(&mut self, command: u64, at: At, feed: &mut Emitter<Self>) {
        self.count += 1;
        feed.emit(&match BUG {
            READS_A_SKIPPED_FIELD => self.count,
            READS_ITS_ADDRESS => std::ptr::from_ref(self).addr() as u64,
            _ => command ^ at.random,
        });
    }
}

#[test]
fn only_nondeterministic_items_are_found() {
    Check::new(Announcer::<CORRECT>::default, number).seeds(5).run().unwrap();
    let found = Check::new(Announcer::<READS_ITS_ADDRESS>::default, number).run().unwrap_err();
    assert!(matches!(found, Finding::ItemsDiffer { number: 1, .. }), "{found}");
    let found = Check::new(Announcer::<READS_A_SKIPPED_FIELD>::default, number).run().unwrap_err();
    assert!(matches!(found, Finding::SnapshotForgets { restored: 25, .. }), "{found}");
}
