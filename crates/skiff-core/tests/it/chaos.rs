//! Random schedules with lost, repeated and reordered messages, slow, stuck and full disks, slow
//! state machines, unreadable stores, crashes and broken connections. A checker observes all nodes
//! and asserts: one leader per term, one entry per index, no double vote, no message sent before
//! its state is durable, and no acknowledged entry lost. Once the faults stop, the cluster must
//! make progress.
//!
//! `SKIFF_SEEDS` sets how many schedules are tried.

use std::collections::BTreeSet;

use bytes::Bytes;
use skiff_core::{
    Change, Config, Entry, Fault, HardState, Index, Input, Instant, LoadError, LogTime, Membership,
    Node, NodeId, Options, Payload, Raft, Term, Token,
};

use crate::common::{Cluster, Happened, MS, checker::Checker};

/// A small pseudo-random number generator.
struct Rng(u64);

impl Rng {
    fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1)
    }

    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0.wrapping_mul(0x2545_f491_4f6c_dd1d)
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() >> 33).unwrap() % bound
    }

    fn chance(&mut self, percent: usize) -> bool {
        self.below(100) < percent
    }

    fn some_of(&mut self, nodes: &[NodeId]) -> BTreeSet<NodeId> {
        let mut some: BTreeSet<NodeId> =
            nodes.iter().copied().filter(|_| self.chance(60)).collect();
        some.insert(nodes[self.below(nodes.len())]);
        some
    }
}

/// A cluster under random faults.
struct Chaos {
    rng: Rng,
    cluster: Cluster,
    ids: Vec<NodeId>,
    token: u64,
    /// The percentage of messages that are lost.
    loss: usize,
    crashes: bool,
    /// Whether the membership is set externally.
    fixed: bool,
    /// The nodes whose disks are currently stalled.
    stuck: BTreeSet<NodeId>,
}

impl Chaos {
    fn new(seed: u64, options: Options) -> Self {
        let mut rng = Rng::new(seed);
        let nodes = 1 + rng.below(5) as u128;
        let ids: Vec<NodeId> = (1..=nodes).map(NodeId).collect();
        let mut membership = Membership::of(ids.iter().copied());
        if rng.chance(30) {
            membership.voters = rng.some_of(&ids);
            membership.outgoing = rng.some_of(&ids);
        }
        membership.learners = ids.iter().copied().filter(|id| !membership.is_voter(*id)).collect();
        let tiny = rng.chance(50);
        let mut cluster = Cluster::founded(membership, |config: &mut Config| {
            config.options = options;
            config.seed += seed;
            if tiny {
                config.window_messages = 2;
                config.append_bytes = 80;
                config.write_bytes = 80;
                config.cache_bytes = 100;
                config.apply_bytes = 90;
            }
        });
        if !options.fixed_membership && rng.chance(20) {
            begin_a_change(&mut rng, &mut cluster, &ids);
        }
        let slow = [rng.chance(70), rng.chance(30), rng.chance(30)];
        for member in cluster.members.values_mut() {
            [member.slow_disk, member.slow_machine, member.slow_loads] = slow;
            member.durable_machine = rng.chance(30);
        }
        cluster.checker = Some(Checker::default());
        cluster.start_all();
        let loss = rng.below(30);
        let crashes = rng.chance(50);
        let fixed = options.fixed_membership;
        let stuck = BTreeSet::new();
        Self { rng, cluster, ids, token: 0, loss, crashes, fixed, stuck }
    }

    fn anybody(&mut self) -> NodeId {
        self.ids[self.rng.below(self.ids.len())]
    }

    fn step(&mut self) {
        let id = self.anybody();
        match self.rng.below(100) {
            0..52 => self.move_a_message(),
            52..68 if !self.stuck.contains(&id) => self.cluster.persist(id),
            68 if self.rng.chance(30) => self.refuse_a_write(id),
            69..73 => self.cluster.finish_apply(id),
            73..76 => self.answer_a_load(id),
            76..83 => self.propose(),
            83 if self.rng.chance(30) => self.change_members(),
            83..86 => {
                self.token += 1;
                self.cluster.read(id, self.token);
            }
            86 if self.rng.chance(30) => self.transfer(id),
            86..96 => {
                self.cluster.now = self.cluster.now.after(self.rng.next() % (15 * MS));
                self.cluster.step(id, Input::Timeout);
            }
            96 if self.crashes && self.rng.chance(30) => {
                let leader = self.cluster.leader().filter(|_| self.rng.chance(50));
                self.cluster.crash(leader.unwrap_or(id));
            }
            97 => self.restart(id),
            98 => self.disturb_the_network(id),
            99 if !self.stuck.remove(&id) && self.rng.chance(20) => drop(self.stuck.insert(id)),
            _ => {}
        }
    }

