//! Envelope decoding. No length prefix is trusted until it is checked against the input.
//!
//! An *envelope* is one protobuf message, with a header in fields 1 to 5 and one *body*, whose
//! field number gives its kind. `proto/skiff.proto` defines the field numbers, and `pb` is
//! generated from it. The values of enumerations are only in its comments. The bodies besides
//! Raft's messages, requests and answers are:
//!
//! - A *hello* is the handshake message that describes its sender.
//! - The *genesis* is a cluster's initial snapshot, and an *instance* is one lifetime of a cluster.
//! - `Newcomer` forwards a node's request to join to the leader. `Admission` tells a node that it
//!   is a member, and `NotYet` that it is not admitted or was removed.
//! - `OldCopy` tells a member that its data directory is stale.
//! - `Fetch` and `Fetched` repair a corrupt log from a peer.
//! - `Offer`, `Piece` and `Got` announce a snapshot, carry a chunk of it and acknowledge that.
//! - `Progress` reports the applied index, and `Profile` the sender's settings for leases and
//!   leadership.
//! - `Clock` shares the *log time*, the clock that leaders record in entries.
//! - `Channel` opens or closes one Raft group's part of a connection that many groups share.
//!   `Sleep` and `Wake` stop and restart the timers of an idle group.
//! - `FeedFetch` and `FeedChunk` copy part of the *feed*, the committed commands that consumers
//!   read.
//!
//! A newer version may send values that this one does not know. Where a safe default exists, it is
//! used. Otherwise `WireError::Unknown` makes the receiver drop the message. Other errors close the
//! connection, and so does an unknown step of a `Channel`.

use bytes::{Buf, Bytes};
use prost::{
    Message as _,
    encoding::{
        DecodeContext, WireType, check_wire_type, decode_key, decode_varint, message, skip_field,
        uint64,
    },
};
use skiff_core::{AppendOutcome, AppendReply, Index, LogTime, Membership, Message, Round, Term};

use super::{
    MAX_HELLO, WireError,
    convert::{body, core_position, node_id, number},
    entries, generated as pb,
};
use crate::envelope::{
    Admission, Answer, Ask, Body, Channel, Consistency, Digest, DigestParts, Envelope, FeedChunk,
    FeedFetch, FeedProfile, Fetch, Fetched, Fitness, Found, Genesis, Got, HashRange, Hello,
    HostInfo, Joins, Listed, MemberChange, Moved, Newcomer, Offer, Outcome, Profile, Progress,
    Refusal, Request, Results, SessionAsk, SnapshotPiece, Standing,
};

/// The field number of `Offer.terms`, and the most items in it.
const OFFER_TERMS: u32 = 5;
const MAX_TERMS: usize = 1 << 20;
/// The limits of a `Results` message, whose receiver compares each range with each of its own.
const MAX_RESULTS: usize = 8 << 10;
const MAX_RANGES: usize = 128;

/// Decodes all of `bytes` as one envelope. Entry payloads and large commands are not copied, so
/// they keep the buffer alive.
///
/// # Errors
///
/// Fails if `bytes` is not a valid envelope. [`WireError::is_unknown`] identifies messages that a
/// newer version may have sent.
pub fn decode(mut bytes: Bytes) -> Result<Envelope, WireError> {
    let mut group = 0;
    let mut from = None;
    let mut to = None;
    let mut boot = 0;
    let mut term = 0;
    let mut decoded = None;
    while bytes.has_remaining() {
        let context = DecodeContext::default();
        let (tag, kind) = decode_key(&mut bytes)?;
        match tag {
            1 => uint64::merge(kind, &mut group, &mut bytes, context)?,
            2 => message::merge(kind, from.get_or_insert_default(), &mut bytes, context)?,
            3 => message::merge(kind, to.get_or_insert_default(), &mut bytes, context)?,
            4 => uint64::merge(kind, &mut boot, &mut bytes, context)?,
            5 => uint64::merge(kind, &mut term, &mut bytes, context)?,
            body::FIRST.. => {
                check_wire_type(WireType::LengthDelimited, kind)?;
                let part = take_field(&mut bytes)?;
                if decoded.replace(take_body(tag, part)?).is_some() {
                    return Err(WireError::Malformed("envelope: two bodies"));
                }
            }
            _ => skip_field(kind, tag, &mut bytes, context)?,
        }
    }
    // Protobuf fields can come in any order, so the term is known only after the last field.
    let mut body = decoded.ok_or(WireError::Malformed("envelope: no body"))?;
    if let Body::Raft { term: of, .. } = &mut body {
        *of = Term(term);
    }
    Ok(Envelope { group, from: node_id(from), to: node_id(to), boot, body })
}

