//! Reads of the local state machine.

use std::{
    panic::{AssertUnwindSafe, catch_unwind, resume_unwind},
    time::Duration,
};

use skiff_replica::{Applier, Consistency, Index, MachineError, ReadError, Sessions, Snapshots};
use tokio::time::{Instant, sleep, timeout_at};

use super::Node;
use crate::{
    clock::deadline_after,
    driver::{mailbox::Request, reply},
    error::NodeError,
    startup::RunningNode,
    status::MILLISECOND,
};

/// The part of the replicated state that a read looks at.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Subject {
    Machine,
    Sessions,
}

impl<M: Snapshots> Node<M> {
    /// Calls `read` with this node's state machine, between two batches of commands. Keep it short:
    /// no command is applied while it runs. Waits at most the
    /// [command timeout](crate::Options::command_timeout), which cannot interrupt `read` itself.
    /// An engine such as `skiff-sqlite` also serves reads during a batch, from its
    /// [last commit](Snapshots::commit_reader).
    ///
    /// | Consistency | The read sees |
    /// |---|---|
    /// | [`Linearizable`](Consistency::Linearizable) | every command acknowledged before the call |
    /// | [`Lease`](Consistency::Lease) | the same, if the clocks keep their [bound](crate::Builder::lease_reads) |
    /// | [`BoundedStale`](Consistency::BoundedStale) | every command acknowledged at least that long ago |
    /// | [`AtLeast`](Consistency::AtLeast) | every command up to that [index](Self::command_indexed) |
    /// | [`Local`](Consistency::Local) | the commands that this node has applied |
    ///
    /// The closure never sees a partly applied command. If it reads a durable state machine, it
    /// blocks the calling thread for as long as the disk takes. Even a lookup in `skiff-redb` can
    /// write cached pages, and so waits for a disk that hangs. If your runtime must stay responsive
    /// then, read from a blocking thread.
    ///
    /// # Costs and limits of each level
    ///
    /// - A **linearizable** read also sees whatever an earlier linearizable read has seen, and a
    ///   deposed leader cannot serve it. All waiting reads share one round of heartbeats. On a
    ///   follower, the read also costs a round trip to the leader.
    /// - A **lease** read is linearizable, at that cost, wherever there is no valid lease: on
    ///   followers, while fewer than a quorum have enabled leases, and from a failed leadership
    ///   transfer until the next election. [`Status::lease_ms`](crate::Status::lease_ms) shows
    ///   whether a leader holds a lease.
    /// - A **bounded-staleness** read is local if the node has confirmed within the bound, by its
    ///   own clock, that it is current. Otherwise the read is linearizable.
    /// - A read **at an index** waits until this node has applied that index, and needs no quorum.
    /// - Successive **local** reads on one running node never see an older state, except while the
    ///   node repairs its log. After a start, they wait until the node has replayed its log, or has
    ///   joined and caught up. After a graceful stop, the node replays by itself all that it had
    ///   applied. After a crash, and in a group, it needs a leader to learn which entries are
    ///   committed.
    ///
    /// On a node whose state has diverged, any read may be wrong until the next comparison.
    ///
    /// # Errors
    ///
    /// If the read needs a quorum, and no leader is known or a majority does not respond.
    /// [`ReadError::Unsupported`] for a lease read unless those are enabled. After a start,
    /// `Local` and `AtLeast` wait for the [replay](Self::replayed), and fail with
    /// [`ReadError::NotReplayed`] on timeout. They still work on a stopped node whose state is in
    /// memory. A read is always safe to retry.
    ///
    /// # Example
    ///
    /// A node that is cut off serves local reads, and fails linearizable ones:
    ///
    /// ```
    /// use std::{error::Error, time::Duration};
    ///
    /// use serde::{Deserialize, Serialize};
    /// use skiff::{At, Client, Consistency, Node, StateMachine, transport::MemoryNetwork};
    ///
    /// #[derive(Clone, Default, Serialize, Deserialize)]
    /// struct Price(u32);
    ///
    /// impl StateMachine for Price {
    ///     type Command = u32;
    ///     type Response = ();
    ///
    ///     fn apply(&mut self, price: u32, _: At) {
    ///         self.0 = price;
    ///     }
    /// }
    ///
    /// async fn show(node: &Node<Price>, level: Consistency) -> Option<u32> {
    ///     let result = node.read_within(level, Duration::from_millis(500), |price| price.0).await;
    ///     match &result {
    ///         Ok(price) => println!("{level:?}: {price}"),
    ///         Err(error) => println!("{level:?}: {} ({error})", error.code()),
    ///     }
    ///     result.ok()
    /// }
    ///
    /// #[tokio::main]
    /// async fn main() -> Result<(), Box<dyn Error>> {
    ///     let network = MemoryNetwork::new();
    ///     let names = ["a", "b", "c"];
    ///     let mut nodes = Vec::new();
    ///     for name in names {
    ///         let builder = Node::builder().state_machine(Price::default()).id(name);
    ///         nodes.push(builder.transport(network.transport()).peers(names).start().await?);
    ///     }
    ///     let c = &nodes[2];
    ///     c.replayed().await?;
    ///     let client = Client::<Price>::with_transport(network.transport(), "skiff", names)?;
    ///     client.command_once(10_u32).await?;
    ///     assert_eq!(show(c, Consistency::Linearizable).await, Some(10));
    ///
    ///     println!("c is cut off, and the price becomes 20");
    ///     network.cut("a", "c");
    ///     network.cut("b", "c");
    ///     client.command_once(20_u32).await?;
    ///     assert_eq!(show(c, Consistency::Local).await, Some(10));
    ///     assert_eq!(show(c, Consistency::Linearizable).await, None);
    ///
    ///     // A bounded-staleness read accepts the old price only while that is recent enough.
    ///     tokio::time::sleep(Duration::from_millis(200)).await;
    ///     assert_eq!(show(c, Consistency::max_age(Duration::from_secs(60))).await, Some(10));
    ///     assert_eq!(show(c, Consistency::max_age(Duration::from_millis(100))).await, None);
    ///     Ok(())
    /// }
    /// ```
    pub async fn read<T>(
        &self,
        consistency: Consistency,
        read: impl FnOnce(&M) -> T,
    ) -> Result<T, ReadError> {
        self.read_within(consistency, self.shared.options.command_timeout, read).await
    }

