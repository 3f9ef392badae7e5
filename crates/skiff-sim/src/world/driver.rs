//! Does the work of the real driver: turns events into a replica's inputs, and routes its jobs.

mod events;
mod messages;

use bytes::Bytes;
use skiff_replica::{Input, Job, LinkId, Replica, transport::Signal};

use super::{
    cluster::Cluster,
    context::{PendingReply, Reply, Step},
    network::End,
    queue::ProcessEvent,
};
use crate::{
    checker::{delays, no_storm::NoStorm, transfers::SLACK},
    failure::Verdict,
    plan::{Feature, MS},
};

/// The connection between a member and an outsider, at both ends. It bypasses the network.
pub(crate) const OUTSIDER_LINK: LinkId = LinkId::Accepted(u64::MAX);

/// The nodes' local clients.
pub(crate) trait Callers {
    fn receive(&mut self, cluster: &mut Cluster<'_>, node: usize, reply: Reply) -> Step;

    /// Receives all waiting replies.
    fn collect(&mut self, cluster: &mut Cluster<'_>) -> Step {
        while let Some(PendingReply { node, reply }) = cluster.cx.replies.pop_front() {
            self.receive(cluster, node, reply)?;
        }
        Ok(())
    }
}

/// Drives one node.
pub(crate) struct Driver<'d, 'w, C> {
    cluster: &'d mut Cluster<'w>,
    callers: &'d mut C,
    node: usize,
}

impl<'d, 'w, C: Callers> Driver<'d, 'w, C> {
    pub(crate) const fn new(cluster: &'d mut Cluster<'w>, callers: &'d mut C, node: usize) -> Self {
        Self { cluster, callers, node }
    }

    /// Passes an event to the process, now or when it is no longer paused or busy.
    pub(crate) fn deliver(&mut self, event: ProcessEvent) -> Step {
        let (node, cx) = self.cluster.node(self.node);
        if let Some(buffer) = node.inbox.buffer(&mut cx.queue, self.node) {
            match (buffer.last_mut(), event) {
                // Consecutive commands reach the replica in one call, as they do in the real
                // driver.
                (Some(ProcessEvent::Commands(_, run)), ProcessEvent::Commands(_, more)) => {
                    run.extend(more)
                }
                (_, event) => buffer.push(event),
            }
            return Ok(());
        }
        self.report_delayed_batch()?;
        self.handle(event)?;
        self.run_jobs()
    }

    /// Steps the replica now, even if the process is busy.
    pub(crate) fn step(&mut self, input: Input) -> Step {
        self.report_delayed_batch()?;
        self.cluster.nodes[self.node].step(&self.cluster.cx, input);
        self.run_jobs()
    }

    /// Handles the events that arrived while the process was busy. Such a batch is a *turn*.
    pub(crate) fn turn(&mut self) -> Step {
        let Some(events) = self.cluster.nodes[self.node].inbox.take_turn() else { return Ok(()) };
        self.cluster.cx.reached.turns += u64::from(events.len() > 1);
        self.handle_batch(events)
    }

    /// Ends a pause, if there is one.
    pub(crate) fn resume(&mut self) -> Step {
        let (node, cx) = self.cluster.node(self.node);
        node.inbox.resume(cx.now()).map_or(Ok(()), |events| self.handle_batch(events))
    }

