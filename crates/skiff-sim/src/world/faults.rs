//! Injects the plan's faults.

use skiff_wal::disk::{Disk, sim::SimDisk};

use super::{Step, World, queue::Event};
use crate::plan::{Action, Cut, Damage, Fault, Lie, Mode, Point, Who};

impl World<'_, '_> {
    /// Resolves a fault's target to a node.
    pub(super) fn find(&self, who: Who) -> usize {
        let count = self.nodes.len();
        match who {
            Who::Node(node) => node % count,
            Who::Leader => self.leader().unwrap_or(0),
            Who::Follower(places) => {
                (self.leader().unwrap_or(0) + 1 + places % count.max(2).saturating_sub(1)) % count
            }
        }
    }

    /// The leader with the highest term.
    pub(super) fn leader(&self) -> Option<usize> {
        let term = |node: usize| {
            let raft = self.nodes[node].process.as_ref()?.replica.raft()?;
            raft.is_leader().then(|| raft.term())
        };
        (0..self.nodes.len()).filter(|node| term(*node).is_some()).max_by_key(|node| term(*node))
    }

    pub(super) fn fault(&mut self, number: usize) -> Step {
        if self.calm {
            return Ok(());
        }
        let now = self.now;
        let until = |nanos: u64| now.saturating_add(nanos);
        let fault = match self.plan.actions[number].1 {
            Action::Fault(fault) => fault,
            Action::Demote { receiver, target } => {
                return self.request_demotion(self.find(receiver), self.find(target));
            }
            Action::StallMachine { target, nanos } => {
                let nodes =
                    target.map_or(0..self.nodes.len(), |it| self.find(it)..self.find(it) + 1);
                nodes.for_each(|node| self.stall_state_machine(node, until(nanos)));
                return Ok(());
            }
        };
        match fault {
            Fault::Crash { who, power, down } => {
                let node = self.find(who);
                self.end_process(node, power, down);
            }
            Fault::CrashAt { who, point, after, down } => {
                let node = self.find(who);
                self.nodes[node].armed.push((point, after, down));
                // Force a restart, so that there is a recovery to interrupt.
                if matches!(point, Point::InRecovery(_)) {
                    self.nodes[node].armed.retain_mut(|(point, after, _)| {
                        *after = if matches!(point, Point::InRecovery(_)) { 0 } else { *after };
                        true
                    });
                    self.end_process(node, true, down);
                }
            }
            Fault::Pause { who, nanos } => {
                let (node, at) = (self.find(who), until(nanos));
                if self.nodes[node].process.is_some() && self.nodes[node].paused.is_none() {
                    self.reached.pauses += 1;
                    let arrived = self.nodes[node].turn.take();
                    self.nodes[node].paused = Some(arrived.unwrap_or_default());
                    self.trace(node, |_| "is paused".to_owned());
                    self.queue.push(at, node, 0, Event::Resume);
                }
            }
            Fault::Leap { who, nanos } => {
                let node = self.find(who);
                self.reached.leaps += 1;
                self.leaped = self.leaped.saturating_add(nanos);
                self.nodes[node].clock.jump_forward(nanos);
                self.trace(node, |_| format!("clock jumps forward by {nanos} ns"));
                if let Some(waiting) = self.inbox(node) {
                    waiting.push(Event::Wake);
                    return Ok(());
                }
                self.wake(node);
                return self.drain(node);
            }
            Fault::Cut { nanos, .. } => {
                let at = until(nanos);
                self.cut(number);
                self.queue.push(at, 0, 0, Event::Mend(number));
            }
            Fault::Clog { from, to, nanos } => {
                let until = until(nanos);
                let count = self.nodes.len();
                self.network.way(from % count, to % count).clogged_until = until;
            }
            Fault::LateAnswers { who, nanos } => {
                let (node, late, at) = (self.find(who), until(nanos), until(3 * nanos));
                let others = (0..self.nodes.len()).filter(|other| *other != node);
                let ways: Vec<_> = others.map(|other| (node, other)).collect();
                for (_, other) in &ways {
                    self.network.way(*other, node).clogged_until = late;
                    self.network.cut(node, *other);
                }
                self.reached.late_answers += 1;
                self.trace(node, |_| {
                    "incoming messages are delayed, outgoing messages are lost".to_owned()
                });
                self.cuts.push((number, ways));
                self.queue.push(at, 0, 0, Event::Mend(number));
            }
            Fault::SlowDisk { who, each, nanos } => {
                let (node, until) = (self.find(who), until(nanos));
                self.nodes[node].slow = (each, until);
            }
            Fault::SlowDisks { each, nanos } => {
                let until = until(nanos);
                self.nodes.iter_mut().for_each(|node| node.slow = (each, until));
            }
            Fault::Remove { asked, who, stays } => {
                let (asked, node) = (self.find(asked), self.find(who));
                if stays < u64::MAX {
                    self.queue.push(until(stays), node, 0, Event::Comeback);
                }
                return self.request_removal(asked, node);
            }
            Fault::Invite { asked, who, voter } => {
                return self.request_add(self.find(asked), self.find(who), voter);
            }
            Fault::Replace { asked, who, by, stays } => {
                let (asked, node, by) = (self.find(asked), self.find(who), self.find(by));
                if stays < u64::MAX {
                    self.queue.push(until(stays), node, 0, Event::Comeback);
                }
                return self.request_replacement(asked, node, by);
            }
            Fault::Move { who, down } => {
                let node = self.find(who);
                self.change_address(node, down);
            }
            Fault::Slip { who } => {
                let node = self.find(who);
                if let Some(process) = &self.nodes[node].process
                    && process.applier.slip()
                {
                    self.reached.slips += 1;
                    self.trace(node, |_| "state machine diverges".to_owned());
                }
            }
            Fault::FullDisk { who, nanos } => {
                let (node, at) = (self.find(who), until(nanos));
                self.nodes[node].may_stop = true;
                self.nodes[node].disk.limit(Some(0));
                self.queue.push(at, node, 0, Event::Mend(number));
            }
            Fault::FailSync { who, nth } => {
                let node = self.find(who);
                self.nodes[node].may_stop = true;
                self.nodes[node].disk.fail_sync(nth);
            }
            Fault::FailWrite { who, nth } => {
                let node = self.find(who);
                self.nodes[node].may_stop = true;
                self.nodes[node].disk.fail_write(nth);
            }
            Fault::FailReads { who, count } => {
                let node = self.find(who);
                self.nodes[node].may_stop = true;
                self.nodes[node].disk.fail_reads(count);
            }
            Fault::Damage { who, damage, place, down } => {
                let node = self.find(who);
                let runs = self.nodes[node].process.is_some();
                let rots = runs && place >> 40 & 1 == 1 && damage.is_of_bytes();
                if damage == Damage::Wipe && self.plan.mode == Mode::Crash {
                    self.wipe_directory(node, place, until(down));
                } else if rots {
                    self.damage(node, damage, place);
                } else {
                    self.end_process(node, true, u64::MAX);
                    self.damage(node, damage, place);
                    let at = until(down);
                    self.queue.push(at, node, 0, Event::Start);
                }
            }
            Fault::Transfer { ask, to } => {
                let node = self.find(ask);
                return self.request_transfer(node, to).map(drop);
            }
            Fault::Snapshot { who } => {
                let node = self.find(who);
                return self.request_snapshot(node);
            }
            Fault::Read { who, how } => {
                let node = self.find(who);
                return self.request_read(node, how);
            }
            Fault::BackUp { who, piece } => {
                let node = self.find(who);
                return self.begin_copy(node, piece);
            }
            Fault::Leave { who, down } => {
                let node = self.find(who);
                return self.request_shutdown(node, down);
            }
            Fault::Lie { who, lie, place } => {
                let node = self.find(who);
                self.lie(node, lie, place);
            }
        }
        Ok(())
    }

