//! Envelope encoding.
//!
//! An *envelope* is one protobuf message, with a header in fields 1 to 5 and one *body*, whose
//! field number gives its kind. `proto/skiff.proto` defines the field numbers, and `pb` is
//! generated from it. The values of enumerations are only in its comments. The numbers must match
//! those in `decode`, and never change, because nodes of different versions talk to each other. The
//! bodies besides Raft's messages, requests and answers are:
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

use bytes::BytesMut;
use prost::encoding::message;
use skiff_core::{Append, AppendOutcome, AppendReply, Index, Message, Round, Term};

use super::{
    convert::{body, id, node, position},
    entries::{self, put_number},
    generated as pb,
};
use crate::envelope::{
    Admission, Answer, Ask, Body, Channel, Consistency, Envelope, Fetch, Fetched, Fitness, Found,
    Genesis, Got, HashRange, Hello, Joins, MemberChange, Moved, Newcomer, Offer, Outcome, Profile,
    Progress, Refusal, Request, Results, SessionAsk, SnapshotPiece, Standing,
};

/// Encodes `envelope` and appends it to `out`.
pub fn encode(envelope: &Envelope, out: &mut BytesMut) {
    // The envelope is written field by field, not through a generated type, so that `entries` can
    // write log entries straight into `out`. Zero numbers and node IDs are omitted, and decode as
    // zero. `group` is the channel's number, or zero without channels. `boot` counts how often the
    // sender has opened its data directory.
    put_number(1, envelope.group, out);
    if let Some(from) = node(envelope.from) {
        message::encode(2, &from, out);
    }
    if let Some(to) = node(envelope.to) {
        message::encode(3, &to, out);
    }
    put_number(4, envelope.boot, out);
    match &envelope.body {
        Body::Hello(it) => message::encode(body::HELLO, &hello(it), out),
        Body::HostHello(it, host) => {
            let neighbours = host.neighbours.clone();
            let host = Some(pb::HostInfo { neighbours, accepts_replicas: host.accepts_replicas });
            message::encode(body::HELLO, &pb::Hello { host, ..hello(it) }, out);
        }
        Body::Genesis(it) => message::encode(body::GENESIS, &genesis(it), out),
        Body::Request(it) => message::encode(body::REQUEST, &request(it), out),
        Body::Answer(it) => message::encode(body::ANSWER, &answer(it), out),
        Body::Fetch(it) => message::encode(body::FETCH, &fetch(it), out),
        Body::Admission(it) => message::encode(body::ADMISSION, &admission(it), out),
        Body::Newcomer(it) => message::encode(body::NEWCOMER, &newcomer(it), out),
        Body::NotYet { reason, removed } => {
            let it = pb::NotYet { reason: reason.clone(), removed: *removed };
            message::encode(body::NOT_YET, &it, out);
        }
        Body::OldCopy { reason } => {
            message::encode(body::OLD_COPY, &pb::OldCopy { reason: reason.clone() }, out);
        }
        Body::Progress { applied, is_reply } => {
            let it = pb::Progress { applied: applied.0, is_reply: *is_reply };
            message::encode(body::PROGRESS, &it, out);
        }
        Body::Clock { last, time } => {
            message::encode(
                body::CLOCK,
                &pb::Clock { last: Some(position(*last)), time: time.0 },
                out,
            );
        }
        Body::Sleep { term, round, last } => {
            let it = pb::Sleep { term: term.0, round: round.0, last: Some(position(*last)) };
            message::encode(body::SLEEP, &it, out);
        }
        Body::Wake => message::encode(body::WAKE, &pb::Wake {}, out),
        Body::Channel(it) => {
            // Only `Open` names the Raft group. All steps identify the channel by the envelope's
            // `group`.
            let (step, group) = match it {
                Channel::Open(group) => (1, *group),
                Channel::Opened => (2, 0),
                Channel::Absent | Channel::Stored => (3, 0),
                Channel::Close => (4, 0),
            };
            let stored = matches!(envelope.body, Body::Channel(Channel::Stored));
            message::encode(body::CHANNEL, &pb::Channel { step, group, stored }, out);
        }
        Body::FeedFetch(it) => {
            let it = pb::FeedFetch { first: it.first.0, last: it.last.0 };
            message::encode(body::FEED_FETCH, &it, out);
        }
        Body::FeedChunk(it) => {
            let content = it.content.clone();
            let it = pb::FeedChunk { first: it.first.0, last: it.last.0, content };
            message::encode(body::FEED_CHUNK, &it, out);
        }
        Body::Results(it) => message::encode(body::RESULTS, &results(it), out),
        Body::Profile(it) => message::encode(body::PROFILE, &profile(it), out),
        Body::Fetched(it) => entries::encode(body::FETCHED, &fetched(it), out),
        Body::Offer(it) => message::encode(body::OFFER, &offer(it), out),
        Body::Piece(it) => message::encode(body::PIECE, &chunk(it), out),
        Body::Got(it) => message::encode(body::GOT, &snapshot_ack(it), out),
        Body::Raft { term, message } => {
            // The term of a Raft message is a field of the envelope, not of the body.
            put_number(5, term.0, out);
            put_message(message, out);
        }
    }
}