    /// Runs all of the replica's jobs, checks its state, and schedules its next wake-up.
    pub(crate) fn run_jobs(&mut self) -> Step {
        let (node, cx) = self.cluster.node(self.node);
        node.check_delays(cx)?;
        node.complete_notices(cx);
        node.observe_rescue(cx);
        self.drain_jobs(|_| Ok(()))?;
        // Like the real driver, this one asks only once no job is left.
        let (node, cx) = self.cluster.node(self.node);
        if cx.plan.has(Feature::DelayedInputs)
            && node.replica().is_some_and(Replica::awaits_apply)
            && node.report_applied(cx)
        {
            self.drain_jobs(|_| Ok(()))?;
        }
        if !self.cluster.nodes[self.node].is_running() {
            return Ok(());
        }
        self.cluster.observe(self.node)?;
        let (node, cx) = self.cluster.node(self.node);
        cx.checkers.processes[self.node].transfers.end_turn();
        if let Some(replica) = node.replica() {
            cx.check(
                "sleep",
                cx.checkers.processes[self.node].sleep.observe(replica, node.now(cx)),
            )?;
            let verdict = cx.checkers.processes[self.node].notices.observe(replica);
            cx.check("notices", verdict)?;
            let verdict = cx.checkers.processes[self.node].events.observe(replica);
            cx.check("events", verdict)?;
        }
        // A stall is reported by a job, so it can be checked only now.
        if let (Some(timeout), Some(_)) = (cx.plan.stall_timeout, node.raft())
            && cx.now() > node.delayed_until() + SLACK
        {
            let stalls = &cx.checkers.processes[self.node].stalls;
            cx.check("stalls", stalls.observe(node.now(cx), timeout))?;
        }
        node.schedule_wakeup(cx);
        // Events that arrive while the process is busy are batched, as under load.
        if cx.is_fault_phase() && cx.plan.knobs.turn_max > 0 {
            node.inbox.set_busy(cx.now() + cx.random.process.u64(0..cx.plan.knobs.turn_max));
        }
        Ok(())
    }

    /// Runs the replica's jobs until none is left or the process ends. `check` sees each job first.
    fn drain_jobs(&mut self, check: fn(&Job) -> Verdict) -> Step {
        for count in 1.. {
            self.callers.collect(self.cluster)?;
            let replica = self.cluster.nodes[self.node].replica_mut();
            let Some(job) = replica.and_then(Replica::next_job) else { break };
            self.cluster.cx.check("no_storm", NoStorm::job(count))?;
            self.cluster.cx.check("delays", check(&job))?;
            self.run_job(job)?;
            self.callers.collect(self.cluster)?;
            self.cluster.nodes[self.node].pass_job(&mut self.cluster.cx);
        }
        Ok(())
    }

    /// Reports an applied batch that the replica has not awaited. It must precede any other input.
    fn report_delayed_batch(&mut self) -> Step {
        let (node, cx) = self.cluster.node(self.node);
        if node.report_applied(cx) {
            cx.coverage.batches_delayed += 1;
            self.drain_jobs(delays::after_delayed_report)?;
        }
        Ok(())
    }

    /// Handles all events before it runs any job. A timeout comes last, so that it preempts none.
    fn handle_batch(&mut self, mut events: Vec<ProcessEvent>) -> Step {
        let wakeup = events.extract_if(.., |event| matches!(event, ProcessEvent::Wake)).last();
        self.report_delayed_batch()?;
        for event in events.into_iter().chain(wakeup) {
            // An earlier event of this turn may have completed a batch.
            let (node, cx) = self.cluster.node(self.node);
            node.report_applied(cx);
            if self.cluster.nodes[self.node].is_running() {
                self.handle(event)?;
                self.callers.collect(self.cluster)?;
            }
        }
        self.run_jobs()
    }

