//! Whether the node can serve: the probes, and the end of streams.

use std::{mem, time::Duration};

use skiff::{Condition, Impact, NodeStanding, Status, internal::catalog::TWO_INSTANCES};
use tokio::{sync::watch, time::timeout};
use tonic::Code;

use super::{Backend, Service};
use crate::{catalog::ALARM_CORRUPT, error::Error, proto::AlarmType};

/// Calls that need a leader fail after this long without one. An ordinary election is shorter.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Up,
    Leaderless,
    /// The node was removed, superseded or has lost its data, so its store will not change again.
    Out,
    /// Another instance of the cluster runs at the members' addresses, so clients may reach either.
    Split,
    /// The server is draining its connections, or the node has stopped. This state is final.
    Stopped,
}

impl State {
    const fn is_serving(self) -> bool {
        matches!(self, Self::Up | Self::Leaderless)
    }
}

fn is_split(status: &Status) -> bool {
    status
        .conditions
        .iter()
        .any(|one| one.code == TWO_INSTANCES.code && one.impact == Impact::Unready)
}

#[derive(Debug)]
pub(super) struct Health(watch::Sender<State>);

impl Health {
    pub(super) fn new() -> Self {
        Self(watch::Sender::new(State::Up))
    }

    /// Follows the node's status until the node stops.
    pub(super) async fn follow(&self, backend: &Backend) -> Option<()> {
        let mut statuses = backend.node.watch();
        let is_member = |status: &Status| {
            status.standing() == NodeStanding::Member
                && status.superseded_by.is_none()
                && !is_split(status)
        };
        let has_leader = |status: &Status| status.leader.is_some() && is_member(status);
        let is_decided = |status: &Status| has_leader(status) || !is_member(status);
        loop {
            statuses.wait_for(|status| !has_leader(status)).await?;
            // The state stays `Up` during an ordinary election, so that no stream ends.
            if timeout(LEADERLESS_TIMEOUT, statuses.wait_for(is_decided)).await.is_err() {
                self.set(State::Leaderless);
            }
            let mut status = statuses.wait_for(is_decided).await?;
            while !has_leader(&status) {
                let was_split = is_split(&status);
                self.set(if was_split { State::Split } else { State::Out });
                status =
                    statuses.wait_for(|new| has_leader(new) || is_split(new) != was_split).await?;
            }
            self.set(State::Up);
        }
    }

    fn set(&self, new: State) {
        self.0
            .send_if_modified(|state| *state != State::Stopped && mem::replace(state, new) != new);
    }

    pub(super) fn stop(&self) {
        self.0.send_replace(State::Stopped);
    }

    /// Refuses calls during a split. etcd's clients and tools do not read the readiness probe, and
    /// would write to both instances.
    pub(super) fn check_not_split(&self) -> Result<(), Error> {
        if *self.0.borrow() != State::Split {
            return Ok(());
        }
        let reason = "skiff: two instances of this cluster are running, with separate data; stop the \
                      nodes of one, as `skiff doctor` explains";
        Err(Error::other(Code::Unavailable, reason))
    }

    /// Waits out an ordinary election. Clients reconnect during one, and a refusal would end their
    /// watches for good.
    pub(super) async fn await_leader(&self, backend: &Backend) -> Result<(), Error> {
        let mut statuses = backend.node.watch();
        tokio::select! {
            biased;
            Some(_) = statuses.wait_for(|status| status.leader.is_some()) => Ok(()),
            error = self.ended(true) => Err(error),
        }
    }

    /// Completes with the error that ends a stream.
    pub(super) fn ended(&self, needs_leader: bool) -> impl Future<Output = Error> + use<> {
        let mut state = self.0.subscribe();
        async move {
            let is_over = |state: &State| match state {
                State::Up => false,
                State::Leaderless => needs_leader,
                State::Out | State::Split | State::Stopped => true,
            };
            match state.wait_for(is_over).await.as_deref() {
                // The Go client gives a watch up after this error, and resumes it after the other.
                Ok(State::Leaderless) => Error::NoLeader,
                _ => Error::Stopped,
            }
        }
    }
}

impl Service {
    /// Whether clients should send requests to this node.
    pub(crate) fn is_serving(&self) -> bool {
        self.backend.is_open() && !self.backend.is_out() && self.health.0.borrow().is_serving()
    }

    /// Waits for a starting node, for at most the command timeout. Returns whether it serves.
    pub(crate) async fn await_serving(&self) -> bool {
        let _too_late = timeout(self.backend.timeout(), self.backend.opened()).await;
        self.is_serving()
    }

    /// Completes when clients should move to other nodes.
    pub(crate) async fn withdrawn(&self) {
        self.health.ended(false).await;
    }

    /// Ends all streams and waiting locks. Other calls are still served.
    pub(crate) fn begin_drain(&self) {
        self.health.stop();
    }

    /// Probes the node, and returns the conditions that leave it ready. The error is the reason, in
    /// etcd's words if it has any. `ignores` returns whether an alarm may be raised without failing
    /// the probe.
    ///
    /// Manifests use the serializable form for liveness, so it ignores all that a restart would not
    /// repair: a missing quorum, and the node's conditions.
    pub(crate) async fn probe(
        &self,
        is_serializable: bool,
        ignores: impl Fn(AlarmType) -> bool,
    ) -> Result<Vec<Condition>, String> {
        let status = self.backend.node.status().await;
        let is_starting = !self.backend.is_open()
            && matches!(status.standing(), NodeStanding::Fresh | NodeStanding::Member);
        let has_rival = status.superseded_by.is_some() || is_split(&status);
        let Status { conditions, leader, .. } = status;
        if is_serializable && (is_starting || has_rival) && !self.is_stopped() {
            return Ok(conditions);
        }
        // The condition for the `CORRUPT` alarm is updated only periodically, so that alarm is read
        // from the store below.
        let fails =
            |one: &&Condition| one.impact == Impact::Unready && one.code != ALARM_CORRUPT.code;
        if let Some(condition) = conditions.iter().find(fails).filter(|_| !is_serializable) {
            return Err(condition.to_string());
        }
        if !self.is_serving() || (!is_serializable && leader.is_none()) {
            return Err("RAFT NO LEADER".to_owned());
        }
        let store = self.backend.view(is_serializable).await;
        let store = store
            .map_err(|error| format!("RANGE ERROR:{}", tonic::Status::from(error).message()))?;
        let alarms = store.alarms().list(AlarmType::None, 0);
        match alarms.iter().map(|one| one.alarm()).find(|alarm| !ignores(*alarm)) {
            Some(alarm) => Err(format!("ALARM {}", alarm.as_str_name())),
            None => Ok(conditions),
        }
    }

    /// The readiness probe. A full store still serves reads, and needs a client to compact it.
    pub(crate) async fn readiness(&self) -> Result<Vec<Condition>, String> {
        self.probe(false, |alarm| alarm == AlarmType::Nospace).await
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.backend.node.role() == skiff::Role::Stopped
    }
}
