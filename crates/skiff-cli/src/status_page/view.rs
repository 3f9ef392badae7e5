//! Combines the statuses of several nodes, which may disagree, into one view of the cluster.

use std::collections::BTreeMap;

use skiff::{MemberStatus, NodeStanding, PeerStatus, Role, Status};

use super::report::{Condition, Link, LinkState, Member, MemberState, Tls};

/// The origin of the monitor's data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Source {
    /// One node. The page shows the cluster as that node sees it.
    #[default]
    Node,
    /// The demo, which watches all nodes from outside.
    Demo,
}

pub(super) struct View<'a> {
    pub(super) source: Source,
    /// The status that supplies the membership and the term.
    pub(super) reference: &'a Status,
    /// The latest status of each node that responds.
    pub(super) statuses: Vec<&'a Status>,
    /// The last index that each member is known to have stored and committed, by node ID.
    pub(super) progress: &'a BTreeMap<String, u64>,
}

impl<'a> View<'a> {
    pub(super) fn condition(&self) -> Condition {
        match self.reference.standing() {
            NodeStanding::Fresh if self.source == Source::Node => Condition::Joining,
            NodeStanding::Removed | NodeStanding::Diverged | NodeStanding::Lost => {
                Condition::Excluded
            }
            _ if self.reference.superseded_by.is_some() => Condition::Excluded,
            _ if self.reference.members.is_empty() => Condition::Starting,
            _ if self.leader().is_none() => Condition::NoLeader,
            _ => Condition::Serving,
        }
    }

    /// Why the node is not a member.
    pub(super) fn reasons(&self) -> Vec<&'a str> {
        let standing = match self.reference.standing() {
            NodeStanding::Removed => Some("it was removed"),
            NodeStanding::Diverged => Some("its state has diverged from the majority"),
            NodeStanding::Lost => Some("it has lost data"),
            _ => self.reference.superseded_by.as_ref().and(self.reference.unready.as_deref()),
        };
        standing.into_iter().chain(self.reference.waiting_for.iter().map(String::as_str)).collect()
    }

    pub(super) fn leader(&self) -> Option<&'a str> {
        match self.source {
            Source::Node => self.reference.leader.as_deref(),
            // Followers name a killed leader until their election timeout.
            Source::Demo => self.leader_status().map(|status| status.id.as_str()),
        }
    }

    /// The leader's own status, unless it is from an earlier term.
    pub(super) fn leader_status(&self) -> Option<&'a Status> {
        let leaders = self.statuses.iter().copied().filter(|status| status.role() == Role::Leader);
        leaders.filter(|one| one.term >= self.reference.term).max_by_key(|one| one.term)
    }

    /// The lag of the slowest member whose lag is known.
    pub(super) fn max_lag(&self) -> Option<u64> {
        self.reference.members.iter().filter_map(|member| self.lag(member)).max()
    }

    /// `now` is in seconds since the Unix epoch.
    pub(super) fn members(&self, now: i64) -> Vec<Member<'a>> {
        let describe = |member: &'a MemberStatus| {
            let status = self.status_of(member);
            let transfer = self.leader_status().and_then(|leader| peer(leader, member)?.transfer);
            Member {
                name: &member.name,
                address: &member.address,
                role: &member.role,
                state: self.state_of(member),
                applied: status.map(|status| status.applied),
                lag: self.lag(member),
                snapshot_percent: transfer.and_then(|transfer| {
                    transfer.kept.saturating_mul(100).checked_div(transfer.size)
                }),
                data_bytes: status.and_then(|status| status.data_bytes),
                disk_free_bytes: status.and_then(|status| status.disk_free_bytes),
                memory_bytes: status.and_then(|status| status.memory_bytes),
                uptime_ms: status.and_then(|status| status.uptime_ms),
                version: status.and_then(|status| status.version.as_deref()),
                tls: status.and_then(|status| status.tls.as_ref()).map(|tls| Tls {
                    mode: &tls.mode,
                    not_after: tls.certificate.not_after,
                    expiring: tls.certificate.is_expiring(now),
                }),
            }
        };
        self.reference.members.iter().map(describe).collect()
    }

    pub(super) fn links(&self) -> Vec<Link> {
        let members = &self.reference.members;
        let reports = |from: usize, to: usize| {
            Some(peer(self.status_of(&members[from])?, &members[to])?.connected)
        };
        let pairs = (0..members.len()).flat_map(|to| (0..to).map(move |from| (from, to)));
        let link = |(from, to)| {
            let state = match (reports(from, to), reports(to, from)) {
                (None, None) => LinkState::Unknown,
                (Some(one), Some(other)) if one != other => LinkState::OneSided,
                (Some(true), _) | (_, Some(true)) => LinkState::Up,
                _ => LinkState::Down,
            };
            Link { from, to, state }
        };
        pairs.map(link).collect()
    }

    fn status_of(&self, member: &MemberStatus) -> Option<&'a Status> {
        self.statuses.iter().copied().find(|status| status.node == member.node)
    }

    fn state_of(&self, member: &MemberStatus) -> MemberState {
        let is_connected = || peer(self.reference, member).is_some_and(|peer| peer.connected);
        match self.status_of(member) {
            None if self.source == Source::Demo || !is_connected() => MemberState::Unreachable,
            _ if self.leader() == Some(&member.name) => MemberState::Leader,
            None => MemberState::Unknown,
            Some(status) => match status.role() {
                // A leader of an earlier term is deposed, even if it does not know that yet.
                Role::Leader if status.term >= self.reference.term => MemberState::Leader,
                Role::Follower | Role::Learner => MemberState::Follower,
                Role::Candidate => MemberState::Candidate,
                Role::Idle => MemberState::Idle,
                _ => MemberState::Unknown,
            },
        }
    }

    /// The committed entries that a member lacks. A new leader reports a match index of 0 for a
    /// member that is down, so the member's own last report counts as well.
    fn lag(&self, member: &MemberStatus) -> Option<u64> {
        let leader = self.leader_status()?;
        if leader.node == member.node {
            return Some(0);
        }
        let matched = peer(leader, member)
            .and_then(|peer| peer.matched.filter(|index| *index > 0 || peer.transfer.is_some()));
        let stored = matched.max(self.progress.get(&member.node).copied())?;
        Some(leader.committed.saturating_sub(stored))
    }
}