/// Appends a Raft message as the envelope's body.
fn put_message(message: &Message, out: &mut BytesMut) {
    match message {
        Message::PreVote { campaign, last } => {
            let it = pb::PreVote { campaign: campaign.0, last: Some(position(*last)) };
            message::encode(body::PRE_VOTE, &it, out);
        }
        Message::PreVoteReply { campaign, granted } => {
            let it = pb::PreVoteReply { campaign: campaign.0, granted: *granted };
            message::encode(body::PRE_VOTE_REPLY, &it, out);
        }
        Message::Vote { last, transfer } => {
            let it = pb::Vote { last: Some(position(*last)), transfer: *transfer };
            message::encode(body::VOTE, &it, out);
        }
        Message::VoteReply { granted } => {
            message::encode(body::VOTE_REPLY, &pb::VoteReply { granted: *granted }, out);
        }
        Message::Append(it) => entries::encode(body::APPEND, it, out),
        Message::AppendReply(it) => message::encode(body::APPEND_REPLY, &append_reply(it), out),
        Message::TimeoutNow => message::encode(body::TIMEOUT_NOW, &pb::TimeoutNow {}, out),
        Message::Removed { index } => {
            message::encode(body::REMOVED, &pb::Removed { index: index.0 }, out);
        }
        Message::ReadIndex { batch } => {
            message::encode(body::READ_INDEX, &pb::ReadIndex { batch: *batch }, out);
        }
        Message::ReadIndexReply { batch, index } => {
            let it = pb::ReadIndexReply { batch: *batch, index: index.map(|index| index.0) };
            message::encode(body::READ_INDEX_REPLY, &it, out);
        }
    }
}

fn append_reply(reply: &AppendReply) -> pb::AppendReply {
    let outcome = match reply.outcome {
        AppendOutcome::Matched(index) => pb::append_reply::Outcome::Matched(index.0),
        AppendOutcome::Mismatch { prev, hint } => {
            let hint = Some(position(hint));
            pb::append_reply::Outcome::Mismatch(pb::Mismatch { prev: prev.0, hint })
        }
    };
    pb::AppendReply {
        seq: reply.seq,
        round: reply.round.0,
        last: reply.last.0,
        outcome: Some(outcome),
    }
}

