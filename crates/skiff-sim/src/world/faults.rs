//! Injects the plan's actions. Each module's `inject` returns whether the action is one of its own.
//! A fault that must be undone schedules `Event::ActionEnds`, and handles it in its module's `end`.

mod corruption;
mod disk;
mod membership;
mod network;
mod outsiders;
mod process;
mod requests;

pub(crate) use self::network::blocked_routes;
use self::outsiders::Outsiders;
use super::{clients::Clients, cluster::Cluster, context::Step, driver::Driver};

#[derive(Default)]
pub(crate) struct Faults {
    outsiders: Outsiders,
}

impl Faults {
    /// Begins the plan's action with this number, unless the fault phase has ended.
    pub(crate) fn begin(
        &mut self,
        cluster: &mut Cluster<'_>,
        clients: &mut Clients,
        number: usize,
    ) -> Step {
        let (_, action) = cluster.cx.plan.actions[number];
        let is_handled = !cluster.cx.is_fault_phase()
            || disk::inject(cluster, &mut self.outsiders, number, action)
            || network::inject(cluster, number, action)
            || process::inject(cluster, clients, action)?
            || membership::inject(cluster, clients, number, action)?
            || requests::inject(cluster, clients, action)?;
        cluster.cx.require("plan", is_handled, || format!("no module injects {action:?}"))
    }

    pub(crate) fn end(cluster: &mut Cluster<'_>, node: usize, number: usize) {
        let (_, action) = cluster.cx.plan.actions[number];
        disk::end(cluster, node, action);
        network::end(cluster, number);
        membership::end(cluster, node, action);
    }

    /// Starts a node, unless it is running or retired.
    pub(crate) fn start(
        &mut self,
        cluster: &mut Cluster<'_>,
        clients: &mut Clients,
        node: usize,
    ) -> Step {
        if !cluster.nodes[node].prepare_start() {
            return Ok(());
        }
        self.outsiders.before_start(cluster, clients, node)?;
        let is_removed = |id| cluster.rafts().any(|raft| raft.removed_as_of(id).is_some());
        let was_removed = cluster.nodes[node].durable_id().is_some_and(is_removed);
        let has_churn = cluster.has_churn();
        cluster.nodes[node].start(&mut cluster.cx, has_churn, was_removed)?;
        Driver::new(cluster, clients, node).run_jobs()
    }
}
