//! Renews the leases in the leader's memory, and logs their expiries.
//!
//! # The problem
//!
//! A renewal in the log waits for the disks, and behind every other client's commands. Its holder then
//! loses its locks just when the cluster is under stress.
//!
//! # The design
//!
//! A new leader logs that it is the *keeper* of the leases, and from then on has their `deadlines`. The
//! members send it their renewals as calls, which need a quorum but no disk.
//!
//! A lease never ends early, for two reasons. The node confirms its leadership for each call, so any
//! later leader starts after the holder has sent the renewal. And the keeper renews only leases that
//! the next leader will [extend](crate::store::EXTENSIONS). Whatever it cannot decide, it leaves to a
//! renewal in the log, where the order of the entries decides.
//! For example, the first renewal of a lease after two elections waits for the log.
//!
//! The keeper sees the leader's applied store. So a renewal can still succeed while a revocation that
//! has no response yet is being applied.

use std::{sync::Mutex, time::Duration};

use prost::Message;
use skiff::{Consistency, internal::LeaderCall};
use tokio::time::sleep;

use super::deadlines::Deadlines;
use crate::{
    Store,
    error::Error,
    lock,
    proto::{Expiries, KeeperRequest, KeeperResponse, Renewals, command::Kind},
    service::backend::Backend,
};

/// In a response: only the log can tell.
pub(super) const UNDECIDED: i64 = -1;
/// The interval at which the keeper looks for new and expired leases.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
/// The pause after a failed command, as while a member still runs a release without keepers.
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// The most leases in one command.
const COMMAND_LEASES_MAX: usize = 2048;

/// Has the deadlines while this node is the keeper.
#[derive(Debug, Default)]
pub(in crate::service) struct Keeper(Mutex<Option<Deadlines>>);

/// Frees the deadlines when the leadership ends.
struct Tenure<'a>(&'a Keeper);

impl Drop for Tenure<'_> {
    fn drop(&mut self) {
        *lock(&self.0.0) = None;
    }
}

impl Keeper {
    /// Runs until the node stops.
    pub(in crate::service) async fn run(&self, backend: &Backend) {
        // This option lets an operator keep the leases from expiring.
        if !backend.node.options().timers {
            return;
        }
        let mut calls = backend.node.leader_calls();
        let serve = async {
            while let Some(call) = calls.recv().await {
                self.serve(call, backend).await;
            }
        };
        tokio::select! {
            _ = backend.node.while_leader(|leadership| self.keep(leadership.token, backend)) => {}
            () = serve => {}
        }
    }

    async fn keep(&self, term: u64, backend: &Backend) {
        // This task can run twice in one term. The store must then have its earlier expiries first.
        while backend.execute_as_root(Kind::Keep(term)).await.is_err() {
            sleep(RETRY_INTERVAL).await;
        }
        *lock(&self.0) = Some(Deadlines::new(term));
        let _tenure = Tenure(self);
        loop {
            let due = self.with_deadlines(term, backend, |deadlines, _| due_command(deadlines));
            let result = match due.await {
                Ok(Some(Some(command))) => backend.execute_as_root(command).await,
                Ok(Some(None) | None) => {
                    sleep(CHECK_INTERVAL).await;
                    continue;
                }
                Err(error) => Err(error),
            };
            if result.is_err() {
                sleep(RETRY_INTERVAL).await;
            }
        }
    }

    /// Answers a call. One that is dropped makes its caller use the log.
    async fn serve(&self, call: LeaderCall, backend: &Backend) {
        let Ok(request) = KeeperRequest::decode(&*call.request) else { return };
        let answer = |deadlines: &mut Deadlines, store: &Store| KeeperResponse {
            revision: store.revision(),
            ttls: request.leases.iter().map(|id| ttl_of(*id, request.renews, deadlines)).collect(),
        };
        if let Ok(Some(response)) = self.with_deadlines(call.term.0, backend, answer).await {
            call.respond(response.encode_to_vec().into());
        }
    }

    /// Runs `work` on the current deadlines. Returns `None` unless this node is the keeper of `term`.
    async fn with_deadlines<T>(
        &self,
        term: u64,
        backend: &Backend,
        work: impl FnOnce(&mut Deadlines, &Store) -> T,
    ) -> Result<Option<T>, Error> {
        // Under the store's lock, no update can follow one from a newer state.
        let read = backend.node.read(Consistency::Local, |store| {
            let mut deadlines = lock(&self.0);
            let deadlines = deadlines.as_mut().filter(|deadlines| deadlines.term == term)?;
            if store.leases().keeper() != Some(term) {
                return None;
            }
            deadlines.update(store);
            Some(work(deadlines, store))
        });
        Ok(read.await?)
    }
}

fn due_command(deadlines: &mut Deadlines) -> Option<Kind> {
    let leases: Vec<_> = deadlines.expired().take(COMMAND_LEASES_MAX).collect();
    if !leases.is_empty() {
        return Some(Kind::Expire(Expiries { term: deadlines.term, leases }));
    }
    let leases: Vec<_> = deadlines.depleted().take(COMMAND_LEASES_MAX).collect();
    if !leases.is_empty() {
        return Some(Kind::Renew(Renewals { leases }));
    }
    // Any command advances the store's clock, and this one changes nothing else.
    deadlines.take_due_clock_record().then_some(Kind::Keep(deadlines.term))
}

fn ttl_of(id: i64, renews: bool, deadlines: &mut Deadlines) -> i64 {
    if renews {
        return deadlines.renew(id).unwrap_or(UNDECIDED);
    }
    // Some time passes until the client has the response.
    let seconds = |left: Duration| left.saturating_sub(Duration::from_nanos(1)).as_secs();
    deadlines.left(id).map_or(UNDECIDED, |left| seconds(left).cast_signed())
}
