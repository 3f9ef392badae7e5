//! Turns a relay that makes no progress into the condition `relay-stuck`.

use std::{convert::Infallible, time::Duration};

use skiff_replica::Index;
use tokio::{
    sync::watch,
    time::{Instant, sleep_until},
};

use super::hold::Loss;
use crate::{
    Condition, FeedError, condition::catalog, driver::mailbox::Message, startup::RunningNode,
};

/// A relay is stuck after this time without progress.
const STUCK_AFTER: Duration = Duration::from_secs(60);
/// The most characters of a receiver's error that a condition shows.
const ERROR_MAX: usize = 500;

/// A time without progress.
#[derive(Clone, Debug)]
struct Stall {
    stuck_at: Instant,
    cause: Cause,
}

#[derive(Clone, Debug)]
enum Cause {
    /// The receiver has not confirmed the batch that starts at this key. `index` is the command that
    /// has emitted all of its items, if there is one.
    Receiver { key: String, index: Option<Index>, error: Option<String> },
    /// The feed or the hold has failed. No member may have the entries up to `through`.
    Feed { error: String, through: Option<Index> },
    /// Items up to this index are lost.
    Loss { problem: String, through: Index },
}

pub(super) struct Stalls<'a> {
    node: &'a RunningNode,
    name: &'a str,
    current: watch::Sender<Option<Stall>>,
}

impl<'a> Stalls<'a> {
    pub(super) fn new(node: &'a RunningNode, name: &'a str) -> Self {
        Self { node, name, current: watch::Sender::new(None) }
    }

    pub(super) fn clear(&self) {
        self.current.send_if_modified(|stall| stall.take().is_some());
    }

    /// A delivery begins. It is a stall until it has succeeded, because it may never return.
    pub(super) fn delivering(&self, key: String, index: Option<Index>) {
        let error = match self.current.borrow().as_ref().map(|stall| &stall.cause) {
            Some(Cause::Receiver { error, .. }) => error.clone(),
            _ => None,
        };
        self.set(Cause::Receiver { key, index, error }, STUCK_AFTER);
    }

    pub(super) fn refused(&self, reason: &str) {
        self.current.send_modify(|stall| {
            if let Some(Stall { cause: Cause::Receiver { error, .. }, .. }) = stall {
                *error = Some(reason.chars().take(ERROR_MAX).collect());
            }
        });
    }

    pub(super) fn feed_failed(&self, error: &FeedError, through: Option<Index>) {
        self.set(Cause::Feed { error: error.to_string(), through }, STUCK_AFTER);
    }

    /// Ends a stall that only a failed request has caused. An idle relay has no other progress.
    pub(super) fn feed_opened(&self) {
        let has_passed =
            |stall: &mut Stall| matches!(stall.cause, Cause::Feed { through: None, .. });
        self.current.send_if_modified(|stall| stall.take_if(has_passed).is_some());
    }

    pub(super) fn awaits_operator(&self, loss: &Loss) {
        self.set(
            Cause::Loss { problem: loss.to_string(), through: loss.kept_after },
            Duration::ZERO,
        );
    }

    fn set(&self, cause: Cause, delay: Duration) {
        self.current.send_modify(|stall| {
            let stuck_at = stall.as_ref().map_or_else(|| Instant::now() + delay, |it| it.stuck_at);
            *stall = Some(Stall { stuck_at, cause });
        });
    }

    /// Keeps the node's condition up to date.
    pub(super) async fn report(&self) -> Infallible {
        let mut stalls = self.current.subscribe();
        let mut leadership = self.node.leadership.clone();
        let mut reported = None;
        loop {
            if leadership.borrow_and_update().is_none() {
                // The next leader's relay takes over, except from a wait that all members share.
                let is_leaders = |stall: &mut Stall| !matches!(stall.cause, Cause::Loss { .. });
                self.current.send_if_modified(|stall| stall.take_if(is_leaders).is_some());
            }
            let stall = stalls.borrow_and_update().clone();
            let stuck_at = stall.as_ref().map(|stall| stall.stuck_at);
            let stuck = stall.filter(|stall| stall.stuck_at <= Instant::now());
            let condition = stuck.map(|stall| self.describe(stall.cause));
            let due = stuck_at.filter(|_| condition.is_none());
            if condition != reported {
                self.publish(condition.clone());
                reported = condition;
            }
            tokio::select! {
                _ = stalls.changed() => {}
                Ok(()) = leadership.changed() => {}
                () = sleep_until(due.unwrap_or_else(Instant::now)), if due.is_some() => {}
            }
        }
    }

    fn describe(&self, cause: Cause) -> Condition {
        let name = self.name;
        let command = |index: Index| format!("`skiff hold move {name:?} {index}`");
        let (problem, detail) = match cause {
            Cause::Receiver { key, index, error } => (
                format!(
                    "the item {key} is not delivered after a minute: {}",
                    error.as_deref().unwrap_or("the receiver has not answered")
                ),
                match index.map(command) {
                    Some(skip) => {
                        format!("Fix the receiver, or skip that command's items with {skip}")
                    }
                    None => "Fix the receiver, and give its calls a timeout".to_owned(),
                },
            ),
            Cause::Feed { error, through: Some(through) } => (
                error,
                format!(
                    "Start a member that can read those entries, or skip their items with {}",
                    command(through)
                ),
            ),
            Cause::Feed { error, through: None } => {
                (error, "Run `skiff doctor`, and fix its other findings".to_owned())
            }
            Cause::Loss { problem, through } => (
                problem,
                format!(
                    "Compare the receiver with the state, send what it lacks, and continue with {}",
                    command(through)
                ),
            ),
        };
        let problem = format!("the relay {name:?} is stuck: {problem}");
        catalog::RELAY_STUCK.condition_with(problem, &detail)
    }

    fn publish(&self, condition: Option<Condition>) {
        let source = format!("relay {}", self.name);
        self.node.mailbox.put(Message::Conditions(source, condition.into_iter().collect()));
    }
}

impl Drop for Stalls<'_> {
    fn drop(&mut self) {
        self.publish(None);
    }
}