    /// The directed links that a partition blocks.
    fn ways(&self, cut: Cut) -> Vec<(usize, usize)> {
        let count = self.nodes.len();
        let side = |sides: u64, node: usize| sides >> node & 1;
        let all = (0..count).flat_map(|from| (0..count).map(move |to| (from, to)));
        let all = all.filter(|(from, to)| from != to);
        match cut {
            Cut::Isolate(who) => {
                let node = self.find(who);
                all.filter(|(from, to)| *from == node || *to == node).collect()
            }
            Cut::Outbound(who) => {
                let node = self.find(who);
                all.filter(|(from, _)| *from == node).collect()
            }
            Cut::Inbound(who) => {
                let node = self.find(who);
                all.filter(|(_, to)| *to == node).collect()
            }
            Cut::Split(sides) => {
                all.filter(|(from, to)| side(sides, *from) != side(sides, *to)).collect()
            }
            Cut::Bridge { node, sides } => all
                .filter(|(from, to)| *from != node && *to != node)
                .filter(|(from, to)| side(sides, *from) != side(sides, *to))
                .collect(),
            Cut::Ring => all
                .filter(|(from, to)| (from + 1) % count != *to && (to + 1) % count != *from)
                .collect(),
            Cut::Way { from, to } => vec![(from % count, to % count)],
            Cut::Pair { one, other } => {
                let (one, other) = (one % count, other % count);
                vec![(one, other), (other, one)]
            }
        }
    }

