//! What a host supplies to its groups, and the register of those that run.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::{Arc, Mutex, atomic::Ordering::Relaxed},
};

use skiff_replica::{Index, Standing, storage::StoreReserve};
use skiff_wal::journal::Journal;
use tokio::sync::{mpsc, watch};

use super::{mux::Mux, share::Budgets, space, turns::Turns};
use crate::{
    driver::{mailbox::Mailbox, shutdown::Stopper},
    error::{HostError, StartError},
    options::{Options, OptionsError},
    status::{GroupStatus, HostStatus, Status},
    threads::lock,
};

/// The options that only a host has.
#[derive(Clone, Copy, Debug)]
pub(crate) struct HostOptions {
    pub(crate) max_groups: usize,
    pub(crate) max_log_bytes: u64,
    pub(crate) group_metrics: bool,
    pub(crate) accepts_replicas: bool,
}

pub(crate) struct Hosting {
    pub(crate) name: String,
    /// The options that a standalone node would have for itself.
    pub(crate) options: Options,
    pub(crate) own: HostOptions,
    pub(crate) mux: Arc<Mux>,
    pub(crate) budgets: Arc<Budgets>,
    /// The first also runs the sockets.
    pub(crate) threads: Vec<Turns>,
    pub(crate) register: Mutex<Register>,
    /// Each group subscribes until its workers have ended.
    pub(crate) working: watch::Sender<()>,
    /// The runtimes end when this is set or dropped.
    pub(crate) has_stopped: watch::Sender<bool>,
}

#[derive(Default)]
pub(crate) struct Register {
    /// `None` for a group that is being started or deleted.
    pub(crate) groups: BTreeMap<u64, Option<Running>>,
    /// Those of `groups` that the supervisor has started.
    pub(crate) supervised: BTreeSet<u64>,
    /// The supervised replicas that have failed, and have not worked since.
    pub(crate) failures: BTreeMap<u64, Failure>,
    pub(crate) journal: Option<Journal>,
    pub(crate) is_stopping: bool,
    /// A drain has begun, so the host starts no replica for another drain.
    pub(crate) is_drained: bool,
    /// Set while the host is supervised.
    pub(crate) supervisor: Option<mpsc::UnboundedSender<RemoteRequest>>,
}

impl Register {
    fn forget_overcome_failures(&mut self) {
        self.failures.retain(|group, failure| {
            let running = self.groups.get(group).and_then(Option::as_ref);
            !running.is_some_and(|running| failure.is_overcome(&running.status.borrow()))
        });
    }
}

/// The last failure of a supervised replica.
#[derive(Default)]
pub(crate) struct Failure {
    pub(crate) error: String,
    /// The entry that its state machine could not apply, or zero.
    pub(crate) index: Index,
}

impl Failure {
    /// A restarted replica is ready before it reaches the entry that stops it again.
    fn is_overcome(&self, status: &Status) -> bool {
        status.is_ready() && !status.replaying && status.applied >= self.index.0
    }
}

/// What an administrator asks the supervisor to do with a replica.
#[derive(Clone, Copy)]
pub(crate) enum RemoteAction {
    Start,
    /// Deletes the replica if it is empty, and no leader is inviting it.
    Discard,
}

/// An administrator's request to the supervisor.
pub(crate) struct RemoteRequest {
    pub(crate) group: u64,
    pub(crate) action: RemoteAction,
    pub(crate) reply: Box<dyn FnOnce(Result<(), StartError>) + Send>,
}

/// The means to observe and stop a group that runs.
pub(crate) struct Running {
    pub(crate) status: watch::Receiver<Status>,
    pub(crate) stopper: Stopper,
}

impl Hosting {
    pub(crate) fn journal(&self) -> Option<Journal> {
        lock(&self.register).journal.clone()
    }

    pub(crate) fn mailbox(&self, group: u64) -> Option<Mailbox> {
        Some(lock(&self.register).groups.get(&group)?.as_ref()?.stopper.mailbox.clone())
    }

    /// The thread that runs a group's driver.
    pub(crate) fn thread(&self, group: u64) -> &Turns {
        // Hashed, so that numbers with a common stride also spread over the threads.
        let hash = xxhash_rust::xxh3::xxh3_64(&group.to_le_bytes()).to_le_bytes()[0];
        &self.threads[usize::from(hash) % self.threads.len()]
    }

