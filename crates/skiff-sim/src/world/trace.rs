//! Formats times, writes, requests and messages for traces.

use skiff_replica::{
    LocalRequest, Token,
    core::{AppendOutcome, Message, Write},
    transport::Body,
};

use crate::erased::AnyWorkload;

/// Receives each line of a run's trace.
pub(crate) type Tracer<'t> = &'t mut dyn FnMut(&str);

#[expect(clippy::cast_precision_loss, reason = "only for display")]
pub(super) fn millis(nanos: u64) -> f64 {
    nanos as f64 / 1e6
}

pub(super) fn write(write: &Write) -> String {
    let mut text = format!("writes {}", write.id);
    if let Some(base) = write.begin_after {
        text += &format!(", reset to base {base}");
    }
    if let Some(from) = write.truncate_from {
        text += &format!(", truncate from {from}");
    }
    if let (Some(first), Some(last)) = (write.entries.first(), write.entries.last()) {
        text += &format!(", {} to {}", first.position(), last.position());
    }
    let term = write.hard_state.term;
    let vote = write.hard_state.vote;
    let vote = vote.map_or_else(|| "none".to_owned(), |id| id.to_string());
    text + &format!(", term {term}, vote {vote}")
}

pub(super) fn request(workload: &dyn AnyWorkload, token: Token, request: &LocalRequest) -> String {
    let text = match request {
        LocalRequest::Command(it)
        | LocalRequest::IndexedCommand(it)
        | LocalRequest::OrderedCommand(it) => workload.describe(it),
        other => format!("{other:?}"),
    };
    let kind = if let LocalRequest::OrderedCommand(_) = request { "ordered " } else { "" };
    format!("receives {kind}request {token}: {text}")
}

pub(super) fn body(body: &Body) -> String {
    match body {
        Body::Raft { term, message } => format!("t{term} {}", self::message(message)),
        Body::Hello(hello) => format!("Hello {:?} boot nonce {:x}", hello.standing, hello.nonce),
        Body::Genesis(genesis) => format!("Genesis {:x}", genesis.instance >> 96),
        Body::Request(request) => format!("Request {}", request.id),
        Body::Fetch(fetch) => format!("Fetch {}: {} to {}", fetch.id, fetch.from, fetch.last),
        Body::Fetched(fetched) => {
            let id = fetched.id;
            let found = fetched.found;
            let count = fetched.entries.len();
            format!("Fetched {id}: {found:?}, {count} entries after {}", fetched.prev)
        }
        Body::Answer(answer) => format!("Answer {}, ok: {}", answer.id, answer.result.is_ok()),
        Body::Progress { applied, is_reply } => format!("Progress {applied}, reply: {is_reply}"),
        Body::Clock { last, time } => format!("Clock {} after {last}", time.0),
        Body::Profile(profile) => format!("{profile:?}"),
        Body::FeedChunk(chunk) => format!("FeedChunk {} to {}", chunk.first, chunk.last),
        Body::Results(it) => format!("Results since {}: {:?}", it.since, it.rejections.last()),
        Body::Sleep { .. } | Body::Wake | Body::FeedFetch(_) => format!("{body:?}"),
        _ => "other message".to_owned(),
    }
}

fn message(message: &Message) -> String {
    match message {
        Message::Append(append) => {
            let last = append.entries.last().map_or(append.prev, |entry| entry.position());
            let prev = append.prev;
            let commit = append.commit;
            let round = append.round;
            format!(
                "Append after {prev} to {last}, commit {commit}, round {round}, #{}",
                append.seq
            )
        }
        Message::AppendReply(reply) => match reply.outcome {
            AppendOutcome::Matched(matched) => {
                format!("AppendReply matched {matched}, last {}, #{}", reply.last, reply.seq)
            }
            AppendOutcome::Mismatch { prev, hint } => {
                format!("AppendReply mismatch at {prev}, hint {hint}, #{}", reply.seq)
            }
        },
        other => format!("{other:?}"),
    }
}