/// Reads a length-delimited field.
pub(super) fn take_field(bytes: &mut Bytes) -> Result<Bytes, WireError> {
    match usize::try_from(decode_varint(bytes)?) {
        Ok(length) if length <= bytes.len() => Ok(bytes.split_to(length)),
        _ => Err(WireError::Malformed("message: truncated field")),
    }
}

/// Decodes the body with the field number `tag`. A Raft message gets term zero, which the caller
/// replaces with the envelope's term.
///
/// An unknown `tag` gives `WireError::Unknown`, so that the receiver drops a newer version's
/// message and keeps the connection.
fn take_body(tag: u32, part: Bytes) -> Result<Body, WireError> {
    // Only the arms for Raft messages yield a value. All others return their body directly.
    let message = match tag {
        body::HELLO => return hello(part),
        body::GENESIS => return genesis(part).map(|it| Body::Genesis(Box::new(it))),
        body::REQUEST => return request(part).map(|it| Body::Request(Box::new(it))),
        body::ANSWER => return answer(part).map(|it| Body::Answer(Box::new(it))),
        body::FETCH => {
            let it = pb::Fetch::decode(part)?;
            let from = Index(it.from);
            let last = core_position(it.last);
            return Ok(Body::Fetch(Box::new(Fetch { id: it.id, from, last })));
        }
        body::OFFER => return offer(part).map(|it| Body::Offer(Box::new(it))),
        body::PIECE => {
            let pb::Piece { transfer, offset, content } = pb::Piece::decode(part)?;
            let chunk = SnapshotPiece { transfer, offset, bytes: content };
            return Ok(Body::Piece(Box::new(chunk)));
        }
        body::GOT => return Ok(Body::Got(Box::new(snapshot_ack(pb::Got::decode(part)?)))),
        body::ADMISSION => return admission(part).map(|it| Body::Admission(Box::new(it))),
        body::NEWCOMER => return newcomer(part).map(|it| Body::Newcomer(Box::new(it))),
        body::NOT_YET => {
            let pb::NotYet { reason, removed } = pb::NotYet::decode(part)?;
            return Ok(Body::NotYet { reason, removed });
        }
        body::OLD_COPY => {
            return Ok(Body::OldCopy { reason: pb::OldCopy::decode(part)?.reason });
        }
        body::PROGRESS => {
            let pb::Progress { applied, is_reply } = pb::Progress::decode(part)?;
            return Ok(Body::Progress { applied: Index(applied), is_reply });
        }
        body::CLOCK => {
            let pb::Clock { last, time } = pb::Clock::decode(part)?;
            return Ok(Body::Clock { last: core_position(last), time: LogTime(time) });
        }
        body::SLEEP => {
            let pb::Sleep { term, round, last } = pb::Sleep::decode(part)?;
            return Ok(Body::Sleep {
                term: Term(term),
                round: Round(round),
                last: core_position(last),
            });
        }
        // A body without fields, here and in `TIMEOUT_NOW`, is decoded only to reject invalid
        // bytes.
        body::WAKE => return Ok(pb::Wake::decode(part).map(|_| Body::Wake)?),
        body::CHANNEL => {
            let pb::Channel { step, group, stored } = pb::Channel::decode(part)?;
            return Ok(Body::Channel(match step {
                1 => Channel::Open(group),
                2 => Channel::Opened,
                3 if stored => Channel::Stored,
                3 => Channel::Absent,
                4 => Channel::Close,
                // Unlike an unknown body, this closes the connection.
                _ => return Err(WireError::Malformed("channel: unknown step")),
            }));
        }
        body::FEED_FETCH => {
            let pb::FeedFetch { first, last } = pb::FeedFetch::decode(part)?;
            return Ok(Body::FeedFetch(FeedFetch { first: Index(first), last: Index(last) }));
        }
        body::FEED_CHUNK => {
            let pb::FeedChunk { first, last, content } = pb::FeedChunk::decode(part)?;
            let chunk = FeedChunk { first: Index(first), last: Index(last), content };
            return Ok(Body::FeedChunk(Box::new(chunk)));
        }
        body::PROFILE => {
            let it = pb::Profile::decode(part)?;
            let pb::Profile { lease_promise, priority, fitness, last_resort, .. } = it;
            let feed = FeedProfile {
                first: Index(it.feed_first),
                complete_at: Index(it.feed_complete_at),
                released: Index(it.feed_released),
            };
            // A feed never starts at index zero, so zero means that the sender reports none.
            let feed = (it.feed_first > 0).then_some(feed);
            let fitness = match fitness {
                1 => Fitness::Fit,
                2 => Fitness::Impaired,
                3 => Fitness::Unable,
                4 => Fitness::Stopping,
                // Zero if the sender reports none, or a value from a newer version. The rest of the
                // profile is still usable.
                _ => Fitness::Unknown,
            };
            return Ok(Body::Profile(Profile {
                lease_promise,
                priority,
                fitness,
                last_resort,
                feed,
                compare_after: it.compare_after.map(|at| core_position(Some(at))),
                digest_cost: it.digest_cost,
                compares_on_request: it.compares_on_request,
                requested_digest: Index(it.requested_digest),
                store_blocked: it.store_blocked,
                reserve_spent: it.reserve_spent,
                imported_state: it.imported_state.try_into().ok(),
            }));
        }
        body::RESULTS => return results(part).map(|it| Body::Results(Box::new(it))),
        body::FETCHED => return fetched(part).map(|it| Body::Fetched(Box::new(it))),
        body::PRE_VOTE => {
            let it = pb::PreVote::decode(part)?;
            Message::PreVote { campaign: Term(it.campaign), last: core_position(it.last) }
        }
        body::PRE_VOTE_REPLY => {
            let it = pb::PreVoteReply::decode(part)?;
            Message::PreVoteReply { campaign: Term(it.campaign), granted: it.granted }
        }
        body::VOTE => {
            let it = pb::Vote::decode(part)?;
            Message::Vote { last: core_position(it.last), transfer: it.transfer }
        }
        body::VOTE_REPLY => Message::VoteReply { granted: pb::VoteReply::decode(part)?.granted },
        // Appends have their own codec, which does not copy commands.
        body::APPEND => Message::Append(entries::decode(part)?),
        body::APPEND_REPLY => Message::AppendReply(append_reply(part)?),
        body::TIMEOUT_NOW => {
            pb::TimeoutNow::decode(part)?;
            Message::TimeoutNow
        }
        body::REMOVED => Message::Removed { index: Index(pb::Removed::decode(part)?.index) },
        body::READ_INDEX => Message::ReadIndex { batch: pb::ReadIndex::decode(part)?.batch },
        body::READ_INDEX_REPLY => {
            let it = pb::ReadIndexReply::decode(part)?;
            Message::ReadIndexReply { batch: it.batch, index: it.index.map(Index) }
        }
        number => return Err(WireError::Unknown { what: "body", number }),
    };
    Ok(Body::Raft { term: Term::ZERO, message })
}

