//! Admin requests: status, membership, leadership, snapshots and state comparison.

use std::time::Duration;

use bytes::Bytes;
use skiff_replica::{
    ChangeError, ChangeRejection, CommandError, CommitStatus, Comparison, EntryPosition,
    HoldChange, MemberChange, Outcome, ReadError, Refused, SnapshotError, TakenSnapshot,
    TransferError, transport::Ask,
};
use tokio::time::{Instant, sleep};

use super::{
    Client,
    cluster::{Cluster, RETRY_DELAY},
    link::{Attempt, FAILURE_POLL},
    retry::{Policy, Route},
};
use crate::{
    Role,
    response::{decode_commit_status, decode_comparison, decode_taken},
    status::Status,
};

/// How long to wait for the status of a leader that another member named.
const LEADER_STATUS_TIMEOUT: Duration = Duration::from_millis(500);

impl<M> Client<M> {
    /// Returns the status of the node at this address.
    ///
    /// # Errors
    ///
    /// If the node does not respond in time, or its host does not run the group.
    pub async fn status(&self, address: &str) -> Result<Status, ReadError> {
        self.ask_json(address, &Ask::Status).await
    }

    pub(super) async fn ask_json<T: serde::de::DeserializeOwned>(
        &self,
        address: &str,
        ask: &Ask,
    ) -> Result<T, ReadError> {
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        // Other requests wait for a stored group. Here, that it does not run is the answer.
        let attempt = tokio::select! {
            biased;
            attempt = cluster.retry_at(address, ask, deadline) => attempt,
            refused = await_failure(cluster, address) => return Err(refused.into()),
        };
        match attempt {
            Attempt::Answered(answer) => serde_json::from_slice(&answer?).map_err(|error| {
                ReadError::Undecodable { reason: format!("cannot decode its answer: {error}") }
            }),
            Attempt::NotSent | Attempt::Lost => Err(ReadError::Disconnected),
            Attempt::TimedOut => Err(ReadError::Timeout),
        }
    }

    /// Changes the membership, like the corresponding methods of [`Node`](crate::Node). The request
    /// is idempotent, and is retried if the connection breaks.
    ///
    /// # Errors
    ///
    /// If the change is rejected or does not complete in time.
    pub async fn change(&self, change: MemberChange) -> Result<(), ChangeError> {
        self.change_within(change, self.change_timeout).await
    }

    /// Invites a new node as a learner, like [`Node::add_learner`](crate::Node::add_learner).
    ///
    /// # Errors
    ///
    /// If the change is rejected or does not complete in time.
    pub async fn add_learner(&self, address: impl Into<String>) -> Result<(), ChangeError> {
        self.change(MemberChange::AddLearner { address: address.into() }).await
    }

    /// Invites a new node as a voter, like [`Node::add_voter`](crate::Node::add_voter).
    ///
    /// # Errors
    ///
    /// If the change is rejected or does not complete in time.
    pub async fn add_voter(&self, address: impl Into<String>) -> Result<(), ChangeError> {
        self.change(MemberChange::AddVoter { address: address.into() }).await
    }

    /// Removes the named member, like [`Node::remove`](crate::Node::remove).
    ///
    /// # Errors
    ///
    /// If the change is rejected or does not complete in time.
    pub async fn remove(&self, name: impl Into<String>) -> Result<(), ChangeError> {
        self.change(MemberChange::Remove { name: name.into() }).await
    }

    /// Replaces a member with a new node, like [`Node::replace`](crate::Node::replace).
    ///
    /// # Errors
    ///
    /// If the change is rejected or does not complete in time.
    pub async fn replace(
        &self,
        name: impl Into<String>,
        address: impl Into<String>,
    ) -> Result<(), ChangeError> {
        self.change(MemberChange::Replace { name: name.into(), address: address.into() }).await
    }

    /// Promotes the named learner to a voter, like [`Node::promote`](crate::Node::promote).
    ///
    /// # Errors
    ///
    /// If no member has this name, the learner has no address or is not connected to the leader, or
    /// the promotion does not complete in time.
    pub async fn promote(&self, name: impl Into<String>) -> Result<(), ChangeError> {
        let name = name.into();
        let status = |timeout| self.leader_status(timeout);
        match Status::prepare_promotion(&name, self.change_timeout, status).await? {
            Some((change, timeout)) => self.change_within(change, timeout).await,
            None => Ok(()),
        }
    }

