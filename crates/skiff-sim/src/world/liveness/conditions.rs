//! The conditions after the fault phase: which nodes are healthy, and which fault persists.

use skiff_replica::Standing;

use crate::{
    plan::{ClientCall, Cut, MS, Mode, PermanentFault, Request, SECOND, Who},
    random::pick,
    world::{
        clients::{Clients, Sent},
        cluster::Cluster,
        context::{Context, ELECTION_TIMEOUT, Step},
        driver::Driver,
        faults::blocked_routes,
        node::{Crash, FOREVER, Node},
        queue::Event,
    },
};

/// The interval between the steps of the liveness check.
pub(super) const PROBE_INTERVAL: u64 = 10 * MS;
/// With slow disks, a write must have this size to batch several entries.
const BATCH_BYTES: usize = 2_000;
/// The maximum number of sequential disk writes that a command needs.
const WRITES_PER_COMMAND: u64 = 6;

pub(super) struct Conditions {
    /// The nodes that must make progress.
    pub(super) healthy: Vec<usize>,
    /// The permanent fault, and the node that it affects.
    pub(super) fault: PermanentFault,
    pub(super) faulty: Option<usize>,
}

impl Conditions {
    /// Ends the fault phase, restarts the healthy nodes, and injects the permanent fault.
    pub(super) fn establish(cluster: &mut Cluster<'_>, clients: &mut Clients) -> Step<Self> {
        cluster.cx.end_fault_phase();
        cluster.nodes.iter_mut().for_each(Node::end_faults);
        let conditions = Self::choose(cluster);
        for number in cluster.all() {
            Driver::new(cluster, clients, number).resume()?;
            let (node, cx) = cluster.node(number);
            // A node that is shutting down would exit shortly and restart too late.
            if node.is_shutting_down() {
                node.crash(cx, Crash::Kill, FOREVER);
            }
            if !conditions.healthy.contains(&number) && conditions.faulty != Some(number) {
                node.retire(cx);
            }
            cx.queue.after(0, number, Event::Start);
        }
        // A write that began on a slow disk would otherwise outlast the fault phase by seconds.
        cluster.cx.queue.expedite_disks(MS);
        conditions.inject(cluster);
        Ok(conditions)
    }

    /// Whether no fault persists, and no disk was corrupted.
    pub(super) fn is_fault_free(&self, cx: &Context<'_>) -> bool {
        self.fault == PermanentFault::None && cx.plan.mode == Mode::Crash
    }

    /// How long a command may take.
    pub(super) const fn request_timeout(&self) -> u64 {
        match self.fault {
            PermanentFault::SlowDisks(delay) => SECOND + WRITES_PER_COMMAND * delay,
            _ => SECOND,
        }
    }

    /// Whether every log write takes over a third of `max_election_timeout`. A node withdraws its
    /// priority after two such writes.
    pub(super) const fn are_disks_unfit(&self) -> bool {
        matches!(self.fault, PermanentFault::SlowDisks(delay) if delay > ELECTION_TIMEOUT / 3)
    }

    /// The healthy voters in the leader's membership, except the leader.
    pub(super) fn successors(
        &self,
        cluster: &Cluster<'_>,
        leader: usize,
    ) -> impl Iterator<Item = usize> {
        let voters = cluster.raft(leader).map(|raft| &raft.membership().voters);
        self.healthy.iter().copied().filter(move |node| {
            let id = cluster.cx.checkers.logs[*node].node;
            *node != leader && voters.is_some_and(|voters| voters.contains(&id))
        })
    }

    /// Whether a healthy voter, or with churn any running one, outranks the leader in priority.
    pub(super) fn is_outranked(&self, cluster: &Cluster<'_>, leader: usize) -> bool {
        let priority = |node: usize| cluster.nodes[node].settings().priority;
        // With churn, `healthy` lacks a voter that was down or joining when it was last updated.
        let voters = cluster
            .raft(leader)
            .filter(|_| cluster.has_churn())
            .map(|raft| &raft.membership().voters);
        let late = cluster.all().filter(|node| {
            voters
                .zip(cluster.raft(*node))
                .is_some_and(|(voters, raft)| voters.contains(&raft.id()))
        });
        self.successors(cluster, leader).chain(late).any(|node| priority(node) > priority(leader))
    }

    /// The nodes that must make progress, or `None` if corruption has left no intact majority.
    pub(super) fn survivors(&self, cluster: &Cluster<'_>) -> Option<Vec<usize>> {
        let mode = cluster.cx.plan.mode;
        let nodes = &cluster.nodes;
        // With a recoverable majority, every node that can start can bootstrap, repair or rejoin.
        let all_start = nodes.iter().all(|node| !node.history().is_retired);
        if mode == Mode::Crash || (mode == Mode::Recoverable && all_start) {
            return Some(self.healthy.clone());
        }
        let is_intact = |node: &Node| {
            if mode == Mode::Recoverable {
                return !node.history().is_retired;
            }
            // No peer may have the entries for a repair, and a rejoining node does not vote yet.
            let is_repairing = node.replica().is_some_and(|replica| replica.is_repairing());
            node.is(Standing::Member) && !is_repairing && !node.history().is_rejoining
        };
        let intact: Vec<usize> = cluster.all().filter(|node| is_intact(&nodes[*node])).collect();
        let is_wiped = nodes.iter().any(|node| node.history().wipes > 0);
        let is_reliable = !cluster.cx.checkers.is_relaxed && !is_wiped;
        (is_reliable && intact.len() * 2 > nodes.len()).then_some(intact)
    }

