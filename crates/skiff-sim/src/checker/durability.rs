//! A node sends a term, vote or acknowledgement only once it is durable, and an entry counts as
//! committed only once it is durable on a quorum (dissertation 3.8).

use std::collections::BTreeSet;

use skiff_replica::{
    Position, Term,
    core::{AppendOutcome, HardState, Message, NodeId, Raft},
};

use super::durable_log::DurableLog;
use crate::failure::{Verdict, must};

/// Checks an outgoing message against the sender's durable state.
pub(crate) fn sends(log: &DurableLog, to: NodeId, term: Term, message: &Message) -> Verdict {
    must(log.term() >= term, || {
        format!("a message was sent in term {term}, but the durable term is {}", log.term())
    })?;
    let vote_for = match message {
        Message::Vote { .. } => Some(log.node),
        Message::VoteReply { granted: true } => Some(to),
        _ => None,
    };
    if let Some(vote) = vote_for {
        let given = HardState { term, vote: Some(vote) };
        must(log.hard == given, || {
            format!(
                "a vote for {vote} in term {term} was sent, but the durable state is {:?}",
                log.hard
            )
        })?;
    }
    if let Message::AppendReply(reply) = message
        && let AppendOutcome::Matched(matched) = reply.outcome
    {
        must(matched <= log.durable_index(), || {
            format!(
                "entry {matched} was acknowledged, but the log is durable only up to {}",
                log.durable_index()
            )
        })?;
    }
    Ok(())
}

/// Checks that an entry that a node considers committed is durable on a quorum.
pub(crate) fn committed(
    logs: &[DurableLog],
    wiped: &BTreeSet<NodeId>,
    raft: &Raft,
    at: Position,
) -> Verdict {
    // A node may be wiped while its acknowledgement is in flight. The leader cannot know that, and
    // rightly counts it.
    let holds = |id| wiped.contains(&id) || logs.iter().any(|log| log.node == id && log.holds(at));
    // The committing node may already use a later membership than the one in effect at the entry.
    let mut memberships = raft.memberships_from(at.index);
    must(memberships.any(|members| members.has_quorum(holds)), || {
        let members = raft.membership();
        let holders: Vec<_> = members.voters.iter().filter(|id| holds(**id)).collect();
        format!("{at} is committed, but durable only on {holders:?} of {:?}", members.voters)
    })
}
