//! Starts a process on a node's directory.

use skiff_replica::{Input, Notice, Standing, core::NodeId, storage::StoreError};
use skiff_wal::{Lost, Opened, disk::sim::SimDisk};

use super::{Node, jobs::RECORD_INTERVAL, process::Process, recovery};
use crate::{
    checker::environment::START_DATE,
    plan::{Fault, Forming, MS, Point},
    random::one_in,
    world::{
        context::{Context, Step},
        queue::{Event, ProcessEvent},
    },
};

/// One in this many recoveries is repeated to check that it is idempotent.
const REPEAT_INTERVAL: u32 = 8;

impl Node {
    /// Counts an attempt to start. Returns `false` if the node is running or retired.
    pub(crate) fn prepare_start(&mut self) -> bool {
        let starts = !self.is_running() && !self.history.is_retired;
        self.history.starts += u64::from(starts);
        starts
    }

    /// The node ID that was last reported durable.
    pub(crate) fn durable_id(&self) -> Option<NodeId> {
        self.durable_identity.id()
    }

    /// Recovers the directory and starts a process, unless a fault prevents it. A new identity is
    /// expected only if the run `has_churn`, and valid if the node `was_removed`.
    pub(crate) fn start(
        &mut self,
        cx: &mut Context<'_>,
        has_churn: bool,
        was_removed: bool,
    ) -> Step {
        let node = self.number;
        let launcher = self.launcher(cx);
        let crash = self.triggers.pass(|point| matches!(point, Point::InRecovery(_)));
        if let Some((Point::InRecovery(count), down)) = crash {
            cx.reached.crashes_in_recovery += 1;
            cx.trace(node, || format!("loses power after {count} operations of its recovery"));
            self.halt_disk(Some(count));
            drop(launcher.open(self.disk.files()));
            self.cut_power(cx);
            cx.queue.after(down, node, Event::Start);
            return Ok(());
        }
        // A crash-point run checks every recovery, and other runs check a sample.
        let is_exhaustive = self.tripwire.is_some();
        if self.history.starts > 1
            && (is_exhaustive || one_in(&mut cx.random.disk, REPEAT_INTERVAL))
        {
            cx.check(
                "recovery",
                recovery::check_idempotence(&launcher, &self.disk, is_exhaustive),
            )?;
        }
        self.halt_disk(None);
        let opened = launcher.open(self.disk.files());
        if let Some(down) = self.poll_tripwire(cx) {
            cx.queue.after(down, node, Event::Start);
            return Ok(());
        }
        let opened = match opened {
            Ok(opened) => opened,
            Err(error) => return self.start_without_data(cx, error),
        };
        if is_exhaustive {
            let may_rejoin = was_removed || self.history.is_rejoining;
            cx.check("recovery", self.durable_identity.recovered(&opened, may_rejoin))?;
        }
        self.start_recovered(cx, opened, has_churn)
    }

    /// Checks a recovered directory against the model, and starts a process on it.
    fn start_recovered(
        &mut self,
        cx: &mut Context<'_>,
        opened: Opened<SimDisk>,
        has_churn: bool,
    ) -> Step {
        let node = self.number;
        let is_rejoining = self.history.is_rejoining;
        let identity = &opened.identity;
        let log = &opened.recovered;
        let before = cx.checkers.logs[node].node;
        if before != NodeId::default() && before != identity.node && (has_churn || is_rejoining) {
            // A node that was removed or lost its data rejoins with a new identity.
            cx.reached.rejoins += u64::from(!is_rejoining);
            self.history.awaits_invitation = cx.plan.knobs.invited && !is_rejoining;
            cx.checkers.wiped(node);
            // A node whose state diverged must regain its membership, like a wiped node.
            if cx.plan.has_fault(|fault| matches!(fault, Fault::Slip { .. })) {
                self.history.wipes += 1;
                cx.activity.identities_lost += 1;
            }
        }
        self.disk.log_opened();
        recovery::check(cx, node, &self.disk, &opened)?;
        self.history.gaps = (!is_rejoining).then(|| recovery::gaps(log, &cx.checkers.logs[node]));
        if identity.standing == Standing::Fresh && (has_churn || self.history.wipes > 0) {
            // An operator who resets a node also resets its state machine.
            self.store.wipe();
        }
        let id = identity.node;
        let boot = identity.boot;
        let remarks: Vec<_> = log.remarks.iter().map(ToString::to_string).collect();
        let remarks = remarks.join("; ");
        let state = log.hard_state;
        let base = log.base;
        let last = log.last;
        let process = match Process::new(&self.launcher(cx), opened.into(), &self.store) {
            Ok(process) => process,
            Err(error) => return self.fail_start(cx, &error, false),
        };
        if process.replica.identity().standing == Standing::Lost {
            cx.reached.damage_found += 1;
            self.record_data_loss(cx);
        }
        if let skiff_replica::Opened::At { stored, .. } = process.machine.applier().opened_at() {
            // A durable state machine resumes from its own store, without a restore job.
            cx.checkers.restored(node, process.machine.applier().applied());
            cx.reached.machines_kept += 1;
            cx.reached.machines_ahead += u64::from(!stored.is_empty());
        }
        cx.trace(node, || {
            format!("starts as {id}, boot {boot}, {state:?}, log {base} to {last} {remarks}")
        });
        self.launch(cx, process)
    }

