//! Process startup and termination.

use std::collections::BTreeMap;

use skiff_replica::{
    Index, Replica, Standing, Start,
    core::NodeId,
    storage::{LogReader, OnLostData, Opening, Recovered, SnapshotStore, StoreError},
};
use skiff_wal::{
    Log, LogId, Opened, Options,
    disk::{
        Disk,
        sim::{Fate, PAGE, SimDisk, Unsynced},
    },
};

use super::{
    Step, World,
    node::{Folder, Process},
    queue::Event,
};
use crate::{
    checker::ledger::Left,
    failure::Failure,
    plan::{Damage, Fault, Forming, MS, Mode, NodeSettings, Point},
    random::mix,
};

/// One in this many recoveries is repeated to check that it is idempotent.
const TWICE_IN: u32 = 8;
/// The marker batch written when a log is opened fills one page.
const OPEN_MARKER_BYTES: usize = PAGE;
/// How many of the newest entries are read back after recovery. The others are read when applied.
const READ_BACK: u64 = 16;

impl World<'_, '_> {
    /// Starts a process on the node's directory, unless one is running.
    pub(super) fn start(&mut self, node: usize) -> Step {
        if self.nodes[node].process.is_some() || self.nodes[node].given_up.is_some() {
            return Ok(());
        }
        self.nodes[node].starts += 1;
        if let Some(keeps_name) = self.nodes[node].bootstraps_again.take() {
            self.bootstrap_again(node, keeps_name)?;
        }
        let recovery =
            self.nodes[node].take_due_crash(|point| matches!(point, Point::InRecovery(_)));
        if let Some((Point::InRecovery(operations), down)) = recovery {
            return self.fail_recovery(node, operations, down);
        }
        self.check_twice(node)?;
        self.watch_disk(node);
        let opened = self.open(node, &self.nodes[node].disk);
        if self.watch_opening(node) {
            return Ok(());
        }
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => return self.start_lost(node, error),
        };
        self.watch_opened(node, &opened)?;
        self.nodes[node].tail.opened();
        let begun = self.recovered(node, &opened)?;
        let applier = match self.open_machine(node, &opened) {
            Ok(applier) => applier,
            Err(error) => return self.cannot_open(node, &error, false),
        };
        let replica = match self.replica(node, &opened, applier.opened_at()) {
            Ok(replica) => replica,
            Err(error) => return self.cannot_open(node, &error, false),
        };
        if replica.identity().standing == Standing::Lost {
            self.reached.damage_found += 1;
            self.record_data_loss(node);
        }
        self.note_opened(node, &*applier);
        let Opened { log, snapshots, .. } = opened;
        let folder = (Folder::Open(Box::new(log)), self.options(node));
        self.nodes[node].process = Some(Process::new(replica, folder, snapshots, applier));
        self.trace(node, |_| begun);
        self.begin(node)
    }

    /// Initializes a started process and runs its first jobs.
    pub(super) fn begin(&mut self, node: usize) -> Step {
        self.nodes[node].is_hurt = false;
        self.report_timer(node, true)?;
        self.schedule_record(node);
        self.notify_peers(node);
        if self.plan.knobs.reserve_bytes.is_some() {
            self.poll_free_space(node);
        }
        self.drain(node)
    }

    /// Random numbers that a node draws at a start.
    fn drawn(&self, node: usize, what: u64) -> u128 {
        let state = &self.nodes[node];
        let life = u64::from(state.wiped) << 16 ^ state.starts << 24;
        let low = mix(self.plan.seed ^ (node as u64) << 8 ^ life ^ what);
        u128::from(low) << 64 | u128::from(mix(low))
    }

    pub(super) fn options(&self, node: usize) -> Options {
        let fresh_log = LogId(self.drawn(node, 2 << 40));
        Options { segment_size: self.plan.knobs.segment_bytes, fresh_log }
    }

    pub(super) fn opening(&self, node: usize) -> Opening {
        Opening {
            cluster: "sim".to_owned(),
            name: Some(format!("n{node}")),
            fresh_name: String::new(),
            fresh_node: NodeId(self.drawn(node, 1 << 40)),
            on_lost_data: OnLostData::Mend,
            // A removed node rejoins as a new node when it restarts.
            rejoin: true,
        }
    }

    pub(super) fn open(&self, node: usize, disk: &SimDisk) -> Result<Opened<SimDisk>, StoreError> {
        Log::open(disk.clone(), &self.opening(node), self.options(node))
    }

    pub(super) fn replica(
        &self,
        node: usize,
        opened: &Opened<SimDisk>,
        machine: skiff_replica::Opened,
    ) -> Result<Replica, String> {
        let (identity, log) = (opened.identity.clone(), opened.recovered.clone());
        let start = Start::of(identity, log, &opened.snapshots, machine);
        self.replica_of(node, start.map_err(|error| error.to_string())?)
    }

    pub(super) fn replica_of(&self, node: usize, start: Start) -> Result<Replica, String> {
        let (state, start) = (&self.nodes[node], start.or_lost(OnLostData::Mend));
        let draw = mix(self.plan.seed ^ mix((node as u64) << 32 ^ state.starts));
        let instance = u128::from(mix(draw)) << 64 | u128::from(draw);
        let NodeSettings { policy, min_election_timeout } = self.settings[node];
        let mut config = self.plan.knobs.config(draw);
        config.min_election_timeout = min_election_timeout.unwrap_or(config.min_election_timeout);
        let mut settings = self.workload.settings(config, mix(draw ^ 7), instance);
        settings.address = self.address(node);
        settings.named = true;
        settings.has_peers = self.nodes.len() > 1;
        // A learner may not replace a voter, so a node that lost its data returns as a voter.
        settings.learner = self.plan.knobs.learner == Some(node) && state.wiped == 0;
        settings.forward = self.plan.knobs.forward;
        settings.sessions_max = self.plan.knobs.sessions_max;
        settings.sessions_bytes = self.plan.knobs.sessions_bytes;
        settings.snapshots = self.plan.knobs.snapshots();
        settings.marks = self.plan.knobs.marks();
        settings.compare_every = self.plan.knobs.compare_every;
        if let Some(bytes) = self.plan.knobs.genesis_bytes {
            settings.genesis_bytes = bytes;
        }
        settings.reserve_bytes = self.plan.knobs.reserve_bytes.unwrap_or_default();
        let now = state.clock.shows(self.now);
        Replica::with_policy(now, settings, policy, start).map_err(|error| error.to_string())
    }

    fn notify_peers(&mut self, node: usize) {
        if self.nodes[node].waits {
            return;
        }
        let run = self.nodes[node].run;
        for peer in 0..self.nodes.len() {
            let at = match self.plan.knobs.forming {
                Forming::Closed => self.now,
                Forming::Joins => self.now + self.random.process.u64(0..300 * MS),
                Forming::Pairs if peer / 2 == node / 2 => self.now,
                // A peer list built from joins closes after 3 s without a change.
                Forming::Pairs => self.now + self.random.process.u64(200 * MS..2_000 * MS),
            };
            self.queue.push(at, node, run, Event::Join(peer));
        }
        if self.nodes.len() == 1 {
            self.queue.push(self.now, node, run, Event::Bootstrap);
        } else if self.plan.knobs.forming == Forming::Closed {
            self.queue.push(self.now, node, run, Event::CloseList);
        }
    }

    /// Checks the result of a recovery. Returns a description for the trace.
    fn recovered(&mut self, node: usize, opened: &Opened<SimDisk>) -> Result<String, Failure> {
        let found = &opened.recovered;
        let before = self.judges.ledgers[node].node;
        let is_new = before != NodeId::default() && before != opened.identity.node;
        let returns = self.nodes[node].returns;
        if is_new && (self.has_churn() || returns) {
            // A node that was removed or lost its data rejoins with a new identity.
            self.reached.rejoins += u64::from(!returns);
            self.nodes[node].waits = self.plan.knobs.invited && !returns;
            self.judges.wiped(node);
            if self.plans_divergence() {
                self.nodes[node].wiped += 1;
                self.healing.wait_for_rejoin(self.now);
            }
        }
        let left = self.judges.recovered(node, opened.identity.node, found)?;
        self.reached.recoveries += u64::from(opened.identity.boot > 1);
        match left {
            Left::Nothing => {}
            Left::Lost => self.reached.writes_lost += 1,
            Left::Part => self.reached.writes_in_part += 1,
            Left::Whole => self.reached.writes_kept += 1,
        }
        let files = self.nodes[node].disk.list().unwrap_or_default();
        self.reached.segments +=
            files.iter().filter(|name| name.starts_with("log-")).count() as u64;
        self.reached.torn_tails += u64::from(found.remarks.iter().any(|r| r.contains("torn")));
        self.reached.holes += found.holes.len() as u64;
        self.nodes[node].lost = Some(lost(found)).filter(|_| !returns);
        let newest = opened.snapshots.positions().unwrap_or_default().pop();
        let kept = self.judges.ledgers[node].kept();
        if newest.map_or(Index::ZERO, |at| at.index) < kept && !self.nodes[node].is_damaged {
            let found =
                Err(format!("a snapshot at {kept} was durable, but the newest is {newest:?}"));
            self.judges.if_disks_reliable("recovery", found)?;
        }
        if self.judges.lenient {
            // The snapshot may have survived although earlier log writes were lost.
            newest.into_iter().for_each(|at| self.judges.ledgers[node].keeps(at));
        }
        let is_ahead = newest.is_some_and(|at| found.term_at(at.index) != Some(at.term));
        self.reached.begun_anew += u64::from(is_ahead && found.base.index.0 > 0);
        self.read_newest(node, &opened.log.reader(), found, READ_BACK)?;
        let (identity, remarks) = (&opened.identity, found.remarks.join("; "));
        Ok(format!(
            "starts as {}, boot {}, {:?}, log {} to {} {remarks}",
            identity.node, identity.boot, found.hard_state, found.base, found.last
        ))
    }

    /// Checks that a running process reads back its newest entries as they were written.
    pub(super) fn read_back(&self, node: usize, found: &Recovered, count: u64) -> Step {
        let Some(process) = &self.nodes[node].process else { return Ok(()) };
        self.read_newest(node, &process.reader, found, count)
    }

    fn read_newest(
        &self,
        node: usize,
        reader: &impl LogReader,
        found: &Recovered,
        count: u64,
    ) -> Step {
        let last = found.last.index;
        let lowest = found.holes.last().map_or(found.base, |hole| hole.last).index.0;
        let mut from = Index(last.0.saturating_sub(count).max(lowest)).next();
        while from <= last {
            let entries = match reader.read(from, last.next(), usize::MAX) {
                Ok(entries) if !entries.is_empty() => entries,
                Ok(_) => {
                    return Err(self.failure(
                        "recovery",
                        format!("reading the log at {from} returned no entries"),
                    ));
                }
                Err(_) if self.nodes[node].is_damaged => break,
                Err(error) => return Err(self.failure("recovery", format!("{from}: {error}"))),
            };
            for entry in &entries {
                self.judges.read_back(node, entry)?;
                from = entry.index.next();
            }
        }
        Ok(())
    }

    /// Checks that a second recovery gives the same result and leaves the files unchanged.
    fn check_twice(&mut self, node: usize) -> Step {
        let is_watched = self.watch.is_some();
        let is_first = self.nodes[node].starts < 2;
        if is_first || !is_watched && self.random.disk.u32(0..TWICE_IN) > 0 {
            return Ok(());
        }
        let disk = self.nodes[node].disk.fork();
        let Ok(first) = self.open(node, &disk) else { return Ok(()) };
        let (found, boot) = (first.recovered.clone(), first.identity.boot);
        drop(first);
        let before = content(&disk);
        if is_watched {
            disk.crash(|_| Fate::Drop);
        } else {
            disk.kill();
        }
        let second = match self.open(node, &disk) {
            Ok(second) => second,
            Err(error) => {
                return Err(
                    self.failure("recovery", format!("the second recovery failed: {error}"))
                );
            }
        };
        let mut again = second.recovered.clone();
        again.remarks.clone_from(&found.remarks);
        // A different batch may now be the evidence of the corruption.
        for (hole, before) in again.holes.iter_mut().zip(&found.holes) {
            hole.reason.clone_from(&before.reason);
        }
        if again != found || second.identity.boot != boot + 1 {
            let text = format!("the first recovery found {found:?}, the second {again:?}");
            return Err(self.failure("recovery", text));
        }
        drop(second);
        if let Some(name) = changed(&before, &content(&disk)) {
            return Err(self.failure("recovery", format!("the second recovery changed {name}")));
        }
        Ok(())
    }

    /// Cuts the power during recovery.
    fn fail_recovery(&mut self, node: usize, operations: u64, down: u64) -> Step {
        self.reached.crashes_in_recovery += 1;
        self.trace(node, |_| format!("loses power after {operations} operations of its recovery"));
        let operations = self.operations_left(node, operations);
        self.nodes[node].disk.halt_after(operations);
        let opened = self.open(node, &self.nodes[node].disk);
        drop(opened);
        self.cut_power(node);
        self.queue.push(self.now + down, node, 0, Event::Start);
        Ok(())
    }

    pub(super) fn cannot_open(
        &mut self,
        node: usize,
        error: &impl ToString,
        is_full: bool,
    ) -> Step {
        let words = error.to_string();
        self.trace(node, |_| format!("cannot start: {words}"));
        if self.nodes[node].may_stop && (is_full || !self.nodes[node].is_damaged) {
            // The disk failure was injected, so retry the start.
            self.nodes[node].disk.kill();
            let at = self.now + self.random.process.u64(10 * MS..500 * MS);
            self.queue.push(at, node, 0, Event::Start);
            return Ok(());
        }
        if !self.nodes[node].is_damaged {
            return Err(self.failure("recovery", format!("n{node} cannot start: {words}")));
        }
        self.reached.damage_found += 1;
        self.nodes[node].given_up = Some(words);
        self.nodes[node].lost = None;
        Ok(())
    }

    /// Kills the process, with a power cut if `power` is set, and restarts it after `down`.
    pub(super) fn end_process(&mut self, node: usize, power: bool, down: u64) {
        if self.nodes[node].process.is_none() {
            return;
        }
        self.trace(node, |_| if power { "loses power" } else { "is killed" }.to_owned());
        self.write_partially(node);
        self.interrupt_record(node);
        let Some(process) = self.nodes[node].process.take() else { return };
        if power {
            self.reached.power_cuts += 1;
            self.cut_power(node);
        } else {
            self.reached.crashes += 1;
            self.nodes[node].disk.kill();
        }
        self.fail_pending_requests(&process.calls);
        drop(process);
        let is_put_back =
            |fault: &Fault| matches!(fault, Fault::Damage { damage: Damage::RollBack, .. });
        let keeps = match self.plan.mode {
            Mode::Unlimited => self.random.disk.bool(),
            // Keep the oldest image, so that a rollback restores stale data.
            Mode::Crash => self.nodes[node].image.is_none() && self.plan.has_fault(is_put_back),
            Mode::Recoverable => false,
        };
        if keeps {
            self.nodes[node].image = Some(self.nodes[node].disk.fork());
        }
        self.after_end(node, down);
    }

    /// Cleans up after a process: breaks its connections and schedules the restart.
    pub(super) fn after_end(&mut self, node: usize, down: u64) {
        let state = &mut self.nodes[node];
        state.run += 1;
        (state.paused, state.turn, state.busy_until) = (None, None, 0);
        state.leaves = None;
        state.offers.clear();
        self.judges.ended(node, self.nodes[node].belongs);
        self.crash_machine(node);
        for end in self.network.drop_node(node) {
            let at = self.now + self.random.network.u64(0..200 * MS);
            let run = self.nodes[end.node].run;
            self.queue.push(at, end.node, run, Event::Down { link: end.link });
        }
        if down < u64::MAX {
            self.queue.push(self.now + down, node, 0, Event::Start);
        }
    }

    /// Executes a random prefix of the writes in flight.
    fn write_partially(&mut self, node: usize) {
        let part = self.random.disk.u64(0..6);
        let operations = self.operations_left(node, part.saturating_sub(1));
        let state = &mut self.nodes[node];
        let Some(process) = &mut state.process else { return };
        // Either the snapshot write or the log write may be further along.
        if let Some(job) = process.snapshot_jobs.front().cloned().filter(|_| part % 2 == 1) {
            self.reached.crashes_in_snapshot += 1;
            state.disk.halt_after(operations);
            let _done = process.work_on_snapshot(&job);
        }
        let Some(job) = process.disk_jobs.front().cloned() else { return };
        if part > 0 {
            state.disk.halt_after(operations);
            let _done = process.work_on_disk(&job);
        }
    }

    /// Keeps, drops or tears each unsynced operation, and may destroy its pages.
    pub(super) fn cut_power(&mut self, node: usize) {
        if self.watch_power(node) {
            return;
        }
        let random = &mut self.random.disk;
        let (pages, mut destroyed) = (&mut self.random.pages, 0);
        let destroy = |_: &Unsynced, _| {
            let byte = (pages.u32(0..4) == 0).then(|| if pages.bool() { 0 } else { pages.u8(..) });
            destroyed += u64::from(byte.is_some());
            byte
        };
        self.nodes[node].disk.crash_destroying_pages(|operation| fate(random, operation), destroy);
        if destroyed > 0 {
            self.coverage.pages_destroyed += destroyed;
            self.trace(node, |_| format!("pages destroyed by the power cut: {destroyed}"));
        }
    }
}

