//! Scripted runs of a whole cluster: plans that fix every relevant event.

use bytes::{BufMut, Bytes, BytesMut};

use super::outcome::Outcome;
use crate::{
    failure::Failure,
    plan::{ClientCall, Cut, Fault, Forming, Knobs, MS, Point, Request, SimPlan, Successor, Who},
    power_cut::PowerCut,
    reached::Reached,
    registers::{Cells, Registers},
    workload::Workload,
    world::{Tracer, World},
};

/// The time by which the cluster has bootstrapped and elected a leader.
pub(super) const BOOTSTRAPPED_BY: u64 = 900 * MS;
/// The command size in bytes, large enough that each command spans several sectors.
const COMMAND_BYTES: usize = 900;
/// The highest seed to try. The seed determines everything that the plan leaves open.
const SEED_MAX: u64 = 50;
/// The checker name reported when a script does not behave as intended.
const SCRIPT: &str = "script";

/// A script for a cluster.
#[derive(Debug)]
pub(crate) struct ClusterScript {
    pub(super) plan: SimPlan,
    /// The time from which power cuts are injected.
    since: u64,
    /// The events that must occur in a run without a power cut.
    expects: &'static [Expected],
}

/// An event that must occur in a run without a power cut.
#[derive(Debug)]
pub(super) struct Expected {
    /// The event's name in a failure message.
    pub(super) name: &'static str,
    /// Returns how often the event occurred.
    pub(super) count: fn(&Reached) -> u64,
    /// The lowest acceptable count.
    pub(super) min: u64,
}

/// The library's registers, with commands that are longer than a sector.
struct LongCommands;

impl Workload for LongCommands {
    type Machine = Cells;

    fn machine(&self) -> Cells {
        Registers.machine()
    }

    fn command(&self, seed: u64) -> Bytes {
        let mut bytes = BytesMut::from(Registers.command(seed).as_ref());
        // Makes every sector of every command unique.
        let mut number = seed;
        while bytes.len() < COMMAND_BYTES {
            number = crate::random::mix(number);
            bytes.put_u64_le(number);
        }
        bytes.freeze()
    }

    fn read(&self, seed: u64, machine: &Cells) -> Bytes {
        Registers.read(seed, machine)
    }

    fn runs_lab(&self) -> bool {
        true
    }
}

impl ClusterScript {
    /// Runs the script with an optional power cut.
    pub(crate) fn run(&self, cut: Option<&PowerCut>, tracer: Option<Tracer<'_>>) -> Outcome {
        let world = World::new(&self.plan, &LongCommands, tracer);
        let (report, ranges, at_cut) = world.run_crash_point(self.since, cut);
        let failure = report.failure.or_else(|| {
            match cut {
                None => self.missing(&report.reached),
                Some(_) if at_cut.is_none() => Some("the crash point was not reached".to_owned()),
                Some(_) => None,
            }
            .map(|text| Failure {
                judge: SCRIPT.to_owned(),
                text,
                at: report.simulated,
            })
        });
        Outcome { failure, ranges, at_cut }
    }

    /// Selects the first seed with which the script reaches its expected events. A seed on which
    /// another checker fails is kept, so that the search cannot hide a bug.
    pub(crate) fn with_suitable_seed(mut self) -> Self {
        let is_suitable = |script: &Self| {
            let failure = script.run(None, None).failure;
            failure.is_none_or(|failure| failure.judge != SCRIPT)
        };
        while self.plan.seed < SEED_MAX && !is_suitable(&self) {
            self.plan.seed += 1;
        }
        self
    }

    fn missing(&self, reached: &Reached) -> Option<String> {
        let name = self.expects.iter().find(|it| (it.count)(reached) < it.min)?.name;
        Some(format!("the script did not reach an expected state: {name}"))
    }

    /// Creates a script whose crash points lie between `since` and `until`. Latencies are fixed, so
    /// that the scripted times hit the intended steps.
    pub(super) fn new(nodes: usize, since: u64, until: u64, expects: &'static [Expected]) -> Self {
        let knobs = Knobs {
            segment_bytes: 32 << 10,
            latency_min: 500_000,
            latency_max: 500_000,
            disk_min: 300_000,
            disk_max: 300_000,
            machine_max: 0,
            ..Knobs::plain(nodes)
        };
        let plan = SimPlan { knobs, ..SimPlan::new(1, nodes, until) };
        Self { plan, since, expects }
    }