    /// Handles a directory that cannot be opened. If it is corrupt, the node starts passively, waits
    /// until the cluster no longer needs its data, and then rejoins.
    fn start_without_data(&mut self, cx: &mut Context<'_>, error: StoreError) -> Step {
        let reason = error.to_string();
        let launcher = self.launcher(cx);
        // A disk with injected I/O errors but no injected corruption is tried again, even if the
        // error reports corruption.
        if !error.is_damage() || (self.disk.may_fail() && !self.disk.is_corrupt()) {
            return self.fail_start(cx, &reason, true);
        }
        let lost = Lost::keep(self.disk.files().clone(), &launcher.opening(), error);
        let lost = lost.map_err(|error| error.to_string());
        let process = match lost.and_then(|it| Process::new(&launcher, it.into(), &self.store)) {
            Ok(process) => process,
            Err(error) => return self.fail_start(cx, &error, false),
        };
        cx.trace(self.number, || format!("has lost its data: {reason}"));
        cx.reached.damage_found += 1;
        self.record_data_loss(cx);
        self.launch(cx, process)
    }

    /// Retries after an injected I/O error, and retires a node with a corrupt disk. Any other
    /// failure to start fails the run.
    fn fail_start(&mut self, cx: &mut Context<'_>, reason: &str, is_io_error: bool) -> Step {
        let node = self.number;
        let is_corrupt = self.disk.is_corrupt();
        cx.trace(node, || format!("cannot start: {reason}"));
        if self.disk.may_fail() && (is_io_error || !is_corrupt) {
            self.disk.files().kill();
            cx.queue.after(cx.random.process.u64(10 * MS..500 * MS), node, Event::Start);
            return Ok(());
        }
        cx.require("recovery", is_corrupt, || format!("n{node} cannot start: {reason}"))?;
        cx.reached.damage_found += 1;
        self.history.is_retired = true;
        self.history.gaps = None;
        Ok(())
    }

    fn launch(&mut self, cx: &mut Context<'_>, process: Process) -> Step {
        let now = self.now(cx);
        let process = self.process.insert(process);
        process.replica.notify(now, Notice::WallClock(START_DATE + cx.now()));
        process.machine.report_timer(cx, &mut process.replica, now, true)?;
        self.disk.process_started();
        cx.queue.after(RECORD_INTERVAL, self.number, Event::RecordSynced);
        if !self.history.awaits_invitation {
            introduce_peers(cx, self.number);
        }
        if cx.plan.knobs.reserve_bytes.is_some() {
            self.poll_free_space(cx);
        }
        Ok(())
    }
}

/// Gives a new process the addresses of all nodes, in the manner that the plan specifies.
fn introduce_peers(cx: &mut Context<'_>, node: usize) {
    for peer in 0..cx.plan.node_count() {
        let delay = match cx.plan.knobs.forming {
            Forming::Closed => 0,
            Forming::Joins => cx.random.process.u64(0..300 * MS),
            Forming::Pairs if peer / 2 == node / 2 => 0,
            // A peer list built from joins closes after 3 s without a change.
            Forming::Pairs => cx.random.process.u64(200 * MS..2_000 * MS),
        };
        cx.queue.after(delay, node, ProcessEvent::Join(peer));
    }
    if cx.plan.node_count() == 1 {
        cx.queue.after(0, node, ProcessEvent::Input(Box::new(Input::Bootstrap)));
    } else if cx.plan.knobs.forming == Forming::Closed {
        cx.queue.after(0, node, ProcessEvent::Input(Box::new(Input::CloseList)));
    }
}