    fn disturb_the_network(&mut self, id: NodeId) {
        match self.rng.below(10) {
            0..2 => {
                let node = self.anybody();
                self.cluster.step(id, Input::Unreachable { node });
            }
            2..4 => {
                let leader = self.cluster.leader().filter(|_| self.rng.chance(50));
                self.cluster.isolate(&[leader.unwrap_or(id)]);
            }
            4 => {
                let other = self.anybody();
                self.cluster.cut.insert((id, other));
            }
            _ => self.cluster.heal(),
        }
    }

    fn move_a_message(&mut self) {
        if self.cluster.flights.is_empty() {
            return;
        }
        let flight = if self.rng.chance(70) {
            self.cluster.flights.remove(0)
        } else {
            let at = self.rng.below(self.cluster.flights.len());
            self.cluster.flights.swap_remove(at)
        };
        if self.rng.chance(5) {
            self.cluster.flights.push(flight.clone());
        }
        if !self.rng.chance(self.loss) {
            self.cluster.deliver(flight);
        }
    }

    fn propose(&mut self) {
        self.token += 1;
        let id = self.cluster.leader().unwrap_or(NodeId(1));
        let payload = Payload::Command(Bytes::from(self.token.to_string()));
        let time = LogTime(0);
        self.cluster.step(id, Input::Propose { token: Token(self.token), payload, time });
    }

    /// Requests a leadership transfer to this node, or to any node other than the leader.
    fn transfer(&mut self, to: NodeId) {
        self.token += 1;
        let token = Token(self.token);
        let to = self.rng.chance(70).then_some(to);
        let leader = self.cluster.leader().unwrap_or(NodeId(1));
        self.cluster.step(leader, Input::TransferLeadership { token, to });
    }

    /// Adds or removes a member. A removed node ID is never reused.
    fn change_members(&mut self) {
        let Some(leader) = self.cluster.leader() else { return };
        let members = self.cluster.raft(leader).membership().clone();
        if self.cluster.raft(leader).status().membership.voters.is_empty() || self.fixed {
            return;
        }
        let one = self.anybody();
        let comes = self.rng.chance(50) && self.ids.len() < 9;
        let id = if comes { NodeId(20 + self.ids.len() as u128) } else { one };
        if comes {
            self.cluster.join(id);
            self.ids.push(id);
        } else if !members.contains(id) {
            return;
        }
        let node = Node { name: id.to_string(), address: String::new(), level: 0 };
        let change = match self.rng.below(5) {
            0 => Change::AddLearner { id, node },
            1 | 2 if comes => Change::Replace { old: one, id, node },
            1..4 => Change::AddVoter { id, node },
            _ => Change::Remove { id: one },
        };
        self.token += 1;
        let token = if self.rng.chance(20) { Token::ZERO } else { Token(self.token) };
        self.cluster.step(leader, Input::ChangeMembership { token, change });
    }

    /// Refuses the node's pending write, as a full disk would.
    fn refuse_a_write(&mut self, id: NodeId) {
        if let Some(write) = self.cluster.member(id).pending.take() {
            self.cluster.step(id, Input::Fault(Fault::WriteRefused { write: write.id }));
        }
    }

    /// Answers a load. A load for replication sometimes fails or returns fewer entries.
    fn answer_a_load(&mut self, id: NodeId) {
        let member = self.cluster.member(id);
        let Some(wanted) = member.wanted.pop_front() else { return };
        let mut result = member.store.read(wanted.from, wanted.to, wanted.bytes_max);
        // An error is fatal if the state machine needs the entries, so such a load is only
        // shortened.
        let applies = member.raft.as_ref().is_some_and(|r| wanted.from > r.status().applied);
        match self.rng.below(10) {
            0 if !applies => result = Err(LoadError::Failed),
            1 => result = result.map(|entries| entries.into_iter().take(1).collect()),
            _ => {}
        }
        self.cluster.step(id, Input::Loaded { load: wanted.load, result });
    }

