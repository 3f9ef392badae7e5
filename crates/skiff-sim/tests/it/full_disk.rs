//! Full disks, which nodes detect before a write fails.

use skiff_sim::{
    Reached, SimPlan,
    plan::{Fault, SECOND, Who},
};

use crate::common::{run_seeds, with_faults};

/// A cluster whose only fault is one full disk, from 3 s to 7 s.
fn plan(seed: u64, nodes: usize, who: Who, segment_bytes: u64) -> SimPlan {
    let full = Fault::FullDisk { who, nanos: 4 * SECOND };
    let mut plan = with_faults(seed, nodes, [(3 * SECOND, full)]);
    plan.knobs.segment_bytes = segment_bytes;
    plan.knobs.reserve_bytes = Some(0);
    plan
}

/// The number of elected leaders, excluding the leadership transfer that ends each run.
const fn elected(reached: &Reached) -> u64 {
    reached.leaders_elected - reached.handed_over_in_calm
}

/// Segments are large, so no write fails. With every disk full, the leader rejects commands, serves
/// reads and remains leader.
#[test]
fn leader_keeps_leadership_when_all_disks_fill_and_resumes_afterwards() {
    let (runs, reached) = run_seeds(32, |seed| {
        let mut plan = plan(seed, 3, Who::Node(0), 2 << 20);
        for node in [1, 2] {
            plan.add(3 * SECOND, Fault::FullDisk { who: Who::Node(node), nanos: 4 * SECOND });
        }
        plan
    });
    // The first node to notice may transfer leadership to one that has not noticed yet.
    assert_eq!(reached.full_disks, 0, "{reached:?}");
    assert!(elected(&reached) <= 3 * runs, "{reached:?}");
    assert!(reached.no_room > 50 * runs, "{reached:?}");
    // Two thirds of the commands sent while there is free space succeed. Reads continue throughout.
    assert!(
        reached.commands_answered > 150 * runs && reached.reads_served > 115 * runs,
        "{reached:?}"
    );
    assert_eq!(reached.unknown, 0, "rejections must be definite: {reached:?}");
}

/// The followers have free space, so one of them takes over and no client request is rejected.
#[test]
fn leader_with_a_full_disk_transfers_leadership() {
    let (runs, reached) = run_seeds(32, |seed| plan(seed, 3, Who::Leader, 2 << 20));
    assert_eq!((reached.full_disks, reached.unknown), (0, 0), "{reached:?}");
    // Some runs end by crashing a minority, which may include the leader.
    let expected = 2 * runs..=2 * runs + reached.power_cuts;
    assert!(expected.contains(&elected(&reached)), "{reached:?}");
    assert!(reached.no_room == 0 && reached.commands_answered > 350 * runs, "{reached:?}");
}

#[test]
fn follower_with_a_full_disk_causes_no_rejected_commands() {
    let (runs, reached) = run_seeds(32, |seed| plan(seed, 3, Who::Follower(0), 4 << 10));
    assert!(reached.full_disks > 0, "{reached:?}");
    assert_eq!(reached.no_room, 0, "{reached:?}");
    assert!((runs..=runs + reached.power_cuts).contains(&elected(&reached)), "{reached:?}");
    assert!(reached.commands_answered > 350 * runs, "{reached:?}");
}

/// Segments are small, so writes fail as well.
#[test]
fn single_node_with_a_full_disk_rejects_commands_immediately() {
    let (runs, reached) = run_seeds(32, |seed| plan(seed, 1, Who::Leader, 4 << 10));
    assert!(reached.no_room > 50 * runs, "{reached:?}");
    assert!(reached.unknown <= 10 * runs, "only failed writes may be unknown: {reached:?}");
    assert!(reached.commands_answered > 150 * runs, "{reached:?}");
}
