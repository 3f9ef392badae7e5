//! The procedures that move all replicas of a supervised host.

use std::{sync::Arc, time::Duration};

use futures_util::future::join_all;
use skiff::{ChangeError, MoveError};
use skiff_sim_kernel::now;
use tokio::time::timeout;

use super::{Operator, on_server, persist};
use crate::{
    client::{ClientProgram, KvClient},
    plan::{GroupId, Restart},
    server::ServerProgram,
    world::{Group, Server, Start, World, lock},
};

/// The time that each group may take in one call.
const MOVE_TIMEOUT: Duration = Duration::from_secs(10);
/// A start can also fail for a corrupt file. The program needs time to remedy that.
const RESTART_INTERVAL: Duration = Duration::from_secs(20);

/// A replica that a drain moves. Each group has one server without a replica.
#[derive(Clone, Copy)]
struct Move {
    group: &'static Group,
    target: &'static Server,
}

/// The failure of an admin call.
struct AdminError {
    message: String,
    /// A host could not start a replica.
    is_refused_start: bool,
}

impl From<ChangeError> for AdminError {
    fn from(error: ChangeError) -> Self {
        Self { message: error.to_string(), is_refused_start: error.code() == "ESTART" }
    }
}

impl From<MoveError> for AdminError {
    fn from(error: MoveError) -> Self {
        let is_refused_start = matches!(&error, MoveError::Incomplete(progress)
            if progress.failed.values().any(|error| error.code() == "ESTART"));
        Self { message: error.to_string(), is_refused_start }
    }
}

/// Runs an admin call on the console.
async fn on_console<F>(
    world: &'static World,
    call: impl FnOnce(KvClient) -> F + Send + 'static,
) -> Result<(), String>
where
    F: Future<Output = Result<(), AdminError>> + Send + 'static,
{
    let work = |program: Arc<ClientProgram>| call(program.root().with_timeout(MOVE_TIMEOUT));
    let Err(error) = world.console.program.run(work).await.expect("it never ends") else {
        return Ok(());
    };
    // A journal that has failed starts no replica until its host restarts.
    for server in &world.servers {
        if error.is_refused_start && is_restart_due(server) {
            let restart = |program: Arc<ServerProgram>| async move {
                program.restart(1, Restart::StopProcess);
            };
            server.program.run(restart).await;
        }
    }
    Err(error.message)
}

/// Whether the server's journal may have failed, and the server has not been restarted for that
/// recently. Counts as such a restart.
fn is_restart_due(server: &Server) -> bool {
    let now = now();
    let mut state = lock(&server.state);
    let is_due = state.has_had_errors && now >= state.next_restart_at;
    if is_due {
        state.next_restart_at = now + RESTART_INTERVAL;
    }
    is_due
}

/// Has a host start its replica, which is empty if the host has lost it.
pub(super) async fn start_replica(
    world: &'static World,
    group: GroupId,
    server: &'static Server,
) -> Result<(), String> {
    let call = move |client: KvClient| async move {
        Ok(client.start_replica(group, &server.address).await?)
    };
    on_console(world, call).await
}

/// Replaces a wiped host under its own name, in all its groups.
pub(super) async fn replace_wiped_host(world: &'static World, server: &'static Server) {
    if world.groups.values().all(|group| group.placement(server.index).is_none()) {
        return;
    }
    let call = move |client: KvClient| async move {
        let replaced = client.replace_host(&server.name, &server.address, |_| {}).await;
        replaced.map(drop).map_err(Into::into)
    };
    persist(&format!("replace the host {}", server.name), || on_console(world, call)).await;
}

impl Operator {
    /// The first calls may be interrupted, or run twice at once.
    pub(super) async fn drain(&mut self) {
        let world = self.world;
        // No fault may delete the files of a replica on which a move depends.
        let _procedures = join_all(world.groups.values().map(|it| it.procedure.lock())).await;
        let source = self.any_member();
        let mut moves = Vec::new();
        for group in world.groups.values().filter(|it| it.placement(source.index).is_some()) {
            let target = world.servers.iter().find(|it| group.placement(it.index).is_none());
            moves.push(Move { group, target: target.expect("the plan has a spare server") });
        }
        lock(&source.state).was_drained = true;

        let limit = Duration::from_millis(1 << self.rng.u32(..15));
        let calls = (0..self.rng.usize(..=2)).map(|_| drain_once(world, source, &moves, limit));
        let results = join_all(calls).await;
        note!("the first drains of {} have returned {results:?}", source.name);
        let step = format!("drain {}", source.name);
        persist(&step, || drain_once(world, source, &moves, Duration::MAX)).await;

        for Move { group, target } in &moves {
            let operator = Self { world, group, rng: self.rng.fork() };
            // The supervisor runs this replica already, so the program must not start it.
            operator.wait_until_joined(target).await;
            operator.place(target, Start::Existing).await;
            group.set_start(source.index, None);
            let step = format!("see {} delete group {}", source.name, group.id);
            persist(&step, || is_deleted(source, group.id)).await;
            operator.delete_replica(source).await;
        }
    }
}

async fn drain_once(
    world: &'static World,
    source: &'static Server,
    moves: &[Move],
    limit: Duration,
) -> Result<(), String> {
    // A drain avoids a drained host, but the plan has no other for this group.
    for Move { group, target } in moves {
        if lock(&target.state).was_drained {
            start_replica(world, group.id, target).await?;
        }
    }
    let call = move |client: KvClient| async move {
        let drain = client.drain_host(&source.name, world.addresses(), |_| {});
        let message = "it was interrupted".to_owned();
        let interrupted = AdminError { message, is_refused_start: false };
        let drained = timeout(limit, drain).await.map_err(|_| interrupted)?;
        drained.map(drop).map_err(Into::into)
    };
    on_console(world, call).await
}

/// A fault's restart of a replica that was just deleted leaves an empty one, which the operator
/// deletes. So is a replica with lost data, which cannot learn of its removal.
async fn is_deleted(server: &'static Server, group: GroupId) -> Result<(), String> {
    let check = move |program: Arc<ServerProgram>| async move {
        let status = program.host.as_ref().expect("the plan has hosts").status();
        let Some(replica) = status.groups.iter().find(|it| it.group == group) else {
            return Ok(());
        };
        let is_excused = replica.standing == "fresh" || lock(&server.state).has_lost_files;
        if is_excused { Ok(()) } else { Err(format!("it is {}", replica.standing)) }
    };
    on_server(server, check).await
}
