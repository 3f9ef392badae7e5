//! A saved simulator plan with each of the special values that `Plan` lists.

use std::fs;

use skiff::{At, LogTime, Raw, StateMachine as _};
use skiff_sim::{
    Plan, Registers, Workload as _,
    plan::{Ailment, Fault, Feature, Knobs, MS, Mode, PlannedCall, SECOND, Who},
};

use super::{fixture, later_releases, write::output};

const FEATURES: [Feature; 5] = [
    Feature::Staleness,
    Feature::Leases,
    Feature::SomeLeases,
    Feature::UnevenTimeouts,
    Feature::Priorities,
];

/// The trace of a run changes with the protocol, so only the effects of the values are compared.
#[test]
fn a_saved_plan_passes_and_keeps_its_meaning() {
    for release in later_releases() {
        let plan: Plan =
            serde_json::from_slice(&fs::read(fixture(release, "plan.json")).unwrap()).unwrap();
        assert!(FEATURES.iter().all(|feature| plan.knobs.has(*feature)));
        let mut cells = Registers.machine();
        cells.apply(Raw(Registers.command(plan.calls[5].seed)), At::default());
        assert_eq!(cells.timer().unwrap().0, LogTime(200 * MS));

        let mut trace = String::new();
        let report = skiff_sim::run_with_trace(&plan, &Registers, &mut |line| trace.push_str(line));
        assert_eq!(report.failure, None);
        for effect in [
            "receives ordered request",
            // The command's index precedes the response of the compare-and-set.
            r"\0\0\0\0\0\0\0\x03\x01\0",
            "Read(Lease)",
            "Read(BoundedStale(",
            "Read(AtLeast(",
            "state machine is stuck",
            "emits MachineStalled",
            "emits MemberDemoted",
        ] {
            assert!(trace.contains(effect), "the trace lacks `{effect}`");
        }
    }
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let knobs = Knobs { forward: true, machine_max: 100_001, ..Knobs::plain(3) };
    // Three firings, each after 200 ms.
    let timer = 0x71_3e12 << 40 | 3 << 36 | 200 << 24;
    let calls =
        [(0, false, 1), (1, false, 2), (2, true, 2), (3, true, 4), (4, true, 6), (timer, false, 0)];
    let calls = calls.into_iter().zip(10..).map(|((seed, read, digit), step)| PlannedCall {
        at: step * 200 * MS,
        seed,
        read,
        patience: 2 * SECOND + digit,
    });
    let plan = Plan {
        seed: 1,
        mode: Mode::Crash,
        nodes: 3,
        nanos: 6 * SECOND,
        knobs: FEATURES.into_iter().fold(knobs, Knobs::with),
        faults: vec![
            (3 * SECOND, Fault::SlowDisk { who: Who::Leader, each: 0, nanos: 1500 * MS }),
            (5 * SECOND, Fault::Remove { asked: Who::Leader, who: Who::Node(2), stays: 0 }),
        ],
        calls: calls.collect(),
        sessions: Vec::new(),
        ailment: Ailment::None,
        canary: false,
    };
    fs::write(output("plan.json"), serde_json::to_string_pretty(&plan).unwrap() + "\n").unwrap();
}
