//! The state machine traits, and the applier that drives them.

mod applier;
mod batch;
mod checkpoint;
mod chunks;
mod codec;
mod command;
pub(crate) mod digest;
mod emit;
mod encoded;
mod erased;
mod forward;
mod replay;
mod results;
mod snapshots;
mod stateless;
mod strictness;
mod view;

use std::hash::Hasher;

pub use applier::{Applier, ApplyError, StartedDigest, StartedQuery};
pub use batch::{Answer, Batch, Step};
pub(crate) use batch::{IsOverdue, Progress, Remaining};
pub(crate) use checkpoint::Stored;
pub use checkpoint::{Checkpoint, Opened};
pub use chunks::{Incoming, read_piece, restore_snapshot, write_snapshot};
pub use command::encode_command;
pub use digest::{Collection, DigestBuilder, DigestSource, FieldPath, StateDigest, ValueHash};
pub use emit::{Emitted, Emitter};
pub use encoded::{Encoded, Raw};
pub use erased::ErasedApplier;
pub use results::{MachineResults, MigrationOutcome, ResultsKey};
use siphasher::sip::SipHasher24;
use skiff_core::{Index, LogTime, Position, Secret, Term};
use skiff_storage::InstanceId;
pub use snapshots::{CommitReader, DeferredDigest, DigestJob, SnapshotWriter, Snapshots};
pub use stateless::Stateless;
pub(crate) use strictness::{Strictness, strict_version};

use crate::sessions::ClusterSecret;

