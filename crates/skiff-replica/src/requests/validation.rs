//! Checks a command before it is forwarded or appended: its size and encoding, the members'
//! versions, and free space.

use bytes::Bytes;
use skiff_core::{Change, Entry, Membership, Node, NodeId, Raft, Token};
use skiff_transport::{Fitness, SessionAsk};

use crate::{
    error::{Outcome, Refused},
    input::LocalCommand,
    level::{EXTENDED_ENCODING, FEED_HOLDS, KEYS},
    local::Local,
    log_io::{Space, WriteRefusal},
    peers::{Links, Peers},
    sessions::Proposal,
    status::RefusalCause,
    types::is_remote,
    view::View,
};

/// Refuses a command that is too large or does not decode.
pub(crate) fn check_payload(
    token: Token,
    proposal: &Proposal,
    local: &mut Local,
) -> Option<Refused> {
    let size = proposal.size();
    let limit = local.settings.core.command_bytes;
    if size > limit {
        return Some(Refused::TooLarge { size, limit });
    }
    if matches!(proposal, Proposal::Hold(change) if !change.has_valid_name()) {
        let reason = "the feed hold has an invalid name".to_owned();
        return Some(Refused::Undecodable { reason, outcome: Outcome::NotApplied });
    }
    if local.settings.local_commands_checked && !is_remote(token) {
        return None;
    }
    match (local.settings.check)(proposal.command()?) {
        Ok(dropped) => {
            local.has_seen_dropped_field |= dropped.is_some();
            None
        }
        Err(reason) => Some(Refused::Undecodable { reason, outcome: Outcome::NotApplied }),
    }
}

/// The size of the entries for local commands. `None` if there are none, or if one is expired, does
/// not decode whole, or needs a newer member or feature level.
pub(crate) fn check_run(
    commands: &[LocalCommand],
    raft: &Raft,
    peers: &Peers,
    local: &Local,
) -> Option<usize> {
    let oldest = oldest_state_machine(raft.membership(), peers, local);
    let has_extended = raft.membership().level >= EXTENDED_ENCODING;
    let has_flags = local.settings.version_flags != 0;
    let mut size = 0;
    for LocalCommand { command, deadline, .. } in commands {
        let is_valid = *deadline > local.now
            && command.len() <= local.settings.core.command_bytes
            && (local.settings.local_commands_checked
                || (local.settings.check)(command) == Ok(None))
            && (has_extended || !(local.settings.is_extended)(command))
            && (!has_flags || lacks_flags(command, raft.membership(), peers, local).is_none())
            && oldest.is_none_or(|(oldest, _)| {
                local.settings.class_of(command).required_version <= oldest
            });
        size += is_valid.then_some(Entry::OVERHEAD + command.len())?;
    }
    (size > 0).then_some(size)
}

/// Refuses a command that a member is too old to decode or apply. A follower checks before it
/// forwards, because a leader with an older state machine cannot tell what the command requires.
pub(crate) fn check_versions(
    proposal: &Proposal,
    members: &Membership,
    peers: &Peers,
    local: &Local,
) -> Option<Refused> {
    let reason = proposal
        .command()
        .and_then(|command| old_state_machine(command, members, peers, local))
        .or_else(|| lacks_flags(proposal.command()?, members, peers, local))
        .or_else(|| old_release(proposal, members, peers, local))?;
    Some(Refused::UpgradeRequired { reason })
}

/// The lowest state machine version and its member, if that version is below this node's.
fn oldest_state_machine<'m>(
    members: &'m Membership,
    peers: &Peers,
    local: &Local,
) -> Option<(u32, &'m Node)> {
    let own = Some(local.settings.machine.version).filter(|own| *own > 0)?;
    let version = |(id, node)| (peers.machine_version(id, node, local), node);
    let versions = members.nodes.iter().map(|(id, node)| version((*id, node)));
    versions.min_by_key(|(version, _)| *version).filter(|(oldest, _)| *oldest < own)
}

fn old_state_machine(
    command: &Bytes,
    members: &Membership,
    peers: &Peers,
    local: &Local,
) -> Option<String> {
    let (oldest, Node { name, .. }) = oldest_state_machine(members, peers, local)?;
    let required = local.settings.class_of(command).required_version;
    (oldest < required).then(|| upgrade_reason(required, name, oldest))
}

/// Names a member that lacks a [flag](crate::Settings::version_flags) which the command requires.
fn lacks_flags(
    command: &Bytes,
    members: &Membership,
    peers: &Peers,
    local: &Local,
) -> Option<String> {
    if local.settings.version_flags == 0 {
        return None;
    }
    let required = local.settings.class_of(command).required_version;
    let flags = required & local.settings.version_flags;
    if flags == 0 {
        return None;
    }
    members.nodes.iter().find_map(|(id, node)| {
        let version = peers.machine_version(*id, node, local);
        (version & flags != flags).then(|| upgrade_reason(required, &node.name, version))
    })
}

fn upgrade_reason(required: u32, name: &str, version: u32) -> String {
    format!(
        "the command requires state machine version {required}, but member `{name}` is only \
         known to have version {version}: upgrade and start that member, or remove it"
    )
}

/// Names a member whose recorded feature level keeps the cluster from raising its own. Such a member
/// has been absent since the upgrade.
fn old_release(
    proposal: &Proposal,
    members: &Membership,
    peers: &Peers,
    local: &Local,
) -> Option<String> {
    let level = missing_level(proposal, members, local)?;
    let action = match level {
        FEED_HOLDS => "hold the feed",
        KEYS => "remember the key of a command",
        _ => "decode this command",
    };
    let is_old = |(id, node): &(&NodeId, &Node)| peers.feature_level(**id, node, local) < level;
    let (_, Node { name, .. }) = members.nodes.iter().find(is_old)?;
    Some(format!(
        "member `{name}` last ran a release of Skiff that cannot {action}: upgrade and start that \
         member, or remove it"
    ))
}

