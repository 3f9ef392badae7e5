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
            Expected { name: "a removal", count: |it| it.changes_done, min: 1 },
            Expected { name: "a node that learns of its removal", count: |it| it.removals, min: 1 },
            Expected { name: "responses", count: |it| it.commands_answered, min: 6 },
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
            Expected { name: "a removal", count: |it| it.changes_done, min: 1 },
            Expected { name: "another leader", count: |it| it.leaders_elected, min: 2 },
            Expected { name: "responses", count: |it| it.commands_answered, min: 3 },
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
            Expected { name: "a removal", count: |it| it.removals, min: 1 },
            Expected {
                name: "a join from a snapshot",
                count: |it| it.snapshots_begun_with,
                min: 1,
            },
            Expected { name: "an admission", count: |it| it.admissions, min: 1 },
            Expected { name: "a promotion", count: |it| it.promotions, min: 1 },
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
            Expected { name: "a removal and two invitations", count: |it| it.changes_done, min: 3 },
            Expected { name: "a promotion", count: |it| it.promotions, min: 1 },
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
            Expected { name: "a replacement", count: |it| it.replaced, min: 1 },
            Expected { name: "removals", count: |it| it.removals, min: 2 },
            Expected { name: "a promotion", count: |it| it.promotions, min: 1 },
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
            Expected {
                name: "a snapshot installed during joint consensus",
                count: |it| it.installed_while_joint,
                min: 1,
            },
            Expected { name: "a removal", count: |it| it.changes_done, min: 1 },
            Expected { name: "responses", count: |it| it.commands_answered, min: 8 },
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
            Expected { name: "a rejoin after data loss", count: |it| it.begun_after_loss, min: 1 },
            Expected {
                name: "a promotion after data loss",
                count: |it| it.back_after_loss,
                min: 1,
            },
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
            Expected { name: "a stale data directory", count: |it| it.old_copies, min: 1 },
            Expected { name: "a rejoin after data loss", count: |it| it.begun_after_loss, min: 1 },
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
            Expected { name: "a wiped data directory", count: |it| it.wiped, min: 1 },
            Expected { name: "a rejoin after the wipe", count: |it| it.back_after_wipe, min: 1 },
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
