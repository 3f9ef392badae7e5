//! A plan: the machines, their settings, and every call and fault with its time.
//!
//! A seed expands into a plan, which is plain JSON. Each step has a seed of its own for its
//! details, so removing one step does not change what the others do.

mod generate;
mod settings;
mod slow;
mod steps;
mod supervision;

use serde::{Deserialize, Serialize};

pub(crate) use self::{
    generate::generate,
    settings::{Hardware, Settings},
    slow::Slowness,
    steps::{
        Action, ClientCall, Corrupted, DiskOperation, Fault, HostCall, NodeCall, Partition,
        Procedure, Restart, Step, Who,
    },
};

/// The number of a group. A standalone cluster counts as the group 1.
pub(crate) type GroupId = u64;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(crate) enum Topology {
    /// Each server runs one standalone `Node`.
    Nodes,
    /// Each server runs a `Host`.
    Hosts,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, clap::ValueEnum)]
pub(crate) enum Engine {
    Memory,
    Redb,
    Etcd,
}

/// How all servers go down before the last reads, which must find every acknowledged write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ending {
    PowerCut,
    Stop,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Plan {
    pub(crate) seed: u64,
    pub(crate) topology: Topology,
    pub(crate) engine: Engine,
    /// The servers beyond the number of voters are spares for new replicas.
    pub(crate) servers: usize,
    pub(crate) voters: usize,
    pub(crate) groups: GroupId,
    pub(crate) clients: usize,
    /// The only server that may lose its data. More could legitimately lose writes.
    pub(crate) victim: usize,
    pub(crate) hardware: Hardware,
    pub(crate) settings: Settings,
    #[serde(default)]
    pub(crate) slowness: Option<Slowness>,
    #[serde(default)]
    pub(crate) etcd: crate::etcd::Options,
    pub(crate) ending: Ending,
    #[serde(default)]
    pub(crate) trial: Option<crate::trials::Trial>,
    /// In the order of their times.
    pub(crate) steps: Vec<Step>,
}

impl Plan {
    /// Whether a step writes enough to fill a small volume.
    pub(crate) fn has_flood(&self) -> bool {
        self.steps.iter().any(|step| matches!(step.action, Action::Client(ClientCall::Flood)))
    }

    /// Rejects a plan that was edited into one that cannot run.
    pub(crate) fn validate(&self) -> anyhow::Result<()> {
        use anyhow::ensure;

        ensure!((1..=26).contains(&self.servers), "a plan has 1 to 26 servers");
        ensure!((1..=self.servers).contains(&self.voters), "a group has 1 to `servers` voters");
        ensure!((1..=100).contains(&self.clients), "a plan has 1 to 100 clients");
        ensure!(self.victim < self.servers, "`victim` must be less than `servers`");
        let groups_max = if self.topology == Topology::Hosts { 1_000 } else { 1 };
        ensure!((1..=groups_max).contains(&self.groups), "this plan has 1 to {groups_max} groups");
        for step in &self.steps {
            let is_known = (1..=self.groups).contains(&step.group);
            ensure!(is_known, "the step at {} ms names no group of the plan", step.at_ms);
            let has_its_service =
                self.engine == Engine::Etcd || !matches!(step.action, Action::Etcd(_));
            ensure!(has_its_service, "the step at {} ms needs the engine `Etcd`", step.at_ms);
        }
        ensure!(self.steps.is_sorted_by_key(|step| step.at_ms), "sort the steps by `at_ms`");
        if let Some(slowness) = &self.slowness {
            let has_all_distances = slowness.distances_ms.len() == self.servers;
            ensure!(has_all_distances, "`distances_ms` needs one value for each server");
            let has_valid_rate = (1..=100_000).contains(&slowness.megabits_per_second);
            ensure!(has_valid_rate, "`megabits_per_second` must be 1 to 100,000");
        }
        if self.settings.is_supervised {
            let is_supported = self.topology == Topology::Hosts && supervision::permits(self.trial);
            ensure!(is_supported, "`is_supervised` needs hosts, and a trial that starts no group");
        }
        for step in &self.steps {
            let has_its_hosts = match step.action {
                Action::Procedure(Procedure::Drain) => self.settings.is_supervised,
                Action::Host(_, HostCall::Scratch) => !self.settings.is_supervised,
                _ => true,
            };
            ensure!(has_its_hosts, "the step at {} ms contradicts `is_supervised`", step.at_ms);
        }
        if let Some(trial) = self.trial {
            ensure!(
                trial.applies_to(self),
                "the trial {trial:?} does not apply to this plan; set `trial` to null"
            );
        }
        Ok(())
    }
}