/// The feature level that a proposal needs, if the cluster does not use it yet.
fn missing_level(proposal: &Proposal, members: &Membership, local: &Local) -> Option<u32> {
    if let Proposal::Hold(_) = proposal {
        return (members.level < FEED_HOLDS).then_some(FEED_HOLDS);
    }
    if let Proposal::Session(SessionAsk::Keyed { .. }) = proposal {
        return (members.level < KEYS).then_some(KEYS);
    }
    (members.level < EXTENDED_ENCODING && (local.settings.is_extended)(proposal.command()?))
        .then_some(EXTENDED_ENCODING)
}

/// On the leader, raises the cluster's feature level ahead of the first entry that needs it, so
/// that an older program refuses the data. Returns whether the proposal must wait for that.
pub(crate) fn awaits_feature_level(proposal: &Proposal, raft: &mut Raft, local: &Local) -> bool {
    let may_raise = raft.is_leader() && !local.settings.core.options.fixed_membership;
    let missing = may_raise.then(|| missing_level(proposal, raft.membership(), local));
    let Some(level) = missing.flatten() else { return false };
    raise_feature_level(level, raft, local);
    raft.membership().level < level
}

/// Raises the cluster's feature level, once the membership records it for every member.
pub(crate) fn raise_feature_level(level: u32, raft: &mut Raft, local: &Local) {
    if raft.membership().nodes.values().all(|node| node.feature_level() >= level) {
        local.propose_change(raft, Change::Raise { level });
    }
}

/// Refuses a proposal for which the leader or its quorum has no space.
pub(crate) fn check_space(
    proposal: &Proposal,
    raft: &Raft,
    space: &Space,
    links: &Links,
    local: &Local,
) -> Option<Refused> {
    let own = space.refusal(proposal.size());
    // Ordinary commands are refused once only the log's reserve of disk space is left. Commands
    // that free space may use the reserve, or a full cluster could never delete anything.
    let has_reserve = own.is_none() || space.fits_in_reserve(proposal.size());
    let refusal = own.or_else(|| Some(space.with_hold(full_quorum(raft, links, local)?)))?;
    // Only a command outside a session qualifies: a session would store the response, which may be
    // as large as the deleted data.
    let frees_space = |command| local.settings.class_of(command).frees_space;
    let may_use_reserve = match proposal {
        Proposal::Command(command) => frees_space(command),
        // Advancing or releasing a hold may be the only way to free the log.
        Proposal::Hold(_) => true,
        _ => false,
    };
    let uses_reserve = has_reserve && may_use_reserve && !is_quorum_spent(raft, links, local);
    (!uses_reserve).then(|| refusal.into())
}

/// Whether the leader needs a voter that has only the space left to store the release of a hold.
fn is_quorum_spent(raft: &Raft, links: &Links, local: &Local) -> bool {
    let is_spent = |id| links.path(id).map(|link| links.profile(link).reserve_spent);
    let members = raft.membership();
    let has_reserve = |id| id == local.id() || is_spent(id) == Some(false);
    members.members().any(|id| is_spent(id) == Some(true)) && !members.has_quorum(has_reserve)
}

/// Whether a leader with a quota has yet to apply the entries of earlier terms, so that its usage
/// is unknown.
pub(crate) fn awaits_quota_usage(raft: &Raft, local: &Local) -> bool {
    // Without the no-op, only a command of this term can commit those entries. A leader that
    // deferred its commands would wait for ever.
    local.settings.quota_bytes.is_some()
        && local.settings.core.options.noop
        && raft.is_leader()
        && !raft.is_caught_up_leader()
}

/// Refuses a command that may add data, if `used` and the `pending` bytes reach the quota.
pub(crate) fn check_quota(
    proposal: &Proposal,
    used: u64,
    pending: u64,
    local: &Local,
) -> Option<Refused> {
    let quota =
        local.settings.quota_bytes.filter(|quota| used.saturating_add(pending) >= *quota)?;
    (!local.settings.class_of(proposal.command()?).frees_space).then(|| Refused::Full {
        reason: format!(
            "the quota of {quota} bytes is reached: {used} are used and {pending} are being \
             written; delete data, or raise the quota"
        ),
    })
}

/// Names a voter that stores no entries, and that the leader needs for a quorum. Writes would use up
/// a full voter's reserve, and then not even a delete could commit.
pub(crate) fn full_quorum(raft: &Raft, links: &Links, local: &Local) -> Option<WriteRefusal> {
    let members = Some(raft.membership()).filter(|_| links.any_full() && raft.is_leader())?;
    let (link, full) =
        links.peers().find(|(_, peer)| peer.hello.full && members.is_voter(peer.node))?;
    let has_space = |id| id == local.id() || links.hello_of(id).is_some_and(|hello| !hello.full);
    if members.has_quorum(has_space) {
        return None;
    }
    // The cause is in the profile, which follows the first hello of a connection.
    let profile = links.profile(link);
    let is_pending = profile.fitness == Fitness::Unknown;
    let (cause, state) = if profile.store_blocked || is_pending {
        (RefusalCause::OtherMember, "cannot write to its log")
    } else {
        (RefusalCause::NoSpace, "has no space left")
    };
    let reason = format!(
        "member {} is needed for a quorum, but {state}: see its status for the remedy, or start \
         another voter",
        View::of(raft).name_of(full.node)
    );
    Some(WriteRefusal { cause, reason })
}
