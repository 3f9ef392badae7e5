//! A seeded simulation of a cluster in virtual time. Messages are lost, delayed and duplicated.
//! Saves are slow, fail, or are interrupted by a crash. The checkers run at every step.

mod checkers;
mod legacy;

use std::{
    collections::{BTreeMap, BTreeSet},
    fmt,
};

use bytes::Bytes;
use fastrand::Rng;
use skiff_core::Instant;
use skiff_original::{
    Answer, Entry, Event, Input, Node, Output, Question, Save, Saved, Settings, Unanswered,
};

use self::{checkers::Checkers, legacy::Old};

pub(crate) const MS: u64 = 1_000_000;

/// The fault settings. Probabilities are in thousandths, and durations are in milliseconds.
#[derive(Clone, Debug)]
pub(crate) struct Plan {
    pub(crate) nodes: usize,
    /// The number of additional peers that behave like the original's: they follow and vote, and
    /// omit optional fields.
    pub(crate) old: usize,
    /// Whether peers are identified by address instead of by ID.
    pub(crate) addresses: bool,
    pub(crate) calls_at_once: usize,
    pub(crate) lost: u64,
    pub(crate) failed: u64,
    pub(crate) repeated: u64,
    pub(crate) delay: u64,
    pub(crate) save: u64,
    pub(crate) save_fails: u64,
    pub(crate) apply: u64,
    pub(crate) crashes: u64,
    /// The duration of the fault phase.
    pub(crate) faults: u64,
}

impl Plan {
    pub(crate) fn of_seed(seed: u64) -> Self {
        let mut rng = Rng::with_seed(seed);
        let mut upto = |most: u64| if rng.bool() { 0 } else { rng.u64(0..=most) };
        let lost = upto(200);
        let failed = upto(100);
        let repeated = upto(100);
        let delay = upto(30);
        let save = upto(60);
        let save_fails = upto(50);
        let apply = upto(20);
        let crashes = upto(8);
        let nodes = rng.usize(1..=5);
        let old = if nodes > 2 { rng.usize(0..=2) } else { 0 };
        let calls_at_once = if rng.u8(0..4) == 0 { rng.usize(2..=8) } else { 1 };
        let addresses = rng.bool();
        let faults = rng.u64(1_000..=6_000);
        Self {
            nodes,
            old,
            addresses,
            calls_at_once,
            lost,
            failed,
            repeated,
            delay,
            save,
            save_fails,
            apply,
            crashes,
            faults,
        }
    }
}

/// A future event.
enum Scheduled {
    Due,
    Asked { from: usize, from_run: u32, question: Question, theirs: u64 },
    Answered { peer: usize, call: u64, answer: Option<Answer> },
    Saved(Save),
    Applied(u64),
    Started,
}

/// A node's durable state.
#[derive(Clone, Default)]
pub(crate) struct Disk {
    pub(crate) term: u64,
    pub(crate) voted_for: Option<String>,
    pub(crate) log: Vec<Entry>,
    pub(crate) applied: u64,
}

/// A node and its simulated environment.
#[derive(Default)]
pub(crate) struct Member {
    pub(crate) node: Option<Node>,
    pub(crate) disk: Disk,
    /// The save in progress, which may or may not survive a crash.
    pending: Option<Save>,
    pub(crate) applied: Vec<Entry>,
    run: u32,
    armed: Option<u64>,
    /// The unanswered calls on each current connection.
    open: BTreeMap<usize, BTreeSet<u64>>,
    /// Unanswered calls from peers: the caller, its run, its ID for the call, and the request.
    asked: BTreeMap<u64, (usize, u32, u64, Question)>,
}

pub(crate) struct World {
    plan: Plan,
    rng: Rng,
    pub(crate) now: u64,
    pub(crate) members: Vec<Member>,
    old: Vec<Old>,
    queue: BTreeMap<(u64, u64), (usize, u32, Scheduled)>,
    number: u64,
    calm: bool,
    pub(crate) checkers: Checkers,
    pub(crate) events: u64,
}

impl World {
    pub(crate) fn new(seed: u64, plan: Plan) -> Self {
        let members = (0..plan.nodes).map(|_| Member::default()).collect();
        let old = (0..plan.old).map(|_| Old::default()).collect();
        let mut world = Self {
            plan,
            rng: Rng::with_seed(seed ^ 0xd1ce),
            now: 0,
            members,
            old,
            queue: BTreeMap::new(),
            number: 0,
            calm: false,
            checkers: Checkers::default(),
            events: 0,
        };
        (0..world.plan.nodes).for_each(|at| world.start(at));
        world
    }

    fn cluster_size(&self) -> usize {
        self.plan.nodes + self.plan.old
    }

    pub(crate) fn id(at: usize) -> String {
        format!("id-{at}")
    }

    /// The name by which peers join this node.
    fn name(&self, at: usize) -> String {
        if self.plan.addresses { format!("tcp://10.0.0.{at}") } else { Self::id(at) }
    }

