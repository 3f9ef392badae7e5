//! Membership changes.

mod promotion;

use std::time::Duration;

use skiff_replica::{ChangeError, LocalRequest, MemberChange, Snapshots};

use super::Node;
use crate::status::Status;

/// Membership changes. Any node accepts them and forwards them to the leader. Each method returns
/// once the change is committed, or after the [change timeout](crate::Options::change_timeout). The
/// current or a later leader completes a change that has begun, even if its caller is gone.
/// Repeating a request is safe. After an error, [`ChangeError::outcome`] tells whether the change
/// may still happen.
impl<M: Snapshots> Node<M> {
    /// Invites the new node at this address as a learner, which receives the log but does not vote.
    ///
    /// # Errors
    ///
    /// If there is no new node at the address, or the change is rejected.
    pub async fn add_learner(&self, address: impl Into<String>) -> Result<(), ChangeError> {
        self.change(MemberChange::AddLearner { address: address.into() }).await
    }

    /// Invites the new node at this address as a voter. It joins as a learner, and is promoted once
    /// it has caught up and all voters respond. Returns after the promotion.
    ///
    /// A new node first copies any [held feed](Self::hold_feed).
    ///
    /// # Errors
    ///
    /// As [`add_learner`](Self::add_learner). After [`ChangeError::Timeout`] the node may be a
    /// learner whose promotion is pending: see [`Status::waiting_for`](crate::Status).
    pub async fn add_voter(&self, address: impl Into<String>) -> Result<(), ChangeError> {
        self.change(MemberChange::AddVoter { address: address.into() }).await
    }

    /// Promotes the named learner to a voter, once it has caught up and all voters respond. Returns
    /// after the promotion, and succeeds if the member is a voter already. The role is stored in the
    /// membership, so it outlasts a restart with [`learner`](crate::Builder::learner).
    ///
    /// # Errors
    ///
    /// If no member has this name, or the learner has no address or is not connected to this node.
    /// After [`ChangeError::Timeout`] the promotion may be pending, as for
    /// [`add_voter`](Self::add_voter); [`add_learner`](Self::add_learner) cancels it.
    pub async fn promote(&self, name: impl Into<String>) -> Result<(), ChangeError> {
        let name = name.into();
        let timeout = self.options().change_timeout;
        let status = |_| async {
            let status = self.status().await;
            let has_stopped = self.shared.stopper.ended.borrow().is_some();
            if has_stopped { Err(ChangeError::Stopped) } else { Ok(status) }
        };
        match Status::prepare_promotion(&name, timeout, status).await? {
            Some((change, timeout)) => {
                self.request_change(LocalRequest::Change(change), timeout).await
            }
            None => Ok(()),
        }
    }

    /// Turns the named voter into a learner, which receives the log but does not vote. Succeeds if
    /// the member is a learner already, and cancels its pending promotion. A leader that is demoted
    /// transfers leadership just after this returns. The role is stored in the membership, so it
    /// outlasts a restart.
    ///
    /// # Errors
    ///
    /// If no member has this name, it is the last voter, or the change would lose quorum.
    pub async fn demote(&self, name: impl Into<String>) -> Result<(), ChangeError> {
        self.change(MemberChange::Demote { name: name.into() }).await
    }

    /// Removes the named member. It is notified, and stays out of the cluster until it is started
    /// with [`rejoin`](crate::Builder::rejoin).
    ///
    /// # Errors
    ///
    /// If no member has this name, it is the last voter, or the change would lose quorum.
    pub async fn remove(&self, name: impl Into<String>) -> Result<(), ChangeError> {
        self.change(MemberChange::Remove { name: name.into() }).await
    }

    /// Replaces the named member with the new node at this address, in one step.
    ///
    /// The new node starts on an empty directory, with
    /// [`forbid_bootstrap`](crate::Builder::forbid_bootstrap). Once it has caught up, one committed
    /// change adds it and removes the old member, so the number of voters never drops. If only the
    /// member's disk is gone, pass its own name and address. The crate's example `replace_member`
    /// is a complete program.
    ///
    /// # Errors
    ///
    /// As [`add_voter`](Self::add_voter) and [`remove`](Self::remove).
    pub async fn replace(
        &self,
        name: impl Into<String>,
        address: impl Into<String>,
    ) -> Result<(), ChangeError> {
        let name = name.into();
        let address = address.into();
        self.change(MemberChange::Replace { name, address }).await
    }

    /// Removes this node from the cluster. A leader keeps leading until the removal is committed
    /// and another member knows that.
    ///
    /// # Errors
    ///
    /// As [`remove`](Self::remove).
    pub async fn leave(&self) -> Result<(), ChangeError> {
        self.request_change(LocalRequest::Leave, self.options().change_timeout).await
    }

    async fn change(&self, change: MemberChange) -> Result<(), ChangeError> {
        self.request_change(LocalRequest::Change(change), self.options().change_timeout).await
    }

    async fn request_change(
        &self,
        request: LocalRequest,
        timeout: Duration,
    ) -> Result<(), ChangeError> {
        self.admin_request(request, timeout).await.map(drop).map_err(Into::into)
    }
}