/// Returns the error for a `oneof` with no known variant, with the unknown field number if present.
/// Variants are numbered from [`body::FIRST`] in every message. The one exception, a request's
/// `session`, is known to this version and never gets here.
fn unknown_variant(what: &'static str, mut part: Bytes) -> WireError {
    while let Ok((tag, kind)) = decode_key(&mut part) {
        if tag >= body::FIRST {
            return WireError::Unknown { what, number: tag };
        }
        if skip_field(kind, tag, &mut part, DecodeContext::default()).is_err() {
            break;
        }
    }
    WireError::Malformed(what)
}

fn append_reply(part: Bytes) -> Result<AppendReply, WireError> {
    let it = pb::AppendReply::decode(part.clone())?;
    let outcome = match it.outcome {
        Some(pb::append_reply::Outcome::Matched(index)) => AppendOutcome::Matched(Index(index)),
        Some(pb::append_reply::Outcome::Mismatch(it)) => {
            AppendOutcome::Mismatch { prev: Index(it.prev), hint: core_position(it.hint) }
        }
        None => return Err(unknown_variant("append reply", part)),
    };
    Ok(AppendReply { seq: it.seq, round: Round(it.round), last: Index(it.last), outcome })
}

/// Decodes a hello of at most `MAX_HELLO` bytes.
fn hello(part: Bytes) -> Result<Body, WireError> {
    // The items of a hello's lists take many times more memory decoded than on the wire.
    if part.len() > MAX_HELLO {
        return Err(WireError::TooLarge { what: "hello size in bytes", limit: MAX_HELLO });
    }
    let it = pb::Hello::decode(part)?;
    let standing = match it.standing {
        0 => Standing::Fresh,
        1 => Standing::Member,
        2 => Standing::Removed,
        3 => Standing::Client,
        number => return Err(WireError::Unknown { what: "membership status", number }),
    };
    let listed = |it: pb::Listed| Listed { name: it.name, node: node_id(it.node) };
    let moved = |it: pb::Moved| Moved { node: node_id(it.node), address: it.address };
    let hello = Box::new(Hello {
        cluster: it.cluster,
        instance: it.instance.map(number),
        name: it.name,
        address: it.address,
        standing,
        nonce: it.nonce,
        term: Term(it.term),
        durable: Index(it.durable),
        feature_level: it.feature_level,
        list_closed: it.list_closed,
        list: it.list.into_iter().map(listed).collect(),
        unresolved: it.unresolved,
        leaving: it.leaving,
        farewell: it.farewell,
        full: it.full,
        joins: joins(it.joins),
        named: it.named,
        level_in_use: it.level_in_use,
        machine_version: it.machine_version,
        digest: it.digest.map(|it| Digest { index: Index(it.index), value: it.value }),
        digest_parts: it.digest_parts.map(|it| DigestParts {
            index: Index(it.index),
            parts: it.ids.into_iter().zip(it.hashes).collect(),
        }),
        former: node_id(it.former),
        committed: Index(it.committed),
        moved: it.moved.into_iter().map(moved).collect(),
    });
    let Some(pb::HostInfo { neighbours, accepts_replicas }) = it.host else {
        return Ok(Body::Hello(hello));
    };
    Ok(Body::HostHello(hello, Box::new(HostInfo { neighbours, accepts_replicas })))
}

