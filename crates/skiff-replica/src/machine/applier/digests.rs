//! Starts the digest of the state and the sessions, from whichever source the state machine has.

use std::time::Duration;

use skiff_core::Index;

use super::Applier;
use crate::{
    machine::{DigestJob, Snapshots, StateDigest},
    sessions::Sessions,
    types::{MachineError, catch},
};

impl<M: Snapshots> Applier<M> {
    /// Hashes the state and the sessions, for comparison between nodes; `None` if the state machine
    /// has no digest. Cached responses are excluded because they may differ between versions.
    ///
    /// # Errors
    ///
    /// If the state machine fails or panics, or its applied index is not `index`.
    pub fn digest(&self, index: Index) -> Result<Option<StateDigest>, MachineError> {
        match self.start_digest(index, None)? {
            StartedDigest::Computed(digest) => Ok(digest),
            StartedDigest::Deferred(job) => job().map(Some),
        }
    }

    /// Like [`digest`](Self::digest), but leaves to the caller what can run beside later commands.
    /// Those commands should wait no longer than `max_pause`.
    pub fn start_digest(
        &self,
        index: Index,
        max_pause: Option<Duration>,
    ) -> Result<StartedDigest, MachineError> {
        self.ensure_applied(index)?;
        Ok(match catch(|| self.start_machine_digest(max_pause))? {
            StartedDigest::Computed(digest) => {
                StartedDigest::Computed(digest.map(|digest| with_sessions(digest, &self.sessions)))
            }
            StartedDigest::Deferred(job) => {
                let sessions = self.sessions.clone();
                StartedDigest::Deferred(Box::new(move || Ok(with_sessions(catch(job)?, &sessions))))
            }
        })
    }

    fn start_machine_digest(
        &self,
        max_pause: Option<Duration>,
    ) -> Result<StartedDigest, MachineError> {
        if let Some(job) = self.machine.defer_digest() {
            return Ok(StartedDigest::Deferred(Box::new(|| job().map(StateDigest::own))));
        }
        let Some(digest) = self.machine.digest().map(StateDigest::own) else {
            let job = self.machine.digest_of_value(max_pause)?;
            return Ok(job.map_or(StartedDigest::Computed(None), StartedDigest::Deferred));
        };
        Ok(match self.machine.scrub() {
            Some(scrub) => StartedDigest::Deferred(Box::new(|| scrub().map(|()| digest))),
            None => StartedDigest::Computed(Some(digest)),
        })
    }
}

/// A digest, or the job that produces it.
#[expect(missing_debug_implementations, reason = "it contains a closure")]
pub enum StartedDigest {
    /// `None` if the state machine has no digest.
    Computed(Option<StateDigest>),
    /// The job may block, and runs without the state machine.
    Deferred(DigestJob),
}

fn with_sessions(digest: StateDigest, sessions: &Sessions) -> StateDigest {
    digest.map_first(|hash| sessions.digest(hash))
}
