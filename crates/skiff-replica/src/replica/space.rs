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
        if let Some(room) = room.as_mut().filter(|_| self.settings.marks.kept) {
            // A durable state machine cannot use the space that is preallocated for the log.
            room.free = room.free.saturating_sub(std::mem::take(&mut room.own));
        }
        let was_writable = self.vacancy.why_not().is_none();
        let event = self.vacancy.measured(room.as_ref(), self.settings.reserve_bytes);
        self.space_changed(was_writable, event);
        self.give_way();
    }

    fn space_changed(&mut self, was_writable: bool, event: Option<Event>) {
        event.into_iter().for_each(|event| self.tell(event));
        if was_writable != self.vacancy.why_not().is_none() {
            self.say_hello_to_all();
        }
    }

    /// Why the leader has no space for this proposal; `None` if it has.
    pub(super) fn lacks_space(&self, proposal: &Proposal) -> Option<String> {
        let reason = self.vacancy.refuses(proposal.size())?;
        let uses_reserve = self.vacancy.reserve_holds(proposal.size())
            && proposal.command().is_some_and(|command| self.policy.classify(command).frees_space);
        (!uses_reserve).then_some(reason)
    }

    /// Releases the log that slow members and backups hold beyond the limit.
    pub(super) fn limit_retained_log(&mut self) {
        let Phase::Member(member) = &mut self.phase else { return };
        let newest = &member.shelf.newest;
        let default = RETAINED_BYTES.max(newest.size.saturating_mul(2));
        let available = self.vacancy.room().map(|room| room.free.saturating_add(room.log));
        let limit = self.policy.retained_log_bytes.unwrap_or(default);
        let limit = limit.min(available.unwrap_or(u64::MAX) / RETAINED_DIVISOR);
        let released = member.raft.limit_retained_log(limit.try_into().unwrap_or(usize::MAX));
        // The log after the newest snapshot stays in any case.
        let released = released.min(newest.meta.position.index);
        if self.vacancy.is_low() {
            self.copies.give_up_before(released);
        }
        self.abandon_transfers_before(released, limit);
    }
}
