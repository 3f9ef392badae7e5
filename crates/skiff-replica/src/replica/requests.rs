//! Turns requests from clients and other nodes into calls.

use skiff_storage::InstanceId;
use skiff_transport::{Ask, Request};

use super::{Replica, calling::MILLISECOND, copying::PIECE_MAX};
use crate::{
    calls::{Copy, Origin, Wanted},
    error::{EntryPosition, Refused},
    sessions::Proposal,
    settings::DIGESTS,
    types::LinkId,
};

/// The longest a request from elsewhere may wait, in milliseconds: an hour.
const LONGEST_MS: u64 = 3_600_000;
/// The longest a request waits for the log to be replayed while no leader is known.
const REPLAY_WAIT_MS: u64 = 5_000;

impl Replica {
    /// Another node or a client asks for something.
    pub(super) fn request(&mut self, link: LinkId, request: Request) {
        let Request { id, mut timeout_ms, hops, ask } = request;
        let (wanted, bytes) = match ask {
            Ask::Command(command) => {
                let bytes = command.len();
                (Wanted::Command(Proposal::Command(command)), bytes)
            }
            Ask::Session(ask) => {
                let proposal = Proposal::Session(ask);
                let bytes = proposal.size();
                (Wanted::Command(proposal), bytes)
            }
            Ask::Query { query, consistency } => {
                let bytes = query.len();
                (Wanted::Query { query, consistency }, bytes)
            }
            Ask::Transfer { to } => {
                let bytes = to.as_ref().map_or(0, String::len);
                (Wanted::Transfer(to), bytes)
            }
            Ask::Fate { instance, position } => {
                let position = EntryPosition::new(InstanceId(instance), position);
                (Wanted::Fate(position), 0)
            }
            Ask::Snapshot => (Wanted::Snapshot, 0),
            Ask::Compare if self.settings.feature_level >= DIGESTS => {
                (Wanted::Command(Proposal::Digest), 0)
            }
            Ask::Time => (Wanted::Time, 0),
            Ask::Backup { position, offset, bytes_max } => {
                // It is read at once.
                let most = usize::try_from(bytes_max).unwrap_or(usize::MAX).min(PIECE_MAX);
                let bytes = if position.is_some() { most } else { 0 };
                (Wanted::Backup(Copy { position, offset, bytes_max }), bytes)
            }
            Ask::Status => (Wanted::Describe, 0),
            Ask::Change(change) => {
                // At its end there is more to say than that the time is up: that is to arrive before.
                timeout_ms -= timeout_ms / 16;
                (Wanted::Change(change), 0)
            }
            _ => return self.refusals.count_one(),
        };
        if self.needs_replay(&wanted) {
            // The reason must reach the client before its own deadline.
            timeout_ms -= timeout_ms / 4;
            if self.leader().is_none() {
                timeout_ms = timeout_ms.min(REPLAY_WAIT_MS);
            }
        }
        let under_way = self.calls.remote_bytes();
        let token = self.calls.name_remote(Origin { link, id, hops, bytes });
        let deadline = self.now.after(timeout_ms.min(LONGEST_MS) * MILLISECOND);
        if under_way > self.settings.remote_bytes {
            // Whoever is to be answered must have called.
            self.calls.open(token, deadline);
            return self.refuse(token, Refused::Busy { bytes: under_way });
        }
        self.call(token, wanted, deadline);
    }
}
