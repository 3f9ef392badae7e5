//! The changes of leadership that a slow cluster permits.
//!
//! Leadership may move once away from a slow disk, and then once to a higher priority. Both occur
//! if the preferred voter is paused while the slow leader chooses its successor. Any other new term
//! is a needless election.

use crate::world::TermLeader;

/// The leaders of one group during the trial.
#[derive(Debug)]
pub(super) struct Leaders {
    pub(super) before: TermLeader,
    /// The leader of the term that follows `before`, if that term had one.
    pub(super) next: Option<TermLeader>,
    pub(super) after: TermLeader,
}

impl Leaders {
    /// Whether a permitted transfer explains each new term.
    pub(super) fn are_permitted(&self, slow_server: Option<usize>) -> bool {
        let Self { before, next, after } = *self;
        let had_slow_disk = Some(before.server) == slow_server;
        let sound = match next {
            Some(successor) if had_slow_disk && successor.server != before.server => successor,
            _ => before,
        };
        // A host's preferred leader is unfit while its writes are slow, so it may take over late.
        // The slow server must not take its leadership back, whatever its priority.
        let is_preferred = after.priority > sound.priority && after.server != before.server;
        after.term <= sound.term + u64::from(is_preferred)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Each server has its index as its priority.
    fn leader(server: usize, term: u64) -> TermLeader {
        TermLeader { server, term, priority: u32::try_from(server).unwrap() }
    }

    /// Server 2 leads first, in term 1.
    fn leaders(next: Option<usize>, after: TermLeader) -> Leaders {
        Leaders { before: leader(2, 1), next: next.map(|server| leader(server, 2)), after }
    }

    #[test]
    fn a_sound_leader_yields_only_to_a_higher_priority() {
        assert!(leaders(None, leader(2, 1)).are_permitted(None));
        assert!(leaders(Some(3), leader(3, 2)).are_permitted(None));
        assert!(!leaders(Some(1), leader(1, 2)).are_permitted(None));
        assert!(!leaders(Some(0), leader(3, 3)).are_permitted(None));
    }

    #[test]
    fn the_successor_of_a_slow_leader_yields_only_to_a_higher_priority() {
        let is_permitted = |next, after| leaders(next, after).are_permitted(Some(2));
        assert!(is_permitted(Some(0), leader(0, 2)));
        assert!(is_permitted(Some(0), leader(1, 3)));
        assert!(!is_permitted(Some(1), leader(0, 3)), "a lower priority has taken over");
        assert!(!is_permitted(Some(0), leader(2, 3)), "the slow server leads again");
        assert!(!is_permitted(None, leader(3, 3)), "an election has failed");
        assert!(!is_permitted(Some(0), leader(1, 4)), "there is a third new term");
    }

    #[test]
    fn the_reelection_of_a_slow_leader_is_not_a_transfer() {
        assert!(!leaders(Some(2), leader(2, 2)).are_permitted(Some(2)));
        assert!(!leaders(Some(2), leader(3, 3)).are_permitted(Some(2)));
    }
}
