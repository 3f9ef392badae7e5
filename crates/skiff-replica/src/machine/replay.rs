//! Brings the sessions up to date with the data of a persistent state machine.
//!
//! Such a state machine may commit each batch, but stores the sessions only with a checkpoint. After
//! a crash its data can therefore be ahead of its sessions. So each batch is stored with a *record*
//! of its responses, items and rejections, which stands in for the execution of its commands.
//!
//! For example, with a checkpoint at index 100 and data up to 120, entries 101 to 120 are submitted
//! again. The replay updates the sessions from the records, and applying resumes at entry 121.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use skiff_core::{Entry, Index, Payload};

use super::{Emitted, Stored};
use crate::{
    sessions::{Environment, HoldChange, RESTART_REJECTIONS, Rejections, SessionEntry, Sessions},
    types::Malformed,
};

/// The results of the entries that are persisted, but not replayed yet.
#[derive(Debug, Default)]
pub(super) struct Replay {
    /// The responses to session commands.
    responses: BTreeMap<Index, Bytes>,
    items: BTreeMap<Index, Emitted>,
    rejected: BTreeSet<Index>,
    /// The last entry whose batch was stored without its rejections.
    unrecorded: Index,
}

impl Replay {
    pub(super) fn add_batch(&mut self, record: Stored, recognises_rejections: bool) {
        self.responses.extend(record.answers);
        self.items.extend(record.emitted);
        match record.rejected.filter(|_| recognises_rejections) {
            Some(rejected) => self.rejected.extend(rejected),
            None => self.unrecorded = self.unrecorded.max(record.last),
        }
    }

    /// The items that the command at `index` has emitted, if any.
    pub(super) fn take_items(&mut self, index: Index) -> Option<Emitted> {
        self.items.remove(&index)
    }

    /// Updates the sessions as the entry once did. Returns `false` for a session entry that executed
    /// no command.
    pub(super) fn update(
        &mut self,
        sessions: &mut Sessions,
        entry: &Entry,
    ) -> Result<bool, Malformed> {
        let index = entry.index;
        let is_recorded = index > self.unrecorded;
        if self.rejected.remove(&index) {
            sessions.add_rejection(entry);
        }
        // A record that misses a rejection would look like divergence.
        if !is_recorded {
            sessions.set_rejections(None);
        }
        if let Payload::Secret(secret) = entry.payload {
            sessions.offer_secret(index, secret);
        }
        let Payload::Session(bytes) = &entry.payload else { return Ok(true) };
        if let Some(change) = HoldChange::decode(bytes) {
            // A refusal repeats the original result, and no request waits for it any more.
            let _refused = sessions.change_hold(index, change);
            return Ok(false);
        }
        if Environment::decode(bytes).is_some() {
            return Ok(false);
        }
        if bytes == RESTART_REJECTIONS {
            sessions.set_rejections(is_recorded.then(|| Rejections::starting_after(index)));
            return Ok(false);
        }
        let session_entry = SessionEntry::decode(bytes)?;
        let response = self.responses.remove(&index);
        Ok(sessions.replay(entry, session_entry, response.as_ref()))
    }
}

/// The encoded command in an entry, if it has one.
pub(super) fn command_of(entry: &Entry) -> Option<Bytes> {
    match &entry.payload {
        Payload::Command(command) => Some(command.clone()),
        Payload::Session(bytes) => SessionEntry::command_in(bytes),
        _ => None,
    }
}