    /// Turns the named voter into a learner, like [`Node::demote`](crate::Node::demote).
    ///
    /// # Errors
    ///
    /// If the change is rejected or does not complete in time.
    pub async fn demote(&self, name: impl Into<String>) -> Result<(), ChangeError> {
        self.change(MemberChange::Demote { name: name.into() }).await
    }

    /// Moves or releases a feed hold, without the checks of a node. Internal; not a stable API.
    #[doc(hidden)]
    pub async fn change_hold(&self, change: &HoldChange) -> Result<(), CommandError> {
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        cluster.retry_in_session(&Ask::Hold(change.encode()), 0, deadline).await.map(drop)
    }

    /// The leader's status, or a follower's if this client cannot reach the leader directly.
    async fn leader_status(&self, timeout: Duration) -> Result<Status, ChangeError> {
        let deadline = Instant::now() + timeout;
        // Only a member that knows a leader is of use, so the nodes are tried in turn.
        let with_leader = |attempt: &Attempt| match attempt {
            Attempt::Answered(Ok(json)) => {
                serde_json::from_slice(json).ok().filter(|status: &Status| status.leader.is_some())
            }
            _ => None,
        };
        let is_final = |refused: &Refused| {
            !matches!(refused, Refused::Stopped { .. } | Refused::NotLeader { .. })
        };
        let mut again = |attempt: &Attempt| match attempt {
            Attempt::Answered(Err(refused)) if is_final(refused) => false,
            _ => with_leader(attempt).is_none() && Instant::now() + RETRY_DELAY < deadline,
        };
        let policy = Policy::IdempotentWhile(&mut again);
        let cluster = self.target(deadline).await;
        let attempt = cluster.retry(&Ask::Status, Route::LEADER, policy, deadline).await.1;
        let status = match (with_leader(&attempt), attempt) {
            (Some(status), _) => status,
            (None, Attempt::Answered(Err(refused))) if is_final(&refused) => {
                return Err(refused.into());
            }
            (None, _) => return Err(ChangeError::Timeout { begun: false }),
        };
        // A follower's membership may be out of date, so ask the leader that it names. The wait is
        // short, because that address may be unreachable from outside the cluster.
        let leader = status.leader_address.as_ref().filter(|_| status.role() != Role::Leader);
        let Some(leader) = leader else { return Ok(status) };
        let deadline = Instant::now() + LEADER_STATUS_TIMEOUT.min(timeout / 4);
        let attempt = cluster.retry_at(leader, &Ask::Status, deadline).await;
        Ok(with_leader(&attempt).unwrap_or(status))
    }

    /// Sends a membership change to the leader, and repeats it after a lost connection. The error
    /// accounts for all attempts, because an earlier one may have begun the change.
    async fn change_within(
        &self,
        change: MemberChange,
        timeout: Duration,
    ) -> Result<(), ChangeError> {
        let deadline = Instant::now() + timeout;
        let is_removal = matches!(change, MemberChange::Remove { .. });
        let mut begun = false;
        let policy = Policy::Idempotent { maybe_applied: &mut begun };
        let cluster = self.target(deadline).await;
        match cluster.retry(&Ask::Change(change), Route::LEADER, policy, deadline).await.1 {
            Attempt::Answered(Ok(_)) => Ok(()),
            // An earlier attempt removed the member, and its response was lost.
            Attempt::Answered(Err(Refused::Change {
                why: ChangeRejection::UnknownMember, ..
            })) if begun && is_removal => Ok(()),
            Attempt::NotSent
            | Attempt::Lost
            | Attempt::Answered(Err(
                Refused::Stopped { .. } | Refused::NotLeader { leader: None },
            )) => Err(ChangeError::Timeout { begun }),
            Attempt::Answered(Err(refused)) => Err(merge_change_outcome(begun, refused.into())),
            Attempt::TimedOut => Err(ChangeError::Timeout { begun: true }),
        }
    }

    /// Transfers leadership to the named member, or to the fittest voter, and returns once it
    /// leads.
    ///
    /// # Errors
    ///
    /// As [`Node::transfer_leadership`](crate::Node::transfer_leadership). No follower forwards
    /// this request. If the error names a leader, see [`Self::connection_errors`] for its address.
    pub async fn transfer_leadership(&self, to: Option<&str>) -> Result<(), TransferError> {
        let ask = Ask::Transfer { to: to.map(str::to_owned) };
        Ok(self.on_leader(&ask).await.map(drop)?)
    }

