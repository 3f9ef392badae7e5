//! Passes each message through the checkers, between a replica and the network.

use bytes::Bytes;
use skiff_replica::{
    Input,
    core::{AppendOutcome, Message, NodeId, Raft},
    transport::{Body, Envelope, Progress, Signal, wire},
};

use crate::{
    checker::{commit_delay, sleep::Sleep, transfers},
    plan::{Mode, Point},
    world::{
        context::{Context, Step},
        network::End,
        node::Node,
        trace,
    },
};

/// Checks an outgoing envelope, and passes it to the network. The checks come first, so that a
/// wrong message fails the run even if it is lost.
pub(super) fn send(cx: &mut Context<'_>, node: &mut Node, from: End, envelope: &Envelope) -> Step {
    cx.activity.messages += 1;
    let transfers = &mut cx.checkers.processes[from.node].transfers;
    match &envelope.body {
        Body::Raft { term, message } => {
            cx.checkers.sends(from.node, envelope.to, *term, message)?;
            if let Some(raft) = node.raft() {
                check_leader_message(cx, raft, from.node, envelope.to, message)?;
            }
        }
        Body::Sleep { last, .. } => {
            let verdict = node.replica().map(|it| Sleep::sends_order(it, envelope.to, *last));
            cx.check("sleep", verdict.transpose())?;
        }
        Body::Offer(it) => cx.reached.snapshots_resumed += u64::from(transfers.sends_offer(it)),
        Body::Piece(chunk) => {
            let verdict = transfers.sends_chunk(chunk, cx.plan.knobs.snapshots().window_bytes);
            cx.check("bounds", verdict)?;
        }
        Body::Got(reply) if reply.progress == Progress::Refused => {
            let verdict = transfers.refuses(from.node, envelope.to, reply.transfer);
            cx.check("snapshots", verdict)?;
        }
        _ => {}
    }
    if let Some(to) = cx.network.send(&mut cx.queue, from, envelope) {
        cx.trace(from.node, || format!("-> n{to}  {}", trace::body(&envelope.body)));
        node.pass(cx, Point::AfterSend);
    }
    Ok(())
}

/// Decodes an arriving envelope, records it for the checkers, and steps the replica with it.
pub(super) fn receive(
    cx: &mut Context<'_>,
    node: &mut Node,
    from: usize,
    to: End,
    bytes: Bytes,
) -> Step {
    cx.hash.bytes(&bytes);
    let envelope = wire::decode(bytes).map_err(|it| format!("cannot decode an envelope: {it}"));
    let (envelope, Some(replica)) = (cx.check("wire", envelope)?, node.replica()) else {
        return Ok(());
    };
    cx.trace(to.node, || format!("<- n{from}  {}", trace::body(&envelope.body)));
    cx.checkers.processes[to.node].sleep.receives(to.link, &envelope);
    let now = node.now(cx);
    let transfers = &mut cx.checkers.processes[to.node].transfers;
    match &envelope.body {
        Body::Got(reply) => transfers.receives_acknowledgement(reply),
        Body::Offer(offer) => transfers.receives_offer(replica, envelope.from, offer),
        Body::Raft { message: Message::Vote { last, .. }, .. } => {
            let is_behind = node.raft().is_some_and(|raft| !last.is_as_up_to_date_as(raft.last()));
            cx.reached.votes_lost_by_log += u64::from(is_behind);
        }
        Body::Raft { message: Message::PreVoteReply { granted: false, .. }, .. } => {
            cx.reached.pre_votes_lost += 1;
        }
        Body::Raft { message: Message::AppendReply(reply), term } => {
            transfers.receives_response(envelope.from, now);
            let is_mismatch = matches!(reply.outcome, AppendOutcome::Mismatch { .. });
            cx.reached.mismatches += u64::from(is_mismatch);
            cx.checkers.in_flight.receives(to.node, envelope.from, *term, reply);
        }
        _ => {}
    }
    node.step(cx, Input::Signal { link: to.link, signal: Signal::Received(envelope) });
    Ok(())
}

/// Checks the messages that only a leader sends.
fn check_leader_message(
    cx: &mut Context<'_>,
    raft: &Raft,
    from: usize,
    to: NodeId,
    message: &Message,
) -> Step {
    let now = cx.now();
    let plan = cx.plan;
    let checkers = &mut cx.checkers;
    match message {
        // In other modes, corruption may have destroyed acknowledged entries.
        Message::TimeoutNow if plan.mode == Mode::Crash => {
            let verdict = transfers::sends_timeout_now(&checkers.logs, raft, to);
            checkers.strict("transfers", verdict)?;
        }
        Message::Append(append) => {
            let window = plan.knobs.window_bytes;
            let verdict = checkers.in_flight.sends(from, to, raft, append, window);
            checkers.named("bounds", verdict)?;
            if let Some(checker) = &mut checkers.commit_delay {
                let delay = checker.sends(to, append.commit, now, commit_delay::limit(plan));
                cx.coverage.commits_delayed += u64::from(cx.check("commit_delay", delay)? > 0);
            }
        }
        _ => {}
    }
    Ok(())
}
