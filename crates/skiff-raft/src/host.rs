//! Runs many Raft groups in one process.
//!
//! A standalone node has its own port, log and threads, which is too much for thousands of groups.
//! A host has these once, and runs the ordinary driver of each group as a task on them:
//!
//! | A node's own | A group's | Module |
//! |---|---|---|
//! | TCP connections | Channels on the host's connections | `mux` |
//! | Log | Its part of the journal | `skiff_wal::journal` |
//! | Threads | Turns on shared threads, and a pool for the state machines | `turns`, `pool` |
//! | Limits | A share of the host's budgets | `share` |
//! | Checks of the disk | The host's checks | `space`, `trim`, `watchdog` |
//!
//! For example, `host.group(7).start()` reserves the number 7 in the host's register (`hosting`),
//! opens that group in the journal, and starts a driver. The reservation ends with the driver.
//! Deleting and importing take the same reservation, so they never overlap with a running group.
//! The `supervisor` performs these operations on behalf of the program.
//!
//! A host knows a group with its own `data_dir` or `persistence` only from the call of `start`
//! until the replica stops.

mod builder;
mod handler;
pub(crate) mod hosting;
mod monitor;
pub(crate) mod mux;
mod neighbours;
mod periodic;
pub(crate) mod pool;
pub(crate) mod share;
mod space;
mod supervisor;
mod sweep;
mod trim;
pub(crate) mod turns;
mod watchdog;

use std::{fmt, path::PathBuf, sync::Arc, time::Duration};

use skiff_replica::{Admission, Standing};
use tokio::{
    task::{JoinSet, spawn_blocking},
    time::{sleep, timeout},
};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use self::hosting::{Group, Hosting};
pub use self::{builder::HostBuilder, supervisor::Supervisor};
use crate::{
    driver::shutdown::SNAPSHOT_TIMEOUT,
    error::{HostError, NodeError},
    node::Builder,
    status::HostStatus,
    threads::lock,
};

/// A host that stops polls this often for groups that were still starting.
const START_POLL: Duration = Duration::from_millis(10);

/// Supplies one port, one log and a few threads to many Raft groups. Each group is an ordinary
/// [`Node`](crate::Node). Cheap to clone; the host ends with its last handle and its last group.
/// A [supervised](Self::supervise) host runs until [`stop`](Self::stop), even without a handle.
///
/// ```
/// # #[tokio::main] async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// let host = skiff::Host::builder().id("a").listen("127.0.0.1:0").in_memory().start().await?;
/// let node = host.group(7).bootstrap().start().await?;
/// node.ready().await?;
/// assert_eq!(host.status().count(|group| group.leading), 1);
/// host.stop().await?;
/// # Ok(()) }
/// ```
#[doc(alias("multi-raft", "shard"))]
#[derive(Clone)]
pub struct Host(Arc<Hosting>);

impl fmt::Debug for Host {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Host").field("id", &self.0.name).finish_non_exhaustive()
    }
}

impl Host {
    /// Configures a host.
    pub fn builder() -> HostBuilder {
        HostBuilder::new()
    }

    /// The host's name, which is also that of its replica in each group.
    #[must_use]
    pub fn id(&self) -> &str {
        &self.0.name
    }

    /// The address at which other hosts and clients reach all its groups.
    #[must_use]
    pub fn address(&self) -> &str {
        self.0.mux.address()
    }

    /// Configures this host's replica of a group, whose number must not be zero. Starting it opens
    /// the stored replica, or creates one.
    ///
    /// Some defaults differ from a standalone node's. Members need an
    /// [invitation](Admission::Invitation), and the [priority](Builder::priority) is a hash of the
    /// group and the host, from 1 to 65,536, which spreads the leaders evenly. The heartbeat
    /// interval is 300 ms and the election timeout 1 to 2 s, since a host may have thousands awake.
    ///
    /// The options of the [host](HostBuilder), such as `listen` and `tls`, fail here with
    /// [`OptionsError::HostOption`](crate::OptionsError::HostOption). The exception is storage: a
    /// group may have its own [`data_dir`](Builder::data_dir) or
    /// [`persistence`](Builder::persistence), and then does not use the journal. The host does not
    /// know such a group once it has stopped. Keep your own list of such groups, start each
    /// yourself, and delete a removed replica's storage yourself.
    ///
    /// All members of a group must be on hosts. A standalone node that meets a host reports
    /// [`Refusal::Host`](crate::Refusal::Host), and the group reports `no_group` in its
    /// `connection_errors`.
    ///
    /// State machines run on a shared pool of threads, apart from the threads that run Raft. A
    /// state machine that panics stops only its own group. A state machine that blocks keeps a
    /// thread, and the pool adds another, up to 256. The routine events of a group are logged at
    /// the debug level.
    pub fn group(&self, group: u64) -> Builder {
        let [low, high, ..] = xxh3_64_with_seed(self.id().as_bytes(), group).to_le_bytes();
        Builder::hosted(Group { host: Arc::clone(&self.0), number: group, supervision: None })
            .id(self.id())
            .cluster(&self.0.options.cluster)
            .heartbeat_interval(Duration::from_millis(300))
            .min_election_timeout(Duration::from_secs(1))
            .max_election_timeout(Duration::from_secs(2))
            .admission(Admission::Invitation)
            .priority(u32::from(u16::from_le_bytes([low, high])) + 1)
    }