fn hello(hello: &Hello) -> pb::Hello {
    let standing = match hello.standing {
        Standing::Fresh => 0,
        Standing::Member => 1,
        Standing::Removed => 2,
        Standing::Client => 3,
    };
    let listed = |it: &crate::Listed| pb::Listed { name: it.name.clone(), node: node(it.node) };
    let moved = |it: &Moved| pb::Moved { node: node(it.node), address: it.address.clone() };
    pb::Hello {
        cluster: hello.cluster.clone(),
        instance: hello.instance.map(id),
        name: hello.name.clone(),
        address: hello.address.clone(),
        standing,
        nonce: hello.nonce,
        term: hello.term.0,
        durable: hello.durable.0,
        feature_level: hello.feature_level,
        list_closed: hello.list_closed,
        list: hello.list.iter().map(listed).collect(),
        unresolved: hello.unresolved.clone(),
        leaving: hello.leaving,
        farewell: hello.farewell,
        full: hello.full,
        joins: joins(hello.joins),
        named: hello.named,
        level_in_use: hello.level_in_use,
        machine_version: hello.machine_version,
        digest: hello.digest.map(|it| pb::Digest { index: it.index.0, value: it.value }),
        digest_parts: hello.digest_parts.as_ref().map(|it| pb::DigestParts {
            index: it.index.0,
            ids: it.parts.keys().copied().collect(),
            hashes: it.parts.values().copied().collect(),
        }),
        former: node(hello.former),
        committed: hello.committed.0,
        moved: hello.moved.iter().map(moved).collect(),
        host: None,
    }
}

const fn joins(joins: Joins) -> u32 {
    match joins {
        Joins::Not => 0,
        Joins::AsVoter => 1,
        Joins::AsLearner => 2,
    }
}

fn admission(admission: &Admission) -> pb::Admission {
    pb::Admission {
        membership: admission.membership.encode().into(),
        genesis: Some(genesis(&admission.genesis)),
    }
}

fn newcomer(newcomer: &Newcomer) -> pb::Newcomer {
    pb::Newcomer {
        node: node(newcomer.node),
        name: newcomer.name.clone(),
        address: newcomer.address.clone(),
        joins: joins(newcomer.joins),
        named: newcomer.named,
        feature_level: newcomer.feature_level,
        former: node(newcomer.former),
        expected: newcomer.expected,
    }
}

fn genesis(genesis: &Genesis) -> pb::Genesis {
    pb::Genesis {
        cluster: genesis.cluster.clone(),
        instance: Some(id(genesis.instance)),
        position: Some(position(genesis.position)),
        membership: genesis.membership.encode().into(),
        machine_version: genesis.machine_version,
        codec: genesis.codec.clone(),
        content: genesis.content.clone(),
    }
}

/// Converts a request to its protobuf form. Commands and queries are shared, not copied. `ask` is
/// the operation.
///
/// `hops` counts the nodes that have forwarded the request; at a limit, the receiver forwards it no
/// further. A replica that forwards an *ordered* command, which must keep its place among that
/// replica's other ordered commands, has already set `hops` to the limit: on a second hop, a later
/// command could overtake it.
fn request(request: &Request) -> pb::Request {
    pb::Request {
        id: request.id,
        timeout_ms: request.timeout_ms,
        hops: request.hops,
        forward: matches!(request.ask, Ask::Forward(_)),
        ask: Some(operation(&request.ask)),
    }
}