/// What a node reports about a member. A peer has no name until its first handshake.
fn peer<'a>(status: &'a Status, member: &MemberStatus) -> Option<&'a PeerStatus> {
    let is_member = |peer: &&PeerStatus| match &peer.id {
        Some(name) => *name == member.name,
        None => peer.address == member.address,
    };
    status.peers.iter().filter(is_member).max_by_key(|peer| (peer.connected, peer.matched))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::status_page::status;

    fn node(id: &str, state: &str, leader: &str, peers: &Value) -> Status {
        let members = ["a", "b", "c"]
            .map(|name| json!({ "name": name, "node": name, "address": name, "role": "voter" }));
        status(json!({
            "id": id, "node": id, "standing": "member", "state": state, "leader": leader,
            "term": 3, "committed": 100, "members": members, "peers": peers,
        }))
    }

    fn view<'a>(
        source: Source,
        statuses: &[&'a Status],
        progress: &'a BTreeMap<String, u64>,
    ) -> View<'a> {
        View { source, reference: statuses[0], statuses: statuses.to_vec(), progress }
    }

    #[test]
    fn a_member_that_the_new_leader_never_reached_lags_from_its_last_report() {
        let peers = json!([
            { "id": "b", "connected": true, "matched": 98 }, { "id": "c", "matched": 0 },
        ]);
        let leader = node("a", "leader", "a", &peers);
        let lags = |progress| -> Vec<_> {
            let view = view(Source::Node, &[&leader], &progress);
            view.members(0).iter().map(|member| member.lag).collect()
        };
        assert_eq!(lags(BTreeMap::new()), [Some(0), Some(2), None]);
        assert_eq!(lags(BTreeMap::from([("c".to_owned(), 60)])), [Some(0), Some(2), Some(40)]);
    }

    #[test]
    fn links_follow_the_reports_of_both_ends() {
        let a = node("a", "leader", "a", &json!([{ "id": "b", "connected": true }, { "id": "c" }]));
        let b =
            node("b", "follower", "a", &json!([{ "id": "a" }, { "id": "c", "connected": true }]));
        let none = BTreeMap::new();
        let links = |statuses: &[&Status]| -> Vec<_> {
            view(Source::Node, statuses, &none).links().iter().map(|link| link.state).collect()
        };
        assert_eq!(links(&[&a]), [LinkState::Up, LinkState::Down, LinkState::Unknown]);
        assert_eq!(links(&[&a, &b]), [LinkState::OneSided, LinkState::Down, LinkState::Up]);
    }

    #[test]
    fn the_demo_has_no_leader_while_followers_still_name_the_killed_one() {
        let follower = node("b", "follower", "a", &json!([]));
        let none = BTreeMap::new();
        assert_eq!(view(Source::Demo, &[&follower], &none).condition(), Condition::NoLeader);
        assert_eq!(view(Source::Node, &[&follower], &none).condition(), Condition::Serving);
    }

    #[test]
    fn a_deposed_leader_is_not_shown_as_leader() {
        let new = node("a", "leader", "a", &json!([]));
        let mut old = node("b", "leader", "b", &json!([]));
        old.term = 2;
        let none = BTreeMap::new();
        let members = view(Source::Node, &[&new, &old], &none).members(0);
        let states: Vec<_> = members.iter().map(|member| member.state).collect();
        assert_eq!(states, [MemberState::Leader, MemberState::Unknown, MemberState::Unreachable]);
    }
}
