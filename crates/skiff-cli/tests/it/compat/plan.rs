//! A saved simulator plan in the packed format, with each of its special values.

use std::fs;

use skiff_sim::{
    Registers, SimPlan,
    plan::{CommandKind, Feature, MS},
};

use super::{fixture, later_releases};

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
    // Releases after 0.1.3 do not write this format.
    let files = later_releases().map(|release| fixture(release, "plan.json"));
    let files: Vec<_> = files.filter(|file| file.exists()).collect();
    assert!(files.len() >= 3, "{files:?}");
    for file in files {
        let plan = SimPlan::from_json(&fs::read_to_string(file).unwrap()).unwrap();
        assert_eq!(plan.features, FEATURES.into());
        assert_eq!(plan.calls[5].kind, CommandKind::Timer { delay: 200 * MS, times: 3 });

        let mut trace = String::new();
        let report = plan.run_with_trace(&Registers, &mut |line| trace.push_str(line));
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