    /// Chooses the healthy nodes and the permanent fault. A minority may stay down, counting the
    /// node with the permanent fault. That fault applies only if the cluster's settings and size
    /// require it to be tolerated.
    fn choose(cluster: &mut Cluster<'_>) -> Self {
        let plan = cluster.cx.plan;
        let count = cluster.nodes.len();
        let unharmed =
            || Self { healthy: (0..count).collect(), fault: PermanentFault::None, faulty: None };
        let mut chosen = unharmed();
        // A majority of the nodes is certain to be a quorum only if all are members with intact
        // data.
        let is_static = plan.mode == Mode::Crash && !cluster.has_churn() && cluster.is_complete();
        if !is_static || cluster.is_crash_point_run() {
            return chosen;
        }
        let knobs = &plan.knobs;
        let (is_tolerated, target) = match plan.permanent_fault {
            PermanentFault::None => (false, None),
            // A deaf leader steps down only with check-quorum. The other options keep a node that
            // campaigns in vain from deposing a healthy leader.
            PermanentFault::Deaf(target) => {
                (knobs.check_quorum && knobs.refuse_while_led, Some(target))
            }
            PermanentFault::Away(target) => {
                (knobs.pre_vote && knobs.refuse_while_led, Some(target))
            }
            PermanentFault::Stuck(target) => (true, Some(target)),
            // Without batching, catching up could take arbitrarily long.
            PermanentFault::SlowDisks(_) => {
                (knobs.write_bytes.min(knobs.append_bytes) >= BATCH_BYTES, None)
            }
        };
        if is_tolerated && count > 2 {
            chosen.fault = plan.permanent_fault;
            chosen.faulty = target.map(|target| cluster.find(target));
            chosen.healthy.retain(|node| Some(*node) != chosen.faulty);
        }
        let random = &mut cluster.cx.random.process;
        if random.bool() {
            for _ in 0..random.usize(0..=(count - 1) / 2 - usize::from(chosen.faulty.is_some())) {
                chosen.healthy.remove(random.usize(0..chosen.healthy.len()));
            }
        }
        // A node that lost its state machine's data has failed already. Without an intact majority,
        // any peer may hold the only state that can repair it.
        let is_intact =
            |node: &&usize| cluster.nodes[**node].replica().is_none_or(|it| !it.is_repairing());
        let has_majority = chosen.healthy.iter().filter(is_intact).count() * 2 > count;
        if has_majority || chosen.healthy.len() == count { chosen } else { unharmed() }
    }

    /// Injects the permanent fault. Its partition belongs to no action, so no `ActionEnds` ends it.
    fn inject(&self, cluster: &mut Cluster<'_>) {
        let node = self.faulty.unwrap_or(0);
        cluster.cx.trace(node, || format!("permanent fault: {:?}", self.fault));
        let mut partition = |cut| cluster.cx.network.partition(None, blocked_routes(cluster, cut));
        match self.fault {
            PermanentFault::None => {}
            PermanentFault::Deaf(_) => {
                partition(Cut::Inbound(Who::Node(node)));
                cluster.cx.reached.deaf += 1;
            }
            PermanentFault::Away(_) => {
                partition(Cut::Isolate(Who::Node(node)));
                cluster.cx.reached.away += 1;
            }
            PermanentFault::Stuck(_) => {
                cluster.nodes[node].disk.slow_down(3600 * SECOND, u64::MAX);
                cluster.cx.reached.stuck += 1;
            }
            PermanentFault::SlowDisks(delay) => {
                cluster.nodes.iter_mut().for_each(|node| node.disk.slow_down(delay, u64::MAX));
                cluster.cx.reached.slow_clusters += 1;
            }
        }
    }
}

/// The cluster under test, as each part of the liveness check receives it.
pub(super) struct Subject<'s, 'w> {
    pub(super) cluster: &'s mut Cluster<'w>,
    pub(super) clients: &'s mut Clients,
    pub(super) conditions: &'s mut Conditions,
}

impl Subject<'_, '_> {
    pub(super) const fn now(&self) -> u64 {
        self.cluster.cx.now()
    }

    pub(super) fn send(&mut self, node: usize, request: Request, timeout: u64) -> Sent {
        let call = ClientCall::new(self.now(), self.cluster.cx.seed(0), request, timeout);
        self.clients.call(self.cluster, node, call, None)
    }

    pub(super) fn any_healthy(&mut self) -> usize {
        pick(&mut self.cluster.cx.random.client, &self.conditions.healthy)
    }
}