fn results(part: Bytes) -> Result<Results, WireError> {
    if part.len() > MAX_RESULTS {
        return Err(WireError::TooLarge { what: "results size in bytes", limit: MAX_RESULTS });
    }
    let it = pb::Results::decode(part)?;
    if it.rejections.len() > MAX_RANGES {
        return Err(WireError::TooLarge { what: "number of hash ranges", limit: MAX_RANGES });
    }
    let range = |it: pb::HashRange| HashRange {
        first: Index(it.first),
        last: Index(it.last),
        hash: it.hash,
    };
    Ok(Results {
        applied: Index(it.applied),
        since: Index(it.since),
        rejections: it.rejections.into_iter().map(range).collect(),
        migration: it.migration.map(|it| Digest { index: Index(it.index), value: it.value }),
    })
}

/// Decodes the requested role. An unknown role from a newer version is treated as a learner.
const fn joins(number: u32) -> Joins {
    match number {
        0 => Joins::Not,
        1 => Joins::AsVoter,
        _ => Joins::AsLearner,
    }
}

fn admission(part: Bytes) -> Result<Admission, WireError> {
    let it = pb::Admission::decode(part)?;
    let membership = Membership::decode(&it.membership)
        .map_err(|_| WireError::Malformed("admission: invalid membership"))?;
    let genesis = it.genesis.ok_or(WireError::Malformed("admission: no genesis"))?;
    Ok(Admission { membership, genesis: genesis_of(genesis)? })
}

fn newcomer(part: Bytes) -> Result<Newcomer, WireError> {
    let it = pb::Newcomer::decode(part)?;
    Ok(Newcomer {
        node: node_id(it.node),
        name: it.name,
        address: it.address,
        joins: joins(it.joins),
        named: it.named,
        feature_level: it.feature_level,
        former: node_id(it.former),
        expected: it.expected,
    })
}

fn genesis(part: Bytes) -> Result<Genesis, WireError> {
    genesis_of(pb::Genesis::decode(part)?)
}