/// The log ranges lost to corruption.
pub(super) fn lost(found: &Recovered) -> Vec<(Index, Index)> {
    found.holes.iter().map(|hole| (hole.first, hole.last.index)).collect()
}

fn fate(random: &mut fastrand::Rng, operation: &Unsynced) -> Fate {
    match random.u32(0..4) {
        0 => Fate::Keep,
        1 => Fate::Drop,
        // Torn in sectors, or in pages.
        2 => Fate::Tear((0..operation.sectors()).map(|_| random.bool()).collect()),
        _ => {
            let pages: Vec<bool> = (0..=operation.sectors() / 8).map(|_| random.bool()).collect();
            Fate::Tear((0..operation.sectors()).map(|sector| pages[sector / 8]).collect())
        }
    }
}

impl World<'_, '_> {
    /// Whether the node's identity records it as a cluster member.
    pub(super) fn is_member(&self, node: usize) -> bool {
        let process = self.nodes[node].process.as_ref();
        process.is_some_and(|process| process.replica.identity().standing == Standing::Member)
    }
}

/// The files of a directory and their contents, except the one with the boot counter.
fn content(disk: &SimDisk) -> BTreeMap<String, Vec<u8>> {
    let files = disk.list().unwrap_or_default().into_iter().filter(|name| name != "IDENTITY");
    files.filter_map(|name| disk.content(&name).map(|content| (name, content))).collect()
}

/// The first file that changed, ignoring the marker that each start appends to the log.
fn changed<'f>(
    before: &'f BTreeMap<String, Vec<u8>>,
    after: &BTreeMap<String, Vec<u8>>,
) -> Option<&'f str> {
    let mut left = OPEN_MARKER_BYTES;
    let mut is_same = |name: &String, old: &Vec<u8>| {
        let Some(new) = after.get(name).filter(|new| new.len() == old.len()) else { return false };
        if new == old {
            return true;
        }
        let differ = |at: &usize| old[*at] != new[*at];
        let mut places = (0..old.len()).filter(differ);
        let Some(first) = places.next() else { return true };
        let span = places.next_back().unwrap_or(first) + 1 - first;
        let is_mark = name.starts_with("log-") && span <= left;
        left = 0;
        is_mark
    };
    before.iter().find(|(name, old)| !is_same(name, old)).map(|(name, _)| &**name)
}
