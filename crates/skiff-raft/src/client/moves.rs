//! Moves all replicas of one host, the *source*, to other hosts, the *targets*.
//!
//! The operation stores nothing. It derives each step from the status of the hosts and of each
//! group's leader, so that repeating an interrupted call resumes it:
//!
//! | The group's state | The next step |
//! |---|---|
//! | The source is a member | Start an empty replica on a target |
//! | A target has an empty replica | Request the replacement by that replica |
//! | A target is joining in the source's place | Repeat that request, which waits for it |
//! | The source is leaving, or still leads | Wait |
//! | The source is no member | None |
//!
//! `survey` finds the hosts and the groups, and `mover` takes these steps for one group. The only
//! membership change is a replacement, which keeps the member's role and the number of voters.

mod mover;
mod report;
mod survey;

use futures_util::{StreamExt, future::BoxFuture, stream};
use skiff_replica::{ChangeError, transport::Ask};
use tokio::time::Instant;

pub use self::report::{MoveError, MoveProgress};
use self::{mover::Mover, survey::Survey};
use super::{Client, link::Attempt};

/// The most groups that move at once.
const MOVES_MAX: usize = 32;

/// What a caller has asked for.
struct Plan<'a> {
    source: &'a str,
    targets: Vec<String>,
    /// Whether the source may be dead, and a target may have its name, as after the loss of a disk.
    is_replacement: bool,
}

impl<M> Client<M> {
    /// Has the host at `address` [start](crate::Supervisor::start) its replica of a group. A new
    /// replica waits for an invitation, such as [`add_voter`](Self::add_voter) or
    /// [`replace`](Self::replace). Repeating the request is harmless. With TLS, it needs the role
    /// `admin`.
    ///
    /// # Errors
    ///
    /// With the code `ENOTACCEPTING` if the host does not
    /// [accept replicas](crate::HostBuilder::accept_replicas) or its release is too old, and with
    /// `ESTART` if the start fails, for example at `max_groups`.
    pub async fn start_replica(&self, group: u64, address: &str) -> Result<(), ChangeError> {
        let deadline = Instant::now() + self.timeout;
        let ask = Ask::StartReplica { group };
        match self.groups.root.retry_at(address, &ask, deadline).await {
            Attempt::Answered(answer) => Ok(answer.map(drop)?),
            Attempt::NotSent | Attempt::Lost => Err(ChangeError::Disconnected),
            Attempt::TimedOut => Err(ChangeError::Timeout { begun: true }),
        }
    }

    /// Moves every replica of the host `name` to one of the hosts at `targets`: the one with the
    /// fewest replicas among those that are not in the group. The list may include the drained host.
    /// In all else, this is like [`replace_host`](Self::replace_host).
    ///
    /// # Errors
    ///
    /// As [`replace_host`](Self::replace_host). The result is also [`MoveError::Incomplete`] if the
    /// drained host does not respond, because it may have groups that no other host knows.
    pub async fn drain_host<A: Into<String>>(
        &self,
        name: &str,
        targets: impl IntoIterator<Item = A>,
        mut progress: impl FnMut(&MoveProgress) + Send,
    ) -> Result<MoveProgress, MoveError> {
        let targets = targets.into_iter().map(Into::into).collect();
        let plan = Plan { source: name, targets, is_replacement: false };
        plan.execute(self.of_hosts(), &mut progress).await
    }

    /// Replaces the host `name` in all its groups with the host at `address`, which must
    /// [accept replicas](crate::HostBuilder::accept_replicas). The old host may be running or dead.
    /// If it has lost its disk, the new host may have its name and address.
    ///
    /// The groups keep serving, and 32 move at a time. Each may take the client's
    /// [timeout](Self::with_timeout), so raise that. `progress` is called once the groups are known,
    /// and after each group. After an error or an interruption, repeat the call to resume.
    ///
    /// The call examines the hosts at the client's addresses, and all hosts that share a group with
    /// an examined one. It cannot find a group whose only replica was on a dead host.
    ///
    /// # Errors
    ///
    /// [`MoveError::Incomplete`] if a group could not move, or a host other than the old one did not
    /// respond. The other groups have moved then. [`MoveError::UnknownHost`] if no responding host
    /// and no member has the name, as after the complete replacement of a dead host.
    pub async fn replace_host(
        &self,
        name: &str,
        address: &str,
        mut progress: impl FnMut(&MoveProgress) + Send,
    ) -> Result<MoveProgress, MoveError> {
        let plan = Plan { source: name, targets: vec![address.to_owned()], is_replacement: true };
        plan.execute(self.of_hosts(), &mut progress).await
    }
}

impl<'a> Plan<'a> {
    /// Boxed because an unboxed future is compiled again in every crate that awaits it.
    fn execute(
        self,
        client: Client<()>,
        report: &'a mut (dyn FnMut(&MoveProgress) + Send),
    ) -> BoxFuture<'a, Result<MoveProgress, MoveError>> {
        Box::pin(async move {
            let survey = Survey::take(&client, self.source, &self.targets).await;
            let targets = self.usable_targets(&survey)?;
            // A mistyped name must not pass for a host that is empty and can be retired.
            if !survey.knows(self.source) {
                return Err(MoveError::UnknownHost { name: self.source.to_owned() });
            }
            let mover = Mover::new(&survey, self.source, targets, client.timeout);
            let groups = mover.remaining_groups();
            let mut progress = MoveProgress {
                total: groups.len(),
                unreachable: survey.unreachable_except(self.source),
                ..MoveProgress::default()
            };
            // Only the source knows the groups that have no other replica.
            if !self.is_replacement {
                progress.unreachable.extend(survey.silent_addresses_of(self.source));
            }
            report(&progress);

            let mover = &mover;
            let mut moves = stream::iter(groups)
                .map(|group| async move { (group, mover.move_group(group).await) })
                .buffer_unordered(MOVES_MAX);
            while let Some((group, result)) = moves.next().await {
                match result {
                    Ok(true) => progress.moved += 1,
                    Ok(false) => progress.total -= 1,
                    Err(error) => _ = progress.failed.insert(group, error),
                }
                report(&progress);
            }
            if progress.failed.is_empty() && progress.unreachable.is_empty() {
                return Ok(progress);
            }
            Err(MoveError::Incomplete(progress))
        })
    }

    /// The targets that can take replicas. Fails if there is none.
    fn usable_targets<'s>(&self, survey: &'s Survey) -> Result<Vec<&'s survey::Host>, MoveError> {
        let mut usable = Vec::new();
        let mut reasons = Vec::new();
        for address in &self.targets {
            match survey.host_at(address) {
                Err(reason) => {
                    reasons.push(format!("cannot connect to a host at {address}: {reason}"))
                }
                Ok(host) if host.status.id == self.source && !self.is_replacement => {
                    reasons.push(format!("{address} is the drained host itself"));
                }
                Ok(host) if !host.status.accepts_replicas => {
                    reasons.push(format!(
                        "the host at {address} does not accept replicas: its program must call \
                         `HostBuilder::accept_replicas` and `Host::supervise`"
                    ));
                }
                Ok(host) => usable.push(host),
            }
        }
        if usable.is_empty() { Err(MoveError::NoTarget { reasons }) } else { Ok(usable) }
    }
}