fn genesis_of(it: pb::Genesis) -> Result<Genesis, WireError> {
    let membership = Membership::decode(&it.membership)
        .map_err(|_| WireError::Malformed("genesis: invalid membership"))?;
    Ok(Genesis {
        cluster: it.cluster,
        instance: it.instance.map(number).ok_or(WireError::Malformed("genesis: no instance"))?,
        position: core_position(it.position),
        membership,
        machine_version: it.machine_version,
        codec: it.codec,
        content: it.content,
    })
}

/// Decodes a snapshot offer with at most `MAX_TERMS` terms.
fn offer(part: Bytes) -> Result<Offer, WireError> {
    // A term takes two bytes here and sixteen in a list, so the count is checked first.
    let mut rest = &part[..];
    let mut terms = 0;
    while !rest.is_empty() {
        let (tag, kind) = decode_key(&mut rest)?;
        skip_field(kind, tag, &mut rest, DecodeContext::default())?;
        terms += usize::from(tag == OFFER_TERMS);
        if terms > MAX_TERMS {
            return Err(WireError::TooLarge { what: "offer term count", limit: MAX_TERMS });
        }
    }
    let it = pb::Offer::decode(part)?;
    let membership = Membership::decode(&it.membership)
        .map_err(|_| WireError::Malformed("snapshot offer: invalid membership"))?;
    let admits = Some(&it.admits).filter(|bytes| !bytes.is_empty());
    let admits = admits.map(|bytes| Membership::decode(bytes)).transpose();
    let admits =
        admits.map_err(|_| WireError::Malformed("snapshot offer: invalid current membership"))?;
    let run = |run: pb::Position| (Index(run.index), Term(run.term));
    Ok(Offer {
        transfer: it.transfer,
        position: core_position(it.position),
        time: LogTime(it.time),
        membership,
        terms: it.terms.into_iter().map(run).collect(),
        machine_version: it.machine_version,
        codec: it.codec,
        size: it.size,
        checksum: it.checksum,
        admits,
    })
}

const fn snapshot_ack(it: pb::Got) -> Got {
    let progress = match it.progress {
        0 => Progress::Going,
        1 => Progress::Gap,
        2 => Progress::Done,
        3 => Progress::Refused,
        // Includes unknown values from a newer version.
        _ => Progress::Failed,
    };
    Got { transfer: it.transfer, kept: it.kept, progress }
}

/// Commands of up to this many bytes are copied out of the read buffer.
const SMALL: usize = 16 << 10;

/// Copies a small command, which would keep the whole read buffer alive in the log's cache.
fn detached(command: Bytes) -> Bytes {
    if command.len() <= SMALL { Bytes::copy_from_slice(&command) } else { command }
}

/// Decodes a request. An operation or a consistency level of a newer version gives
/// `WireError::Unknown`.
fn request(part: Bytes) -> Result<Request, WireError> {
    // prost drops an unknown operation, so `part` is kept to find its field number.
    let it = pb::Request::decode(part.clone())?;
    let ask = match it.ask {
        Some(pb::request::Ask::Command(command)) => Ask::Command(detached(command)),
        Some(pb::request::Ask::LeaderCall(call)) => Ask::LeaderCall(detached(call)),
        Some(pb::request::Ask::Hold(change)) => Ask::Hold(detached(change)),
        Some(pb::request::Ask::IndexedCommand(command)) => Ask::IndexedCommand(detached(command)),
        Some(pb::request::Ask::Demote(name)) => Ask::Change(MemberChange::Demote { name }),
        Some(pb::request::Ask::Query(it)) => {
            let consistency = match it.consistency {
                0 => Consistency::Linearizable,
                1 => Consistency::Local,
                2 => Consistency::Lease,
                3 => Consistency::BoundedStale(it.max_age_ms),
                4 => Consistency::AtLeast(Index(it.index)),
                number => return Err(WireError::Unknown { what: "consistency", number }),
            };
            Ask::Query { query: it.query, consistency }
        }
        Some(pb::request::Ask::Status(pb::Status {})) => Ask::Status,
        Some(pb::request::Ask::Session(it)) => Ask::Session(session(it)),
        Some(pb::request::Ask::Transfer(it)) => {
            Ask::Transfer { to: Some(it.to).filter(|name| !name.is_empty()) }
        }
        Some(pb::request::Ask::Snapshot(pb::TakeSnapshot {})) => Ask::Snapshot,
        Some(pb::request::Ask::Compare(pb::Compare {})) => Ask::Compare,
        Some(pb::request::Ask::HostStatus(pb::Status {})) => Ask::HostStatus,
        Some(pb::request::Ask::StartReplica(group)) => Ask::StartReplica { group },
        Some(pb::request::Ask::SetDrained(is_drained)) => Ask::SetDrained(is_drained),
        Some(pb::request::Ask::DiscardReplica(group)) => Ask::DiscardReplica { group },
        Some(pb::request::Ask::LogTime(pb::LogTime {})) => Ask::Time,
        Some(pb::request::Ask::Backup(pb::Backup { position, offset, bytes_max })) => {
            let position = position.map(|position| core_position(Some(position)));
            Ask::Backup { position, offset, bytes_max }
        }
        Some(pb::request::Ask::Fate(it)) => Ask::Fate {
            instance: it.instance.map(number).unwrap_or_default(),
            position: core_position(it.position),
        },
        Some(pb::request::Ask::Change(it)) => Ask::Change(change(it)?),
        None => return Err(unknown_variant("request", part)),
    };
    let ask = if it.forward && ask.is_forwardable() { Ask::Forward(Box::new(ask)) } else { ask };
    Ok(Request { id: it.id, timeout_ms: it.timeout_ms, hops: it.hops, ask })
}

