//! Checks a command before it is forwarded or appended.

use bytes::Bytes;
use skiff_core::{Node, NodeId};

use super::Replica;
use crate::{
    refused::{Outcome, Refused},
    sessions::Proposal,
    settings::EXTENDED_ENCODING,
};

impl Replica {
    /// Refuses a command that is too large or does not decode.
    pub(super) fn validate(&self, proposal: &Proposal) -> Option<Refused> {
        let (size, limit) = (proposal.size(), self.settings.core.command_bytes);
        if size > limit {
            return Some(Refused::TooLarge { size, limit });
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
        let is_old = |(id, node): &(&NodeId, &Node)| {
            let peer = || self.links.path(**id).and_then(|link| self.links.peer(link));
            node.feature_level() < EXTENDED_ENCODING
                && **id != self.identity.node
                && peer().is_none_or(|peer| peer.hello.feature_level < EXTENDED_ENCODING)
        };
        let (_, member) = self.membership()?.nodes.iter().find(is_old)?;
        self.policy.classify(command).is_extended.then(|| Refused::UpgradeRequired {
            reason: format!(
                "member `{}` runs a release of Skiff that cannot decode this command: upgrade and \
                 start that member, or remove it",
                member.name
            ),
        })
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
