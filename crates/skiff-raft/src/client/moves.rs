//! Moves all replicas of one host, the *source*, to other hosts, the *targets*.
//!
//! The operation stores only a mark on the source, which keeps later drains from filling that host
//! again. It derives each step from the status of the hosts and of each group's leader,
//! so that repeating an interrupted call resumes it:
//!
//! | The group's state | The next step |
//! |---|---|
//! | The source is a member | Start an empty replica on a target |
//! | A target has an empty replica | Request the replacement by that replica |
//! | A target is joining in the source's place | Repeat that request, which waits for it |
//! | That target is full, or its replica fails | Begin again with another, which supersedes it |
//! | The source is leaving, or still leads | Wait |
//! | The source is no member | None |
//!
//! `survey` finds the hosts and the groups, and `mover` takes these steps for one group. `target` looks
//! for faults, and `leftovers` removes empty replicas at the end. The source leaves a group only by a
//! replacement, which keeps the member's role and the number of voters.
//!
//! The source gets its mark before the first move, and keeps it if the drain fails.

mod leftovers;
mod mover;
mod report;
mod survey;
mod target;

use std::collections::BTreeSet;

use futures_util::{StreamExt, future::BoxFuture, stream};
use skiff_replica::{ChangeError, transport::Ask};
use tokio::time::{Instant, sleep};

pub use self::report::{MoveError, MoveProgress};
use self::{
    mover::Mover,
    survey::{Host, Survey},
    target::Target,
};
use super::{
    Client,
    link::{Attempt, refusal},
};

/// The most groups that move at once.
const MOVES_MAX: usize = 32;
/// The code with which a drained host refuses to start a replica.
const DRAINED: &str = "EDRAINED";

/// What a caller has asked for.
struct Plan<'a> {
    source: &'a str,
    targets: Vec<String>,
    /// Whether the source may be dead, and a target may have its name, as after the loss of a disk.
    is_replacement: bool,
    drained_targets: DrainedTargets,
}

/// Whether a target that was itself drained takes replicas. Internal; not a stable API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DrainedTargets {
    /// The caller has named all hosts.
    Avoid,
    /// The caller has chosen these targets.
    Use,
    /// The caller has chosen them if all are drained.
    UseIfAlone,
}

impl<M> Client<M> {
    /// Has the host at `address` [start](crate::Supervisor::start) its replica of a group. A new
    /// replica waits for an invitation, such as [`add_voter`](Self::add_voter) or
    /// [`replace`](Self::replace). Repeating the request is harmless. A drained host no longer
    /// counts as such afterwards. With TLS, the request needs the role `admin`.
    ///
    /// The invitation fails with the code `ENOBODYTHERE` if the host does not run the group. This
    /// program creates a group on one host, and adds another:
    ///
    /// ```
    /// use skiff::{Client, Host, Stateless};
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let a = Host::builder().id("a").listen("127.0.0.1:0").in_memory().start().await?;
    ///     let b = Host::builder().id("b").listen("127.0.0.1:0").in_memory();
    ///     let b = b.accept_replicas(true).start().await?;
    ///     // For brevity, the groups have no state machine.
    ///     let on_a = a.supervise(|_, builder| builder)?;
    ///     b.supervise(|_, builder| builder)?;
    ///
    ///     on_a.create(7, [a.address()]).await?.replayed().await?;
    ///
    ///     let client = Client::<Stateless>::new("skiff", [a.address()])?;
    ///     client.start_replica(7, b.address()).await?;
    ///     client.group(7).add_voter(b.address()).await?;
    ///
    ///     assert_eq!(b.groups(), [7]);
    ///     a.stop().await?;
    ///     Ok(b.stop().await?)
    /// }
    /// ```
    ///
    /// # Errors
    ///
    /// With the code `ENOTACCEPTING` if the host does not
    /// [accept replicas](crate::HostBuilder::accept_replicas), and with
    /// `ESTART` if the start fails, for example at `max_groups`.
    pub async fn start_replica(&self, group: u64, address: &str) -> Result<(), ChangeError> {
        let start = Ask::StartReplica { group };
        match self.ask_host(address, &start).await {
            Err(error) if error.code() == DRAINED => {
                self.set_drained(address, false).await?;
                self.ask_host(address, &start).await
            }
            result => result,
        }
    }

