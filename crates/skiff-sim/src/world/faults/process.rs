//! Faults of a process, its clock and its state machine, and the notices of its driver.

use crate::{
    plan::{Action, Fault, Point},
    world::{
        clients::Clients,
        cluster::Cluster,
        context::Step,
        driver::Driver,
        node::Crash,
        queue::{Event, ProcessEvent},
    },
};

/// Injects a fault. Returns `false` if the action belongs to another module.
pub(super) fn inject(
    cluster: &mut Cluster<'_>,
    clients: &mut Clients,
    action: Action,
) -> Step<bool> {
    match action {
        Action::Fault(Fault::Crash { who, power, down }) => {
            let (node, cx) = cluster.target(who);
            node.crash(cx, if power { Crash::PowerCut } else { Crash::Kill }, down);
        }
        Action::Fault(Fault::CrashAt {
            who, point: point @ Point::InRecovery(_), down, ..
        }) => {
            let (node, cx) = cluster.target(who);
            node.triggers.arm(point, 0, down);
            // Force a restart, so that there is a recovery to interrupt.
            node.crash(cx, Crash::PowerCut, down);
        }
        Action::Fault(Fault::CrashAt { who, point, after, down }) => {
            cluster.target(who).0.triggers.arm(point, after, down);
        }
        Action::Fault(Fault::Pause { who, nanos }) => {
            let number = cluster.find(who);
            let (node, cx) = cluster.target(who);
            if node.is_responsive() {
                node.inbox.pause();
                cx.reached.pauses += 1;
                cx.trace(number, || "is paused".to_owned());
                cx.queue.after(nanos, number, Event::Resume);
            }
        }
        Action::Fault(Fault::Leap { who, nanos }) => {
            let node = cluster.find(who);
            cluster.jump_clock(node, nanos);
            cluster.cx.reached.leaps += 1;
            cluster.cx.trace(node, || format!("clock jumps forward by {nanos} ns"));
            // Wake-ups are scheduled in simulated time, so the jump may have made a deadline due
            // before its event.
            Driver::new(cluster, clients, node).deliver(ProcessEvent::Wake)?;
        }
        Action::Fault(Fault::Slip { who }) => {
            let number = cluster.find(who);
            let (node, cx) = cluster.target(who);
            if node.machine().is_some_and(|machine| machine.applier().diverge()) {
                cx.reached.slips += 1;
                cx.trace(number, || "state machine diverges".to_owned());
            }
        }
        Action::LoseMachine { target, down } => {
            let (node, cx) = cluster.target(target);
            node.crash(cx, Crash::Kill, down);
            node.lose_machine(cx);
        }
        Action::StallMachine { target, nanos } => {
            // The stall must not outlast the fault phase.
            let until = cluster.cx.now().saturating_add(nanos).min(cluster.cx.plan.nanos);
            let target = target.map(|target| cluster.find(target));
            for node in cluster.all().filter(|node| target.is_none_or(|target| target == *node)) {
                cluster.nodes[node].stall_machine(&mut cluster.cx, until);
            }
        }
        Action::Restrict { target, restriction, nanos } => {
            let number = cluster.find(target);
            let (node, cx) = cluster.target(target);
            // Both events are dropped if the process ends first.
            if node.is_running() {
                let until = cx.now().saturating_add(nanos).min(cx.plan.nanos);
                cx.queue.after(0, number, ProcessEvent::RestrictionBegins(restriction));
                cx.queue.at(until, number, ProcessEvent::RestrictionEnds(restriction));
            }
        }
        Action::TrimLog { target } => {
            let number = cluster.find(target);
            cluster.cx.queue.after(0, number, ProcessEvent::TrimLog);
        }
        _ => return Ok(false),
    }
    Ok(true)
}