    /// The directory for the `machine-` files of a group's
    /// [durable state machine](Builder::state_machine_with); `None` without a data directory.
    #[must_use]
    pub fn group_dir(&self, group: u64) -> Option<PathBuf> {
        Some(self.0.journal()?.group_dir(group))
    }

    /// The numbers of the groups that run or are stored here, in ascending order.
    #[must_use]
    pub fn groups(&self) -> Vec<u64> {
        let listed = self.status().groups.into_iter();
        listed.filter(|it| !it.standing.is_empty()).map(|it| it.group).collect()
    }

    /// The status of the host and its groups. Wakes no group.
    #[must_use]
    pub fn status(&self) -> HostStatus {
        self.0.status()
    }

    /// Deletes the data of a stopped replica that was removed from its group, or never joined it.
    ///
    /// The copies that a rejoin or a recovery has quarantined remain in the host's directory, for
    /// group 7 as `aside/7-*`. A group with its own `data_dir` or `persistence` counts as
    /// [unknown](HostError::UnknownGroup).
    ///
    /// # Errors
    ///
    /// If the group is unknown, the replica runs or may still be a member, or the disk fails.
    pub async fn delete(&self, group: u64) -> Result<(), HostError> {
        self.delete_if(group, is_outside).await
    }

    /// Like [`delete`](Self::delete), but also for a member. The group loses a voter.
    ///
    /// # Errors
    ///
    /// If the group is unknown, the replica runs, or the disk fails.
    pub async fn force_delete(&self, group: u64) -> Result<(), HostError> {
        self.delete_if(group, |_| true).await
    }

    async fn delete_if(
        &self,
        group: u64,
        is_allowed: fn(Standing) -> bool,
    ) -> Result<(), HostError> {
        // The blocking task owns the reservation, so it lasts even if the caller gives up.
        let reservation = self.0.reserve(group, usize::MAX)?;
        let deleted = spawn_blocking(move || {
            let journal = reservation.host.journal().ok_or(HostError::UnknownGroup { group })?;
            let standing = journal.standing(group).ok_or(HostError::UnknownGroup { group })?;
            if !is_allowed(standing) {
                return Err(HostError::Member { group });
            }
            journal.delete(group)?;
            lock(&reservation.host.register).failures.remove(&group);
            Ok(())
        });
        deleted.await.unwrap_or(Err(HostError::Stopped))
    }