    /// Schedules `count` commands, and a read after every third.
    pub(super) fn calls(mut self, from: u64, every: u64, count: u64) -> Self {
        for number in 0..count {
            let at = from + number * every;
            let timeout = 1_000 * MS;
            let seed = from + number;
            self.plan.calls.push(ClientCall::new(at, seed, Request::Command, timeout));
            if number % 3 == 2 {
                self.plan.calls.push(ClientCall::new(at + MS, seed, Request::Read, timeout));
            }
        }
        self
    }

    pub(super) fn fault(mut self, at: u64, fault: Fault) -> Self {
        self.plan.add(at, fault);
        self
    }

    /// Changes the settings.
    pub(super) fn with(mut self, change: impl FnOnce(&mut Knobs)) -> Self {
        change(&mut self.plan.knobs);
        self
    }

    /// Leadership is transferred under load, then the new leader shuts down gracefully.
    pub(crate) fn transfer() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "transfers", count: |it| it.transfers_done, min: 2 },
            Expected { name: "a leader shutdown", count: |it| it.leaders_left, min: 1 },
            Expected { name: "commands", count: |it| it.commands_answered, min: 3 },
        ];
        let to = Successor::Node(Who::Follower(0));
        Self::new(3, BOOTSTRAPPED_BY, 1_500 * MS, expects)
            .calls(BOOTSTRAPPED_BY, 20 * MS, 12)
            .fault(BOOTSTRAPPED_BY + 50 * MS, Fault::Transfer { ask: Who::Leader, to })
            .fault(BOOTSTRAPPED_BY + 150 * MS, Fault::Leave { who: Who::Leader, down: 100 * MS })
    }

    /// Three nodes discover each other, agree on the initial state and elect a leader.
    pub(crate) fn bootstrap() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "a cluster", count: |it| it.clusters_formed, min: 1 },
            Expected { name: "a leader", count: |it| it.leaders_elected, min: 1 },
        ];
        Self::new(3, 0, BOOTSTRAPPED_BY, expects)
    }

    /// Like `bootstrap`, but the nodes discover each other one at a time.
    pub(crate) fn join() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "a cluster", count: |it| it.formed_by_joins, min: 1 },
            Expected { name: "a leader", count: |it| it.leaders_elected, min: 1 },
        ];
        let mut script = Self::new(3, 0, 5_000 * MS, expects);
        script.plan.knobs.forming = Forming::Joins;
        script
    }

    /// A single-node cluster.
    pub(crate) fn single_node() -> Self {
        let expects: &[Expected] =
            &[Expected { name: "answers", count: |it| it.commands_answered, min: 4 }];
        Self::new(1, 0, BOOTSTRAPPED_BY + 20 * MS, expects).calls(BOOTSTRAPPED_BY, 2 * MS, 4)
    }

    /// The leader is isolated, the other nodes elect a new one, and the old leader reconnects.
    pub(crate) fn elect() -> Self {
        let expects: &[Expected] =
            &[Expected { name: "a second leader", count: |it| it.leaders_elected, min: 2 }];
        let cut = Cut::Isolate(Who::Leader);
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 600 * MS, expects)
            .fault(BOOTSTRAPPED_BY + 10 * MS, Fault::Cut { cut, reset: true, nanos: 500 * MS })
    }

    /// Nodes 1 and 2 campaign in the same term, and the request of node 2 to the old leader, node
    /// 0, is delayed. If node 1 loses power before it sends its request, node 0 learns the term
    /// when node 3 rejects a heartbeat. It then votes in a term that it has already stored.
    pub(crate) fn competing_candidates() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "a transfer", count: |it| it.transfers_done, min: 1 },
            Expected { name: "a third leader", count: |it| it.leaders_elected, min: 3 },
        ];
        let at = BOOTSTRAPPED_BY + 100 * MS;
        let to = Successor::Node(Who::Node(0));
        // Longer than the heartbeat interval, shorter than any election timeout.
        let delay = 80 * MS;
        // The clock jumps by `max_election_timeout`.
        let time_out = |node| Fault::Leap { who: Who::Node(node), nanos: 300 * MS };
        Self::new(4, at, at + delay + 10 * MS, expects)
            .with(|knobs| (knobs.pre_vote, knobs.refuse_while_led) = (false, false))
            .fault(BOOTSTRAPPED_BY, Fault::Transfer { ask: Who::Leader, to })
            .fault(at, Fault::Clog { from: 2, to: 0, nanos: delay })
            .fault(at, time_out(1))
            .fault(at, time_out(2))
    }

    /// Runs commands and reads until the log rolls over to a new segment.
    pub(crate) fn replicate() -> Self {
        let expects: &[Expected] =
            &[Expected { name: "answers", count: |it| it.commands_answered, min: 12 }];
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 60 * MS, expects).calls(
            BOOTSTRAPPED_BY + 10 * MS,
            3 * MS,
            12,
        )
    }

    /// The leader's disk is slow, so the followers persist entries before the leader does.
    pub(crate) fn slow_leader_disk() -> Self {
        let expects: &[Expected] =
            &[Expected { name: "answers", count: |it| it.commands_answered, min: 8 }];
        let who = Who::Leader;
        let each = 5 * MS;
        let nanos = 100 * MS;
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 100 * MS, expects)
            .fault(BOOTSTRAPPED_BY + 5 * MS, Fault::SlowDisk { who, each, nanos })
            .calls(BOOTSTRAPPED_BY + 10 * MS, 4 * MS, 8)
    }

    /// An isolated leader accepts commands that it cannot replicate. A new leader commits other
    /// entries at those indexes, and the old leader truncates its own.
    pub(crate) fn conflict() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "a truncation", count: |it| it.truncations, min: 1 },
            Expected { name: "a second leader", count: |it| it.leaders_elected, min: 2 },
            Expected { name: "responses", count: |it| it.commands_answered, min: 4 },
        ];
        let cut = Cut::Isolate(Who::Leader);
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 700 * MS, expects)
            .calls(BOOTSTRAPPED_BY + 5 * MS, 4 * MS, 2)
            .fault(BOOTSTRAPPED_BY + 20 * MS, Fault::Cut { cut, reset: true, nanos: 500 * MS })
            .calls(BOOTSTRAPPED_BY + 21 * MS, MS, 4)
            .calls(BOOTSTRAPPED_BY + 450 * MS, 10 * MS, 6)
    }

    /// A follower and the leader lose power during a write, then all nodes lose power at once.
    pub(crate) fn restart() -> Self {
        let expects: &[Expected] = &[
            Expected { name: "recoveries", count: |it| it.recoveries, min: 5 },
            Expected { name: "power cuts within a write", count: |it| it.crashes_in_write, min: 2 },
            Expected { name: "responses", count: |it| it.commands_answered, min: 4 },
        ];
        let in_write =
            |who| Fault::CrashAt { who, point: Point::InWrite(1), after: 0, down: 20 * MS };
        let crash = |node| Fault::Crash { who: Who::Node(node), power: true, down: 10 * MS };
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 900 * MS, expects)
            .fault(BOOTSTRAPPED_BY + 5 * MS, in_write(Who::Follower(0)))
            .calls(BOOTSTRAPPED_BY + 6 * MS, 4 * MS, 4)
            .fault(BOOTSTRAPPED_BY + 60 * MS, in_write(Who::Leader))
            .calls(BOOTSTRAPPED_BY + 61 * MS, 4 * MS, 4)
            .fault(BOOTSTRAPPED_BY + 450 * MS, crash(0))
            .fault(BOOTSTRAPPED_BY + 451 * MS, crash(1))
            .fault(BOOTSTRAPPED_BY + 452 * MS, crash(2))
            .calls(BOOTSTRAPPED_BY + 850 * MS, 4 * MS, 4)
    }

    /// A node loses power during a write, then repeatedly during recovery.
    pub(crate) fn recover() -> Self {
        let expects: &[Expected] = &[
            Expected {
                name: "power cuts during recovery",
                count: |it| it.crashes_in_recovery,
                min: 6,
            },
            Expected { name: "torn tails", count: |it| it.torn_tails, min: 1 },
            Expected { name: "responses", count: |it| it.commands_answered, min: 4 },
        ];
        let who = Who::Node(0);
        let in_write = Fault::CrashAt { who, point: Point::InWrite(1), after: 0, down: 10 * MS };
        let mut script = Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 400 * MS, expects)
            .fault(BOOTSTRAPPED_BY + 5 * MS, in_write)
            .calls(BOOTSTRAPPED_BY + 6 * MS, 4 * MS, 4);
        for number in 0..6 {
            let point = Point::InRecovery(number * 2 + 1);
            let fault = Fault::CrashAt { who, point, after: 0, down: 10 * MS };
            script = script.fault(BOOTSTRAPPED_BY + (30 + 30 * number) * MS, fault);
        }
        script.calls(BOOTSTRAPPED_BY + 300 * MS, 4 * MS, 4)
    }
}
