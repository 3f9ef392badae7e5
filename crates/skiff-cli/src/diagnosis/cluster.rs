//! A survey, arranged by the members of the most recent membership.

use skiff::{MemberRole, MemberStatus, NodeStanding, PeerStatus, Status};

use super::{Survey, SurveyedNode};
use crate::output::quoted;

/// Assumed for nodes that do not report theirs.
const DEFAULT_ELECTION_TIMEOUT_MS: u64 = 300;
/// Connected nodes exchange a message at least once per election timeout.
const SILENCE_TIMEOUTS: u64 = 4;
const SILENCE_MIN_MS: u64 = 1_000;

pub(super) struct Cluster<'a> {
    pub(super) survey: &'a Survey,
    pub(super) members: Vec<Member<'a>>,
}

pub(super) struct Member<'a> {
    pub(super) name: &'a String,
    pub(super) entry: &'a MemberStatus,
    /// Its own status, if it responded.
    pub(super) status: Option<&'a Status>,
    /// Whether it responded as a member, or another member is in contact with it.
    pub(super) is_running: bool,
}

impl<'a> Cluster<'a> {
    /// Returns `None` if no node that responded knows the members.
    pub(super) fn new(survey: &'a Survey) -> Option<Self> {
        let entries =
            &survey.reference().filter(|status| status.standing() == NodeStanding::Member)?.members;
        let member = |entry: &'a MemberStatus| {
            let status = survey.statuses().find(|status| status.node == entry.node);
            // During a replacement two members share a name, and only the new one runs.
            let is_replaced = survey.namesake(&entry.name, &entry.node).is_some();
            let is_running = status.map_or_else(
                || !is_replaced && is_in_contact(survey, &entry.name),
                |status| matches!(status.standing(), NodeStanding::Member | NodeStanding::Fresh),
            );
            Member { name: &entry.name, entry, status, is_running }
        };
        Some(Self { survey, members: entries.iter().map(member).collect() })
    }

    /// The statuses of the running members that responded.
    pub(super) fn statuses(&self) -> impl Iterator<Item = &'a Status> + Clone {
        self.members.iter().filter(|member| member.is_running).filter_map(|member| member.status)
    }

    /// The leader's name, even if only its followers responded.
    pub(super) fn leader(&self) -> Option<&'a String> {
        let term = self.statuses().map(|status| status.term).max()?;
        let current = self.statuses().filter(|status| status.term == term);
        current.filter_map(|status| status.leader.as_ref()).find(|leader| {
            self.members.iter().any(|member| member.name == *leader && member.is_running)
        })
    }

    /// Whether the running members that responded all report the current leader, or its absence.
    pub(super) fn agrees_on_leader(&self) -> bool {
        let leader = self.leader();
        self.statuses().all(|status| status.leader.as_ref() == leader)
    }

    pub(super) fn leads(&self, name: &str) -> bool {
        self.leader().is_some_and(|leader| leader == name)
    }

    pub(super) fn voters(&self) -> impl Iterator<Item = &Member<'a>> {
        self.members.iter().filter(|member| member.is_voter())
    }

    /// The query of this member that failed.
    pub(super) fn failed_query(&self, member: &Member<'_>) -> Option<&'a SurveyedNode> {
        let mut failed = self.survey.nodes.iter().filter(|node| node.status.is_none());
        failed.find(|node| node.node.as_ref() == Some(&member.entry.node))
    }

    /// A command line for this cluster. `name` is a member's name, and `rest` follows it.
    pub(super) fn member_command(&self, action: &str, name: &str, rest: &str) -> String {
        let flags = &self.survey.flags;
        let operands = format!("{} {rest}", quoted(name));
        let operands = operands.trim_end();
        if name.starts_with('-') {
            return format!("skiff member {action} {flags} -- {operands}");
        }
        format!("skiff member {action} {operands} {flags}")
    }

    pub(super) fn replace_command(&self, name: &str) -> String {
        self.member_command("replace", name, "NEW_ADDRESS")
    }

    pub(super) fn command(&self, words: &str) -> String {
        format!("skiff {words} {}", self.survey.flags)
    }
}

impl Member<'_> {
    pub(super) fn is_voter(&self) -> bool {
        matches!(self.entry.role(), MemberRole::Voter | MemberRole::Leaving)
    }

    /// This member as the node with that status sees it.
    pub(super) fn seen_by<'s>(&self, status: &'s Status) -> Option<&'s PeerStatus> {
        let named = status.peers.iter().filter(|peer| peer.id.as_ref() == Some(self.name));
        named.max_by_key(|peer| (peer.connected, peer.address == self.entry.address))
    }

    /// Why the node with that status has no connection to this member's address.
    pub(super) fn dial_error<'s>(&self, status: &'s Status) -> Option<&'s String> {
        let peer = self.seen_by(status)?;
        let mut errors = status.connection_errors.iter();
        let error = errors.find(|error| !error.incoming && error.address == peer.address);
        peer.rejection.as_ref().or_else(|| error.map(|error| &error.reason))
    }
}

/// The longest election timeout among the nodes.
pub(crate) fn election_timeout_ms(survey: &Survey) -> u64 {
    let timeouts = survey.statuses().filter_map(|status| status.election_timeout_ms);
    timeouts.max().unwrap_or(DEFAULT_ELECTION_TIMEOUT_MS)
}

/// Whether the peer is connected and has sent a message recently.
pub(super) fn is_heard(survey: &Survey, peer: &PeerStatus) -> bool {
    let limit = election_timeout_ms(survey).saturating_mul(SILENCE_TIMEOUTS).max(SILENCE_MIN_MS);
    peer.connected && peer.last_contact_ms.is_some_and(|ms| ms <= limit)
}

/// Whether any node hears from the member with this name.
pub(crate) fn is_in_contact(survey: &Survey, name: &str) -> bool {
    let mut peers = survey.statuses().flat_map(|status| &status.peers);
    peers.any(|peer| peer.id.as_deref() == Some(name) && is_heard(survey, peer))
}