    /// Sends an idempotent admin request to a host.
    async fn ask_host(&self, address: &str, ask: &Ask) -> Result<(), ChangeError> {
        let deadline = Instant::now() + self.timeout;
        match self.groups.root.retry_at(address, ask, deadline).await {
            Attempt::Answered(answer) => Ok(answer.map(drop)?),
            Attempt::NotSent | Attempt::Lost => Err(ChangeError::Disconnected),
            Attempt::TimedOut => Err(ChangeError::Timeout { begun: true }),
        }
    }

    async fn set_drained(&self, address: &str, is_drained: bool) -> Result<(), ChangeError> {
        let deadline = Instant::now() + self.timeout;
        loop {
            match self.ask_host(address, &Ask::SetDrained(is_drained)).await {
                // The host is storing the mark of another call.
                Err(error) if error.code() == "EBUSY" && Instant::now() < deadline => {
                    sleep(mover::PAUSE).await;
                }
                result => return result,
            }
        }
    }

    /// Moves every replica of the host `name` to one of the hosts at `targets`: the one with the
    /// fewest replicas among those that are not in the group. The list may include the drained host.
    ///
    /// The host stays marked as [drained](crate::HostStatus::drained), also across its restarts.
    /// Later drains avoid it, unless all their targets are drained. A group also avoids a target
    /// whose volume is nearly full, and leaves one on which its replica fails;
    /// [`MoveProgress::avoided`] names those. In all else, this is like [`replace_host`](Self::replace_host).
    ///
    /// A target that stops responding is left too. This program drains the host `a`:
    ///
    /// ```no_run
    /// use skiff::{Client, Stateless};
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn std::error::Error>> {
    ///     let hosts = ["127.0.0.1:7001", "127.0.0.1:7002", "127.0.0.1:7003", "127.0.0.1:7004"];
    ///     let client = Client::<Stateless>::new("skiff", hosts)?;
    ///     client.drain_host("a", hosts, |it| println!("{} of {}", it.moved, it.total)).await?;
    ///     Ok(())
    /// }
    /// ```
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
        self.drain_host_to(name, targets, DrainedTargets::UseIfAlone, &mut progress).await
    }

    /// Like [`drain_host`](Self::drain_host). Internal; not a stable API.
    #[doc(hidden)]
    pub async fn drain_host_to(
        &self,
        name: &str,
        targets: Vec<String>,
        drained_targets: DrainedTargets,
        progress: &mut (dyn FnMut(&MoveProgress) + Send),
    ) -> Result<MoveProgress, MoveError> {
        let plan = Plan { source: name, targets, is_replacement: false, drained_targets };
        plan.execute(self.of_hosts(), progress).await
    }

    /// Replaces the host `name` in all its groups with the host at `address`, which must
    /// [accept replicas](crate::HostBuilder::accept_replicas). The old host may be running or dead.
    /// If it has lost its disk, the new host may have its name and address.
    ///
    /// The groups keep serving, and 32 move at a time. Each may take the client's
    /// [timeout](Self::with_timeout) for changes. `progress` is called once the groups are known,
    /// and after each group. After an error or an interruption, repeat the call to resume.
    ///
    /// The call examines the hosts at the client's addresses, and all hosts that share a group with
    /// an examined one. It cannot find a group whose only replica was on a dead host.
    ///
    /// Give the client every host if some share no group. A group that is created meanwhile needs
    /// another call. A voter is replaced by a voter, and a learner by a learner.
    ///
    /// # Limits
    ///
    /// - A new replica gets the state machine of the new host's supervisor. Hosts without a
    ///   supervisor do not show which groups have another type, so move those groups yourself
    ///   first.
    /// - The leaders continue the moves that have begun, even without the call. If the new host
    ///   fails meanwhile, those groups list it as joining, report its replica as missing, and stay
    ///   awake. Start that host, or repeat the call with another. Replacing the failed new host
    ///   also completes those moves, and so removes the old host from those groups.
    /// - A repeated call deletes the empty replicas that earlier attempts left on its targets.
    /// - If a learner's move is interrupted and the leader then changes, the new learner counts as
    ///   an ordinary member. Complete that move with [`replace`](Self::replace) before you repeat
    ///   the call.
    /// - A replaced leader has one `max_election_timeout` to apply its committed commands. The
    ///   responses to later commands are lost, unless the client uses sessions.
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
        let plan = Plan {
            source: name,
            targets: vec![address.to_owned()],
            is_replacement: true,
            drained_targets: DrainedTargets::Use,
        };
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
            let source = self.running_source(&survey, &targets);
            mark_hosts(&survey.client, source, &targets).await;

