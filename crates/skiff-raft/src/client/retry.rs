//! The client's retry loop. A [`Route`] selects the node for each attempt, and a [`Policy`] decides
//! whether another attempt is safe.
//!
//! The danger of a retry is that the request executes twice. So each attempt reports what is known
//! about its effect: a rejection by a follower had none, but after a broken connection the request
//! may have been applied.
//!
//! For example, a plain command is rejected by a follower, and is sent again to the leader that the
//! follower names. If that connection breaks, the command fails with an unknown outcome. A command
//! in a session is sent again, because the cluster recognises the duplicate.
//!
//! A *session* is replicated state in which the cluster remembers a client's commands and their
//! responses. The *presumed leader* is the address that the client tries first. `redirect` and
//! `rotate` change it between attempts: the first follows a node's hint if there is one, and the
//! second takes the next address.

use std::time::Duration;

use bytes::Bytes;
use skiff_replica::{CommandError, Outcome, Refused, transport::Ask};
use tokio::time::{Instant, sleep, sleep_until};

use super::{
    cluster::{Cluster, RETRY_DELAY},
    link::Attempt,
};
use crate::{backoff::Backoff, response::merge_outcome};

const NO_LEADER: Refused = Refused::NotLeader { leader: None };

#[derive(Clone, Copy)]
pub(super) enum Route<'a> {
    /// The presumed leader, which must have at least this state machine version.
    Leader { version: u32 },
    /// The presumed leader, and further nodes while it is slow.
    Hedged,
    /// The node at this address.
    Node(&'a str),
    /// The node at this address. The deadline limits only the wait for a connection; each attempt
    /// then has this timeout.
    Download(&'a str, Duration),
}

impl Route<'_> {
    pub(super) const LEADER: Self = Self::Leader { version: 0 };
}