    /// Reserves a group's number, unless `limit` numbers are taken.
    pub(crate) fn reserve(
        self: &Arc<Self>,
        group: u64,
        limit: usize,
    ) -> Result<Reservation, HostError> {
        let mut register = lock(&self.register);
        if register.is_stopping {
            return Err(HostError::Stopped);
        } else if register.groups.contains_key(&group) {
            return Err(HostError::Running { group });
        } else if register.groups.len() >= limit {
            return Err(HostError::TooManyGroups { limit });
        }
        register.groups.insert(group, None);
        drop(register);
        // A group that is starting may be new, or have its own store.
        self.mux.set_stored(group, true);
        Ok(Reservation { host: Arc::clone(self), group })
    }

    /// Has clients wait for a group if the journal has a replica that can be started.
    pub(crate) fn publish_stored(&self, group: u64) {
        let standing = self.journal().and_then(|journal| journal.standing(group));
        self.mux.set_stored(group, standing.is_some_and(|it| it != Standing::Removed));
    }

    /// Refuses the options of a group that belong to its host.
    pub(crate) fn check(&self, options: &Options, has_transport: bool) -> Result<(), OptionsError> {
        let given = [
            ("id", options.id.as_ref() != Some(&self.name)),
            ("cluster", options.cluster != self.options.cluster),
            ("listen", options.listen.is_some()),
            ("advertise", options.advertise.is_some()),
            ("tls", options.has_tls()),
            ("insecure", options.insecure),
            ("max_connections", options.max_connections.is_some()),
            ("isolated", options.isolated.is_some()),
            ("transport", has_transport),
        ];
        for (option, is_given) in given {
            if is_given {
                return Err(OptionsError::HostOption(option));
            }
        }
        Ok(())
    }

    pub(crate) fn status(&self) -> HostStatus {
        let stored = self.journal().map(|journal| journal.groups()).unwrap_or_default();
        let mut groups: BTreeMap<_, _> =
            stored.iter().map(|it| (it.group, GroupStatus::stored(it))).collect();
        let mut register = lock(&self.register);
        register.forget_overcome_failures();
        for (group, running) in &register.groups {
            if let Some(running) = running {
                let mut status = GroupStatus::of(*group, &running.status.borrow());
                status.outside_supervisor =
                    register.supervisor.is_some() && !register.supervised.contains(group);
                groups.insert(*group, status);
            }
        }
        for (group, failure) in &register.failures {
            // A replica with a store of its own is neither stored nor running before its restart.
            let unlisted = || GroupStatus { group: *group, ..GroupStatus::default() };
            let status = groups.entry(*group).or_insert_with(unlisted);
            status.ready = false;
            status.last_error = Some(failure.error.clone());
        }
        let is_drained = register.is_drained;
        drop(register);
        HostStatus {
            id: self.name.clone(),
            cluster: self.options.cluster.clone(),
            address: self.mux.address().to_owned(),
            groups: groups.into_values().collect(),
            tls: self.mux.transport.tls_status(),
            connection_errors: self.mux.transport.connection_errors(),
            accepts_replicas: self.own.accepts_replicas,
            drained: is_drained,
            disk_nearly_full: self.is_nearly_full(),
        }
    }

    fn is_nearly_full(&self) -> bool {
        let Some(journal) = self.journal() else { return false };
        let is_draining = journal.reserve() == StoreReserve::Draining;
        journal.room().is_some_and(|room| space::is_nearly_full(&room, is_draining))
    }
}

/// A group that a builder is configuring.
pub(crate) struct Group {
    pub(crate) host: Arc<Hosting>,
    pub(crate) number: u64,
    /// Set if the supervisor starts the group.
    pub(crate) supervision: Option<Supervision>,
}

#[derive(Clone, Copy)]
pub(crate) struct Supervision {
    /// Whether the supervisor knows other hosts, which it contacts if the replica finds no leader.
    pub(crate) has_peers: bool,
}

/// The exclusive use of a group's number on a host.
pub(crate) struct Reservation {
    pub(crate) host: Arc<Hosting>,
    pub(crate) group: u64,
}

impl Reservation {
    pub(crate) fn thread(&self) -> &Turns {
        self.host.thread(self.group)
    }

    /// Records that the group has started.
    pub(crate) fn occupy(&self, running: Running) {
        lock(&self.host.register).groups.insert(self.group, Some(running));
    }
}

impl Drop for Reservation {
    fn drop(&mut self) {
        // A driver that panics does not shut its transport down.
        self.host.mux.stop_accepting(self.group);
        // The number is still reserved, so this cannot undo the work of the next reservation.
        self.host.publish_stored(self.group);
        let mut register = lock(&self.host.register);
        register.supervised.remove(&self.group);
        let _running = register.groups.remove(&self.group);
        drop(register);
        self.host.budgets.has_changed.store(true, Relaxed);
    }
}
