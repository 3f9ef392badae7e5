//! Reading saved plans.

use serde_json::json;
use skiff_sim::{
    Limits, Registers, SimPlan,
    plan::{Action, ClientCall, CommandKind, Fault, Feature, Knobs, Request, SECOND, Who},
};

#[test]
fn special_values_of_a_packed_plan_become_named_fields() {
    let who = Who::Leader;
    let nanos = SECOND;
    let requests = [
        (false, 4, Request::Command),
        (false, 7, Request::OrderedCommand),
        (false, 2, Request::IndexedCommand),
        (true, 1, Request::Read),
        (true, 2, Request::LeaseRead),
        (true, 4, Request::StaleRead),
        (true, 6, Request::ReadAtLeast),
    ];
    let mut calls = requests.map(
        |(read, digit, _)| json!({ "at": 0, "seed": 1, "read": read, "patience": SECOND + digit }),
    );
    calls[0]["seed"] = 0x713e_1253_e800_0009_u64.into();
    calls[1]["seed"] = 0xb01c_b01c_0000_0009_u64.into();
    let knobs = Knobs { latency_min: 200_037, machine_max: 100_001, ..Knobs::plain(3) };
    let faults = [
        (3, Fault::SlowDisk { who, each: 0, nanos }),
        (2, Fault::SlowDisks { each: 0, nanos }),
        (1, Fault::Remove { asked: Who::Node(1), who, stays: 0 }),
    ];
    let packed = json!({
        "seed": 1, "mode": "crash", "nodes": 3, "nanos": SECOND,
        "knobs": knobs, "faults": faults, "calls": calls,
    });

    let plan = SimPlan::from_json(&packed.to_string()).unwrap();
    assert_eq!(plan.features, [Feature::Leases, Feature::Priorities].into());
    assert!(plan.stall_timeout.is_some() && plan.commit_interval > 0);
    assert!(plan.calls.iter().map(|call| call.request).eq(requests.map(|it| it.2)));
    assert_eq!(plan.calls[0].kind, CommandKind::Timer { delay: SECOND, times: 5 });
    assert_eq!(plan.calls[1].kind, CommandKind::Bulk);
    let actions = [
        (3, Action::StallMachine { target: Some(who), nanos }),
        (2, Action::StallMachine { target: None, nanos }),
        (1, Action::Demote { receiver: Who::Node(1), target: who }),
    ];
    assert_eq!(plan.actions, actions);
}

#[test]
fn values_of_a_sim_plan_have_only_their_plain_meaning() {
    let mut plan = SimPlan::new(1, 3, 3 * SECOND);
    // In the packed format, this enables leases.
    plan.knobs.latency_min = 200_005;
    plan.calls.push(ClientCall::new(SECOND, 1, Request::Read, SECOND + 2));
    plan.add(SECOND, Fault::Read { who: Who::Leader, how: skiff_sim::plan::Reading::Lease });
    plan.add(2 * SECOND, Fault::Remove { asked: Who::Leader, who: Who::Follower(0), stays: 0 });
    let report = plan.run(&Registers);
    assert_eq!(report.failure, None);
    assert_eq!((report.reached.leases_refused, report.reached.changes_done), (1, 1));
}

#[test]
fn generated_plans_are_read_as_they_were_saved() {
    for seed in 0..100 {
        let plan = SimPlan::of_seed(seed, Limits::default());
        let json = serde_json::to_string(&plan).unwrap();
        assert_eq!(SimPlan::from_json(&json).unwrap(), plan, "seed {seed}");
    }
}