/// A deterministic, replicated state machine (`applyLog` in the 2014 API).
///
/// The same commands in the same order must give the same results on every node. Do not depend on
/// clocks, random numbers or hash map order; [`At`] provides replacements for the first two.
///
/// A type that is also `Clone + Serialize + DeserializeOwned` needs nothing else. A storage engine,
/// which keeps its data elsewhere, also implements [`Snapshots`]. Reads share the state machine
/// between threads, so put a handle that is not `Sync` into a [`Mutex`](std::sync::Mutex).
#[doc(alias = "applyLog")]
pub trait StateMachine: Send + Sync + 'static {
    /// The command type: a serde type, [`Raw`] bytes, or a type with its own encoding.
    type Command: Encoded;
    /// The result of a command, including any application-level error.
    type Response: Encoded;

    /// Applies a command. Called once per command, in log order, on every node.
    ///
    /// A panic stops the node with an error that names the index, and so does a command that cannot
    /// be decoded. The node applies the command again after a restart. So respond to an invalid
    /// command with an error, but panic after a local failure such as an I/O error.
    ///
    /// Implement this, [`apply_and_emit`](Self::apply_and_emit) or [`Snapshots::apply_batch`]. A
    /// build with `-C link-dead-code`, which some coverage tools set, always needs this one. A
    /// program that runs a state machine with none of them passes `cargo check`, but fails to build:
    ///
    /// ```compile_fail,E0080
    /// #[derive(Clone, serde::Serialize, serde::Deserialize)]
    /// struct Idle;
    /// impl skiff_replica::StateMachine for Idle {
    ///     type Command = ();
    ///     type Response = ();
    /// }
    /// std::hint::black_box(skiff_replica::Applier::<Idle>::apply as fn(_, _, _) -> _);
    /// ```
    fn apply(&mut self, command: Self::Command, at: At) -> Self::Response {
        let _ = (command, at);
        // Evaluated only for a type whose `apply` is called.
        const { panic!("a state machine must implement `apply`, `apply_and_emit` or `apply_batch`") }
    }

    /// Replaces [`apply`](Self::apply) in a state machine that [emits](Self::EMITS) items.
    #[inline]
    fn apply_and_emit(
        &mut self,
        command: Self::Command,
        at: At,
        feed: &mut Emitter<Self>,
    ) -> Self::Response {
        let _ = feed;
        self.apply(command, at)
    }

    /// Whether commands emit items for the change feed, through [`Emitter::emit`] or
    /// [`Batch::emit`], which do not build without it. The node then records the items, and reports
    /// a missing record as a gap. Items must be as deterministic as the state.
    ///
    /// Two versions of a program must emit the same items for a command that both can apply. A
    /// command that was applied before this was set either has no items, or makes the feed fail
    /// with `HistoryLost`. Items take disk space for as long as their command stays in the log.
    const EMITS: bool = false;

    /// Whether the leader writes its wall clock and the members' versions into the log, for an
    /// engine such as `skiff-sqlite`. A type that wraps an engine passes the engine's value on. Once
    /// all members support that, the cluster needs [feature level](crate::FEATURE_LEVEL) 6.
    const READS_ENVIRONMENT: bool = false;

    /// Recognises the response of a command that was rejected, as `Some(Result::is_err)` does.
    ///
    /// The members then compare which commands they have rejected. Within seconds, they report a
    /// command that only some of them accepted, whatever their versions and the size of the state.
    /// The responses themselves are not compared, so they may differ between nodes.
    ///
    /// A type that wraps an engine passes the engine's value on. Once all members support the
    /// comparison, the cluster needs [feature level](crate::FEATURE_LEVEL) 7.
    ///
    /// Rejections are compared once all members run Skiff 0.1.3 or later. Add this constant in a
    /// deployment of its own, and then keep its meaning.
    const IS_REJECTION: Option<fn(&Self::Response) -> bool> = None;

    /// The data version, stored in snapshots and [checkpoints](Checkpoint). Newer data is rejected.
    /// So is serde data of this version with a field whose value decoding would drop.
    ///
    /// Members compare their [digests](Self::digest) only within one version. So raise the version
    /// also if the digest changes, or how an existing field is stored; otherwise the first upgraded
    /// member stops as diverged. A new field that keeps its default is no difference.
    ///
    /// An old node rejects a newer snapshot from its leader, and serves local reads from its
    /// current state until it is upgraded. Both nodes log the rejection, and `skiff status` shows
    /// it. The status also has each member's version, as `machine_version`.
    const VERSION: u32 = 0;

    /// Whether each snapshot of a serde state is decoded before it is stored. That temporarily
    /// takes memory for the encoded snapshot and for a second copy of the state. A restore holds the
    /// old state, the encoded bytes and the new state.
    ///
    /// With `false`, the state is streamed as plain MessagePack, unchecked. That is safe only if
    /// its type guarantees a round trip for every value, as a map from strings to bytes does. A
    /// snapshot above 16 MiB is then also restored without the search for dropped fields. Has no
    /// effect on a state machine that implements [`Snapshots`] itself.
    const VERIFY_SNAPSHOTS: bool = true;

    /// Whether each serde response and query answer is decoded before it is sent.
    ///
    /// With `false`, they are sent as plain MessagePack, unchecked. That is safe only if their
    /// types guarantee a round trip for every value.
    const VERIFY_RESPONSES: bool = true;

    /// Whether the holder of a client certificate may send commands. Set it to `false` if a front
    /// end on each node decides which commands its clients may cause. It applies to the TLS of the
    /// default transport. If you build your own `TcpTransport`, also set `client_commands(false)`
    /// on its builder.
    const CLIENT_COMMANDS: bool = true;

    /// Migrates a serde state restored from a snapshot of the older version `from`. A type that
    /// implements [`Snapshots`] itself receives the version in [`Snapshots::restore`] instead.
    ///
    /// Nodes upgrade at different indexes, so upgrading and then applying a command must give the
    /// same state as applying it and then upgrading.
    fn upgrade(&mut self, from: u32) {
        let _ = from;
    }

    /// The lowest [`VERSION`](Self::VERSION) that applies `command` correctly.
    ///
    /// The leader refuses the command, as not applied, until every member has reported at least
    /// this version. Return the new version for a new variant, and for a new field that is in use.
    /// A command that requires more than this type's own `VERSION` is refused too.
    fn required_version(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// The bytes that count towards a node's [quota](crate::Settings::quota_bytes). It is called
    /// after each batch, so it must be cheap.
    fn quota_usage(&self) -> u64 {
        0
    }

    /// Whether the clients of the state machine's front end must log in. It is called after each
    /// batch, so it must be cheap. Internal; not a stable API.
    #[doc(hidden)]
    fn requires_login(&self) -> bool {
        false
    }

    /// Whether `command` only removes data. A leader that refuses writes for its quota, or for lack
    /// of disk space, still accepts such commands, for as long as its disk reserve lasts.
    ///
    /// Such commands use the reserve only outside sessions, so a `Client` sends them again without
    /// a session if the leader refuses them as full.
    fn frees_space(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// A hash of the state, equal on all nodes that applied the same commands. A node whose hash
    /// differs from the majority's stops.
    ///
    /// With `None`, Skiff hashes the snapshot of a serde state, regardless of the order of maps and
    /// sequences. Implement this to leave out fields that differ between nodes, to compare the
    /// order of a sequence, or to keep a running hash of a large state. A type that implements
    /// [`Snapshots`] itself is compared only if it has a digest.
    ///
    /// The default ignores the order of sequences because a hash set is written like any other
    /// sequence. It also ignores a field that only some members have, so a deployment may add
    /// fields with defaults. It captures the state as a snapshot does, takes as much memory, and
    /// may overlap a snapshot. A field that differs between nodes can also be left out with
    /// `#[serde(skip)]`.
    fn digest(&self) -> Option<u64> {
        None
    }

    /// The log time at which the state machine next wants a command, and that command. Derive it
    /// from the replicated state, cheaply: it is called after each batch and each restore.
    ///
    /// The leader appends the command once that time has come, so [`At::time`] is never earlier. It
    /// is applied on every node like any other, and must clear or move the timer. A command that
    /// was already in flight may have moved the timer too, so check the deadline in `apply`. Each
    /// firing takes a commit, so one command should handle all deadlines that have passed.
    ///
    /// A client can send that command too. A timer that stays due and unchanged is slowed down. A
    /// panic in `apply` on its command stops every node. The node's error says that a timer caused
    /// the failing entry, unless the timer was set in the same batch of entries.
    ///
    /// The node emits [`Event::TimerFailed`](crate::Event::TimerFailed) and logs a warning if this
    /// method panics, the command is too large or requires a newer version than a member has, or
    /// the disk is full. The timer fires once the cause is gone.
    #[doc(alias("alarm", "wake", "schedule", "ttl"))]
    fn timer(&self) -> Option<(LogTime, Self::Command)> {
        None
    }

    /// Moves local fields, such as a `#[serde(skip)]` channel, out of the `previous` value. A restore
    /// replaces a serde state as a whole, also when the node starts. Local fields must not affect
    /// the replicated state or a response. Not called for a type that implements [`Snapshots`].
    fn keep_local(&mut self, previous: Self)
    where
        Self: Sized,
    {
        drop(previous);
    }
}

/// Optional read-only queries that remote clients can send to a state machine. A node serves them
/// only if its builder was given `answer_queries`.
pub trait Queries: StateMachine {
    /// The query type.
    type Query: Encoded;
    /// The result of a query.
    type Answer: Encoded;

    /// Answers a query without changing the state. No command is applied meanwhile, so
    /// [defer](Self::defer_query) a slow one.
    ///
    /// An engine that cannot answer because its data is [corrupt](Snapshots::on_corruption) passes
    /// the [`MachineError`](crate::MachineError) to [`std::panic::resume_unwind`].
    fn query(&self, query: Self::Query) -> Self::Answer;

    /// Quickly captures a view of the state, and returns a job that answers `query` from it on
    /// another thread, while commands are applied. With `None`, [`query`](Self::query) answers.
    ///
    /// The view must not show later commands. A node that has no free thread drops the job, and
    /// calls this again later. A panic, here or in the job, fails only the query.
    ///
    /// In a database, the view is a read transaction. A job runs to its end even if its client has
    /// timed out, and a stopping node waits for it. Only `skiff-sqlite` interrupts its queries.
    ///
    /// # Example
    ///
    /// A search through all lines is deferred, and a mere count is not:
    ///
    /// ```
    /// # use std::sync::Arc;
    /// # use skiff_replica as skiff;
    /// use skiff::{DeferredAnswer, Queries};
    ///
    /// struct Lines(Arc<Vec<String>>);
    /// # impl skiff::StateMachine for Lines {
    /// #     type Command = String;
    /// #     type Response = ();
    /// #     fn apply(&mut self, line: String, _: skiff::At) { Arc::make_mut(&mut self.0).push(line) }
    /// # }
    ///
    /// impl Queries for Lines {
    ///     /// Counts the lines that contain a word, or all lines.
    ///     type Query = Option<String>;
    ///     type Answer = usize;
    ///
    ///     fn defer_query(&self, word: &Option<String>) -> Option<DeferredAnswer<usize>> {
    ///         let (word, view) = (word.clone()?, Arc::clone(&self.0));
    ///         Some(Box::new(move || view.iter().filter(|line| line.contains(&word)).count()))
    ///     }
    ///
    ///     /// Answers the queries that were not deferred.
    ///     fn query(&self, _: Option<String>) -> usize {
    ///         self.0.len()
    ///     }
    /// }
    /// ```
    fn defer_query(&self, query: &Self::Query) -> Option<DeferredAnswer<Self::Answer>> {
        let _ = query;
        None
    }
}

/// Answers a [deferred query](Queries::defer_query) from a point-in-time view of the state.
pub type DeferredAnswer<A> = Box<dyn FnOnce() -> A + Send>;

/// The context of a command, identical on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct At {
    /// The command's log index.
    pub index: Index,
    /// The term in which the command was appended.
    pub term: Term,
    /// The log time in nanoseconds. It is monotonic, never runs ahead of real time, and pauses
    /// while there is no leader.
    pub time: LogTime,
    /// A random number that differs for each command. It is a keyed hash of the cluster's secret,
    /// so it cannot be predicted from the status or from the numbers of other commands.
    ///
    /// For more numbers, seed a portable generator with it. Those numbers reveal each other, so send
    /// a longer secret in the command.
    pub random: u64,
}

