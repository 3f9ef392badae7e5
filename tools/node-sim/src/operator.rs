//! An operator, who follows the manual's procedures while the faults continue.
//!
//! Every step is repeated until it succeeds, through restarts and partitions. The manual promises
//! that repeating is safe. A procedure that never ends fails the run.

mod drains;
mod instances;
mod members;
mod repairs;

use std::{fmt::Debug, fs, io::ErrorKind, sync::Arc, time::Duration};

use fastrand::Rng;
use skiff::HostError;
use skiff_sim_kernel::now;
use tokio::time::sleep;

pub(crate) use self::{
    instances::make_room_for_copy,
    members::Change,
    repairs::{files_below, readmit},
};
use crate::{
    plan::{Procedure, Restart},
    server::ServerProgram,
    world::{DATA_DIR, Group, Server, Start, World, lock},
};

const RETRY_DELAY: Duration = Duration::from_millis(400);
/// The faults of a plan end within 70 s, and a group on a host needs 50 s to rejoin.
const STEP_TIMEOUT: Duration = Duration::from_secs(180);

pub(crate) struct Operator {
    pub(crate) world: &'static World,
    pub(crate) group: &'static Group,
    pub(crate) rng: Rng,
}

/// Repeats a step until it succeeds.
pub(crate) async fn persist<T, E: Debug, F>(step: &str, attempt: impl FnMut() -> F) -> T
where
    F: Future<Output = Result<T, E>>,
{
    persist_within(STEP_TIMEOUT, step, attempt).await
}

/// Fails the run unless the step succeeds within `limit` of its first failure.
pub(crate) async fn persist_within<T, E: Debug, F>(
    limit: Duration,
    step: &str,
    mut attempt: impl FnMut() -> F,
) -> T
where
    F: Future<Output = Result<T, E>>,
{
    let mut previous = String::new();
    let mut deadline = None;
    loop {
        let error = match attempt().await {
            Ok(value) => return value,
            Err(error) => format!("{error:?}"),
        };
        if error != previous {
            note!("cannot {step} yet: {error}");
        }
        let deadline = *deadline.get_or_insert_with(|| now() + limit);
        require!(now() < deadline, Liveness, "cannot {step}: {error}");
        previous = error;
        sleep(RETRY_DELAY).await;
    }
}

/// Runs a step inside a server's program. Its end counts as an error.
pub(crate) async fn on_server<T: Send + 'static, F>(
    server: &Server,
    work: impl FnOnce(Arc<ServerProgram>) -> F + Send + 'static,
) -> Result<T, String>
where
    F: Future<Output = Result<T, String>> + Send + 'static,
{
    server.program.run(work).await.unwrap_or_else(|| Err(format!("{} is down", server.name)))
}

/// Stops a server's program gracefully, and keeps it stopped until [`release`].
pub(crate) async fn hold(server: &'static Server) {
    lock(&server.state).is_held = true;
    let stop = || async {
        if server.program.process().is_none() {
            return Ok(());
        }
        server.program.run(|program| async move { program.restart(1, Restart::StopProcess) }).await;
        Err("it still runs")
    };
    persist(&format!("stop {}", server.name), stop).await;
}

pub(crate) fn release(server: &Server) {
    lock(&server.state).is_held = false;
}

/// Removes the data directory of a server whose replica is stopped, durably.
fn remove_data_dir(server: &Server) {
    server.machine.operate(|| {
        if let Err(error) = fs::remove_dir_all(DATA_DIR) {
            assert_eq!(error.kind(), ErrorKind::NotFound);
        }
        fs::File::open("/data").and_then(|parent| parent.sync_all()).expect("no fault applies");
    });
}

impl Operator {
    pub(crate) async fn create_first_instance(mut self) {
        let _shared = self.world.procedures.read().await;
        let _own = self.group.procedure.lock().await;
        // The groups start on different servers, so that each server is a spare for some.
        let servers = self.world.servers.len();
        let first = usize::try_from(self.group.id - 1).expect("there are few groups");
        let founders = (first..first + self.world.plan.voters).map(|index| index % servers);
        self.create(&founders.collect::<Vec<_>>()).await;
    }

    pub(crate) async fn follow(mut self, procedure: Procedure) {
        let procedures = &self.world.procedures;
        if matches!(
            procedure,
            Procedure::Wipe
                | Procedure::Corrupt { .. }
                | Procedure::Diverge
                | Procedure::Recover
                | Procedure::Drain
        ) {
            let _exclusive = procedures.write().await;
            return self.perform(procedure).await;
        }
        let _shared = procedures.read().await;
        let _own = self.group.procedure.lock().await;
        self.perform(procedure).await;
    }

    async fn perform(&mut self, procedure: Procedure) {
        note!("group {}: {procedure:?} begins", self.group.id);
        match procedure {
            Procedure::Move => self.move_replica().await,
            Procedure::Drain => Box::pin(self.drain()).await,
            Procedure::AddAndRemove => self.add_and_remove().await,
            Procedure::DemoteAndPromote => self.demote_and_promote().await,
            Procedure::Recreate => self.recreate().await,
            Procedure::Restore => self.restore().await,
            Procedure::Recover => self.recover().await,
            Procedure::Diverge => self.diverge().await,
            Procedure::Wipe => self.wipe().await,
            Procedure::Corrupt { file, is_running } => self.corrupt(file, is_running).await,
        }
        note!("group {}: {procedure:?} is complete", self.group.id);
    }

    fn server(&self, index: usize) -> &'static Server {
        &self.world.servers[index]
    }

    fn any_member(&mut self) -> &'static Server {
        let index = self.rng.choice(self.group.servers()).expect("a group has a replica");
        self.server(index)
    }

    /// Makes a server run the group.
    pub(crate) async fn place(&self, server: &Server, start: Start) {
        self.group.set_start(server.index, Some(start));
        // A program that is down reads the placement when it starts.
        server.program.run(|program| async move { program.reload() }).await;
    }

    /// Stops a server's replica, and deletes its data.
    async fn delete_replica(&self, server: &'static Server) {
        let group = self.group.id;
        self.group.set_start(server.index, None);
        let delete = move |program: Arc<ServerProgram>| async move {
            program.wait_until_stopped(group).await;
            let Some(host) = &program.host else { return Ok(program.is_directory_free()) };
            let deletion = program.sometimes_cancelled(host.delete(group));
            let mut deleted = deletion.await.ok_or("the deletion was cancelled")?;
            // The group is deleted as a whole, or this replica has not learned of its removal.
            if matches!(deleted, Err(HostError::Member { .. })) {
                deleted = host.force_delete(group).await;
            }
            match deleted {
                Ok(()) | Err(HostError::UnknownGroup { .. }) => Ok(true),
                Err(error) => Err(program.handle_host_error(&error)),
            }
        };
        let attempt = || async {
            let is_free = on_server(server, delete).await?;
            if is_free { Ok(()) } else { Err("the node still runs".to_owned()) }
        };
        persist(&format!("delete group {group} on {}", server.name), attempt).await;
        if self.world.plan.topology == crate::plan::Topology::Nodes {
            remove_data_dir(server);
        }
        lock(&self.group.instance().has_joined).remove(&server.index);
    }

    async fn wait_until_joined(&self, server: &Server) {
        let instance = self.group.instance();
        let has_joined = || {
            let has_joined = lock(&instance.has_joined).contains(&server.index);
            async move { if has_joined { Ok(()) } else { Err("it has never been ready") } }
        };
        persist(&format!("use group {} on {}", self.group.id, server.name), has_joined).await;
    }
}
