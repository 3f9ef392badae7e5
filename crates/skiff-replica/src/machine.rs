//! The state machine: what a user writes, and what an engine may write besides.

mod applier;
mod batch;
mod checkpoint;
mod chunks;
mod codec;
mod encoded;
mod snapshots;
mod stateless;

pub use applier::{Applier, ApplyError};
pub(crate) use batch::Progress;
pub use batch::{Answer, Batch};
pub(crate) use checkpoint::Stored;
pub use checkpoint::{Mark, Opened};
pub use chunks::{Incoming, read_piece, restore_snapshot, write_snapshot};
pub(crate) use codec::is_extended;
pub use encoded::{Encoded, Raw};
use skiff_core::{Index, LogTime, Position, Term};
use skiff_storage::InstanceId;
pub(crate) use snapshots::SERDE_CODEC;
pub use snapshots::{SnapshotWriter, Snapshots};
pub use stateless::KeepsNothing;

/// A deterministic state machine, replicated command by command (the original's `applyLog`).
///
/// The same commands in the same order must have the same results everywhere: so no clock, no
/// randomness of its own, no order of a hash map. [`At`] has replacements for the first two.
///
/// A machine that is also `Clone + Serialize + DeserializeOwned` is complete with this. One that
/// keeps its data elsewhere implements [`Snapshots`] besides.
#[doc(alias = "applyLog")]
pub trait StateMachine: Send + Sync + 'static {
    /// What changes it: a serde type, [`Raw`] bytes, or a type with an encoding of its own.
    type Command: Encoded;
    /// What a command answers. Refusals that follow from the data belong in here.
    type Response: Encoded;

    /// Applies one command. Called for each command once, in the order of the log, on every node.
    ///
    /// A panic stops the node and names the index.
    fn apply(&mut self, command: Self::Command, at: At) -> Self::Response;

    /// The version of the data, kept in snapshots and [marks](Mark::version). Data of a newer version is refused.
    const VERSION: u32 = 0;

    /// Whether each snapshot of a serde state is decoded before it is stored. That temporarily takes
    /// memory for the encoded snapshot and for a second copy of the state.
    ///
    /// With `false`, the state is streamed as plain MessagePack, unchecked. That is safe only if its
    /// type guarantees a round trip for every value, as a map from strings to bytes does. Has no
    /// effect on a state machine that implements [`Snapshots`] itself.
    const VERIFY_SNAPSHOTS: bool = true;

    /// Whether each serde response and query answer is decoded before it is sent.
    ///
    /// With `false`, they are sent as plain MessagePack, unchecked. That is safe only if their types
    /// guarantee a round trip for every value.
    const VERIFY_RESPONSES: bool = true;

    /// Brings a state up to date that was read from a snapshot which a machine of this older version had written. For
    /// machines in memory: those that implement [`Snapshots`] are told the version where they read.
    ///
    /// Each node does this after another entry. So an upgraded state that then applies a command must be equal to one
    /// that applied the command and is then upgraded.
    fn upgrade(&mut self, from: u32) {
        let _ = from;
    }

    /// The lowest [`VERSION`](Self::VERSION) that applies `command` correctly.
    ///
    /// The leader refuses the command, as not applied, until every member has reported at least
    /// this version. Return the new version for a new variant, and for a new field that is in use.
    fn required_version(command: &Self::Command) -> u32 {
        let _ = command;
        0
    }

    /// Whether `command` only removes data. A leader that refuses writes for lack of disk space
    /// still accepts such commands, for as long as its reserve lasts.
    fn frees_space(command: &Self::Command) -> bool {
        let _ = command;
        false
    }

    /// A number that is equal on all nodes that have applied the same commands; `None` if it is not
    /// worth its cost.
    fn digest(&self) -> Option<u64> {
        None
    }
}

/// An optional part of a machine: questions that can travel, for clients elsewhere.
pub trait Queries: StateMachine {
    /// A question.
    type Query: Encoded;
    /// Its answer.
    type Answer: Encoded;

    /// Answers a question. Changes nothing.
    ///
    /// An engine that cannot answer because its data is [corrupt](Snapshots::on_corruption) passes
    /// the [`MachineError`](crate::MachineError) to [`std::panic::resume_unwind`].
    fn query(&self, query: Self::Query) -> Self::Answer;
}

/// Where and when a command is applied; equal on all nodes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct At {
    /// Its index in the log.
    pub index: Index,
    /// The term it was appended in.
    pub term: Term,
    /// The log's time, in nanoseconds. It never goes back, and stands still without a leader.
    pub time: LogTime,
    /// A random number, the same on all nodes and another for each command.
    pub random: u64,
}

impl At {
    /// What a machine is told at this place.
    #[must_use]
    pub fn new(instance: InstanceId, position: Position, time: LogTime) -> Self {
        Self { index: position.index, term: position.term, time, random: mix(instance, position) }
    }
}

/// A number that looks random (the finalizer of MurmurHash3, twice), from what is equal everywhere.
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

fn halves(number: u128) -> [u64; 2] {
    let bytes = number.to_le_bytes();
    [0, 8].map(|at| {
        let mut half = [0; 8];
        half.copy_from_slice(&bytes[at..at + 8]);
        u64::from_le_bytes(half)
    })
}