    /// Like [`read`](Self::read), with a different timeout.
    ///
    /// # Errors
    ///
    /// As [`read`](Self::read).
    pub async fn read_within<T>(
        &self,
        consistency: Consistency,
        timeout: Duration,
        read: impl FnOnce(&M) -> T,
    ) -> Result<T, ReadError> {
        self.read_applier(Subject::Machine, consistency, timeout, |applier| read(applier.machine()))
            .await
    }

    /// Makes a linearizable read of the sessions.
    pub(crate) async fn read_sessions<T>(
        &self,
        read: impl FnOnce(&Sessions) -> T,
    ) -> Result<T, ReadError> {
        let timeout = self.shared.options.command_timeout;
        let read = |applier: &Applier<M>| read(applier.sessions());
        self.read_applier(Subject::Sessions, Consistency::Linearizable, timeout, read).await
    }

    async fn read_applier<T>(
        &self,
        subject: Subject,
        consistency: Consistency,
        timeout: Duration,
        read: impl FnOnce(&Applier<M>) -> T,
    ) -> Result<T, ReadError> {
        // The deadline also limits the wait for a slow state machine.
        let until = deadline_after(timeout);
        self.shared.await_consistency(consistency, timeout, until).await?;
        // There is no state machine while a node that lost its data waits to rejoin, or after a
        // durable one was closed.
        let Some(mut access) = self.shared.machine.get() else {
            let away = ReadError::NotLeader { leader: None };
            return Err(if self.shared.mailbox.is_closed() { ReadError::Stopped } else { away });
        };
        if subject == Subject::Sessions {
            access.require_sessions();
        }
        let state = access.wait(&self.shared.applied, until).await.ok_or(ReadError::Timeout)?;
        let machine = state.typed::<M>();
        // A failed state machine may hold a partly applied command.
        if machine.failed().is_some() || self.shared.applied.has_diverged() {
            return Err(ReadError::Stopped);
        }
        match catch_unwind(AssertUnwindSafe(|| read(machine))) {
            Ok(value) => Ok(value),
            // The engine found corruption and is stopping the node.
            Err(payload) if payload.is::<MachineError>() => Err(ReadError::Stopped),
            Err(panic) => resume_unwind(panic),
        }
    }