/// All session operations share one message, and differ in which of its fields are zero. Session
/// IDs and sequence numbers are never zero.
fn session(it: pb::SessionAsk) -> SessionAsk {
    let pb::SessionAsk { session, number, command, timeout_ms, until, keyed } = it;
    match (session, number) {
        (key, fingerprint) if keyed => SessionAsk::Keyed { key, fingerprint, command },
        (key, _) if until > 0 => SessionAsk::Single { key, until, command },
        (0, _) => SessionAsk::Begin { timeout_ms },
        (_, 0) => SessionAsk::End { session },
        _ => SessionAsk::Command { session, number, command },
    }
}

fn change(it: pb::Change) -> Result<MemberChange, WireError> {
    let pb::Change { kind, name, address } = it;
    Ok(match kind {
        0 => MemberChange::AddLearner { address },
        1 => MemberChange::AddVoter { address },
        2 => MemberChange::Remove { name },
        3 => MemberChange::Replace { name, address },
        number => return Err(WireError::Unknown { what: "membership change", number }),
    })
}

fn answer(part: Bytes) -> Result<Answer, WireError> {
    let it = pb::Answer::decode(part.clone())?;
    let result = match it.result {
        Some(pb::answer::Result::Response(response)) => Ok(response),
        Some(pb::answer::Result::Refusal(it)) => Err(refusal(it)?),
        None => return Err(unknown_variant("answer", part)),
    };
    Ok(Answer { id: it.id, result })
}

/// `Fetched` shares the codec of `Append`: `seq` holds its ID, and `round` the result of the
/// lookup.
fn fetched(part: Bytes) -> Result<Fetched, WireError> {
    let it = entries::decode(part)?;
    let found = match it.round.0 {
        0 => Found::Entries,
        1 => Found::Committed,
        3 => Found::Damaged,
        4 => Found::Compacted,
        // Includes unknown values from a newer version, which count as no entries found.
        _ => Found::Differs,
    };
    Ok(Fetched { id: it.seq, found, prev: it.prev, entries: it.entries })
}

fn refusal(it: pb::Refusal) -> Result<Refusal, WireError> {
    let position = match (it.instance, it.position) {
        (Some(instance), Some(at)) => Some((number(instance), core_position(Some(at)))),
        (None, None) => None,
        _ => return Err(WireError::Malformed("refusal: needs both instance and position")),
    };
    let outcome = match it.outcome {
        0 => Outcome::NotApplied,
        2 => Outcome::AppliedResponseLost,
        // Includes values from a newer version, whose meaning this version does not know.
        _ => Outcome::Unknown,
    };
    Ok(Refusal {
        code: it.code,
        message: it.message,
        leader: it.leader.map(|it| (it.name, it.address)),
        outcome,
        position,
    })
}
