//! Bugs of other Raft implementations, named after their entries in `docs/pitfalls.md`. The
//! checkers verify safety; the assertions on counters show that the intended situation occurred.

use skiff_sim::{
    Mode,
    plan::{
        ClockKnobs, Cut, Damage, Fault, Forming, MS, PlannedSession, Point, SECOND, SessionCall,
        Who,
    },
};

use crate::common::{fault_free, run_seeds, with_faults};

const FOREVER: u64 = 60 * SECOND;

/// The leader's disk hangs without an error. It must step down, although heartbeats need no disk.
#[test]
fn stalled_disk_deposes_leader() {
    let (runs, reached) = run_seeds(16, |seed| {
        let stalls = Fault::SlowDisk { who: Who::Leader, each: FOREVER, nanos: 6 * SECOND };
        with_faults(seed, 3, [(3 * SECOND, stalls)])
    });
    assert!(reached.leaders_elected >= 2 * runs, "no new leader: {reached:?}");
    assert!(reached.commands_answered > runs * 250, "too few commands: {reached:?}");
}

/// A leader whose writes fail, because of a full disk or a failed sync, must be replaced.
#[test]
fn write_error_deposes_leader() {
    let (runs, full) = run_seeds(16, |seed| {
        let full = Fault::FullDisk { who: Who::Leader, nanos: 4 * SECOND };
        let mut plan = with_faults(seed, 3, [(3 * SECOND, full)]);
        plan.knobs.segment_bytes = 4 << 10;
        plan
    });
    assert!(full.full_disks > 0 && full.leaders_elected >= 2 * runs, "{full:?}");
    let (runs, fails) = run_seeds(16, |seed| {
        let fails = Fault::FailSync { who: Who::Leader, nth: 1 };
        with_faults(seed, 3, [(3 * SECOND, fails)])
    });
    assert_eq!(fails.failed_syncs, runs, "expected one failed sync per run: {fails:?}");
    assert!(fails.leaders_elected >= 2 * runs, "{fails:?}");
}

/// A node loses power after acknowledging entries, then forms a majority with two lagging nodes.
#[test]
fn lost_tail_plus_laggard() {
    let (runs, reached) = run_seeds(16, |seed| {
        let cut = |from: u64, sides: u64| {
            let cut = Cut::Split(sides);
            (from, Fault::Cut { cut, reset: true, nanos: 3 * SECOND })
        };
        let crash = Fault::Crash { who: Who::Node(2), power: true, down: 100 * MS };
        // The majority side is first nodes 0, 1 and 2, then nodes 2, 3 and 4.
        let faults = [cut(2 * SECOND, 0b11000), (5 * SECOND, crash), cut(5 * SECOND, 0b00011)];
        with_faults(seed, 5, faults)
    });
    assert_eq!((reached.power_cuts >= runs, reached.cuts), (true, 2 * runs), "{reached:?}");
    assert!(reached.leaders_under_partition >= runs, "{reached:?}");
}

/// A voter restarts with an empty data directory while the leader is down.
#[test]
fn wiped_voter_no_vote() {
    let (runs, reached) = run_seeds(16, |seed| {
        let wipe = Fault::Damage {
            who: Who::Node(usize::from(seed % 2 == 1)),
            damage: Damage::Wipe,
            place: 0,
            down: 100 * MS,
        };
        let crash = Fault::Crash { who: Who::Leader, power: true, down: 4 * SECOND };
        let cut = Fault::Cut { cut: Cut::Isolate(Who::Node(2)), reset: true, nanos: SECOND };
        let faults = [(3 * SECOND, cut), (4 * SECOND, wipe), (4 * SECOND, crash)];
        let mut plan = with_faults(seed, 3, faults);
        plan.mode = Mode::Recoverable;
        plan
    });
    assert_eq!(reached.damages, runs, "{reached:?}");
}

/// The bootstrapping node, or one of its peers, crashes after each of its first jobs in turn.
#[test]
fn founder_killed_early() {
    let (runs, reached) = run_seeds(120, |seed| {
        let after = u32::try_from(seed / 2).unwrap();
        let who = Who::Node(usize::from(seed % 2 == 1));
        let crash = Fault::CrashAt { who, point: Point::AfterJob, after, down: SECOND };
        let mut plan = with_faults(seed, 3, [(0, crash)]);
        plan.nanos = 3 * SECOND;
        plan
    });
    assert_eq!((reached.power_cuts >= runs, reached.healed), (true, runs), "{reached:?}");
    assert!(reached.formed_after_crash > runs / 3, "{reached:?}");
}

