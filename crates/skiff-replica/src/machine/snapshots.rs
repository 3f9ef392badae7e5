//! What an engine writes besides the machine itself.

use std::io::{self, Read, Write};

use serde::{Serialize, de::DeserializeOwned};

use super::{Batch, Mark, Opened, StateMachine, codec};
use crate::types::MachineError;

/// The [`Snapshots::CODEC`] of a serde state.
pub(crate) const SERDE_CODEC: &str = "msgpack-named";
/// An encoded state is written in chunks of this size, because the destination may copy each one.
const CHUNK_BYTES: usize = 64 << 10;

/// Writes a machine's state, as it was when this was made, somewhere else.
pub type SnapshotWriter = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// Reads and verifies all stored data of a state machine.
type Scrub = Box<dyn FnOnce() -> Result<(), MachineError> + Send>;

/// A machine whose state can be given away and taken.
///
/// Every machine that is `Clone + Serialize + DeserializeOwned` has this. Engines write it: a type
/// that keeps its data elsewhere, and is not all of these three, may implement it for itself.
pub trait Snapshots: StateMachine {
    /// How the bytes of a snapshot are to be read. A snapshot of another encoding is refused.
    const CODEC: &'static str = "own";

    /// Whether the machine gets a thread of its own. One that waits for a disk, or takes long in any
    /// other way, needs it: it would hold up what else there is to do, heartbeats first. One that
    /// lives in memory does better without.
    const OWN_THREAD: bool = true;

    /// Whether the machine is durable by itself: whether [`checkpoint`](Self::checkpoint) is called. One
    /// that lives in memory does better without.
    const KEEPS_MARKS: bool = true;

    /// Applies a batch of commands, each by [`StateMachine::apply`] unless the machine has a better
    /// way, such as one transaction for all.
    ///
    /// # Errors
    ///
    /// If a command cannot be decoded, or the machine failed. The node stops.
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError>
    where
        Self: Sized,
    {
        while let Some((command, at)) = batch.next_command()? {
            let response = self.apply(command, at);
            batch.respond(response);
        }
        Ok(())
    }

    /// Captures the state as it stands, quickly; what is returned writes it, at leisure and
    /// elsewhere. Called between batches.
    ///
    /// # Errors
    ///
    /// If the machine failed.
    fn snapshot(&self) -> Result<SnapshotWriter, MachineError>;

    /// Replaces the state by one that [`snapshot`](Self::snapshot) wrote, here or on another node, in a machine of this
    /// [`version`](StateMachine::VERSION), which is never a newer one. The bytes are as they were written. A durable
    /// machine keeps `mark` with them.
    ///
    /// # Errors
    ///
    /// If it cannot. The node stops, and calls again at its next start.
    fn restore(
        &mut self,
        from: &mut dyn Read,
        version: u32,
        mark: Mark,
    ) -> Result<(), MachineError>;

    /// What the machine held when it was opened (the original's `lastAppliedCommitIndex`). Data of an older
    /// [`Mark::version`] is the machine's to read or to bring up to date, in one transaction with the mark; with data of
    /// a newer one the node does not start.
    #[doc(alias = "lastAppliedCommitIndex")]
    fn opened_at(&self) -> Opened {
        Opened::Empty
    }

    /// Makes all that was applied so far durable together with `mark`, in one piece. Between
    /// checkpoints the log is the durability: whatever was applied since the last one may be lost in a
    /// crash, as long as all of a batch and what was [kept of it](Batch::stored) is lost together.
    ///
    /// Called after so many commands, after a pause, before the log is compacted, and at the end.
    ///
    /// # Errors
    ///
    /// If it cannot. The node stops.
    fn checkpoint(&mut self, mark: Mark) -> Result<(), MachineError> {
        let _ = mark;
        Ok(())
    }

    /// Receives the function that stops the node, once, after the state machine is opened. An engine
    /// calls it with a [`MachineError::corruption`], from any thread, when stored data fails
    /// verification. An error from a query or a snapshot does not stop the node by itself.
    fn on_corruption(&mut self, report: Box<dyn FnOnce(MachineError) + Send>) {
        let _ = report;
    }

    /// Returns a job that reads and verifies all stored data, for an engine whose
    /// [`digest`](StateMachine::digest) does not read it. The job runs for each comparison, on another
    /// thread while commands are applied. The node publishes its digest only if the job succeeds.
    fn scrub(&self) -> Option<Scrub> {
        None
    }
}

impl<M: StateMachine + Clone + Serialize + DeserializeOwned> Snapshots for M {
    const CODEC: &'static str = SERDE_CODEC;
    const OWN_THREAD: bool = false;
    const KEEPS_MARKS: bool = false;

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let state = self.clone();
        Ok(Box::new(move |mut to| {
            if Self::VERIFY_SNAPSHOTS {
                let bytes = codec::encode_state(&state).map_err(io::Error::other)?;
                drop(state);
                bytes.chunks(CHUNK_BYTES).try_for_each(|chunk| to.write_all(chunk))
            } else {
                rmp_serde::encode::write_named(&mut to, &state).map_err(io::Error::other)
            }
        }))
    }

    fn restore(&mut self, from: &mut dyn Read, version: u32, _: Mark) -> Result<(), MachineError> {
        let mut bytes = Vec::new();
        from.take(1).read_to_end(&mut bytes)?;
        *self = if Self::VERIFY_SNAPSHOTS || codec::is_extended(&bytes) {
            from.read_to_end(&mut bytes)?;
            codec::decode_state(&bytes).map_err(MachineError::new)?
        } else {
            rmp_serde::from_read(bytes.chain(from)).map_err(MachineError::new)?
        };
        if version < Self::VERSION {
            self.upgrade(version);
        }
        Ok(())
    }
}