    /// Passes one event to the process. The caller runs the resulting jobs.
    fn handle(&mut self, event: ProcessEvent) -> Step {
        let Cluster { cx, nodes, .. } = &mut *self.cluster;
        let number = self.node;
        let node = &mut nodes[number];
        let end = |link| End { node: number, link };
        match event {
            ProcessEvent::Wake => node.wake(cx),
            ProcessEvent::Input(input) => node.step(cx, *input),
            ProcessEvent::Request { token, request, deadline } => {
                if let (now, Some(replica)) = (node.now(cx), node.replica_mut()) {
                    replica.request(now, token, *request, deadline);
                }
            }
            ProcessEvent::Commands(first, mut run) => {
                if let (now, Some(replica)) = (node.now(cx), node.replica_mut()) {
                    replica.request_run(now, first, &mut run);
                }
            }
            ProcessEvent::Join(peer) => {
                node.step(cx, Input::Join { address: cx.network.address(peer) })
            }
            ProcessEvent::Dial(link) => {
                cx.network.dial(&mut cx.queue, end(link), |peer| nodes[peer].is_responsive())
            }
            ProcessEvent::Connected { connection, link } => {
                // The connection may have closed since this event was scheduled.
                if cx.network.is_open(connection) {
                    node.step(cx, Input::Signal { link, signal: Signal::Up });
                }
            }
            ProcessEvent::Disconnected(link) => {
                let signal = Signal::Down("the connection broke".to_owned());
                let was_asleep = node.replica().is_some_and(|it| it.is_asleep());
                node.step(cx, Input::Signal { link, signal });
                if let (now, Some(replica)) = (node.now(cx), node.replica()) {
                    cx.checkers.processes[end(link).node]
                        .sleep
                        .disconnected(link, was_asleep, replica, now);
                }
                cx.network.redial(&mut cx.queue, end(link));
            }
            ProcessEvent::Message { connection, link, bytes } => {
                if let Some(from) = cx.network.receive(connection, end(link)) {
                    messages::receive(cx, node, from, end(link), bytes)?;
                }
            }
            ProcessEvent::LogJobDone => node.finish_log_job(cx)?,
            ProcessEvent::MachineJobDone => node.finish_machine_job(cx)?,
            ProcessEvent::SnapshotJobDone => {
                // Any node may have sent the snapshot, so any corrupt disk excuses wrong chunks.
                let are_intact = !nodes.iter().any(|node| node.disk.is_corrupt());
                nodes[number].finish_snapshot_job(cx, are_intact)?;
            }
            ProcessEvent::ChunkRead { transfer, offset } => {
                node.finish_chunk_read(cx, transfer, offset);
            }
            ProcessEvent::Loaded(load) => node.finish_load(cx, load)?,
            ProcessEvent::PollFreeSpace => node.poll_free_space(cx),
            ProcessEvent::FeedTask(task) => node.run_feed_task(cx, *task)?,
            ProcessEvent::RestrictionBegins(it) => node.begin_restriction(cx, it),
            ProcessEvent::RestrictionEnds(it) => node.end_restriction(cx, it)?,
            ProcessEvent::TrimLog => node.trim_log(cx),
            // The caller has already reported the delayed batch.
            ProcessEvent::Tick => {}
        }
        // A leader that shuts down may stop before `run_jobs` observes its core. Its state machine
        // still applies the last commit, so the checkers must see that commit now.
        let node = &nodes[number];
        if let Some(raft) = node.raft().filter(|raft| raft.is_leader() && node.is_shutting_down()) {
            cx.reached.commits += cx.checkers.observe_commit(number, raft)?;
        }
        Ok(())
    }

    /// Executes a job of the replica. Jobs for the disk or the state machine are queued, and
    /// complete in a later event.
    fn run_job(&mut self, job: Job) -> Step {
        let cluster = &mut *self.cluster;
        let number = self.node;
        if let Job::BeginAnew(_) = job {
            cluster.check_quarantine(number)?;
        }
        let (node, cx) = cluster.node(number);
        let end = |link| End { node: number, link };
        let mut reply = |reply| cx.replies.push_back(PendingReply { node: number, reply });
        match job {
            Job::Connect { link, address } => {
                cx.network.connect(&mut cx.queue, end(link), &address)
            }
            Job::Close { link } => cx.network.close(&mut cx.queue, end(link)),
            Job::Send { link: OUTSIDER_LINK, envelope, .. } => cluster.to_outsider.push(envelope),
            Job::Send { link, envelope, .. } => {
                cx.checkers.holds.sends(&envelope);
                cx.checkers.replacements.sends(&envelope);
                messages::send(cx, node, end(link), &envelope)?;
            }
            Job::ReadReady { token, index } => reply(Reply::ReadReady(token, index)),
            Job::Refuse { token, reason } => reply(Reply::Response(token, Err(reason))),
            Job::Respond { token, response } => {
                reply(Reply::Response(token, Ok(response)));
                cx.reached.commands_forwarded += 1;
            }
            Job::Describe { token } => {
                node.step(cx, Input::Responded { token, result: Ok(Bytes::from_static(b"{}")) });
            }
            Job::Feed(task) => cx.queue.after(MS, number, ProcessEvent::FeedTask(task)),
            Job::Event(event) => events::handle(cluster, number, &event)?,
            Job::Stop(result) => {
                let leader = cluster.leader();
                cluster.nodes[number].stop(&mut cluster.cx, result.as_ref().err(), leader)?;
            }
            job => node.enqueue(cx, job)?,
        }
        Ok(())
    }
}