fn operation(ask: &Ask) -> pb::request::Ask {
    match ask {
        Ask::Command(command) => pb::request::Ask::Command(command.clone()),
        Ask::Session(ask) => pb::request::Ask::Session(session(ask)),
        Ask::Query { query, consistency } => {
            // The wire has a number for the level, and a field for each level's parameter.
            let (consistency, max_age_ms, index) = match consistency {
                Consistency::Linearizable => (0, 0, 0),
                Consistency::Local => (1, 0, 0),
                Consistency::Lease => (2, 0, 0),
                Consistency::BoundedStale(max_age_ms) => (3, *max_age_ms, 0),
                Consistency::AtLeast(index) => (4, 0, index.0),
            };
            let query = query.clone();
            pb::request::Ask::Query(pb::Query { query, consistency, max_age_ms, index })
        }
        Ask::Status => pb::request::Ask::Status(pb::Status {}),
        Ask::Transfer { to } => {
            // An empty name stands for `None`: the leader chooses its successor.
            pb::request::Ask::Transfer(pb::Transfer { to: to.clone().unwrap_or_default() })
        }
        Ask::Snapshot => pb::request::Ask::Snapshot(pb::TakeSnapshot {}),
        // Makes the members compare hashes of their state machines, to detect divergence.
        Ask::Compare => pb::request::Ask::Compare(pb::Compare {}),
        // The status of a process that runs many groups. It differs from `Status` only in its field
        // number.
        Ask::HostStatus => pb::request::Ask::HostStatus(pb::Status {}),
        Ask::StartReplica { group } => pb::request::Ask::StartReplica(*group),
        Ask::SetDrained(is_drained) => pb::request::Ask::SetDrained(*is_drained),
        Ask::DiscardReplica { group } => pb::request::Ask::DiscardReplica(*group),
        Ask::Time => pb::request::Ask::LogTime(pb::LogTime {}),
        Ask::Backup { position: at, offset, bytes_max } => {
            // Without a position, the request starts a backup. With one, it reads a chunk of that
            // snapshot.
            let position = at.map(position);
            let offset = *offset;
            let bytes_max = *bytes_max;
            pb::request::Ask::Backup(pb::Backup { position, offset, bytes_max })
        }
        // Asks whether an entry was committed. A position identifies one only within an instance.
        Ask::Fate { instance, position: at } => {
            let instance = Some(id(*instance));
            let position = Some(position(*at));
            pb::request::Ask::Fate(pb::Fate { instance, position })
        }
        Ask::Change(it) => change(it),
        Ask::LeaderCall(call) => pb::request::Ask::LeaderCall(call.clone()),
        // Changes a hold, which keeps log entries for a consumer of the feed. The bytes are already
        // those of its log entry.
        Ask::Hold(change) => pb::request::Ask::Hold(change.clone()),
        // A command whose response starts with its log index.
        Ask::IndexedCommand(command) => pb::request::Ask::IndexedCommand(command.clone()),
        Ask::Forward(ask) => operation(ask),
    }
}

fn change(change: &MemberChange) -> pb::request::Ask {
    let (kind, name, address) = match change {
        MemberChange::AddLearner { address } => (0, "", address.as_str()),
        MemberChange::AddVoter { address } => (1, "", address.as_str()),
        MemberChange::Remove { name } => (2, name.as_str(), ""),
        MemberChange::Replace { name, address } => (3, name.as_str(), address.as_str()),
        // The schema has a request of its own for this.
        MemberChange::Demote { name } => return pb::request::Ask::Demote(name.clone()),
    };
    pb::request::Ask::Change(pb::Change {
        kind,
        name: name.to_owned(),
        address: address.to_owned(),
    })
}

fn answer(answer: &Answer) -> pb::Answer {
    let result = match &answer.result {
        Ok(response) => pb::answer::Result::Response(response.clone()),
        Err(it) => pb::answer::Result::Refusal(refusal(it)),
    };
    pb::Answer { id: answer.id, result: Some(result) }
}

fn fetch(fetch: &Fetch) -> pb::Fetch {
    pb::Fetch { id: fetch.id, from: fetch.from.0, last: Some(position(fetch.last)) }
}

/// Converts `fetched` to an `Append`, whose wire fields it reuses.
fn fetched(fetched: &Fetched) -> Append {
    let found = match fetched.found {
        Found::Entries => 0,
        Found::Committed => 1,
        Found::Differs => 2,
        Found::Damaged => 3,
        Found::Compacted => 4,
    };
    Append {
        seq: fetched.id,
        round: Round(found),
        prev: fetched.prev,
        entries: fetched.entries.clone(),
        commit: Index::ZERO,
    }
}

