//! Makes about half of the plans with hosts use `Host::supervise` and drains, and half of all leader
//! tasks graceful.
//!
//! These choices have their own random numbers, and follow all others. They therefore move no trial
//! and no fault to another seed.

use fastrand::Rng;

use super::{Action, HostCall, Plan, Procedure, Step, Topology};
use crate::trials::Trial;

const SEED_MASK: u64 = 0x7375_7065_7276;

/// Whether a trial works on supervised hosts. The others start, stop or delete groups themselves.
pub(super) const fn permits(trial: Option<Trial>) -> bool {
    use Trial::{
        FullMember, HungDisk, LaggingLeader, Relay, ReplaceSoleVoter, SpaceReturns, UnsavedHistory,
    };
    matches!(
        trial,
        None | Some(
            FullMember
                | HungDisk
                | LaggingLeader
                | Relay
                | ReplaceSoleVoter
                | SpaceReturns
                | UnsavedHistory
        )
    )
}

pub(super) fn adapt(plan: &mut Plan) {
    let rng = &mut Rng::with_seed(plan.seed ^ SEED_MASK).fork();
    plan.settings.has_graceful_tasks = plan.settings.runs_leader_tasks && rng.bool();
    // About two thirds of the plans with hosts permit it.
    if plan.topology != Topology::Hosts || !permits(plan.trial) || rng.u32(..4) == 0 {
        return;
    }
    plan.settings.is_supervised = true;
    // The supervisor would restart a scratch group with the plan's state machine.
    plan.steps.retain(|step| !matches!(step.action, Action::Host(_, HostCall::Scratch)));

    // A drain needs a spare server, and rightly avoids one that a flood has filled.
    if plan.servers == plan.voters || plan.has_flood() {
        return;
    }
    let last_ms = plan.steps.last().map_or(0, |step| step.at_ms);
    for _ in 0..rng.usize(1..=2) {
        plan.steps.push(Step {
            at_ms: rng.u64(..=last_ms),
            group: rng.u64(1..=plan.groups),
            action: Action::Procedure(Procedure::Drain),
            cancel_after_us: None,
            seed: rng.u32(..).into(),
        });
    }
    plan.steps.sort_by_key(|step| step.at_ms);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn about_half_of_the_plans_with_hosts_are_supervised() {
        let plans = (0..1_000).map(crate::plan::generate);
        let hosts: Vec<_> = plans.filter(|plan| plan.topology == Topology::Hosts).collect();
        let supervised = hosts.iter().filter(|plan| plan.settings.is_supervised).count();
        let percent = 100 * supervised / hosts.len();
        assert!((45..=55).contains(&percent), "{percent} %");
    }
}