    fn restart(&mut self, id: NodeId) {
        if self.cluster.members[&id].raft.is_none() {
            self.cluster.start(id);
            self.cluster.drain(id);
        }
    }

    /// Stops the faults. Within a bounded time, a leader must emerge and all members must commit a
    /// command.
    fn recover(&mut self, seed: u64) {
        self.cluster.heal();
        for id in self.ids.clone() {
            self.restart(id);
            while let Some(wanted) = self.cluster.member(id).wanted.pop_front() {
                let result =
                    self.cluster.member(id).store.read(wanted.from, wanted.to, wanted.bytes_max);
                self.cluster.step(id, Input::Loaded { load: wanted.load, result });
            }
            let member = self.cluster.member(id);
            member.slow_disk = false;
            member.slow_machine = false;
            member.slow_loads = false;
            self.cluster.persist(id);
            while !self.cluster.members[&id].applying.is_empty() {
                self.cluster.finish_apply(id);
            }
        }
        let ids = self.ids.clone();
        let fixed = self.fixed;
        // Only members are checked.
        let of = |c: &Cluster, leader: NodeId| {
            let members = c.raft(leader).membership().clone();
            ids.clone().into_iter().filter(move |id| members.contains(*id))
        };
        let settled = |c: &Cluster| {
            c.leader().is_some_and(|leader| {
                of(c, leader).all(|id| c.raft(id).leader() == Some(leader))
                    && c.raft(leader).membership().contains(leader)
            })
        };
        for _ in 0..20 {
            // Without pre-vote, candidates with short logs disrupt the candidates that can win.
            assert!(self.cluster.run_until(60_000, settled), "seed {seed}: no leader");
            self.propose();
            let token = self.token;
            let leader = self.cluster.leader().unwrap();
            let done = |c: &Cluster| {
                let last = c.raft(leader).last().index;
                matches!(c.answer(leader, token), Some(Ok(_)))
                    && of(c, leader).all(|id| c.raft(id).status().applied == last)
                    && (fixed || !c.raft(leader).membership().is_joint())
            };
            if self.cluster.run_until(3_000, done) {
                return self.nothing_is_lost(seed, leader);
            }
        }
        panic!("seed {seed}: no progress after the faults");
    }

    fn nothing_is_lost(&self, seed: u64, leader: NodeId) {
        let checker = self.cluster.checker.as_ref().unwrap();
        let store = &self.cluster.members[&leader].store;
        for (token, index) in &checker.acknowledged {
            let command = Payload::Command(Bytes::from(token.0.to_string()));
            assert_eq!(store.get(*index).unwrap().payload, command, "seed {seed}: lost {token}");
        }
        let members = self.cluster.raft(leader).membership();
        for id in self.ids.iter().filter(|id| members.contains(**id)) {
            assert_eq!(self.cluster.members[id].store.entries, store.entries, "seed {seed}: {id}");
        }
    }
}

/// Sets up logs as if the leader of term 1 had sent a membership change to only some nodes.
fn begin_a_change(rng: &mut Rng, cluster: &mut Cluster, ids: &[NodeId]) {
    let mut joint = Membership::of(ids.iter().copied());
    joint.outgoing = cluster.membership.voters.clone();
    joint.voters = rng.some_of(ids);
    joint.learners = ids.iter().copied().filter(|id| !joint.is_voter(*id)).collect();
    if cluster.membership.is_joint() {
        return;
    }
    let payload = Payload::Membership(Box::new(joint));
    let entry = Entry { term: Term(1), index: Index(1), time: LogTime(0), payload };
    for id in ids {
        let store = &mut cluster.member(*id).store;
        store.hard = HardState { term: Term(1), vote: Some(ids[0]) };
        if rng.chance(40) {
            store.entries = vec![entry.clone()];
        }
    }
}

const STEPS: usize = 6_000;

/// How many commands were answered and how many terms had a leader while the faults lasted.
fn chaos(seed: u64, options: Options) -> [usize; 2] {
    let mut chaos = Chaos::new(seed, options);
    (0..STEPS).for_each(|_| chaos.step());
    let checker = chaos.cluster.checker.as_ref().unwrap();
    let done = [checker.acknowledged.len(), checker.leaders.len()];
    chaos.recover(seed);
    done
}

