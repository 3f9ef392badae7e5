//! Errors that prevent a node from starting, or stop it.

use skiff_replica::{
    MachineErrorKind, ReadError, ReplicaError, storage::StoreError, transport::TransportError,
};
use thiserror::Error;

use crate::{condition::Condition, options::OptionsError};

/// Why a node should receive no traffic now, from [`Node::readiness`](crate::Node::readiness).
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum ReadinessError {
    /// The node has this [unready](crate::Impact::Unready) condition.
    #[error("{0}")]
    Condition(Condition),
    /// The linearizable read failed, for example because the node knows no leader.
    #[error("linearizable read failed: {0}")]
    Read(ReadError),
    /// The check did not complete within this timeout.
    #[error("linearizable read timed out after {0:?}")]
    Timeout(std::time::Duration),
}

/// Why a node failed to start.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum StartError {
    /// An option is invalid.
    #[error(transparent)]
    Options(#[from] OptionsError),
    /// The storage cannot be opened.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// The transport cannot be opened.
    #[error(transparent)]
    Transport(#[from] TransportError),
    /// The log, snapshot and state machine are inconsistent with each other.
    #[error(transparent)]
    Replica(#[from] skiff_replica::StartError),
    /// The state machine could not be opened.
    #[error("cannot open the state machine: {reason}")]
    Machine {
        /// The state machine's error message.
        reason: String,
        /// The class of that error.
        kind: MachineErrorKind,
    },
    /// There is no tokio runtime.
    #[error("a node must be started inside a tokio runtime with time enabled")]
    NoRuntime,
    /// [`init`](crate::Builder::init) found a node that belongs or belonged to a cluster.
    #[error(
        "the data directory is already initialised, for node `{name}`: start that node instead; a cluster is initialised only once"
    )]
    #[non_exhaustive]
    AlreadyInitialised {
        /// The node's name.
        name: String,
    },
    /// [`init`](crate::Builder::init) could not store the new cluster.
    #[error("cannot initialise the cluster: {0}")]
    Init(#[source] Box<NodeError>),
    /// The node's thread or its runtime could not be created.
    #[error("cannot start the node's thread: {reason}; raise the limit of threads or open files")]
    #[non_exhaustive]
    Thread {
        /// The operating system's error.
        reason: String,
    },
    /// The host cannot start, or cannot run this group.
    #[error(transparent)]
    Host(#[from] HostError),
}

/// Why a [`Host`](crate::Host) refused an operation. Except for `Store`, nothing was changed.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum HostError {
    /// The host stores no such group.
    #[error("this host stores no group {group}; `Host::groups` lists its groups")]
    UnknownGroup {
        /// The group's number.
        group: u64,
    },
    /// The group runs on this host, or is being started or deleted.
    #[error("group {group} is in use on this host; stop its node first")]
    Running {
        /// The group's number.
        group: u64,
    },
    /// The replica has not learned of its removal.
    #[error(
        "this host may still be a member of group {group}; remove it from the group while its replica runs, or use `force_delete`"
    )]
    Member {
        /// The group's number.
        group: u64,
    },
    /// The host runs [`max_groups`](crate::HostBuilder::max_groups) groups already.
    #[error("this host has reached its limit of {limit} groups; stop one, or use another host")]
    TooManyGroups {
        /// The limit.
        limit: usize,
    },
    /// The host has no data directory, or the number is zero.
    #[error(
        "cannot store group {group}: the host needs a `data_dir`, and the group a number from 1 up"
    )]
    CannotStore {
        /// The group's number.
        group: u64,
    },
    /// The host is stopping or has stopped.
    #[error("the host has stopped; start a new one")]
    Stopped,
    /// The journal has lost so much that no group can be trusted.
    #[error(
        "{0}; if the other hosts are healthy, save each group that has no other replica with \
         `Inspection::extract`, then start this host with `HostBuilder::rejoin`"
    )]
    Journal(StoreError),
    /// The storage failed.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// [`supervise`](crate::Host::supervise) was called twice.
    #[error("this host is supervised already; clone its `Supervisor` instead")]
    Supervised,
    /// The function given to [`supervise`](crate::Host::supervise) panicked.
    #[error("the function that configures group {group} panicked; see the program's output")]
    Panicked {
        /// The group's number.
        group: u64,
    },
}