    fn cut(&mut self, number: usize) {
        let (_, Action::Fault(Fault::Cut { cut, reset, .. })) = self.plan.actions[number] else {
            return;
        };
        let ways = self.ways(cut);
        self.reached.cuts += 1;
        self.trace(0, |_| format!("partition: {ways:?}"));
        for (from, to) in &ways {
            self.network.cut(*from, *to);
            if reset {
                for end in self.network.break_between(*from, *to) {
                    let run = self.nodes[end.node].run;
                    self.queue.push(self.now, end.node, run, Event::Down { link: end.link });
                }
            }
        }
        self.cuts.push((number, ways));
    }

    /// Ends a planned fault.
    pub(super) fn mend(&mut self, number: usize, node: usize) {
        match self.plan.actions[number].1 {
            Action::Fault(Fault::FullDisk { .. }) => self.nodes[node].disk.limit(None),
            _ => {
                let Some(at) = self.cuts.iter().position(|(one, _)| *one == number) else { return };
                let (_, ways) = self.cuts.remove(at);
                ways.into_iter().for_each(|(from, to)| self.network.mend(from, to));
            }
        }
    }

    /// Corrupts, wipes or rolls back a node's disk.
    pub(super) fn damage(&mut self, node: usize, damage: Damage, place: u64) {
        self.trace(node, |_| format!("disk is corrupted: {damage:?}"));
        let state = &mut self.nodes[node];
        match damage {
            Damage::Wipe => {
                state.disk = SimDisk::new();
                state.store.wipe();
                state.wiped += 1;
                state.bootstraps_again = (!place.is_multiple_of(3)).then_some(place % 3 == 1);
                self.judges.wiped(node);
                self.watch_wiped(node);
                // Once every node has been wiped, a second cluster may bootstrap.
                self.judges.lenient |= self.nodes.iter().all(|node| node.wiped > 0);
            }
            Damage::RollBack => {
                let older = state.image.take().unwrap_or_else(|| state.disk.fork());
                state.image = Some(state.disk.fork());
                state.disk = older;
                (state.is_damaged, state.is_hurt) = (true, true);
                if self.plan.mode == Mode::Crash {
                    // The other nodes have the newer data, so nothing is lost.
                    self.judges.put_back(node);
                } else {
                    self.judges.lenient = true;
                }
                self.watch_wiped(node);
            }
            Damage::FlipBit | Damage::ZeroSector | Damage::LoseFile => {
                if !self.corrupt_file(node, damage, place) {
                    return;
                }
            }
        }
        self.reached.damages += 1;
    }

    /// Makes a disk misreport its operations from now on, and disables the checks that assume
    /// honest disks.
    fn lie(&mut self, node: usize, lie: Lie, place: u64) {
        let mut files = self.nodes[node].disk.list().unwrap_or_default();
        files.sort();
        let count = files.len().max(1) as u64;
        let file = usize::try_from(place % count).ok().and_then(|n| files.get(n).cloned());
        let Some(file) = file else { return };
        self.trace(node, |_| format!("disk starts to lie: {lie:?}, {file}"));
        self.judges.lenient = true;
        self.reached.lies += 1;
        self.nodes[node].is_damaged = true;
        match lie {
            Lie::Syncs(count) => self.nodes[node].disk.lie_syncs(count),
            Lie::Astray(nth) => {
                let disk = &self.nodes[node].disk;
                let size = disk.content(&file).map_or(1, |content| content.len() as u64).max(1);
                disk.misdirect_write(nth, &file, place / count % size / 512 * 512);
            }
            Lie::Stale(down) => {
                self.end_process(node, false, down);
                let state = &mut self.nodes[node];
                let older = state.image.take().unwrap_or_else(|| state.disk.fork());
                state.image = Some(state.disk.fork());
                state.disk.stale_reads(&file, 0..u64::MAX, &older.image(), 0..u64::MAX);
            }
        }
    }
}
