//! Expands a seed into a plan.
//!
//! Each plan omits about half of the kinds of faults and a third of the kinds of calls. Some plans
//! therefore concentrate on a few kinds, which finds more than mixing all of them every time.

use fastrand::Rng;

use super::{
    Action, ClientCall, Corrupted, DiskOperation, Ending, Engine, Fault, Hardware, HostCall,
    NodeCall, Partition, Plan, Procedure, Restart, Settings, Step, Topology, Who, settings::pick,
    slow, supervision,
};

const MIB: usize = 1 << 20;

/// Which data a plan puts at risk. Combining these could lose writes through no fault of Skiff.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Risk {
    /// Disks keep what they have synced. Groups may shrink to one voter.
    Crashes,
    /// The victim may lose any data, so every group keeps at least three voters.
    Victim,
    /// Files that a running node can save again disappear on any server, but no server crashes.
    Displacement,
}

struct Generator {
    rng: Rng,
    plan: Plan,
    risk: Risk,
    /// The steps lie between zero and this time.
    span_ms: u64,
}

pub(crate) fn generate(seed: u64) -> Plan {
    if slow::has_seed(seed) {
        return slow::generate(seed);
    }
    let mut generator = Generator::new(seed);
    generator.add_calls();
    generator.add_faults();
    generator.add_procedures();
    crate::etcd::adapt(&mut generator.plan, &mut generator.rng);
    generator.plan.steps.sort_by_key(|step| step.at_ms);
    generator.plan.trial = crate::trials::choose(&generator.plan);
    supervision::adapt(&mut generator.plan);
    generator.plan
}

