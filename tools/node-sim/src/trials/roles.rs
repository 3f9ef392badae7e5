//! Finds the members that have a certain role, and the server that has no member.

use fastrand::Rng;

use super::Site;

impl Site {
    /// The member that has most recently become the leader.
    pub(super) fn leader(self) -> Self {
        Self { server: &self.world.servers[self.group.leader()], ..self }
    }

    /// All members but the [leader](Self::leader).
    pub(super) fn followers(self) -> Vec<Self> {
        let mut members = self.members();
        members.retain(|it| it.server.index != self.group.leader());
        members
    }

    pub(super) fn any_follower(self, rng: &mut Rng) -> Self {
        rng.choice(self.followers()).expect("the plan has several voters")
    }

    /// The server that does not run the group.
    pub(super) fn spare(self) -> Self {
        let members = self.group.servers();
        let spare = self.world.servers.iter().find(|it| !members.contains(&it.index));
        Self { server: spare.expect("the plan has a spare server"), ..self }
    }
}