    /// The index of the last entry that this node has applied. Inside a [`read`](Self::read)
    /// closure, it is the index of the state that the closure sees.
    #[must_use]
    pub fn applied(&self) -> Index {
        self.shared.applied.visible()
    }

    /// Waits until the node is [ready](Self::ready) and its state is current: the state machine has
    /// applied every command that the cluster acknowledged before this call. That needs a leader
    /// and a quorum, so there is no timeout.
    ///
    /// Await this before the first request. After a restart, a request waits for the replay, and
    /// times out if the log is long. The node then logs a warning with the progress, which the
    /// status shows as `applied` and
    /// `replay_end`.
    ///
    /// # Errors
    ///
    /// As [`ready`](Self::ready).
    pub async fn replayed(&self) -> Result<(), NodeError> {
        let options = &self.shared.options;
        let mut timeout = options.command_timeout;
        loop {
            self.await_status(|status| status.is_ready() && !status.replaying).await?;
            // The replay does not cover the commands that a restarted member missed.
            let until = deadline_after(timeout);
            let read = self.shared.await_consistency(Consistency::Linearizable, timeout, until);
            match read.await {
                Ok(()) => return Ok(()),
                // The node has stopped or is excluded, but its last status can still look ready.
                Err(ReadError::Stopped) => return self.await_status(|_| false).await,
                // Each attempt has a later read index, which a lagging node needs longer to reach.
                Err(ReadError::Timeout) => timeout = timeout.saturating_mul(2),
                Err(_) => sleep(options.heartbeat_interval).await,
            }
        }
    }
}

impl RunningNode {
    fn is_superseded(&self) -> bool {
        self.status.borrow().superseded_by.is_some()
    }

    /// Waits until the state machine is new enough for a read.
    ///
    /// Where the driver's published facts are enough, this only waits for an applied index.
    /// Otherwise, as for a linearizable read or an expired lease, the replica must allow the read.
    async fn await_consistency(
        &self,
        consistency: Consistency,
        timeout: Duration,
        until: Instant,
    ) -> Result<(), ReadError> {
        // The index to wait for, or `None` to ask the replica.
        let index = match consistency {
            // Neither of these nodes may serve its data, so the replica refuses the read.
            _ if self.permits.refuses_reads() => None,
            Consistency::Local | Consistency::AtLeast(_) if self.is_superseded() => None,
            Consistency::Local => return self.readable(timeout, until).await,
            Consistency::AtLeast(index) => {
                Some(self.readable(timeout, until).await.map(|()| index)?)
            }
            Consistency::Lease => self.permits.lease(),
            Consistency::BoundedStale(ms) => self
                .permits
                .is_current_within(ms.saturating_mul(MILLISECOND))
                .then_some(Index::ZERO),
            _ => None,
        };
        match index {
            Some(index) if self.applied.visible() >= index => Ok(()),
            Some(index) => match timeout_at(until, self.applied.reached(index)).await {
                Ok(true) => Ok(()),
                Ok(false) if self.applied.exclusion().is_some() => {
                    Err(ReadError::NotLeader { leader: None })
                }
                Ok(false) => Err(ReadError::Stopped),
                Err(_) => Err(ReadError::Timeout),
            },
            None => self.ask_replica(consistency, timeout).await,
        }
    }

    /// Waits until the node may serve local reads. After a graceful stop, the replica allows them before
    /// the end of the replay.
    async fn readable(&self, timeout: Duration, until: Instant) -> Result<(), ReadError> {
        if !self.status.borrow().replaying {
            return Ok(());
        }
        tokio::select! {
            biased;
            replayed = self.replayed(until) => Ok(replayed?),
            Ok(()) = self.ask_replica(Consistency::Local, timeout) => Ok(()),
        }
    }

    async fn ask_replica(
        &self,
        consistency: Consistency,
        timeout: Duration,
    ) -> Result<(), ReadError> {
        let (reply, ready) = reply::channel();
        let _ended = self.mailbox.request(Request::Read { consistency, timeout, reply });
        ready.await.unwrap_or(Err(ReadError::Stopped))
    }
}