impl Generator {
    fn new(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed).fork();
        let (topology, engine) = match rng.u32(..20) {
            _ if seed.is_multiple_of(5) => (Topology::Nodes, Engine::Etcd),
            0..7 => (Topology::Nodes, Engine::Memory),
            7..10 => (Topology::Nodes, Engine::Redb),
            10..15 => (Topology::Hosts, Engine::Memory),
            _ => (Topology::Hosts, Engine::Redb),
        };
        let risk = match rng.u32(..10) {
            0..6 => Risk::Crashes,
            6..9 => Risk::Victim,
            _ => Risk::Displacement,
        };
        let voters = match risk {
            Risk::Victim => pick(&mut rng, &[3, 3, 3, 3, 5]),
            _ => pick(&mut rng, &[1, 1, 2, 3, 3, 3, 3, 3]),
        };
        let groups = match (topology, engine) {
            (Topology::Nodes, _) => 1,
            (_, Engine::Redb) => pick(&mut rng, &[1, 2, 3]),
            _ if rng.u32(..40) == 0 => 50,
            _ => pick(&mut rng, &[1, 2, 2, 3, 3, 4, 5, 10]),
        };
        let volume_mib = match topology {
            Topology::Nodes => pick(&mut rng, &[160, 256, 4_096]),
            Topology::Hosts => pick(&mut rng, &[64, 64, 128, 512]),
        };
        let plan = Plan {
            seed,
            topology,
            engine,
            servers: voters + rng.usize(..=1),
            voters,
            groups,
            clients: rng.usize(1..=3),
            victim: rng.usize(..voters),
            hardware: Hardware::generate(&mut rng, volume_mib * MIB),
            settings: Settings::generate(&mut rng, topology, engine),
            slowness: None,
            etcd: crate::etcd::Options::default(),
            ending: pick(&mut rng, &[Ending::PowerCut, Ending::PowerCut, Ending::Stop]),
            trial: None,
            steps: Vec::new(),
        };
        // The groups of a host elect more slowly, and need pauses to fall asleep.
        let span_ms = match topology {
            Topology::Nodes => rng.u64(3_000..12_000),
            Topology::Hosts => rng.u64(10_000..45_000),
        };
        Self { rng, plan, risk, span_ms }
    }

    fn add(&mut self, at_ms: u64, action: Action) {
        // A few groups get most of the steps, so that the others sleep.
        let busy_groups = if self.rng.u32(..4) == 0 { self.plan.groups } else { 2 };
        let group = self.rng.u64(1..=busy_groups.min(self.plan.groups));
        let is_call = !matches!(action, Action::Fault(..) | Action::Procedure(_));
        let is_cancelled = is_call && self.rng.u32(..10) == 0;
        let cancel_after_us = is_cancelled.then(|| 1 << self.rng.u32(..19));
        let seed = self.rng.u32(..).into();
        self.plan.steps.push(Step { at_ms, group, action, cancel_after_us, seed });
    }

    fn who(&mut self) -> Who {
        if self.rng.bool() { Who::Leader } else { Who::Server(self.rng.usize(..self.plan.servers)) }
    }

    /// Keeps the first kind, and two thirds of the others.
    fn some_of<T: Copy>(&mut self, weights: &[(T, u32)]) -> Vec<(T, u32)> {
        let mut kept = vec![weights[0]];
        kept.extend(weights[1..].iter().filter(|_| self.rng.u32(..3) > 0));
        kept
    }

    fn draw<T: Copy>(&mut self, weights: &[(T, u32)]) -> T {
        let mut left = self.rng.u32(..weights.iter().map(|(_, weight)| weight).sum::<u32>());
        for (choice, weight) in weights {
            if left < *weight {
                return *choice;
            }
            left -= weight;
        }
        unreachable!("the draw is below the sum of the weights")
    }

    /// Calls come in bursts, so that they overlap and leave quiet periods.
    fn add_calls(&mut self) {
        let node_calls = self.some_of(NodeCall::WEIGHTS);
        let host_calls = self.some_of(HostCall::WEIGHTS);
        let client_calls = self.some_of(ClientCall::WEIGHTS);
        for _ in 0..self.rng.usize(5..20) {
            let start = self.rng.u64(..self.span_ms);
            let length = pick(&mut self.rng, &[1, 30, 300, 1_500]);
            for _ in 0..self.rng.usize(1..25) {
                let action = match self.rng.u32(..20) {
                    0 if self.plan.topology == Topology::Hosts => {
                        Action::Host(self.who(), self.draw(&host_calls))
                    }
                    0..12 => Action::Node(self.who(), self.draw(&node_calls)),
                    _ => Action::Client(self.draw(&client_calls)),
                };
                let at_ms = start + self.rng.u64(..length);
                self.add(at_ms, action);
            }
        }
        // Floods take most of the real time of a campaign, so few plans have them.
        if self.plan.hardware.volume_bytes <= 160 * MIB && self.rng.u32(..16) == 0 {
            self.plan.hardware.widen_network();
            for _ in 0..self.rng.usize(2..16) {
                let at_ms = self.rng.u64(self.span_ms / 4..self.span_ms);
                self.add(at_ms, Action::Client(ClientCall::Flood));
            }
        }
    }

    /// Half of the faults and procedures begin shortly after another step.
    fn moment(&mut self) -> u64 {
        if self.rng.bool() {
            return self.rng.u64(..self.span_ms);
        }
        let other = &self.plan.steps[self.rng.usize(..self.plan.steps.len())];
        other.at_ms + pick(&mut self.rng, &[0, 1, 3, 10, 50, 300])
    }

    fn add_faults(&mut self) {
        let kinds: Vec<u32> = (0..14).filter(|_| self.rng.bool()).collect();
        for _ in 0..self.rng.usize(..16) {
            let Some(kind) = self.rng.choice(&kinds) else { return };
            let fault = self.fault(*kind);
            let Some(who) = self.target(fault) else { continue };
            let at_ms = self.moment();
            self.add(at_ms, Action::Fault(who, fault));
        }
    }

    fn fault(&mut self, kind: u32) -> Fault {
        use DiskOperation::{Name, Read, Sync, Write};

        let rng = &mut self.rng;
        let longest = pick(rng, &[self.span_ms / 50, self.span_ms / 10, self.span_ms / 2]);
        let ms = rng.u64(1..longest);
        match kind {
            0 => Fault::Kill { down_ms: ms },
            1 => Fault::PowerCut { down_ms: ms },
            2 => Fault::CrashAtDisk {
                is_power_cut: rng.u32(..4) > 0,
                counted: pick(rng, &[None, Some(Name), Some(Sync)]),
                skipped: rng.u32(..12),
            },
            3 => {
                use Restart::{DropHandles, EndRuntime, StopNode, StopProcess};
                Fault::Restart(pick(rng, &[StopNode, DropHandles, StopProcess, EndRuntime]))
            }
            4 => Fault::Pause { ms },
            5 => {
                use Partition::{FromServers, Incoming, Isolate, Outgoing, Random};
                let shape = pick(rng, &[Isolate, FromServers, Outgoing, Incoming, Random]);
                Fault::Partition { shape, ms }
            }
            6 => Fault::ResetConnections,
            7 => Fault::SlowDisk { sync_ms: pick(rng, &[50, 400, 2_000]), ms },
            8 => Fault::HangDisk { ms },
            9 => Fault::FillDisk { left_kib: pick(rng, &[0, 0, 64, 4_096]), ms },
            10 => Fault::FailDisk(pick(rng, &[Read, Write, Name, Sync])),
            11 => Fault::ExhaustDescriptors { ms },
            12 => Fault::DisplaceEngineFile { is_replaced: rng.bool() },
            _ => Fault::DeleteSnapshots,
        }
    }

    /// The servers that may get this fault, if any.
    fn target(&mut self, fault: Fault) -> Option<Who> {
        let destroys_files = fault.destroys_files();
        // A node saves its state only if it keeps running, on a disk that works.
        let permits_saving = matches!(
            fault,
            Fault::Restart(Restart::StopNode | Restart::StopProcess)
                | Fault::Pause { .. }
                | Fault::Partition { .. }
                | Fault::ResetConnections
        );
        match self.risk {
            Risk::Crashes if destroys_files => None,
            Risk::Victim if destroys_files => Some(Who::Server(self.plan.victim)),
            Risk::Displacement if !destroys_files && !permits_saving => None,
            Risk::Displacement if destroys_files => Some(Who::All),
            _ if self.rng.u32(..6) == 0 => Some(Who::All),
            _ => Some(self.who()),
        }
    }

    fn add_procedures(&mut self) {
        use Procedure::{AddAndRemove, DemoteAndPromote, Move, Recover, Recreate, Restore, Wipe};

        for _ in 0..pick(&mut self.rng, &[0, 1, 1, 2, 3]) {
            let rng = &mut self.rng;
            let procedure = match self.risk {
                Risk::Crashes => {
                    pick(rng, &[Move, AddAndRemove, DemoteAndPromote, Recreate, Restore, Recover])
                }
                Risk::Victim => {
                    use Corrupted::{Any, Engine, Log, Snapshot};
                    let file = pick(rng, &[Log, Log, Snapshot, Engine, Any]);
                    let corrupt = Procedure::Corrupt { file, is_running: rng.bool() };
                    pick(
                        rng,
                        &[Move, AddAndRemove, Wipe, Procedure::Diverge, corrupt, corrupt, corrupt],
                    )
                }
                Risk::Displacement => pick(rng, &[Move, DemoteAndPromote]),
            };
            let at_ms = self.moment();
            self.add(at_ms, Action::Procedure(procedure));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A call in the workload's source proves nothing unless some plan has its step.
    #[test]
    fn plans_are_valid_and_have_every_kind_of_step() {
        let mut actions = String::new();
        for plan in (0..300).map(generate) {
            plan.validate().unwrap();
            actions.extend(plan.steps.iter().map(|step| format!("{:?}\n", step.action)));
        }
        let declarations = include_str!("steps.rs").lines().map(str::trim);
        // The names of the weighted enums look like variants.
        let declarations = declarations.filter(|line| !line.ends_with("Call {"));
        let variants = declarations.filter(|line| line.starts_with(char::is_uppercase));
        let mut names =
            variants.filter_map(|line| line.split(|it: char| !it.is_alphabetic()).next());
        assert_eq!(names.find(|name| !actions.contains(name)), None);
    }
}