/// Runs the schedules, and checks that they made enough progress to be meaningful.
fn all_of(seeds: std::ops::Range<u64>, options: Options) {
    let count = usize::try_from(seeds.end - seeds.start).unwrap();
    let mut answered = 0;
    let mut led = 0;
    for [answers, leaders] in seeds.map(|seed| chaos(seed, options)) {
        answered += answers;
        led += leaders;
    }
    assert!(answered > 30 * count && led > 2 * count, "{answered} answers, {led} leaders");
}

fn seeds() -> u64 {
    std::env::var("SKIFF_SEEDS").ok().and_then(|text| text.parse().ok()).unwrap_or(300)
}

#[test]
fn every_schedule_is_safe_and_ends_in_agreement() {
    all_of(0..seeds(), Options::default());
}

#[test]
fn schedules_are_safe_without_pre_vote_and_check_quorum() {
    let options = Options {
        pre_vote: false,
        check_quorum: false,
        refuse_while_led: false,
        ..Options::default()
    };
    all_of(1_000_000..1_000_000 + seeds(), options);
}

/// With a fixed membership, the original's protocol is plain Raft.
#[test]
fn schedules_are_safe_with_2014_rules_and_fixed_membership() {
    all_of(2_000_000..2_000_000 + seeds() / 2, Options::foreign());
}

/// Setting the membership externally at any time can lose entries, as in the original. Even so, no
/// node panics or breaks its own invariants, although it stops if committed entries conflict.
#[test]
fn setting_members_at_any_time_breaks_no_invariant() {
    for seed in 0..seeds() / 2 {
        let mut chaos = Chaos::new(3_000_000 + seed, Options::foreign());
        chaos.cluster.may_stop = true;
        chaos.cluster.checker = None;
        for _ in 0..1_000 {
            if chaos.rng.chance(5) {
                let id = chaos.anybody();
                let ids = chaos.ids.clone();
                let membership = Membership::of(chaos.rng.some_of(&ids));
                chaos.cluster.step(id, Input::SetMembership { membership: Box::new(membership) });
            }
            chaos.step();
        }
        for member in chaos.cluster.members.values() {
            let stopped = member.stopped.as_ref();
            assert!(
                stopped.is_none_or(|f| matches!(f, skiff_core::Fatal::CommittedConflict { .. })),
                "seed {seed}: {stopped:?}"
            );
        }
    }
}

/// Replaying the recorded inputs of a whole cluster run gives the same outputs.
#[test]
fn a_recorded_run_replays_exactly() {
    let mut compared = 0;
    for seed in 0..20 {
        let mut chaos = Chaos::new(4_000_000 + seed, Options::default());
        chaos.cluster.trace = Some(Vec::new());
        chaos.ids.clone().into_iter().for_each(|id| chaos.cluster.start(id));
        (0..STEPS).for_each(|_| chaos.step());
        let history = chaos.cluster.trace.take().unwrap();
        compared += history.len();
        let mut nodes = std::collections::BTreeMap::new();
        for one in history {
            match one.what {
                Happened::Started(with) => {
                    let (config, recovered) = *with;
                    nodes.insert(one.node, Raft::new(one.now, config, recovered).unwrap());
                }
                Happened::Given(input) | Happened::Followed(input) => {
                    if let Some(raft) = nodes.get_mut(&one.node) {
                        raft.step(one.now, input);
                    }
                }
                Happened::Polled(output) => {
                    assert_eq!(nodes.get_mut(&one.node).unwrap().poll(), output, "seed {seed}");
                }
            }
        }
    }
    assert!(compared > 50_000, "only {compared}");
}

#[test]
fn three_nodes_agree() {
    let mut cluster = Cluster::new(&[1, 2, 3], |_| {});
    let leader = cluster.elect();
    cluster.propose(leader, 1, "a");
    cluster.settle();
    assert_eq!(cluster.members[&leader].answered[&Token(1)], Ok(Index(2)));
    for id in [1, 2, 3].map(NodeId) {
        assert_eq!(cluster.commands(id), ["a"]);
    }
    assert!(cluster.now > Instant(0));
}