/// During bootstrap, peers are added one at a time, despite a restart and a partition.
#[test]
fn staged_joins() {
    let (runs, reached) = run_seeds(20, |seed| {
        let crash = Fault::Crash { who: Who::Node(2), power: true, down: 500 * MS };
        let cut = Fault::Cut { cut: Cut::Split(0b0011), reset: false, nanos: SECOND };
        let mut plan = with_faults(seed, 4, [(200 * MS, cut), (900 * MS, crash)]);
        plan.knobs.forming = Forming::Joins;
        plan
    });
    assert_eq!(reached.formed_by_joins, runs, "{reached:?}");
}

/// Two of three nodes restart with empty data directories. The third is down for 0, 4 or 8 s.
#[test]
fn two_of_three_wiped() {
    let (runs, reached) = run_seeds(24, |seed| {
        let wipe = |node: usize| {
            let who = Who::Node(node);
            let damage = Damage::Wipe;
            (4 * SECOND, Fault::Damage { who, damage, place: 0, down: 200 * MS })
        };
        // The first seeds wipe the node with the lowest name, which is the one that would
        // bootstrap.
        let kept = usize::try_from(seed / 3 + 2).unwrap() % 3;
        let who = Who::Node(kept);
        let down = seed % 3 * 4 * SECOND;
        let third = Fault::Crash { who, power: true, down };
        let faults = [(3 * SECOND, third), wipe((kept + 1) % 3), wipe((kept + 2) % 3)];
        let mut plan = with_faults(seed, 3, faults);
        plan.mode = Mode::Unlimited;
        plan
    });
    assert_eq!(reached.damages, 2 * runs, "{reached:?}");
    assert_eq!(reached.clusters_formed, runs, "expected one bootstrap per run: {reached:?}");
}

/// A data directory is rolled back to before the node's latest votes and acknowledgements.
#[test]
fn rolled_back_directory() {
    let (runs, reached) = run_seeds(16, |seed| {
        let roll_back = |at: u64| {
            let who = Who::Node(1);
            let damage = Damage::RollBack;
            (at, Fault::Damage { who, damage, place: 0, down: 300 * MS })
        };
        let faults = [roll_back(3 * SECOND), roll_back(6 * SECOND)];
        let mut plan = with_faults(seed, 3, faults);
        plan.mode = Mode::Unlimited;
        plan
    });
    assert_eq!(reached.damages, 2 * runs, "{reached:?}");
}

/// A log page, which may hold a vote, is corrupted while later batches stay intact.
#[test]
fn vote_inside_the_hole() {
    let (runs, reached) = run_seeds(40, |seed| {
        let damage = if seed % 2 == 0 { Damage::FlipBit } else { Damage::ZeroSector };
        let corrupt =
            Fault::Damage { who: Who::Node(1), damage, place: seed * 7_919 + 3, down: 200 * MS };
        let crash_leader = Fault::Crash { who: Who::Leader, power: true, down: SECOND };
        let faults =
            [(2 * SECOND, crash_leader), (4 * SECOND, corrupt), (4 * SECOND, crash_leader)];
        let mut plan = with_faults(seed, 3, faults);
        plan.mode = Mode::Recoverable;
        plan
    });
    assert!(reached.damages > runs / 4 && reached.damage_found > 0, "{reached:?}");
}

/// Two logs are corrupt at different offsets, and the third node, which could repair both, is down.
#[test]
fn two_holes_third_down() {
    let (runs, reached) = run_seeds(120, |seed| {
        let corrupt = |node: usize, place: u64| {
            let who = Who::Node(node);
            let damage = Damage::FlipBit;
            (5 * SECOND, Fault::Damage { who, damage, place, down: 200 * MS })
        };
        let third = Fault::Crash { who: Who::Node(0), power: true, down: 3 * SECOND };
        let one = seed * 7_919 + 1;
        let other = seed * 104_729 + 2;
        let faults = [(5 * SECOND, third), corrupt(1, one), corrupt(2, other)];
        let mut plan = with_faults(seed, 3, faults);
        plan.mode = Mode::Unlimited;
        plan
    });
    assert!(reached.damage_found > 0 && reached.mends > 0, "{reached:?}");
    assert_eq!(reached.clusters_formed, runs, "expected one bootstrap per run: {reached:?}");
}

/// Every sync takes longer than `max_election_timeout`.
#[test]
fn all_disks_slow() {
    let (runs, reached) = run_seeds(16, |seed| {
        let mut plan = fault_free(seed, 3);
        plan.knobs.disk_min = 360 * MS;
        plan.knobs.disk_max = 360 * MS;
        plan.nanos = 30 * SECOND;
        plan
    });
    // Excludes the requested leadership transfer that ends each run.
    let elected = reached.leaders_elected - reached.transfers_done;
    assert!(elected <= 3 * runs && reached.commands_answered > 20 * runs, "{reached:?}");
}