    /// The peers of `at`, in the order in which `at` numbers them.
    fn peers_of(&self, at: usize) -> Vec<usize> {
        (0..self.cluster_size()).filter(|other| *other != at).collect()
    }

    fn chance(&mut self, thousandths: u64) -> bool {
        !self.calm && self.rng.u64(0..1_000) < thousandths
    }

    fn span(&mut self, most: u64) -> u64 {
        let most = if self.calm { most.min(5) } else { most };
        self.rng.u64(0..=most * MS) + 50_000
    }

    fn after(&mut self, span: u64, at: usize, what: Scheduled) {
        self.number += 1;
        let run = self.members.get(at).map_or(0, |member| member.run);
        self.queue.insert((self.now + span, self.number), (at, run, what));
    }

    fn start(&mut self, at: usize) {
        let settings = Settings {
            id: Self::id(at),
            heartbeat_interval: 50 * MS,
            min_election_timeout: 150 * MS,
            max_election_timeout: 300 * MS,
            calls_at_once: self.plan.calls_at_once,
            seed: self.rng.u64(..),
        };
        let member = &mut self.members[at];
        let Disk { term, voted_for, log, applied } = member.disk.clone();
        let saved = Saved { term, voted_for, log: log.into_iter().collect(), applied };
        let node = Node::new(Instant(self.now), settings, saved).expect("it saved what can be");
        member.node = Some(node);
        self.step(at, Input::Timeout);
        for peer in self.peers_of(at) {
            self.step(at, Input::Joined { name: self.name(peer) });
        }
    }

    fn crash(&mut self, at: usize) {
        let landed = self.rng.bool();
        let member = &mut self.members[at];
        if let Some(save) = member.pending.take()
            && landed
        {
            write(&mut member.disk, &save);
        }
        *member = Member {
            disk: std::mem::take(&mut member.disk),
            applied: std::mem::take(&mut member.applied),
            run: member.run + 1,
            ..Member::default()
        };
        let pause = self.span(500);
        self.after(pause, at, Scheduled::Started);
    }

    pub(crate) fn step(&mut self, at: usize, input: Input) {
        let Some(node) = &mut self.members[at].node else { return };
        node.step(Instant(self.now), input);
        while let Some(output) = self.members[at].node.as_mut().and_then(Node::poll) {
            self.perform(at, output);
        }
        let member = &mut self.members[at];
        let deadline = member.node.as_ref().and_then(Node::deadline).map(|due| due.0);
        if let Some(due) = deadline.filter(|due| member.armed.is_none_or(|armed| *due < armed)) {
            member.armed = Some(due);
            self.after(due.saturating_sub(self.now), at, Scheduled::Due);
        }
    }

    fn perform(&mut self, at: usize, output: Output) {
        match output {
            Output::Save(save) => {
                assert!(self.members[at].pending.is_none(), "two saves at once");
                self.members[at].pending = Some(save.clone());
                let span = self.span(self.plan.save);
                self.after(span, at, Scheduled::Saved(save));
            }
            Output::Apply { first, entries, tokens } => {
                let last = first + entries.len() as u64 - 1;
                for (index, entry) in (first..).zip(entries) {
                    self.checkers.check_apply(at, &self.members[at].disk, index, &entry);
                    let member = &mut self.members[at];
                    assert_eq!(index, member.applied.len() as u64 + 1, "applied out of order");
                    member.applied.push(entry);
                    member.disk.applied = index;
                }
                for (index, _) in tokens {
                    let at = usize::try_from(index).unwrap() - 1;
                    let disks = self.members.iter().map(|member| &member.disk.log);
                    let logs = disks.chain(self.old.iter().map(|old| &old.log));
                    let holders = logs.filter(|log| log.get(at) == self.checkers.agreed(index));
                    let quorum = self.cluster_size() / 2 + 1;
                    assert!(holders.count() >= quorum, "{index} is told before it is saved");
                    self.checkers.acknowledged(index);
                }
                let span = self.span(self.plan.apply);
                self.after(span, at, Scheduled::Applied(last));
            }
            Output::Call { peer, call, question } => self.call(at, peer, call, question),
            Output::Reconnect { peer } => {
                self.members[at].open.remove(&peer);
            }
            Output::Reply { call, answer } => self.reply(at, call, answer),
            Output::Event(Event::Conflict { leader, index }) => {
                panic!("{leader} wants entry {index} of {at} replaced")
            }
            Output::Stop(fatal) => panic!("node {at} stops: {fatal}"),
            Output::Refused { .. } | Output::Event(_) => {}
        }
    }

    fn call(&mut self, at: usize, peer: usize, call: u64, question: Question) {
        self.checkers.check_request(at, &self.members[at].disk, &question);
        let open = self.members[at].open.entry(peer).or_default();
        open.insert(call);
        assert!(open.len() <= self.plan.calls_at_once, "too many calls without an answer");
        if self.chance(self.plan.lost) {
            return;
        }
        if self.chance(self.plan.failed) {
            let span = self.span(self.plan.delay);
            let failed = Scheduled::Answered { peer, call, answer: None };
            return self.after(span, at, failed);
        }
        let to = self.peers_of(at)[peer];
        let from_run = self.members[at].run;
        for _ in 0..=usize::from(self.chance(self.plan.repeated)) {
            let span = self.span(self.plan.delay);
            let question = question.clone();
            let asked = Scheduled::Asked { from: at, from_run, question, theirs: call };
            self.after(span, to, asked);
        }
    }