fn profile(it: &Profile) -> pb::Profile {
    let Profile {
        lease_promise,
        priority,
        fitness,
        last_resort,
        feed,
        compare_after,
        digest_cost,
        compares_on_request,
        requested_digest,
        store_blocked,
        reserve_spent,
        imported_state,
    } = *it;
    let fitness = match fitness {
        Fitness::Unknown => 0,
        Fitness::Fit => 1,
        Fitness::Impaired => 2,
        Fitness::Unable => 3,
        Fitness::Stopping => 4,
    };
    let feed_first = feed.map_or(0, |feed| feed.first.0);
    let feed_complete_at = feed.map_or(0, |feed| feed.complete_at.0);
    let compare_after = compare_after.map(position);
    pb::Profile {
        lease_promise,
        priority,
        fitness,
        last_resort,
        feed_first,
        feed_complete_at,
        feed_released: feed.map_or(0, |feed| feed.released.0),
        compare_after,
        digest_cost,
        compares_on_request,
        requested_digest: requested_digest.0,
        store_blocked,
        reserve_spent,
        imported_state: imported_state.map_or(0, u64::from),
    }
}

fn results(it: &Results) -> pb::Results {
    let range =
        |it: &HashRange| pb::HashRange { first: it.first.0, last: it.last.0, hash: it.hash };
    pb::Results {
        applied: it.applied.0,
        since: it.since.0,
        rejections: it.rejections.iter().map(range).collect(),
        migration: it.migration.map(|it| pb::Digest { index: it.index.0, value: it.value }),
    }
}

fn offer(it: &Offer) -> pb::Offer {
    let run = |(index, term): &(Index, Term)| pb::Position { term: term.0, index: index.0 };
    pb::Offer {
        transfer: it.transfer,
        position: Some(position(it.position)),
        time: it.time.0,
        membership: it.membership.encode().into(),
        terms: it.terms.iter().map(run).collect(),
        machine_version: it.machine_version,
        codec: it.codec.clone(),
        size: it.size,
        checksum: it.checksum,
        admits: it.admits.as_ref().map(|members| members.encode().into()).unwrap_or_default(),
    }
}

fn chunk(it: &SnapshotPiece) -> pb::Piece {
    pb::Piece { transfer: it.transfer, offset: it.offset, content: it.bytes.clone() }
}

const fn snapshot_ack(it: &Got) -> pb::Got {
    let progress = match it.progress {
        Progress::Going => 0,
        Progress::Gap => 1,
        Progress::Done => 2,
        Progress::Refused => 3,
        Progress::Failed => 4,
    };
    pb::Got { transfer: it.transfer, kept: it.kept, progress }
}

fn refusal(refusal: &Refusal) -> pb::Refusal {
    let outcome = match refusal.outcome {
        Outcome::NotApplied => 0,
        Outcome::Unknown => 1,
        Outcome::AppliedResponseLost => 2,
    };
    let leader = refusal.leader.clone();
    pb::Refusal {
        code: refusal.code.clone(),
        message: refusal.message.clone(),
        leader: leader.map(|(name, address)| pb::Leader { name, address }),
        outcome,
        instance: refusal.position.map(|(instance, _)| id(instance)),
        position: refusal.position.map(|(_, at)| position(at)),
    }
}

/// All session operations share one message. The decoder tells them apart by the fields that are
/// zero.
fn session(ask: &SessionAsk) -> pb::SessionAsk {
    match ask {
        SessionAsk::Begin { timeout_ms } => {
            pb::SessionAsk { timeout_ms: *timeout_ms, ..pb::SessionAsk::default() }
        }
        SessionAsk::Command { session, number, command } => pb::SessionAsk {
            session: *session,
            number: *number,
            command: command.clone(),
            ..pb::SessionAsk::default()
        },
        SessionAsk::End { session } => {
            pb::SessionAsk { session: *session, ..pb::SessionAsk::default() }
        }
        SessionAsk::Single { key, until, command } => pb::SessionAsk {
            session: *key,
            until: *until,
            command: command.clone(),
            ..pb::SessionAsk::default()
        },
        // A node of 0.1.3 reads this as a command in a session that does not exist, and refuses it.
        SessionAsk::Keyed { key, fingerprint, command } => pb::SessionAsk {
            session: *key,
            number: *fingerprint,
            command: command.clone(),
            keyed: true,
            ..pb::SessionAsk::default()
        },
    }
}
