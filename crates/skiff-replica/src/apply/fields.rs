//! Keeps a command out of the log if the members would stop on one of its fields.
//!
//! A [strict](strict_version) command stops each member that would drop one of its fields. The
//! membership at the command's entry decides that, so the check is repeated whenever a deferred
//! command is routed again.

use bytes::Bytes;
use skiff_core::{Node, NodeId, Raft};

use super::records::{awaits_own_record, can_record, record_member_updates};
use crate::{
    context::Context,
    error::{Outcome, Refused},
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
    // The feature level may have risen since the caller checked the record.
    if awaits_own_record(raft, cx) {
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
