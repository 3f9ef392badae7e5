//! The metrics that a host has once, instead of once for each group.

use metrics::Gauge;

use super::metrics::{NodeMetrics, Scope, label_of};
use crate::status::{GroupStatus, HostStatus, Status};

const NAME: &str = "skiff_host_groups";
const UNDERREPLICATED: &str = "skiff_host_groups_underreplicated";

type Predicate = fn(&GroupStatus) -> bool;

const STATES: [(&str, Predicate); 5] = [
    ("running", |it| it.running),
    ("ready", |it| it.ready),
    ("leading", |it| it.leading),
    ("asleep", |it| it.asleep),
    ("stopped", |it| !it.running),
];

pub(crate) struct HostMetrics {
    shared: NodeMetrics,
    groups: [Gauge; STATES.len()],
    underreplicated: Gauge,
}

impl HostMetrics {
    pub(crate) fn new(name: &str) -> Self {
        metrics::describe_gauge!(NAME, "Number of groups on a host, by state; the states overlap");
        let groups = STATES
            .map(|(state, _)| metrics::gauge!(NAME, "node" => label_of(name), "state" => state));
        metrics::describe_gauge!(UNDERREPLICATED, "Number of groups on a host that lack a replica");
        let underreplicated = metrics::gauge!(UNDERREPLICATED, "node" => label_of(name));
        Self { shared: NodeMetrics::scoped(name, Scope::Host), groups, underreplicated }
    }

    /// `status` describes the host's disk and certificates.
    pub(crate) fn measure(&mut self, status: &Status, transport: &[(&'static str, u64)]) {
        self.shared.measure(status, 0, 0);
        self.shared.measure_transport(transport);
    }

    /// Records and returns the number of groups in each state.
    pub(crate) fn count(&self, status: &HostStatus) -> [usize; STATES.len()] {
        let counts = STATES.map(|(_, holds)| status.count(holds));
        self.groups.iter().zip(counts).for_each(|(gauge, count)| gauge.set(count as f64));
        let underreplicated = status.count(|group| !group.missing_replicas.is_empty());
        self.underreplicated.set(underreplicated as f64);
        counts
    }
}
