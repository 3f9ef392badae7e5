//! The load on a slow cluster, and the time within which each request must succeed.
//!
//! The requests are sent at fixed intervals, whether or not the earlier ones have returned. None is
//! retried.

use std::{cell::Cell, sync::Arc, time::Duration};

use fastrand::Rng;
use futures_util::future::join_all;
use skiff::Consistency;
use skiff_sim_kernel::now;
use tokio::time::sleep;

use crate::{
    checks::Op,
    engine::{AnyNode, KvMachine, key_name},
    operator::on_server,
    plan::{Slowness, Topology},
    server::ServerProgram,
    trials::site::{Site, text},
    workload::Caller,
    world::{Server, World},
};

/// The time between two rounds. A round has requests for every member of one group.
const ROUND_INTERVAL: Duration = Duration::from_millis(300);
/// One server after the other is paused, in one round out of this many.
const ROUNDS_PER_PAUSE: usize = 7;
const VALUE_BYTES: usize = 100;
/// The heartbeat interval for which a commit index may wait, and the turns of other sockets.
const SLACK: Duration = Duration::from_millis(300);

#[derive(Clone, Copy, Debug)]
enum Request {
    Command,
    Read,
    /// A command of the console's `Client`.
    ClientCommand,
    LargeCommand {
        length: usize,
    },
}

pub(super) struct Load {
    pub(super) world: &'static World,
    slowness: &'static Slowness,
    /// The members that the groups had at the start.
    groups: Vec<Vec<Site>>,
    rounds: Cell<usize>,
    requests: Cell<usize>,
}

impl Load {
    pub(super) fn new(world: &'static World, slowness: &'static Slowness) -> Self {
        let members = |group| Site { world, group, server: &world.servers[0] }.members();
        let groups = world.groups.values().map(members).collect();
        Self { world, slowness, groups, rounds: Cell::new(0), requests: Cell::new(0) }
    }

    /// The number of small requests so far.
    pub(super) const fn requests(&self) -> usize {
        self.requests.get()
    }

    pub(super) fn groups_led_by(&self, server: &Server) -> usize {
        let leaders = self.groups.iter().map(|members| members[0].leader().server);
        leaders.filter(|leader| leader.index == server.index).count()
    }

    /// The longest that a request may take, if large messages can hold it up for `delay`.
    ///
    /// Its entry crosses the network four times. The entry can wait for a pause, and on two disks
    /// for one write besides its own.
    pub(super) fn latency_max(&self, delay: Duration) -> Duration {
        let slowness = self.slowness;
        let pause = Duration::from_millis(slowness.pause_ms);
        2 * slowness.round_trip_max() + 4 * write_time(self.world, slowness) + pause + delay + SLACK
    }

    /// Sends requests and pauses servers until `work` is complete, and then waits for the answers.
    pub(super) async fn during(&self, delay: Duration, work: impl Future<Output = ()>) {
        let limit = self.latency_max(delay);
        let mut work = Box::pin(work);
        let mut tasks = Vec::new();
        loop {
            let round = self.rounds.replace(self.rounds.get() + 1);
            let members = &self.groups[round % self.groups.len()];
            let mut requests = vec![(members[0], Request::ClientCommand)];
            for member in members {
                requests.extend([(*member, Request::Command), (*member, Request::Read)]);
            }
            self.requests.set(self.requests.get() + requests.len());
            for (site, request) in requests {
                // The console is at the hub. Its way to a member and back takes half of the longest
                // round trip, and a redirection repeats that.
                let is_remote = matches!(request, Request::ClientCommand);
                let limit = if is_remote { limit + self.slowness.round_trip_max() } else { limit };
                tasks.push(tokio::spawn(require_success(site, request, limit)));
            }
            if round.is_multiple_of(ROUNDS_PER_PAUSE) {
                self.pause(round / ROUNDS_PER_PAUSE);
            }
            tokio::select! {
                biased;
                () = &mut work => break,
                () = sleep(ROUND_INTERVAL) => {}
            }
        }
        let times = join_all(tasks).await.into_iter().flatten();
        let longest = times.max().unwrap_or_default();
        note!("the slowest request has taken {longest:?} of {limit:?}");
    }

    fn pause(&self, number: usize) {
        let server = &self.world.servers[number % self.world.servers.len()];
        if let Some(process) = server.program.process() {
            note!("pauses {}", server.name);
            process.pause(Duration::from_millis(self.slowness.pause_ms));
        }
    }

    pub(super) async fn large_command(&self, site: Site, length: usize, delay: Duration) {
        require_success(site, Request::LargeCommand { length }, self.latency_max(delay)).await;
    }
}

/// Returns the time that the request has taken.
async fn require_success(site: Site, request: Request, limit: Duration) -> Duration {
    let began = now();
    let leader = site.group.leader();
    let result = match request {
        Request::ClientCommand => site.try_write(VALUE_BYTES).await,
        _ => on_server(site.server, move |program| call_node(site, program, request)).await,
    };
    let took = now() - began;
    // The trial itself checks that the change of leader was allowed.
    let limit =
        if site.group.leader() == leader { limit } else { limit + transfer_time(site.world) };
    let subject = format!("a {request:?} in group {} on {}", site.group.id, site.server.name);
    require!(result.is_ok(), SlowCluster, "{subject} failed after {took:?}: {result:?}");
    require!(took <= limit, SlowCluster, "{subject} took {took:?}, of at most {limit:?}");
    took
}

/// The longest that a write occupies its disk. A host's journal syncs its watermark every 250 ms, which
/// on a slow disk is before each write.
fn write_time(world: &World, slowness: &Slowness) -> Duration {
    match world.plan.topology {
        Topology::Nodes => slowness.sync_max(),
        Topology::Hosts => 2 * slowness.sync_max(),
    }
}

/// The longest that a transfer by priority holds requests back. The target's catch-up and its election
/// each take one round trip and two writes. A transfer away from one slow disk gets no extra time.
fn transfer_time(world: &World) -> Duration {
    let slowness = world.plan.slowness.as_ref().filter(|it| it.leader_sync_ms.is_none());
    slowness.map_or(Duration::ZERO, |it| 2 * it.round_trip_max() + 4 * write_time(world, it))
}

async fn call_node(
    site: Site,
    program: Arc<ServerProgram>,
    request: Request,
) -> Result<(), String> {
    let Site { world, group, .. } = site;
    let replica = program.replica(group.id).ok_or("its node is down")?;
    let AnyNode::Memory(node) = &replica.node else { unreachable!("the trial needs the ledger") };
    let mut caller = Caller { world, group, rng: Rng::with_seed(world.unique().into()) };
    match request {
        Request::Command | Request::ClientCommand => {
            let op = Op::Set(caller.key(), Some(world.new_value(VALUE_BYTES)));
            let timeout = node.options().command_timeout;
            let completed = caller.command(op, timeout, node.command(op.command())).await;
            completed.error.map_or(Ok(()), |error| Err(text(error)))
        }
        Request::Read => {
            let key = caller.key();
            let ticket = group.invoke(Op::Read(key));
            let read = node.read(Consistency::Linearizable, |machine| machine.value(key_name(key)));
            group.complete(ticket, read.await.map_err(text)?);
            Ok(())
        }
        Request::LargeCommand { length } => {
            // With a new key, the state grows and the response has no previous value.
            let command = site.unread_put(&format!("large{}", world.unique()), length);
            node.command(command).await.map(drop).map_err(text)
        }
    }
}