    fn reply(&mut self, at: usize, call: u64, answer: Result<Answer, Unanswered>) {
        let asked = self.members[at].asked.remove(&call);
        let (from, run, theirs, question) = asked.expect("each call is answered once");
        if let Ok(answer) = answer {
            self.checkers.check_response(at, &self.members[at].disk, &question, answer);
        }
        self.send_back(at, from, run, theirs, answer.ok());
    }

    fn send_back(&mut self, at: usize, to: usize, run: u32, call: u64, answer: Option<Answer>) {
        if self.members[to].run != run || self.chance(self.plan.lost) {
            return;
        }
        let peer = self.peers_of(to).iter().position(|one| *one == at).expect("it called");
        for _ in 0..=usize::from(self.chance(self.plan.repeated)) {
            let span = self.span(self.plan.delay);
            self.after(span, to, Scheduled::Answered { peer, call, answer });
        }
    }

    fn run_next_event(&mut self) {
        let ((now, _), (at, run, what)) = self.queue.pop_first().expect("nodes are never idle");
        self.now = now;
        self.events += 1;
        if let Scheduled::Asked { from, from_run, question, theirs } = what {
            return self.ask(at, from, from_run, question, theirs);
        }
        if self.members[at].run != run {
            return;
        }
        match what {
            Scheduled::Due => {
                self.members[at].armed = None;
                self.step(at, Input::Timeout);
            }
            Scheduled::Answered { peer, call, answer } => {
                if let Some(open) = self.members[at].open.get_mut(&peer) {
                    open.remove(&call);
                }
                self.step(at, Input::Answered { peer, call, answer });
            }
            Scheduled::Saved(save) => {
                let fails = self.chance(self.plan.save_fails);
                let leaves_a_trace = self.rng.bool();
                let member = &mut self.members[at];
                member.pending = None;
                if !fails || leaves_a_trace {
                    write(&mut member.disk, &save);
                }
                self.step(at, Input::Saved { save: save.save, done: !fails });
            }
            Scheduled::Applied(index) => self.step(at, Input::Applied { index }),
            Scheduled::Started => self.start(at),
            Scheduled::Asked { .. } => {}
        }
    }

    fn ask(&mut self, at: usize, from: usize, run: u32, question: Question, theirs: u64) {
        if let Some(old) = at.checked_sub(self.plan.nodes) {
            let answer = self.old[old].answer(question, &mut self.rng);
            return self.send_back(at, from, run, theirs, Some(answer));
        }
        if self.members[at].node.is_none() {
            return;
        }
        self.number += 1;
        let call = self.number;
        self.members[at].asked.insert(call, (from, run, theirs, question.clone()));
        let peer = self.peers_of(at).iter().position(|one| *one == from).expect("it is a peer");
        self.step(at, Input::Called { peer, call, question });
    }

    /// Runs the plan's fault phase, and submits occasional commands.
    pub(crate) fn run_with_faults(&mut self) {
        let end = self.plan.faults * MS;
        while self.now < end {
            self.run_next_event();
            if self.rng.u8(0..8) == 0 {
                self.command();
            }
            if self.chance(self.plan.crashes) && self.rng.u8(0..4) == 0 {
                let at = self.rng.usize(0..self.plan.nodes);
                if self.members[at].node.is_some() {
                    self.crash(at);
                }
            }
        }
        self.calm = true;
    }

    pub(crate) fn command(&mut self) {
        let at = self.rng.usize(0..self.plan.nodes);
        self.number += 1;
        let command = Bytes::from(format!("{{\"n\":{}}}", self.number));
        self.step(at, Input::Command { token: self.number, command });
    }

    /// Runs for up to `ms` milliseconds, and returns whether `done` became true.
    pub(crate) fn until(&mut self, ms: u64, done: impl Fn(&Self) -> bool) -> bool {
        let end = self.now + ms * MS;
        while self.now < end {
            if done(self) {
                return true;
            }
            self.run_next_event();
        }
        false
    }
}

impl fmt::Debug for World {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "at {} ms, old: {:?}", self.now / MS, self.old)?;
        for node in self.members.iter().filter_map(|member| member.node.as_ref()) {
            let mut status = node.raft().status();
            status.membership = Default::default();
            writeln!(f, "{status:?}")?;
        }
        Ok(())
    }
}

/// Applies a save to the disk, as a persistence provider would.
fn write(disk: &mut Disk, save: &Save) {
    disk.term = save.term;
    disk.voted_for.clone_from(&save.voted_for);
    let keep = usize::try_from(save.keep).expect("a small log");
    assert!(keep <= disk.log.len(), "a gap in the log that is saved");
    disk.log.truncate(keep);
    disk.log.extend(save.entries.iter().cloned());
}
