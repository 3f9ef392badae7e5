//! Checks a command before it is forwarded or appended.

use bytes::Bytes;
use skiff_core::{Node, NodeId, Raft, Token};
use skiff_transport::Hello;

use super::Replica;
use crate::{
    error::{Outcome, Refused},
    sessions::Proposal,
    settings::EXTENDED_ENCODING,
    types::{LinkId, is_remote},
};

impl Replica {
    /// Refuses a command that is too large or does not decode.
    pub(super) fn validate(&self, token: Token, proposal: &Proposal) -> Option<Refused> {
        let (size, limit) = (proposal.size(), self.settings.core.command_bytes);
        if size > limit {
            return Some(Refused::TooLarge { size, limit });
        }
        if self.policy.local_commands_checked && !is_remote(token) {
            return None;
        }
        let reason = (self.settings.check)(proposal.command()?).err()?;
        Some(Refused::Undecodable { reason, outcome: Outcome::NotApplied })
    }

    /// Refuses a command that a member is too old to apply. A follower checks before it forwards,
    /// because an older leader cannot tell what the command requires.
    pub(super) fn validate_version(&self, command: &Bytes) -> Option<Refused> {
        let own = self.settings.machine.version;
        let members = self.membership().filter(|_| own > 0)?;
        let versions = members.nodes.iter().map(|(id, node)| (self.version_of(*id, node), node));
        let (oldest, member) = versions.min_by_key(|(version, _)| *version)?;
        let oldest = Some(oldest).filter(|oldest| *oldest < own)?;
        let required = self.policy.classify(command).required_version;
        (oldest < required).then(|| Refused::UpgradeRequired {
            reason: format!(
                "the command requires state machine version {required}, but member `{}` is only \
                 known to have version {oldest}: upgrade and start that member, or remove it",
                member.name
            ),
        })
    }

    /// Refuses a command that a member's release of Skiff cannot decode.
    pub(super) fn validate_encoding(&self, command: &Bytes) -> Option<Refused> {
        let members = self.membership().filter(|_| self.needs_raise(command))?;
        let is_old = |(id, node): &(&NodeId, &Node)| self.level_of(**id, node) < EXTENDED_ENCODING;
        let (_, member) = members.nodes.iter().find(is_old)?;
        Some(Refused::UpgradeRequired {
            reason: format!(
                "member `{}` runs a release of Skiff that cannot decode this command: upgrade and \
                 start that member, or remove it",
                member.name
            ),
        })
    }

    fn needs_raise(&self, command: &Bytes) -> bool {
        self.policy.is_extended(command)
            && self.membership().is_some_and(|members| members.level < EXTENDED_ENCODING)
    }

    /// On the leader, raises the cluster's feature level ahead of the first extended command, so that
    /// no older node can join and receive it. Returns whether the command must wait for that.
    pub(super) fn awaits_raise(&mut self, proposal: &Proposal) -> bool {
        let Some(command) = proposal.command() else { return false };
        if !self.needs_raise(command)
            || self.settings.core.options.fixed_membership
            || !self.raft().is_some_and(Raft::is_leader)
        {
            return false;
        }
        self.raise(EXTENDED_ENCODING);
        self.needs_raise(command)
    }

    /// The handshake of the peer on this connection, if that peer cannot decode extended forms.
    pub(super) fn lacks_extended(&self, link: LinkId) -> Option<&Hello> {
        let hello = &self.links.peer(link)?.hello;
        (hello.feature_level < EXTENDED_ENCODING).then_some(hello)
    }

    /// A member's feature level: from its handshake, or else from the membership. Zero if unknown.
    pub(super) fn level_of(&self, id: NodeId, node: &Node) -> u32 {
        if id == self.identity.node {
            return self.settings.feature_level;
        }
        let peer = self.links.path(id).and_then(|link| self.links.peer(link));
        peer.map_or_else(|| node.feature_level(), |peer| peer.hello.feature_level)
    }

    /// A member's state machine version: from its handshake, or else from the membership.
    pub(super) fn version_of(&self, id: NodeId, node: &Node) -> u32 {
        if id == self.identity.node {
            return self.settings.machine.version;
        }
        let peer = self.links.path(id).and_then(|link| self.links.peer(link));
        peer.map_or_else(|| node.machine_version(), |peer| peer.hello.machine_version)
    }
}

/// Why a state in an extended form is not sent to this peer.
pub(super) fn why_withheld(Hello { name, feature_level, .. }: &Hello) -> String {
    format!(
        "the state's encoding requires feature level {EXTENDED_ENCODING}, but `{name}` has level \
         {feature_level}: upgrade `{name}`"
    )
}
