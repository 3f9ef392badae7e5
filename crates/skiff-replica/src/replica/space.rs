//! Keeps the log within the disk: refuses writes, and limits the log retained for slow members.

use skiff_storage::Room;

use super::{Phase, Replica};
use crate::{event::Event, sessions::Proposal};

/// The default limit of the log retained for a slow member, unless the snapshot is large.
const RETAINED_BYTES: u64 = 128 << 20;
/// The retained log takes at most this fraction of the space available to the log.
const RETAINED_DIVISOR: u64 = 2;

impl Replica {
    /// Reports that the store's files were deleted or replaced (`Some(reason)`), or are back. The
    /// node refuses writes meanwhile, and serves reads and backups from its state machine.
    pub fn set_detached(&mut self, reason: Option<String>) {
        let was_writable = self.vacancy.why_not().is_none();
        let event = self.vacancy.set_detached(reason);
        self.space_changed(was_writable, event);
    }

    pub(super) fn space_measured(&mut self, mut room: Option<Room>) {
        if let (Some(room), true) = (&mut room, self.settings.marks.kept) {
            let uncheckpointed = match &self.phase {
                Phase::Member(member) => member.marks.uncheckpointed_bytes(),
                _ => 0,
            };
            self.vacancy.share_with_machine(room, uncheckpointed);
        }
        let was_writable = self.vacancy.why_not().is_none();
        let event = self.vacancy.measured(room.as_ref(), self.settings.reserve_bytes);
        self.space_changed(was_writable, event);
        self.transfer_if_full();
    }

    fn space_changed(&mut self, was_writable: bool, event: Option<Event>) {
        event.into_iter().for_each(|event| self.tell(event));
        if was_writable != self.vacancy.why_not().is_none() {
            self.say_hello_to_all();
        }
    }

    /// Why the leader has no space for this proposal; `None` if it has.
    pub(super) fn lacks_space(&self, proposal: &Proposal) -> Option<String> {
        let own = self.vacancy.refuses(proposal.size());
        let has_reserve = own.is_none() || self.vacancy.reserve_holds(proposal.size());
        let reason = own.or_else(|| self.quorum_lacks_space())?;
        // A session would store the response, which may be as large as the deleted data.
        let uses_reserve = has_reserve
            && matches!(proposal, Proposal::Command(command) if self.policy.classify(command).frees_space);
        (!uses_reserve).then_some(reason)
    }

    /// Names a full voter that the leader needs for a quorum. Writes would use up its reserve, and
    /// then not even a delete could commit.
    pub(super) fn quorum_lacks_space(&self) -> Option<String> {
        let raft = self.raft().filter(|raft| self.links.any_full() && raft.is_leader())?;
        let members = raft.membership();
        let (_, full) =
            self.links.peers().find(|(_, peer)| peer.hello.full && members.is_voter(peer.node))?;
        let has_space = |id| {
            id == self.identity.node
                || self.links.peers().any(|(_, peer)| peer.node == id && !peer.hello.full)
        };
        (!members.has_quorum(has_space)).then(|| {
            format!(
                "member {} is needed for a quorum, but has no space left or has lost its files: see its \
                 status for the remedy, or start another voter",
                self.name_of(full.node)
            )
        })
    }

    /// Releases the log that slow members and backups hold beyond the limit.
    pub(super) fn limit_retained_log(&mut self) {
        let Phase::Member(member) = &mut self.phase else { return };
        let newest = &member.shelf.newest;
        let default = RETAINED_BYTES.max(newest.size.saturating_mul(2));
        let limit = self.policy.retained_log_bytes.unwrap_or(default);
        let limit = limit.min(self.vacancy.available() / RETAINED_DIVISOR);
        let entries = self.vacancy.without_padding(limit);
        let released = member.raft.limit_retained_log(entries.try_into().unwrap_or(usize::MAX));
        // The log after the newest snapshot stays in any case.
        let released = released.min(newest.meta.position.index);
        if self.vacancy.is_low() {
            self.copies.give_up_before(released);
        }
        self.abandon_transfers_before(released, limit);
    }
}