/// Why a node stopped, or why a wait for it failed.
#[derive(Clone, Error)]
#[non_exhaustive]
pub enum NodeError {
    /// The node stopped because it could not continue safely.
    #[error(transparent)]
    Fatal(#[from] ReplicaError),
    /// The node is not yet a member of a cluster with a leader. It keeps trying.
    #[error("not ready within {timeout:?}{}", waits_for(waiting_for))]
    NotReady {
        /// The timeout that expired.
        timeout: std::time::Duration,
        /// Descriptions of the conditions that the node waits for.
        waiting_for: Vec<String>,
    },
    /// The node's task panicked or was dropped, for example with its runtime.
    #[error("the node's task ended unexpectedly: it panicked, or its runtime was shut down")]
    Gone,
    /// The node did not stop in time, and may still be shutting down.
    #[error(
        "the node did not stop within {0:?}: its disk or its state machine is still busy; stop it again to wait longer, or end the process"
    )]
    StopTimeout(std::time::Duration),
    /// [`Node::run`](crate::Node::run) could not install its signal handlers.
    #[error("cannot handle SIGTERM and Ctrl-C: {0}; raise the limit of open files")]
    Signals(String),
    /// The node was stopped before the wait ended.
    #[error("the node stopped")]
    Stopped,
    /// The node was removed from its cluster, so the wait would never end. The node still runs.
    #[error("{}", Exclusion::Removed)]
    Removed,
    /// A recovered or restored [instance](crate::Status::superseded_by) has replaced the node's own,
    /// so the wait would never end. The node still runs.
    #[error("{}", Exclusion::Superseded)]
    Superseded,
}

/// Why a running node takes no part in its cluster any more.
#[derive(Clone, Copy, Debug, Error)]
pub(crate) enum Exclusion {
    #[error("this node was removed from the cluster: stop it, and use another member")]
    Removed,
    #[error(
        "this node is superseded by a recovered or restored cluster instance: stop it, and use a \
         member of that instance"
    )]
    Superseded,
}

impl From<Exclusion> for NodeError {
    fn from(exclusion: Exclusion) -> Self {
        match exclusion {
            Exclusion::Removed => Self::Removed,
            Exclusion::Superseded => Self::Superseded,
        }
    }
}

impl StartError {
    /// Whether data is corrupt or lost, so that a plain restart will fail again.
    #[doc(alias = "corruption")]
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        match self {
            Self::Store(error) | Self::Host(HostError::Journal(error)) => error.is_damage(),
            Self::Machine { kind, .. } => matches!(kind, MachineErrorKind::Corruption),
            Self::Replica(error) => has_lost_data(error),
            _ => false,
        }
    }

    /// Whether the state machine's data does not belong to the node's directory. With an empty
    /// state machine, the node would start and rebuild the state.
    #[must_use]
    pub const fn is_of_another_machine(&self) -> bool {
        use skiff_replica::StartError::{NotEmpty, OtherInstance, OtherLog};
        matches!(self, Self::Replica(NotEmpty { .. } | OtherInstance { .. } | OtherLog { .. }))
    }
}

impl NodeError {
    /// Whether the node's data directory is stale, so that a restart would make it rejoin as a new
    /// node. See [`OnLostData`](crate::OnLostData).
    #[must_use]
    pub const fn may_rejoin(&self) -> bool {
        matches!(self, Self::Fatal(ReplicaError::OldCopy { .. }))
    }

    /// Whether data is corrupt or lost, or the state has diverged from the majority.
    #[doc(alias = "corruption")]
    #[must_use]
    pub const fn is_damage(&self) -> bool {
        match self {
            Self::Fatal(
                ReplicaError::OldCopy { .. }
                | ReplicaError::Unreadable { .. }
                | ReplicaError::Unsaved { .. }
                | ReplicaError::Differs { .. },
            ) => true,
            Self::Fatal(ReplicaError::MachineState { kind, .. }) => {
                matches!(kind, MachineErrorKind::Corruption)
            }
            Self::Fatal(ReplicaError::Store { damaged, .. }) => *damaged,
            Self::Fatal(ReplicaError::Start(error)) => has_lost_data(error),
            _ => false,
        }
    }
}

const fn has_lost_data(error: &skiff_replica::StartError) -> bool {
    use skiff_replica::StartError::{Damaged, Differs, Gap, Lost, NoSnapshot};
    matches!(error, Damaged { .. } | Lost { .. } | NoSnapshot { .. } | Gap { .. } | Differs { .. })
}

fn waits_for(waiting_for: &[String]) -> String {
    if waiting_for.is_empty() {
        return "; no leader is known yet".to_owned();
    }
    format!("; waiting: {}", waiting_for.join("; "))
}

skiff_replica::core::debug_as_display!(ReadinessError, StartError, HostError, NodeError);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_corruption_at_run_time_is_classified_as_corruption() {
        let failed = |damaged| {
            NodeError::Fatal(ReplicaError::Store { reason: "log-1 is corrupt".into(), damaged })
        };
        assert!(failed(true).is_damage());
        assert!(!failed(false).is_damage());
    }
}