/// The old leader reaches one node, which reaches all others.
#[test]
fn bridge_node_stays_loyal() {
    let (runs, reached) = run_seeds(40, |seed| {
        // Each node is partitioned in turn, so one run in five hits the leader.
        let old = usize::try_from(seed % 5).unwrap();
        let cut = Cut::Bridge { node: (old + 1) % 5, sides: 1 << old };
        let cut = Fault::Cut { cut, reset: false, nanos: 4 * SECOND };
        with_faults(seed / 5, 5, [(3 * SECOND, cut)])
    });
    assert!(reached.leaders_under_partition >= runs / 5, "{reached:?}");
    assert!(reached.commands_answered > runs * 350, "the outage was too long: {reached:?}");
}

/// During an election, nodes lose power just after sending. The term and vote in each message must
/// already be durable.
#[test]
fn vote_on_disk_before_reply() {
    let (runs, reached) = run_seeds(40, |seed| {
        let cut = |at: u64, node: usize, after: u64| {
            let after = u32::try_from(after).unwrap();
            let who = Who::Node(node);
            let point = Point::AfterSend;
            (at, Fault::CrashAt { who, point, after, down: 50 * MS })
        };
        let crash_leader = Fault::Crash { who: Who::Leader, power: false, down: SECOND };
        let faults = [
            (3 * SECOND, crash_leader),
            cut(3 * SECOND, 0, seed),
            cut(3 * SECOND, 1, seed * 2),
            cut(3 * SECOND, 2, seed * 3),
        ];
        let mut plan = with_faults(seed, 3, faults);
        plan.nanos = 5 * SECOND;
        plan
    });
    assert!(reached.crashes_after_send >= 2 * runs, "{reached:?}");
}

/// An election starts while old entries are being read from disk for a lagging follower.
#[test]
fn lagging_load_never_delays_votes() {
    let (runs, reached) = run_seeds(16, |seed| {
        let crash_follower = Fault::Crash { who: Who::Follower(0), power: true, down: 3 * SECOND };
        let crash_leader = Fault::Crash { who: Who::Leader, power: true, down: SECOND };
        let mut plan =
            with_faults(seed, 3, [(2 * SECOND, crash_follower), (5_050 * MS, crash_leader)]);
        plan.knobs.cache_bytes = 1;
        plan.knobs.append_bytes = 200;
        plan
    });
    assert!(reached.loads > 0 && reached.leaders_elected >= 2 * runs, "{reached:?}");
}

/// Three clients with the given session timeout, each of which sends a command every 20 ms.
fn session_clients(seed: u64, timeout: u64) -> Vec<PlannedSession> {
    let call = |number: u64| SessionCall {
        seed: seed << 20 | number,
        patience: 500 * MS,
        gap: 20 * MS,
        twice: number.is_multiple_of(3),
        gives_up: false,
    };
    let session = |client: u64| PlannedSession {
        at: 2 * SECOND,
        timeout,
        single: client == 3,
        calls: (0..100).map(|number| call(client << 10 | number)).collect(),
    };
    (1..4).map(session).collect()
}

/// The new leader's clock is an hour ahead of the old one's, or behind.
#[test]
fn clock_of_a_new_leader() {
    let (runs, reached) = run_seeds(16, |seed| {
        let crash = |at| (at, Fault::Crash { who: Who::Leader, power: false, down: 500 * MS });
        let clocks = [0, 3600, 7200].map(|s| ClockKnobs { offset: (s + 1) * SECOND, drift: 0 });
        let mut plan = with_faults(seed, 3, (3..9).map(|second| crash(second * SECOND)));
        plan.knobs.clocks = clocks.to_vec();
        plan.sessions = session_clients(seed, 60 * SECOND);
        plan
    });
    assert!(reached.leaders_elected >= 3 * runs, "{reached:?}");
    // The third client uses single-command sessions, which are not counted.
    assert_eq!(reached.sessions_begun, 2 * runs, "no session expires: {reached:?}");
    assert_eq!(reached.sessions_expired, 0, "{reached:?}");
    assert!(reached.session_commands >= 200 * runs, "{reached:?}");
    assert!(reached.retries_answered > runs, "too few deduplicated retries: {reached:?}");
}

/// Slow state machines let sessions expire while their clients are still retrying.
#[test]
fn dedup_outlives_retries() {
    let (runs, reached) = run_seeds(32, |seed| {
        let crash = |at| (at, Fault::Crash { who: Who::Leader, power: false, down: 500 * MS });
        let mut plan = with_faults(seed, 3, (2..5).map(|nth| crash(nth * 2 * SECOND)));
        plan.knobs.machine_max = 100 * MS;
        plan.sessions = session_clients(seed, 120 * MS);
        plan.calls.clear();
        plan
    });
    assert!(reached.session_commands > runs, "{reached:?}");
    assert!(reached.retries_answered > 0, "{reached:?}");
    assert!(reached.sessions_expired > 0, "{reached:?}");
}
