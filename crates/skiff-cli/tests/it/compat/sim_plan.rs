//! A saved `SimPlan` with each kind of action, request and command.

use std::fs;

use skiff_sim::{
    Registers, SimPlan,
    plan::{
        Action, ClientCall, CommandKind, Fault, Feature, MS, MarkKnobs, PlannedSession, Request,
        SECOND, SnapshotKnobs, Who,
    },
};

use super::{fixture, releases_since, write::output};

/// The trace of a run changes with the protocol, so only the effects of the fields are compared.
#[test]
fn a_saved_sim_plan_passes_and_keeps_its_meaning() {
    for release in releases_since("e54399b") {
        let saved = fs::read(fixture(release, "sim-plan.json")).unwrap();
        let saved: SimPlan = serde_json::from_slice(&saved).unwrap();
        // The baseline settings may differ between releases.
        let mut expected = plan();
        assert_eq!(saved.knobs.marks, expected.knobs.marks);
        assert_eq!(saved.knobs.snapshots, expected.knobs.snapshots);
        expected.knobs = saved.knobs.clone();
        assert_eq!(saved, expected);

        let mut trace = String::new();
        let report = saved.run_with_trace(&Registers, &mut |line| trace.push_str(line));
        assert_eq!(report.failure, None);
        for effect in [
            "receives ordered request",
            "Read(Lease)",
            "Read(BoundedStale(",
            "Read(AtLeast(",
            "Hold(FeedHold",
            "state machine is stuck",
            "state machine loses its data",
            "emits MemberDemoted",
        ] {
            assert!(trace.contains(effect), "the trace lacks `{effect}`");
        }
        assert!(report.reached.compactions > 0);
    }
}

#[test]
#[ignore = "run by compat/write-fixtures"]
fn write_fixture() {
    let json = serde_json::to_string_pretty(&plan()).unwrap();
    fs::write(output("sim-plan.json"), json + "\n").unwrap();
}

fn plan() -> SimPlan {
    let mut plan = SimPlan::new(1, 3, 8 * SECOND);
    plan.features = [Feature::Leases, Feature::SnapshotsOnDemand, Feature::Sleep].into();
    plan.stall_timeout = Some(SECOND);
    plan.commit_interval = 2 * MS;
    plan.knobs.forward = true;
    plan.knobs.marks = Some(MarkKnobs { entries: 3, bytes: 1 << 20, idle: SECOND });
    plan.knobs.snapshots = Some(SnapshotKnobs {
        entries: 4,
        bytes: 1 << 20,
        keep_entries: 1,
        keep_bytes: 1 << 20,
        piece_bytes: 4096,
        window_bytes: 1 << 16,
        rate: None,
    });

    let timer = CommandKind::Timer { delay: 200 * MS, times: 3 };
    let calls = [
        (Request::Command, CommandKind::Bulk),
        (Request::OrderedCommand, CommandKind::Plain),
        (Request::IndexedCommand, timer),
        (Request::Read, CommandKind::Plain),
        (Request::LeaseRead, CommandKind::Plain),
        (Request::StaleRead, CommandKind::Plain),
        (Request::ReadAtLeast, CommandKind::Plain),
    ];
    for (number, (request, kind)) in (0..).zip(calls) {
        let mut call = ClientCall::new(2 * SECOND + number * 200 * MS, number, request, 2 * SECOND);
        call.kind = kind;
        plan.calls.push(call);
    }
    let session = PlannedSession { at: 2 * SECOND, timeout: SECOND, single: false, calls: vec![] };
    plan.sessions.push(session);

    let leader = Who::Leader;
    plan.add(3 * SECOND, Action::HoldFeed { receiver: leader, consumer: 1, lag: Some(1) });
    plan.add(4 * SECOND, Action::LoseMachine { target: Who::Follower(0), down: 100 * MS });
    plan.add(5 * SECOND, Action::StallMachine { target: None, nanos: 300 * MS });
    plan.add(6 * SECOND, Fault::Pause { who: Who::Follower(1), nanos: 5 * MS });
    plan.add(7 * SECOND, Action::Demote { receiver: leader, target: Who::Follower(0) });
    plan
}
