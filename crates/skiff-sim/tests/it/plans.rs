//! `SimPlan`, and its conversion from and to `Plan`.

use skiff_sim::{
    Limits, Plan, Registers, SimPlan,
    plan::{
        Action, ClientCall, CommandKind, Fault, Feature, Knobs, PlannedCall, Request, SECOND, Who,
    },
};

#[test]
fn special_values_of_a_plan_become_named_fields() {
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
    let call = |(read, digit, _)| PlannedCall { at: 0, seed: 1, read, patience: SECOND + digit };
    let mut old = Plan::from(&SimPlan::new(1, 3, SECOND));
    old.knobs.latency_min = 200_037;
    old.knobs.machine_max = 100_001;
    old.calls = requests.map(call).to_vec();
    (old.calls[0].seed, old.calls[1].seed) = (0x713e_1253_e800_0009, 0xb01c_b01c_0000_0009);
    old.faults = vec![
        (3, Fault::SlowDisk { who, each: 0, nanos }),
        (2, Fault::SlowDisks { each: 0, nanos }),
        (1, Fault::Remove { asked: Who::Node(1), who, stays: 0 }),
    ];

    let plan = SimPlan::from(&old);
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
    assert_eq!(Plan::from(&plan), old);
}

#[test]
fn values_of_a_sim_plan_have_only_their_plain_meaning() {
    let mut plan = SimPlan::new(1, 3, 3 * SECOND);
    plan.knobs = Knobs::plain(3).with(Feature::Leases);
    plan.calls.push(ClientCall::new(SECOND, 1, Request::Read, SECOND + 2));
    plan.add(SECOND, Fault::Read { who: Who::Leader, how: skiff_sim::plan::Reading::Lease });
    plan.add(2 * SECOND, Fault::Remove { asked: Who::Leader, who: Who::Follower(0), stays: 0 });
    let report = plan.run(&Registers);
    assert_eq!(report.failure, None);
    assert_eq!((report.reached.leases_refused, report.reached.changes_done), (1, 1));
}

#[test]
fn generated_plans_keep_their_settings_and_requests_in_both_forms() {
    for seed in 0..100 {
        let mut plan = SimPlan::of_seed(seed, Limits::default());
        let json = serde_json::to_string(&plan).unwrap();
        assert_eq!(serde_json::from_str::<SimPlan>(&json).unwrap(), plan);
        // A `Plan` can hold no other features or actions.
        plan.features.retain(|feature| *feature <= Feature::Priorities);
        plan.actions.retain(|(_, action)| {
            matches!(action, Action::Fault(_) | Action::StallMachine { .. } | Action::Demote { .. })
        });
        assert_eq!(SimPlan::from(&Plan::of_seed(seed, Limits::default())), plan, "seed {seed}");
    }
}