    /// Stores a copy of a stopped node's data directory, such as a
    /// [restored](crate::backup::restore) one, as the replica of a group. The node must have the
    /// host's name and cluster name, and must not run again.
    ///
    /// The host's volume needs temporary space for a copy of the directory, in addition to the
    /// imported replica. Even the directory of a small backup has a log segment of 16 MiB.
    ///
    /// This program returns a group on two hosts to a backup:
    ///
    /// ```
    /// use serde::{Deserialize, Serialize};
    /// use skiff::{
    ///     At, Consistency, Host, StateMachine,
    ///     backup::{self, Restore},
    /// };
    ///
    /// #[derive(Clone, Default, Serialize, Deserialize)]
    /// struct Counter(u64);
    ///
    /// impl StateMachine for Counter {
    ///     type Command = u64;
    ///     type Response = u64;
    ///
    ///     fn apply(&mut self, amount: u64, _: At) -> u64 {
    ///         self.0 = self.0.wrapping_add(amount);
    ///         self.0
    ///     }
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let dir = tempfile::tempdir()?;
    ///     let file = dir.path().join("group-7.backup");
    ///     let start_host = |name: &str| {
    ///         Host::builder().id(name).listen("127.0.0.1:0").data_dir(dir.path().join(name)).start()
    ///     };
    ///     let a = start_host("a").await?;
    ///     let b = start_host("b").await?;
    ///     let group_7 = |host: &Host| host.group(7).state_machine(Counter::default());
    ///
    ///     // Group 7 runs on both hosts. It counts to 5, is backed up, and then counts to 105.
    ///     let old_a = group_7(&a).bootstrap().start().await?;
    ///     let old_b = group_7(&b).forbid_bootstrap().start().await?;
    ///     old_a.replayed().await?;
    ///     old_a.add_voter(b.address()).await?;
    ///     old_a.command(5_u64).await?;
    ///     old_a.backup(&file).await?;
    ///     old_a.command(100_u64).await?;
    ///
    ///     // 1. Restore once, under the name of host `a`.
    ///     let restored = dir.path().join("restored");
    ///     let options = Restore { name: "a".into(), address: a.address().into(), cluster: None };
    ///     backup::restore::<Counter>(&file, &restored, &options)?;
    ///
    ///     // 2. Stop and delete the old replica on every host.
    ///     for (host, node) in [(&b, old_b), (&a, old_a)] {
    ///         node.stop().await?;
    ///         host.force_delete(7).await?;
    ///     }
    ///
    ///     // 3. Import on host `a` only.
    ///     a.import(7, &restored).await?;
    ///     let new_a = group_7(&a).forbid_bootstrap().start().await?;
    ///     new_a.replayed().await?;
    ///
    ///     // 4. Start an empty replica on each other host, and add it.
    ///     let new_b = group_7(&b).forbid_bootstrap().start().await?;
    ///     new_a.add_voter(b.address()).await?;
    ///     assert_eq!(new_b.read(Consistency::Linearizable, |counter| counter.0).await?, 5);
    ///
    ///     b.stop().await?;
    ///     Ok(a.stop().await?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// If the host has no data directory, its replica runs or may still be a member, or the
    /// directory is in use, is corrupt or has other names. An import that failed or was cancelled
    /// may still take effect, at once or at the host's next start. A retry can then return
    /// [`HostError::Member`], or [`HostError::Running`] if a supervisor has started the replica.
    pub async fn import(&self, group: u64, dir: impl Into<PathBuf>) -> Result<(), HostError> {
        let reservation = self.0.reserve(group, usize::MAX)?;
        let dir = dir.into();
        let imported = spawn_blocking(move || {
            let journal = reservation.host.journal().filter(|_| group != 0);
            let journal = journal.ok_or(HostError::CannotStore { group })?;
            if !journal.standing(group).is_none_or(is_outside) {
                return Err(HostError::Member { group });
            }
            journal.import(group, &dir)?;
            lock(&reservation.host.register).failures.remove(&group);
            Ok(())
        });
        imported.await.unwrap_or(Err(HostError::Stopped))
    }

    /// [Stops](crate::Node::stop) every group, which transfers its leadership first, and then frees
    /// the port and the directory.
    ///
    /// # Errors
    ///
    /// The first error of a group. After a [timeout](NodeError::StopTimeout), call it again.
    pub async fn stop(&self) -> Result<(), NodeError> {
        let host = &self.0;
        let mut result = Ok(());
        lock(&host.register).is_stopping = true;
        lock(&host.register).supervisor = None;
        // A group that is still starting cannot be stopped yet, so it needs a further iteration.
        while !lock(&host.register).groups.is_empty() {
            let running: Vec<_> = lock(&host.register)
                .groups
                .values()
                .flatten()
                .map(|running| running.stopper.clone())
                .collect();
            let mut stops = JoinSet::new();
            for stopper in running {
                // Each stop starts an election, and thousands at once would time out.
                host.budgets.pace().await;
                stops.spawn(stopper.stop());
            }
            for stopped in stops.join_all().await {
                if let Err(NodeError::StopTimeout(_)) = stopped {
                    return stopped;
                }
                result = result.and(stopped);
            }
            sleep(START_POLL).await;
        }
        // A snapshot that is still being written keeps the directory in use.
        let released = timeout(SNAPSHOT_TIMEOUT, host.working.closed()).await;
        released.map_err(|_| NodeError::StopTimeout(SNAPSHOT_TIMEOUT))?;
        host.mux.transport.shutdown();
        let journal = lock(&host.register).journal.take();
        host.has_stopped.send_replace(true);
        // The monitor may be using the journal.
        host.has_stopped.closed().await;
        // Closing waits for the journal's last sync.
        let _closed = spawn_blocking(move || drop(journal)).await;
        result
    }
}

/// Whether a replica is certainly not a member.
const fn is_outside(standing: Standing) -> bool {
    matches!(standing, Standing::Fresh | Standing::Removed)
}
