//! Whether the node can serve: the probes, and the end of streams.

use std::time::Duration;

use skiff::Status;
use tokio::{sync::watch, time::timeout};

use super::{Backend, Service};
use crate::{error::Error, proto::AlarmType};

/// Calls that need a leader fail after this long without one. An ordinary election is shorter.
const LEADERLESS_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum State {
    Up,
    Leaderless,
    /// The node was removed or has lost its data, so its store will not change again.
    Out,
    Stopped,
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
        let has_leader = |status: &Status| status.leader.is_some() && status.standing == "member";
        loop {
            statuses.wait_for(|status| !has_leader(status)).await?;
            while timeout(LEADERLESS_TIMEOUT, statuses.wait_for(has_leader)).await.is_err() {
                let is_member = backend.node.status().await.standing == "member";
                self.0.send_replace(if is_member { State::Leaderless } else { State::Out });
            }
            self.0.send_if_modified(|state| std::mem::replace(state, State::Up) != State::Up);
        }
    }

    pub(super) fn stop(&self) {
        self.0.send_replace(State::Stopped);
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
                State::Out | State::Stopped => true,
            };
            match state.wait_for(is_over).await.as_deref() {
                Ok(State::Leaderless | State::Out) => Error::NoLeader,
                _ => Error::Stopped,
            }
        }
    }
}

impl Service {
    /// Probes the node. The error is the reason in etcd's words. `ignores` receives an alarm's
    /// name.
    pub(crate) async fn probe(
        &self,
        is_serializable: bool,
        ignores: impl Fn(&str) -> bool,
    ) -> Result<(), String> {
        let is_leaderless = !is_serializable && self.backend.node.leader().is_none();
        if !self.backend.is_open() || is_leaderless || self.backend.check_serving().await.is_err() {
            return Err("RAFT NO LEADER".to_owned());
        }
        let store = self.backend.view(is_serializable).await;
        let store = store
            .map_err(|error| format!("RANGE ERROR:{}", tonic::Status::from(error).message()))?;
        let alarms = store.alarms().list(AlarmType::None, 0);
        match alarms.iter().map(|one| one.alarm().as_str_name()).find(|name| !ignores(name)) {
            Some(name) => Err(format!("ALARM {name}")),
            None => Ok(()),
        }
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.backend.node.role() == skiff::Role::Stopped
    }
}