impl At {
    /// The context of the entry at `position`, in a cluster without a secret, as in a test.
    #[inline]
    #[must_use]
    pub fn new(instance: InstanceId, position: Position, time: LogTime) -> Self {
        Self::in_cluster(instance, None, position, time)
    }

    /// The context of the entry at `position`, which may precede the entry of the `secret`.
    /// Internal; not a stable API.
    // Once this is inlined, the compiler drops the hash for a state machine that ignores `random`.
    #[doc(hidden)]
    #[inline(always)]
    #[must_use]
    pub fn in_cluster(
        instance: InstanceId,
        secret: Option<&ClusterSecret>,
        position: Position,
        time: LogTime,
    ) -> Self {
        let random = match secret {
            Some(cluster) if cluster.since < position.index => {
                keyed_hash(&cluster.secret, instance, position)
            }
            _ => mix(instance, position),
        };
        Self { index: position.index, term: position.term, time, random }
    }

    /// A number that is higher for each later command, also across a restore or a recovery, which
    /// takes the [index](Self::index) back. It is the index until the cluster's first such event,
    /// and stays below 2^53.
    #[must_use]
    pub const fn fencing_token(&self) -> u64 {
        crate::fencing::token(Position { term: self.term, index: self.index })
    }
}

/// SipHash-2-4 of a command's position. Stored states depend on it, so it must never change.
#[inline(always)]
fn keyed_hash(secret: &Secret, instance: InstanceId, position: Position) -> u64 {
    // A restored cluster has its backup's secret, but a new family (see `lineage`). A recovered
    // one keeps the family, because it applies the old log again.
    let [low, high] = halves(instance.0);
    let [key_low, key_high] = halves(u128::from_le_bytes(secret.0));
    // The compiler can drop these calls if the result is unused, but not one of `hash` on bytes.
    let mut hasher = SipHasher24::new_with_keys(key_low, key_high);
    hasher.write_u64(position.index.0.to_le());
    hasher.write_u64((position.term.0 ^ low ^ high).to_le());
    hasher.finish()
}

/// The number of a command that precedes the secret: two MurmurHash3 finalizer rounds.
#[inline]
fn mix(instance: InstanceId, position: Position) -> u64 {
    let [low, high] = halves(instance.0);
    let mut state = low ^ position.index.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    for salt in [high, position.term.0] {
        state ^= salt;
        state = (state ^ (state >> 33)).wrapping_mul(0xff51_afd7_ed55_8ccd);
        state = (state ^ (state >> 33)).wrapping_mul(0xc4ce_b9fe_1a85_ec53);
        state ^= state >> 33;
    }
    state
}

#[inline]
fn halves(number: u128) -> [u64; 2] {
    let bytes = number.to_le_bytes();
    [0, 8].map(|at| {
        let mut half = [0; 8];
        half.copy_from_slice(&bytes[at..at + 8]);
        u64::from_le_bytes(half)
    })
}