pub(super) enum Policy<'a> {
    /// Retries only after an attempt that provably had no effect.
    IfNotApplied,
    /// Also retries after a lost connection or a node's shutdown. Sets `maybe_applied` if such an
    /// attempt may have had an effect, which the result of the last attempt would not show.
    Idempotent { maybe_applied: &'a mut bool },
    /// Repeats an idempotent request while the function returns `true`, and ignores leader hints.
    /// The function also checks the deadline.
    IdempotentWhile(&'a mut (dyn FnMut(&Attempt) -> bool + Send)),
    /// Retries every transient failure, because the session deduplicates the command. `doubt` holds
    /// the latest error with an unknown outcome among the attempts before the last.
    InSession { doubt: &'a mut Option<CommandError> },
}

impl Cluster {
    /// Sends a request until the policy ends the loop. Returns the address and the result of the
    /// last attempt. If the policy has `maybe_applied` or `doubt`, that records what earlier
    /// attempts may have done. For a request with an effect, the caller must combine it with the
    /// result.
    pub(super) async fn retry(
        &self,
        ask: &Ask,
        route: Route<'_>,
        mut policy: Policy<'_>,
        deadline: Instant,
    ) -> (String, Attempt) {
        let mut backoff = Backoff::new();
        loop {
            let (address, attempt) = self.attempt(ask.clone(), route, deadline).await;
            let again = match (&mut policy, &attempt) {
                // This arm is first, because the function may also find a successful response
                // insufficient, such as a status that names no leader.
                (Policy::IdempotentWhile(again), _) => {
                    let again = again(&attempt);
                    if again {
                        // The other routes of this policy are bound to one node.
                        if matches!(route, Route::Leader { .. }) {
                            self.rotate(&address);
                        }
                        sleep(RETRY_DELAY).await;
                    }
                    again
                }
                (_, Attempt::Answered(Ok(_))) => false,
                // The request had no effect, and the node is still the right one.
                (_, Attempt::Answered(Err(Refused::Busy { .. }))) => backoff.wait(deadline).await,
                // The session makes every retry safe. `doubt` remembers an attempt that may have
                // been applied, so that a later rejection is not reported as having had no effect.
                (Policy::InSession { doubt }, _) => {
                    // This runs even after the last attempt, for the benefit of the next request.
                    self.fail_over(&address, &attempt, deadline).await;
                    let error = attempt.clone().into_command_result().err();
                    let error =
                        error.filter(|error| is_transient(error) && Instant::now() < deadline);
                    // Only an error that passed the filter is retried. `merge_outcome` is called to
                    // update `doubt`, and its result is not needed.
                    let again = error.map(|error| merge_outcome(doubt, error)).is_some();
                    if again {
                        sleep_until(deadline.min(Instant::now() + RETRY_DELAY)).await;
                    }
                    again
                }
                // The node is shutting down. Given `NO_LEADER`, `redirect` rotates the presumed
                // leader, pauses, and checks the deadline. This arm precedes the next, because a
                // request that the node did not apply must not set `maybe_applied`.
                (
                    Policy::Idempotent { .. },
                    Attempt::Answered(Err(Refused::Stopped {
                        outcome: Outcome::NotApplied, ..
                    })),
                ) => self.redirect(&address, &NO_LEADER, deadline).await,
                (
                    Policy::Idempotent { maybe_applied },
                    Attempt::Lost | Attempt::Answered(Err(Refused::Stopped { .. })),
                ) => {
                    **maybe_applied = true;
                    self.redirect(&address, &NO_LEADER, deadline).await
                }
                // The remaining arms serve `IfNotApplied` too. `redirect` allows a retry only after
                // a rejection that had no effect.
                (_, Attempt::Answered(Err(refused))) => {
                    self.redirect(&address, refused, deadline).await
                }
                (_, Attempt::NotSent) => self.redirect(&address, &NO_LEADER, deadline).await,
                // The request may have been applied, or there is no time left.
                (_, Attempt::Lost | Attempt::TimedOut) => false,
            };
            if !again {
                return (address, attempt);
            }
        }
    }

    /// Sends a request once, and returns the node's address with the result. If no node is
    /// reachable, the result is a final rejection with an empty address.
    pub(super) async fn attempt(
        &self,
        ask: Ask,
        route: Route<'_>,
        deadline: Instant,
    ) -> (String, Attempt) {
        let sent = async {
            Ok(match route {
                Route::Leader { version } => {
                    let (address, link) = self.pick(deadline).await?;
                    // A node that has not joined yet could run the request in another *instance* of
                    // the cluster: a newly created one, with separate data. Report the request as
                    // not sent, so that the caller moves on.
                    if link.may_join_another_instance() {
                        return Ok((address, Attempt::NotSent));
                    }
                    // A host stops a removed replica, which would leave the outcome unknown.
                    if link.is_removed_replica() {
                        return Ok((address, Attempt::Answered(Err(NO_LEADER))));
                    }
                    let mut attempt = link.submit(ask.clone(), version, deadline).await;
                    if let Attempt::Answered(Err(Refused::NotLeader { leader: Some(leader) })) =
                        &attempt
                        && ask.is_forwardable()
                    {
                        // Boxed, so that this rare path does not enlarge every request's future.
                        let forward =
                            Box::pin(self.forward(&address, &link, leader, ask, deadline));
                        let forwarded = forward.await;
                        attempt = forwarded.unwrap_or(attempt);
                    }
                    (address, attempt)
                }
                Route::Hedged => {
                    let (address, link) = self.pick(deadline).await?;
                    if link.may_join_another_instance() {
                        return Ok((address, Attempt::NotSent));
                    }
                    let attempt = self.hedged(&address, &link, ask, deadline).await;
                    (address, attempt)
                }
                Route::Node(address) => {
                    (address.to_owned(), self.ask_at(address, ask, deadline).await)
                }
                Route::Download(address, timeout) => {
                    let link = self.link(address)?;
                    let attempt = match link.wait_up(deadline).await {
                        true => link.ask(ask, Instant::now() + timeout).await,
                        false => Attempt::NotSent,
                    };
                    (address.to_owned(), attempt)
                }
            })
        };
        sent.await.unwrap_or_else(|refused| (String::new(), Attempt::Answered(Err(refused))))
    }

    /// Chooses the node to contact after a failed attempt at `address`.
    pub(super) async fn fail_over(&self, address: &str, attempt: &Attempt, deadline: Instant) {
        let refused = match attempt {
            Attempt::Answered(Ok(_)) => return,
            Attempt::Answered(Err(refused)) => refused,
            Attempt::NotSent => &NO_LEADER,
            Attempt::Lost | Attempt::TimedOut => return self.rotate(address),
        };
        self.redirect(address, refused, deadline).await;
    }

    /// Sends an idempotent request to one node, and repeats it while the connection fails.
    pub(super) async fn retry_at(&self, address: &str, ask: &Ask, deadline: Instant) -> Attempt {
        let mut again = |attempt: &Attempt| {
            matches!(attempt, Attempt::NotSent | Attempt::Lost) && Instant::now() < deadline
        };
        self.retry(ask, Route::Node(address), Policy::IdempotentWhile(&mut again), deadline).await.1
    }
}

impl Attempt {
    /// The result of a request that may have an effect.
    pub(super) fn into_result(self) -> Result<Bytes, Refused> {
        match self {
            Self::Answered(answer) => answer,
            Self::NotSent => Err(NO_LEADER),
            Self::Lost => Err(Refused::Disconnected),
            Self::TimedOut => Err(Refused::Timeout { outcome: Outcome::Unknown, position: None }),
        }
    }

    pub(super) fn into_command_result(self) -> Result<Bytes, CommandError> {
        self.into_result().map_err(Into::into)
    }
}

/// Whether a later attempt could succeed.
const fn is_transient(error: &CommandError) -> bool {
    matches!(
        error,
        CommandError::NotLeader { .. }
            | CommandError::LeadershipLost { .. }
            | CommandError::Disconnected
            | CommandError::Stopped { .. }
            | CommandError::Timeout { .. }
            | CommandError::SessionsFull { .. }
    )
}
