//! Scripts with membership changes.

use super::{
    cluster::{BOOTSTRAPPED_BY, ClusterScript, Expected},
    snapshots::{isolate, snapshot_every},
};
use crate::{
    plan::{Damage, Fault, MS, SECOND, Who},
    world::REPLACE_TIMEOUT,
};

/// The removed node never rejoins.
const FOREVER: u64 = u64::MAX;

impl ClusterScript {
    /// A member is removed, under load.
    pub(crate) fn remove() -> Self {
        let expects: &[Expected] = &[
            ("a removal", |reached| reached.changes_done, 1),
            ("a node that learns of its removal", |reached| reached.removals, 1),
            ("responses", |reached| reached.commands_answered, 6),
        ];
        let asked = Who::Follower(1);
        let who = Who::Follower(0);
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 80 * MS, expects)
            .calls(BOOTSTRAPPED_BY + 5 * MS, 4 * MS, 6)
            .fault(BOOTSTRAPPED_BY + 12 * MS, Fault::Remove { asked, who, stays: FOREVER })
    }

    /// The leader removes itself: it leads until the change completes, then transfers leadership.
    pub(crate) fn remove_leader() -> Self {
        let expects: &[Expected] = &[
            ("a removal", |reached| reached.changes_done, 1),
            ("another leader", |reached| reached.leaders_elected, 2),
            ("responses", |reached| reached.commands_answered, 3),
        ];
        let asked = Who::Leader;
        let who = Who::Leader;
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 150 * MS, expects)
            .calls(BOOTSTRAPPED_BY + 5 * MS, 4 * MS, 4)
            .fault(BOOTSTRAPPED_BY + 12 * MS, Fault::Remove { asked, who, stays: FOREVER })
            .calls(BOOTSTRAPPED_BY + 120 * MS, 4 * MS, 3)
    }

    /// A removed member rejoins as a new node: as a learner from a snapshot, then as a voter.
    pub(crate) fn rejoin() -> Self {
        let expects: &[Expected] = &[
            ("a removal", |reached| reached.removals, 1),
            ("a join from a snapshot", |reached| reached.snapshots_begun_with, 1),
            ("an admission", |reached| reached.admissions, 1),
            ("a promotion", |reached| reached.promotions, 1),
        ];
        let asked = Who::Leader;
        let who = Who::Follower(0);
        Self::new(3, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 600 * MS, expects)
            .with(snapshot_every(4))
            .with(|knobs| knobs.genesis_bytes = Some(0))
            .calls(BOOTSTRAPPED_BY + 2 * MS, 4 * MS, 6)
            .fault(BOOTSTRAPPED_BY + 40 * MS, Fault::Remove { asked, who, stays: 20 * MS })
    }

    /// A removed member is reset with no join addresses. It is invited as a learner, then a voter.
    pub(crate) fn invite() -> Self {
        let expects: &[Expected] = &[
            ("a removal and two invitations", |reached| reached.changes_done, 3),
            ("a promotion", |reached| reached.promotions, 1),
        ];
        let asked = Who::Follower(1);
        let who = Who::Follower(0);
        let since = BOOTSTRAPPED_BY + 200 * MS;
        Self::new(3, since, since + 700 * MS, expects)
            .with(|knobs| knobs.invited = true)
            .calls(BOOTSTRAPPED_BY + 2 * MS, 4 * MS, 3)
            .fault(BOOTSTRAPPED_BY + 20 * MS, Fault::Remove { asked, who, stays: 100 * MS })
            .fault(since, Fault::Invite { asked, who, voter: false })
            .fault(since + 500 * MS, Fault::Invite { asked, who, voter: true })
    }

    /// A removed member rejoins as a new node and immediately replaces another member.
    pub(crate) fn replace() -> Self {
        let expects: &[Expected] = &[
            ("a replacement", |reached| reached.replaced, 1),
            ("removals", |reached| reached.removals, 2),
            ("a promotion", |reached| reached.promotions, 1),
        ];
        let asked = Who::Leader;
        let who = Who::Follower(0);
        let by = Who::Follower(1);
        Self::new(4, BOOTSTRAPPED_BY, BOOTSTRAPPED_BY + 700 * MS, expects)
            .calls(BOOTSTRAPPED_BY + 2 * MS, 4 * MS, 3)
            .fault(BOOTSTRAPPED_BY + 20 * MS, Fault::Remove { asked, who: by, stays: 20 * MS })
            .fault(BOOTSTRAPPED_BY + 41 * MS, Fault::Replace { asked, who, by, stays: FOREVER })
    }

    /// During joint consensus, a previously isolated follower receives a snapshot. The joint
    /// configuration cannot commit without that follower.
    pub(crate) fn joint() -> Self {
        let expects: &[Expected] = &[
            (
                "a snapshot installed during joint consensus",
                |reached| reached.installed_while_joint,
                1,
            ),
            ("a removal", |reached| reached.changes_done, 1),
            ("responses", |reached| reached.commands_answered, 8),
        ];
        let asked = Who::Leader;
        let who = Who::Follower(2);
        let joint = BOOTSTRAPPED_BY + 100 * MS;
        Self::new(5, joint, joint + 250 * MS, expects)
            .with(snapshot_every(3))
            .calls(BOOTSTRAPPED_BY + 2 * MS, 2 * MS, 2)
            .fault(BOOTSTRAPPED_BY + 10 * MS, isolate(Who::Follower(3), 120 * MS))
            .calls(BOOTSTRAPPED_BY + 15 * MS, 4 * MS, 8)
            .fault(joint, Fault::Remove { asked, who, stays: FOREVER })
            .fault(joint + MS, isolate(Who::Follower(1), 150 * MS))
    }

    /// A member loses its identity or its log, which cannot be repaired. Once the other members
    /// agree to proceed without it, it quarantines its remaining data and rejoins as a new node.
    pub(crate) fn lose_file(place: u64) -> Self {
        let expects: &[Expected] = &[
            ("a rejoin after data loss", |reached| reached.begun_after_loss, 1),
            ("a promotion after data loss", |reached| reached.back_after_loss, 1),
        ];
        let who = Who::Node(1);
        let damage = Damage::LoseFile;
        // The former member is replaced only after a long silence. The crash points cover the
        // second around that replacement, instead of the wait.
        let since = BOOTSTRAPPED_BY + REPLACE_TIMEOUT - 3_200 * MS;
        let down = 10 * MS;
        Self::new(3, since, since + SECOND, expects)
            .calls(BOOTSTRAPPED_BY + 2 * MS, 4 * MS, 3)
            .fault(BOOTSTRAPPED_BY + 30 * MS, Fault::Damage { who, damage, place, down })
    }

    /// A member's data directory is rolled back to before its latest start. The other members
    /// detect the stale directory, and its data is treated as lost.
    pub(crate) fn stale_directory() -> Self {
        let expects: &[Expected] = &[
            ("a stale data directory", |reached| reached.old_copies, 1),
            ("a rejoin after data loss", |reached| reached.begun_after_loss, 1),
        ];
        let who = Who::Node(1);
        let damage = Damage::RollBack;
        let at = BOOTSTRAPPED_BY + 1_500 * MS;
        Self::new(3, at, at + 100 * MS, expects)
            .calls(BOOTSTRAPPED_BY + 2 * MS, 4 * MS, 3)
            .fault(BOOTSTRAPPED_BY + 30 * MS, Fault::Crash { who, power: false, down: 10 * MS })
            .calls(BOOTSTRAPPED_BY + 300 * MS, 4 * MS, 3)
            .fault(at, Fault::Damage { who, damage, place: 0, down: 10 * MS })
    }

    /// A member loses its data directory, and rejoins once it has been absent for long enough.
    pub(crate) fn wipe() -> Self {
        let expects: &[Expected] = &[
            ("a wiped data directory", |reached| reached.wiped, 1),
            ("a rejoin after the wipe", |reached| reached.back_after_wipe, 1),
        ];
        let who = Who::Node(1);
        let damage = Damage::Wipe;
        // As in `lose_file`, the crash points cover only the time around the replacement.
        let since = BOOTSTRAPPED_BY + REPLACE_TIMEOUT - 3_200 * MS;
        let down = 10 * MS;
        Self::new(3, since, since + SECOND, expects)
            .calls(BOOTSTRAPPED_BY + 2 * MS, 4 * MS, 3)
            .fault(BOOTSTRAPPED_BY + 30 * MS, Fault::Damage { who, damage, place: 0, down })
    }
}
