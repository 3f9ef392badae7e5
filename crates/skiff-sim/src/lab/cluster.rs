//! A cluster of three or five voters in a [`Lab`], with a remote client.
//!
//! The nodes have the settings of the run, except for those that would make a check unfair. They
//! always run [`Registers`], whose responses show how many commands were applied.

use bytes::Bytes;
use skiff_replica::{
    FEATURE_LEVEL, Input, InstanceId, Instant, Replica,
    core::{NodeId, Raft},
    transport::{Ask, Body, Envelope, Hello, Refusal, Request, Signal, Standing},
};

use super::network::{CLIENT_LINK, Lab};
use crate::{
    plan::{Feature, Knobs, MS, SECOND, SimPlan},
    registers::Registers,
    world::node::{Fallible, Launcher},
};

pub(super) const NAMES: [&str; 5] = ["a", "b", "c", "d", "e"];
const USUAL_SIZE: usize = 3;
/// The step of the clocks, which is well below the heartbeat interval.
pub(super) const TICK: u64 = 10 * MS;
/// The limit of every wait. It allows for an interrupted snapshot transfer to start again.
const TIMEOUT: u64 = 60 * SECOND;

pub(super) struct LabCluster<'w> {
    pub(super) lab: Lab<'w>,
    pub(super) leader: usize,
    pub(super) last_request: u64,
}