            let mover = &Mover::new(&survey, self.source, &targets, client.change_timeout);
            let groups = mover.remaining_groups();
            let attempted: BTreeSet<_> = groups.iter().copied().collect();
            let mut progress = MoveProgress {
                total: groups.len(),
                unreachable: survey.unreachable_except(self.source),
                ..MoveProgress::default()
            };
            // Only the source knows the groups that have no other replica.
            if !self.is_replacement {
                progress.unreachable.extend(survey.silent_addresses_of(self.source));
            }
            progress.note_avoided(&targets);
            report(&progress);

            let mut moves = stream::iter(groups)
                .map(|group| async move { (group, mover.move_group(group).await) })
                .buffer_unordered(MOVES_MAX);
            while let Some((group, result)) = moves.next().await {
                match result {
                    Ok(true) => progress.moved += 1,
                    Ok(false) => progress.total -= 1,
                    Err(failure) => {
                        progress.failed.insert(group, failure.error);
                        progress.waiting.extend(failure.wait.map(|wait| (group, wait)));
                    }
                }
                progress.note_avoided(&targets);
                report(&progress);
            }

            for host in targets.iter().map(|target| target.host).chain(source) {
                leftovers::discard_empty_replicas(&survey, host).await;
            }
            if let Some(source) = source {
                for group in leftovers::late_arrivals(&survey, source, &attempted).await {
                    progress.total += 1;
                    progress.failed.insert(group, late_arrival(self.source));
                }
            }
            if progress.failed.is_empty() && progress.unreachable.is_empty() {
                return Ok(progress);
            }
            Err(MoveError::Incomplete(progress))
        })
    }

    /// The host that is to become empty, if it responds. A wiped host takes its own place instead.
    fn running_source<'s>(&self, survey: &'s Survey, targets: &[Target<'_>]) -> Option<&'s Host> {
        if targets.iter().any(|target| target.name() == self.source) {
            return None;
        }
        survey.responding().find(|host| host.status.id == self.source)
    }

    /// The targets that accept replicas, of which the full and drained ones are excluded from the
    /// start. Fails if none can take a replica.
    fn usable_targets<'s>(&self, survey: &'s Survey) -> Result<Vec<Target<'s>>, MoveError> {
        let mut accepting: Vec<&Host> = Vec::new();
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
                Ok(host) => accepting.push(host),
            }
        }
        let is_drained = |host: &Host| host.status.drained;
        let avoids_drained = match self.drained_targets {
            DrainedTargets::Avoid => true,
            DrainedTargets::Use => false,
            DrainedTargets::UseIfAlone => !accepting.iter().all(|host| is_drained(host)),
        };
        let mut targets = Vec::new();
        for host in accepting {
            let exclusion = if avoids_drained && is_drained(host) {
                Some(target::DRAINED)
            } else {
                host.status.disk_nearly_full.then_some(target::DISK_FULL)
            };
            if let Some(reason) = exclusion {
                reasons.push(format!("`{}` at {} {reason}", host.status.id, host.address));
            }
            targets.push(Target::new(host, exclusion.map(str::to_owned)));
        }
        if targets.iter().all(|target| target.exclusion().is_some()) {
            return Err(MoveError::NoTarget { reasons });
        }
        Ok(targets)
    }
}

/// Marks the source as drained, and the drained hosts that are to take replicas as in use again.
///
/// A host that does not respond keeps its mark. For a target, the moves then fail with that cause.
/// A source with a hung disk has the new mark in its memory, and must still be drained.
async fn mark_hosts(client: &Client<()>, source: Option<&Host>, targets: &[Target<'_>]) {
    if let Some(source) = source {
        _ = client.set_drained(&source.address, true).await;
    }
    for target in targets {
        if target.host.status.drained && target.exclusion().is_none() {
            _ = client.set_drained(&target.host.address, false).await;
        }
    }
}

impl MoveProgress {
    fn note_avoided(&mut self, targets: &[Target<'_>]) {
        for target in targets {
            if let Some(problem) = target.problem() {
                self.avoided.insert(target.name().to_owned(), problem);
            }
        }
    }
}

fn late_arrival(source: &str) -> ChangeError {
    let message =
        format!("`{source}` has received this replica since the start; repeat the request");
    refusal("EGROUP", message).into()
}
