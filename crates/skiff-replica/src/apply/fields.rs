//! Keeps a command out of the log if the members would stop on one of its fields.
//!
//! A [strict](strict_version) command stops each member that would drop one of its fields. The
//! membership at the command's entry decides that, so the check is repeated whenever a deferred
//! command is routed again.
//!
//! The membership records a new program shortly after its start. For example, the first upgraded
//! member may become the leader while all members are still recorded with version 1. Its commands
//! wait for the record, or the others would take a field of version 2 for a mistake.

use bytes::Bytes;
use skiff_core::{Node, NodeId, Raft};

use super::records::record_member_updates;
use crate::{
    context::Context,
    error::{Outcome, Refused},
    level::SECRET,
    local::Local,
    machine::strict_version,
};

pub(crate) enum Verdict {
    Proceed,
    /// The membership must first record a member's new version.
    Wait,
    Refuse(Refused),
}

/// Checks a command that this node would now append or forward.
pub(crate) fn check(command: &Bytes, raft: &mut Raft, cx: &Context) -> Verdict {
    if awaits_own_version(raft, cx) {
        return Verdict::Wait;
    }
    let local = &cx.local;
    let own = local.settings.machine.version;
    if !local.has_seen_dropped_field || strict_version(raft.membership()) != Some(own) {
        return Verdict::Proceed;
    }
    let Ok(Some(name)) = (local.settings.check)(command) else { return Verdict::Proceed };
    let has_changed =
        |(id, node): (&NodeId, &Node)| cx.peers.machine_version(*id, node, local) != own;
    if raft.membership().nodes.iter().any(has_changed) && can_record(local) {
        record_member_updates(raft, cx);
        let must_wait = raft.is_leader() && strict_version(raft.membership()).is_some();
        return if must_wait { Verdict::Wait } else { Verdict::Proceed };
    }
    let reason = format!(
        "the command has a value in the field `{name}`, which member `{}` would drop: deploy the \
         field to all members first, with a higher `VERSION`; if it was renamed, add \
         `#[serde(alias = \"{name}\")]`; if it was removed, stop sending it",
        local.identity.name
    );
    Verdict::Refuse(Refused::Undecodable { reason, outcome: Outcome::NotApplied })
}

/// On the leader, records its version ahead of a command. Returns whether the command must wait.
pub(crate) fn awaits_own_version(raft: &mut Raft, cx: &Context) -> bool {
    if !is_leader_misrecorded(raft, &cx.local) {
        return false;
    }
    record_member_updates(raft, cx);
    is_leader_misrecorded(raft, &cx.local)
}

/// Whether this node leads, and the membership would give its commands the wrong rules: they would
/// be strict for another version than its own, or would needlessly precede the cluster's secret.
pub(crate) fn is_leader_misrecorded(raft: &Raft, local: &Local) -> bool {
    let settings = &local.settings;
    let members = raft.membership();
    let has_other_version = settings.skips_fields
        && strict_version(members).is_some_and(|version| version != settings.machine.version);
    // For example, the node was restored from the backup of an earlier release. With other members,
    // the raise could wait for one of them without a bound.
    let lacks_secret =
        members.level < SECRET && members.nodes.len() == 1 && settings.feature_level >= SECRET;
    (has_other_version || lacks_secret) && raft.is_leader() && can_record(local)
}

const fn can_record(local: &Local) -> bool {
    !local.settings.core.options.fixed_membership
}
