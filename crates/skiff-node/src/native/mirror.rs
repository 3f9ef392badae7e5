//! Keeps JavaScript's copy of the term and the membership current. Both can change without an
//! event.

use skiff::{MemberStatus, Status};

use super::{job::Job, link::Link};

/// What was last sent to JavaScript.
#[derive(Default)]
pub(crate) struct Mirror {
    term: u64,
    members: Vec<MemberStatus>,
    removed: bool,
}

impl Mirror {
    pub(crate) fn update_members(&mut self, link: &Link, status: &Status) {
        if status.members != self.members {
            self.members.clone_from(&status.members);
            link.put(Job::Members { members: status.members.clone() });
        }
        if status.standing == "removed" && !self.removed {
            self.removed = true;
            link.put(Job::Removed);
        }
    }

    /// Call only when no event is queued: a candidate's new term must follow its `state` event.
    pub(crate) fn update_term(&mut self, link: &Link, term: u64) {
        if term > self.term {
            self.term = term;
            link.put(Job::Advance { term });
        }
    }
}