type Check = fn(&mut LabCluster<'_>) -> Fallible;

/// Bootstraps a cluster with the settings of `plan`, and runs `check` once it has a leader.
pub(super) fn run(plan: &SimPlan, check: Check) -> Fallible {
    run_with(plan, |_| {}, check)
}

/// Like [`run`], with a change to the lab before its nodes start.
pub(super) fn run_with(plan: &SimPlan, prepare: fn(&mut Lab<'_>), check: Check) -> Fallible {
    let plan = &fair_plan(plan);
    let mut lab = lab_for(plan);
    prepare(&mut lab);
    check(&mut LabCluster::bootstrap(lab, USUAL_SIZE, 0)?)
}

/// A lab without nodes, which will have the settings of `plan`.
pub(super) fn lab_for(plan: &SimPlan) -> Lab<'_> {
    Lab::new(Launcher {
        stopped_at: None,
        plan,
        workload: &Registers,
        // With equal priorities, the first leader stays.
        settings: plan.node_settings(0),
        node: 0,
        address: String::new(),
        now: Instant(SECOND),
        starts: 0,
        wipes: 0,
        instance: None,
    })
}

/// The baseline settings of a host's group.
pub(super) fn group_plan(seed: u64) -> SimPlan {
    let mut plan = SimPlan::new(seed, USUAL_SIZE, 0);
    plan.features.insert(Feature::Sleep);
    plan
}

fn fair_plan(original: &SimPlan) -> SimPlan {
    let plain = Knobs::plain(USUAL_SIZE);
    let mut plan = original.clone();
    plan.nodes = USUAL_SIZE;
    plan.knobs.clocks = plain.clocks;
    plan.knobs.forward = false;
    // A repeated command must find its session and its response.
    plan.knobs.sessions_max = plain.sessions_max;
    plan.knobs.sessions_bytes = plain.sessions_bytes;
    // A voter that receives a throttled snapshot does lag.
    if let Some(snapshots) = &mut plan.knobs.snapshots {
        snapshots.rate = None;
    }
    plan
}

impl<'w> LabCluster<'w> {
    /// Starts `size` nodes whose writes take `sync_time`, and waits until they have a leader.
    pub(super) fn bootstrap(mut lab: Lab<'w>, size: usize, sync_time: u64) -> Fallible<Self> {
        let names = &NAMES[..size];
        for (name, instance) in names.iter().zip(1..) {
            lab.start(name, &format!("{name}:1"), InstanceId(instance))?;
        }
        for node in &mut lab.nodes {
            node.process.sync_time = sync_time;
        }
        for node in 0..size {
            for name in names {
                lab.step(node, Input::Join { address: format!("{name}:1") })?;
            }
            lab.step(node, Input::CloseList)?;
        }
        let mut cluster = Self { lab, leader: 0, last_request: 0 };
        cluster.leader = cluster.wait_for("a leader of all nodes", Self::common_leader)?;
        for node in 0..size {
            cluster.connect_client(node)?;
        }
        Ok(cluster)
    }

    /// The node that all nodes follow, if there is one.
    pub(super) fn common_leader(&self) -> Option<usize> {
        let size = self.lab.nodes.len();
        let leader_of = |node| self.replica(node).raft()?.leader();
        (0..size).find(|leader| {
            let id = self.replica(*leader).identity().node;
            (0..size).all(|node| leader_of(node) == Some(id))
        })
    }

    pub(super) fn connect_client(&mut self, node: usize) -> Fallible {
        let hello = Hello {
            cluster: self.replica(node).identity().cluster.clone(),
            standing: Standing::Client,
            feature_level: FEATURE_LEVEL,
            ..Hello::default()
        };
        self.lab.step(node, Input::Signal { link: CLIENT_LINK, signal: Signal::Up })?;
        self.deliver(node, Body::Hello(Box::new(hello)))
    }

    fn deliver(&mut self, node: usize, body: Body) -> Fallible {
        let envelope = Envelope { group: 0, from: NodeId(0), to: NodeId(0), boot: 0, body };
        self.lab.step(node, Input::Signal { link: CLIENT_LINK, signal: Signal::Received(envelope) })
    }

    pub(super) fn replica(&self, node: usize) -> &Replica {
        self.lab.nodes[node].process.replica()
    }

    pub(super) fn raft(&self, node: usize) -> Fallible<&Raft> {
        Ok(self.replica(node).raft().ok_or_else(|| format!("node {node} is no running member"))?)
    }

    pub(super) fn followers(&self) -> [usize; 2] {
        [1, 2].map(|offset| (self.leader + offset) % self.lab.nodes.len())
    }

    /// From now on, exactly these nodes receive heartbeats but neither entries nor snapshots.
    pub(super) fn drop_entries_to(&mut self, nodes: &[usize]) {
        for (number, node) in self.lab.nodes.iter_mut().enumerate() {
            node.drops_bulk = nodes.contains(&number);
        }
    }

    /// Sends a request of the client, without waiting for the answer.
    pub(super) fn send(&mut self, node: usize, ask: Ask) -> Fallible {
        self.send_within(node, ask, TIMEOUT)
    }

    pub(super) fn send_within(&mut self, node: usize, ask: Ask, timeout: u64) -> Fallible {
        self.last_request += 1;
        let request = Request { id: self.last_request, timeout_ms: timeout / MS, hops: 0, ask };
        self.deliver(node, Body::Request(Box::new(request)))
    }

    /// Waits for the answer to the last request.
    pub(super) fn answer(&mut self) -> Fallible<Result<Bytes, Refusal>> {
        self.wait_for("an answer", |cluster| {
            let answer = cluster.lab.answers.iter().find(|it| it.id == cluster.last_request)?;
            Some(answer.result.clone())
        })
    }

    /// Sends a request that must succeed, and returns the response.
    pub(super) fn request(&mut self, node: usize, ask: &Ask) -> Fallible<Bytes> {
        self.send(node, ask.clone())?;
        Ok(self.answer()?.map_err(|refusal| format!("node {node} refused {ask:?}: {refusal:?}"))?)
    }

    pub(super) fn run_for(&mut self, duration: u64) -> Fallible {
        (0..duration / TICK).try_for_each(|_| self.lab.advance(TICK))
    }

    /// Lets time pass until `poll` returns a value.
    pub(super) fn wait_for<T>(
        &mut self,
        what: &str,
        poll: impl Fn(&Self) -> Option<T>,
    ) -> Fallible<T> {
        for _ in 0..TIMEOUT / TICK {
            if let Some(value) = poll(self) {
                return Ok(value);
            }
            self.lab.advance(TICK)?;
        }
        Err(format!("timed out waiting for {what}").into())
    }
}

/// Runs a check with the settings of many generated plans, without simulating those plans.
#[cfg(test)]
pub(super) fn assert_holds_for_generated_plans(check: Check) {
    use crate::plan::{Limits, Mode};

    let modes = [Mode::Crash, Mode::Recoverable, Mode::Unlimited];
    let mut failures = Vec::new();
    for (seed, mode) in (0..150).zip(modes.into_iter().cycle()) {
        let plan = SimPlan::of_seed(seed, Limits { mode, ..Limits::default() });
        if let Err(error) = run(&plan, check) {
            failures.push(format!("seed {seed}, {mode:?}: {error}"));
        }
    }
    assert!(failures.is_empty(), "{failures:#?}");
}