    /// Returns the commit status of a command whose outcome was unknown, like
    /// [`Node::outcome`](crate::Node::outcome). Asks the nodes in turn until one knows or the
    /// timeout expires.
    ///
    /// # Errors
    ///
    /// If no node responds in time.
    pub async fn outcome(&self, position: EntryPosition) -> Result<CommitStatus, CommandError> {
        let deadline = Instant::now() + self.timeout;
        let instance = position.instance.0;
        let place = position.place();
        let ask = Ask::Fate { instance, position: place };
        // An earlier `Undecided` is the result if no later attempt gets an answer in time.
        let mut last_known =
            Err(CommandError::Timeout { outcome: Outcome::NotApplied, position: None });
        let mut again = |attempt: &Attempt| {
            let try_next = match attempt {
                Attempt::Answered(Ok(word))
                    if matches!(decode_commit_status(word), Ok(CommitStatus::Undecided)) =>
                {
                    last_known = Ok(CommitStatus::Undecided);
                    true
                }
                Attempt::Answered(Err(Refused::Stopped { .. } | Refused::NotLeader { .. }))
                | Attempt::NotSent
                | Attempt::Lost => true,
                Attempt::Answered(_) | Attempt::TimedOut => false,
            };
            try_next && Instant::now() + RETRY_DELAY < deadline
        };
        let policy = Policy::IdempotentWhile(&mut again);
        let cluster = self.target(deadline).await;
        match cluster.retry(&ask, Route::LEADER, policy, deadline).await.1 {
            Attempt::Answered(Ok(word)) => decode_commit_status(&word),
            Attempt::Answered(Err(
                Refused::Timeout { .. } | Refused::Stopped { .. } | Refused::NotLeader { .. },
            ))
            | Attempt::NotSent
            | Attempt::Lost
            | Attempt::TimedOut => last_known,
            Attempt::Answered(Err(refused)) => Err(refused.into()),
        }
    }

    /// Compares the state machines of all members.
    ///
    /// # Errors
    ///
    /// As [`Node::compare`](crate::Node::compare).
    pub async fn compare(&self) -> Result<Comparison, CommandError> {
        decode_comparison(&self.on_leader(&Ask::Compare).await?)
    }

    /// Takes a snapshot on the node at this address, like
    /// [`Node::snapshot`](crate::Node::snapshot).
    ///
    /// # Errors
    ///
    /// If the snapshot fails or the timeout expires. The snapshot continues after a timeout.
    pub async fn snapshot(&self, address: &str) -> Result<TakenSnapshot, SnapshotError> {
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        match cluster.retry_at(address, &Ask::Snapshot, deadline).await {
            Attempt::Answered(answer) => decode_taken(&answer?),
            Attempt::NotSent | Attempt::Lost => Err(SnapshotError::Disconnected),
            Attempt::TimedOut => Err(SnapshotError::Timeout),
        }
    }

    /// Has the leader execute a request at most once.
    async fn on_leader(&self, ask: &Ask) -> Result<Bytes, Refused> {
        let deadline = Instant::now() + self.timeout;
        let cluster = self.target(deadline).await;
        cluster.retry(ask, Route::LEADER, Policy::IfNotApplied, deadline).await.1.into_result()
    }
}

/// Returns once TLS prevents the connection to an address, or the group does not run there.
async fn await_failure(cluster: &Cluster, address: &str) -> Refused {
    loop {
        sleep(FAILURE_POLL).await;
        if let Some(refused) = cluster.link(address).ok().and_then(|link| link.lasting_failure()) {
            return refused;
        }
    }
}

/// Corrects the error of the last attempt if an earlier one may have started the change. The
/// outcome is then unknown, even if the last attempt had no effect.
fn merge_change_outcome(begun: bool, error: ChangeError) -> ChangeError {
    match error {
        ChangeError::Timeout { begun: now } => ChangeError::Timeout { begun: begun || now },
        error if begun && error.outcome() == Outcome::NotApplied => ChangeError::Disconnected,
        error => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rejected_retry_of_started_membership_change_has_unknown_outcome() {
        let refused =
            || ChangeError::Refused { why: ChangeRejection::InProgress, message: String::new() };
        for error in [refused(), ChangeError::Timeout { begun: false }] {
            assert_eq!(
                merge_change_outcome(false, error.clone()).outcome(),
                Outcome::NotApplied,
                "{error}"
            );
            assert_eq!(
                merge_change_outcome(true, error.clone()).outcome(),
                Outcome::Unknown,
                "{error}"
            );
        }
    }
}
