//! Golden bytes of each kind of envelope. A failure means that different versions can no longer
//! communicate. `UPDATE_GOLDENFILES=1` records a new kind; existing lines must not change.

use std::{env, fmt::Write as _, fs, path::Path};

use bytes::Bytes;
use skiff_core::{
    Append, AppendOutcome, AppendReply, Entry, Index, LogTime, Membership, Message, Node, NodeId,
    Payload, Position, Round, Term,
};
use skiff_transport::{
    Admission, Answer, Ask, Body, Consistency, Digest, Envelope, Fetch, Fetched, Found, Genesis,
    Got, Hello, Joins, Listed, MemberChange, Moved, Newcomer, Offer, Outcome, Progress, Refusal,
    Request, SessionAsk, SnapshotPiece, Standing, wire::decode,
};

use super::{encoded, samples::profile};

const FILE: &str = "../../crates/skiff-transport/tests/it/wire/golden.txt";

#[test]
fn envelope_encoding_matches_the_golden_file() {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(FILE);
    let mut now = String::new();
    for (name, envelope) in envelopes() {
        writeln!(now, "{name}: {}", hex(&encoded(&envelope))).unwrap();
    }
    if env::var_os("UPDATE_GOLDENFILES").is_some() {
        fs::write(&path, &now).unwrap();
    }
    assert_eq!(now, fs::read_to_string(&path).unwrap());
}

/// Bytes recorded by earlier versions keep their meaning.
#[test]
fn golden_file_decodes_to_the_expected_envelopes() {
    let recorded = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(FILE)).unwrap();
    let mut envelopes = envelopes().into_iter();
    for line in recorded.lines() {
        let (name, hex) = line.split_once(": ").unwrap();
        let (expected, envelope) = envelopes.next().unwrap();
        assert_eq!(name, expected);
        assert_eq!(decode(unhex(hex)), Ok(envelope), "{name}");
    }
    assert_eq!(envelopes.next(), None);
}

fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

fn unhex(hex: &str) -> Bytes {
    let digits = hex.as_bytes().chunks(2);
    let byte = |pair| u8::from_str_radix(std::str::from_utf8(pair).unwrap(), 16).unwrap();
    digits.map(byte).collect()
}

/// Wraps `body` in the header that all samples share.
fn envelope(body: Body) -> Envelope {
    Envelope { group: 3, from: NodeId(1), to: NodeId((1 << 64) + 2), boot: 5, body }
}

fn envelopes() -> Vec<(&'static str, Envelope)> {
    let raft = |message| envelope(Body::Raft { term: Term(7), message });
    let last = Position::new(6, 300);
    let reply = |outcome| {
        let last = Index(300);
        raft(Message::AppendReply(AppendReply { seq: 8, round: Round(9), last, outcome }))
    };
    vec![
        ("hello", hello()),
        ("last hello", shutdown_hello()),
        ("genesis", genesis()),
        ("request command", request(Ask::Command(Bytes::from_static(b"set")))),
        ("request query", request(query(Consistency::Local))),
        ("request stale query", request(query(Consistency::BoundedStale(250)))),
        ("request status", request(Ask::Status)),
        ("request to begin a session", in_session(SessionAsk::Begin { timeout_ms: 60_000 })),
        ("request in a session", in_session(session_command())),
        ("request to end a session", in_session(SessionAsk::End { session: 290 })),
        ("request that is a session", in_session(single())),
        ("request log time", request(Ask::Time)),
        ("request transfer", request(Ask::Transfer { to: Some("b".into()) })),
        ("request snapshot", request(Ask::Snapshot)),
        (
            "request backup",
            request(Ask::Backup { position: Some(last), offset: 300, bytes_max: 1 << 20 }),
        ),
        ("request fate", request(Ask::Fate { instance: 0x1122, position: last })),
        ("answer", answer(Ok(Bytes::from_static(b"done")))),
        ("refusal", answer(Err(refusal()))),
        ("fetch", envelope(Body::Fetch(Box::new(Fetch { id: 12, from: Index(290), last })))),
        ("fetched", fetched(Found::Entries, entries())),
        ("offer", offer(None)),
        ("offer that admits", offer(Some(Membership::of([NodeId(1), NodeId(3)])))),
        ("piece", chunk()),
        ("got", snapshot_ack(Progress::Going)),
        ("gap", snapshot_ack(Progress::Gap)),
        ("got all", snapshot_ack(Progress::Done)),
        ("nothing fetched", fetched(Found::Compacted, Vec::new())),
        ("pre-vote", raft(Message::PreVote { campaign: Term(8), last })),
        ("pre-vote reply", raft(Message::PreVoteReply { campaign: Term(8), granted: true })),
        ("vote", raft(Message::Vote { last, transfer: true })),
        ("vote reply", raft(Message::VoteReply { granted: true })),
        ("heartbeat", raft(Message::Append(append(Vec::new())))),
        ("append", raft(Message::Append(append(entries())))),
        ("append of a session", raft(Message::Append(append(vec![session_entry()])))),
        ("matched", reply(AppendOutcome::Matched(Index(299)))),
        ("mismatch", reply(AppendOutcome::Mismatch { prev: Index(301), hint: last })),
        ("timeout now", raft(Message::TimeoutNow)),
        ("read index", raft(Message::ReadIndex { batch: 10 })),
        ("read index reply", raft(Message::ReadIndexReply { batch: 10, index: Some(Index(0)) })),
        ("read index refused", raft(Message::ReadIndexReply { batch: 10, index: None })),
        ("removed", raft(Message::Removed { index: Index(301) })),
        ("fresh hello", fresh()),
        ("admission", admission()),
        ("newcomer", newcomer(NodeId::default())),
        ("not yet", envelope(Body::NotYet { reason: "no leader".into(), removed: true })),
        ("request add learner", request(Ask::Change(MemberChange::AddLearner { address: at() }))),
        ("request add voter", request(Ask::Change(MemberChange::AddVoter { address: at() }))),
        ("request remove", request(Ask::Change(MemberChange::Remove { name: "a".into() }))),
        ("request replace", request(Ask::Change(replace()))),
        ("request compare", request(Ask::Compare)),
        ("hello with a digest", hello_with_digest()),
        ("newcomer with its level", newcomer_with_level()),
        ("append since level 2", raft(Message::Append(append(since_level_2())))),
        ("hello of one that lost its data", lost()),
        ("newcomer that lost its data", newcomer(NodeId(1))),
        ("old copy", envelope(Body::OldCopy { reason: "opened once, of twice".into() })),
        ("hello with what is committed", hello_with_commit()),
        ("hello with one that has moved", hello_with_moved()),
        ("progress", envelope(Body::Progress { applied: Index(7), is_reply: true })),
        ("profile", envelope(profile(150_000_000, 2))),
        ("request demotion", request(Ask::Change(MemberChange::Demote { name: "b".into() }))),
        ("request indexed command", request(Ask::IndexedCommand(Bytes::from_static(b"put")))),
        ("request query at an index", request(query(Consistency::AtLeast(Index(7))))),
    ]
}

fn offer(admits: Option<Membership>) -> Envelope {
    envelope(Body::Offer(Box::new(Offer {
        transfer: 13,
        position: Position::new(6, 300),
        time: LogTime(1_000),
        membership: Membership::of([NodeId(1), NodeId(2)]),
        terms: vec![(Index(1), Term(1)), (Index(200), Term(6))],
        machine_version: 2,
        codec: "msgpack-named".into(),
        size: 5_000,
        checksum: 0x0102_0304,
        admits,
    })))
}

fn chunk() -> Envelope {
    let bytes = Bytes::from_static(b"state");
    envelope(Body::Piece(Box::new(SnapshotPiece { transfer: 13, offset: 4_096, bytes })))
}

fn snapshot_ack(progress: Progress) -> Envelope {
    envelope(Body::Got(Box::new(Got { transfer: 13, kept: 4_096, progress })))
}

fn hello() -> Envelope {
    envelope(Body::Hello(Box::new(Hello {
        cluster: "orders".into(),
        instance: Some(0x1122),
        name: "a".into(),
        address: "127.0.0.1:7000".into(),
        standing: Standing::Member,
        nonce: 0xfeed,
        term: Term(7),
        durable: Index(300),
        feature_level: 1,
        list_closed: true,
        list: vec![Listed { name: "b".into(), node: NodeId(2) }],
        unresolved: vec!["c:7000".into()],
        ..Hello::default()
    })))
}

fn shutdown_hello() -> Envelope {
    envelope(Body::Hello(Box::new(Hello {
        leaving: true,
        farewell: true,
        full: true,
        ..Hello::default()
    })))
}

fn hello_with_commit() -> Envelope {
    let durable = Index(300);
    let committed = Index(299);
    envelope(Body::Hello(Box::new(Hello { durable, committed, ..Hello::default() })))
}

fn at() -> String {
    "x:4".into()
}

fn replace() -> MemberChange {
    MemberChange::Replace { name: "a".into(), address: at() }
}

fn fresh() -> Envelope {
    envelope(Body::Hello(Box::new(Hello {
        cluster: "orders".into(),
        name: "d".into(),
        address: at(),
        nonce: 0xbeef,
        feature_level: 1,
        joins: Joins::AsLearner,
        named: true,
        ..Hello::default()
    })))
}

fn hello_with_moved() -> Envelope {
    let moved = vec![Moved { node: NodeId(3), address: "c:7001".into() }];
    envelope(Body::Hello(Box::new(Hello { moved, ..Hello::default() })))
}

fn lost() -> Envelope {
    let Body::Hello(hello) = fresh().body else { unreachable!() };
    let lost = Hello { instance: Some(0x1122), former: NodeId(1), ..*hello };
    envelope(Body::Hello(Box::new(lost)))
}

fn newcomer(former: NodeId) -> Envelope {
    envelope(Body::Newcomer(Box::new(Newcomer {
        node: NodeId(4),
        name: "d".into(),
        address: at(),
        joins: Joins::AsVoter,
        named: true,
        feature_level: 0,
        former,
        expected: false,
    })))
}

fn newcomer_with_level() -> Envelope {
    let node = NodeId(4);
    let feature_level = 2;
    envelope(Body::Newcomer(Box::new(Newcomer { node, feature_level, ..Newcomer::default() })))
}

fn hello_with_digest() -> Envelope {
    envelope(Body::Hello(Box::new(Hello {
        feature_level: 3,
        level_in_use: 2,
        machine_version: 4,
        digest: Some(Digest { index: Index(300), value: 0x0102_0304_0506_0708 }),
        ..Hello::default()
    })))
}

/// Entries that need feature level 2: a membership with per-node levels, and a digest request.
fn since_level_2() -> Vec<Entry> {
    let node = |level| Node { level, ..Node::default() };
    let nodes = [(NodeId(1), node(2)), (NodeId(2), node(3))].into();
    let members = Membership { nodes, level: 2, ..Membership::of([NodeId(1), NodeId(2)]) };
    let entry =
        |(index, payload)| Entry { term: Term(7), index: Index(index), time: LogTime(1), payload };
    let payloads = [Payload::Membership(Box::new(members)), Payload::Digest];
    (301..).zip(payloads).map(entry).collect()
}

/// Admits a learner that will replace the voter.
fn admission() -> Envelope {
    let mut members = membership();
    members.learners.insert(NodeId(4));
    members.nodes.insert(NodeId(4), Node { name: "d".into(), address: at(), level: 0 });
    members.wishes.insert(NodeId(4), Some(NodeId(1)));
    let Body::Genesis(genesis) = genesis().body else { unreachable!() };
    let admission = Admission { membership: members, genesis: *genesis };
    envelope(Body::Admission(Box::new(admission)))
}

fn membership() -> Membership {
    let mut membership = Membership::of([NodeId(1)]);
    let node = Node { name: "a".into(), address: "x:1".into(), level: 0 };
    membership.nodes.insert(NodeId(1), node);
    membership
}

fn genesis() -> Envelope {
    envelope(Body::Genesis(Box::new(Genesis {
        cluster: "orders".into(),
        instance: 0x1122,
        position: Position::new(1, 1),
        membership: membership(),
        machine_version: 2,
        codec: "raw".into(),
        content: Bytes::from_static(b"zero"),
    })))
}

fn query(consistency: Consistency) -> Ask {
    Ask::Query { query: Bytes::from_static(b"get"), consistency }
}

fn in_session(ask: SessionAsk) -> Envelope {
    request(Ask::Session(ask))
}

fn session_command() -> SessionAsk {
    SessionAsk::Command { session: 290, number: 4, command: Bytes::from_static(b"set") }
}

fn single() -> SessionAsk {
    SessionAsk::Single { key: 290, until: 5_000_000_000, command: Bytes::from_static(b"set") }
}

fn session_entry() -> Entry {
    let payload = Payload::Session(Bytes::from_static(b"of a session"));
    Entry { term: Term(7), index: Index(301), time: LogTime(1000), payload }
}

fn request(ask: Ask) -> Envelope {
    envelope(Body::Request(Box::new(Request { id: 11, timeout_ms: 1000, hops: 1, ask })))
}

fn answer(result: Result<Bytes, Refusal>) -> Envelope {
    envelope(Body::Answer(Box::new(Answer { id: 11, result })))
}

fn refusal() -> Refusal {
    Refusal {
        code: "ENOTLEADER".into(),
        message: "not the leader".into(),
        leader: Some(("b".into(), "x:2".into())),
        outcome: Outcome::Unknown,
        position: Some((0x1122, Position::new(7, 301))),
    }
}

fn fetched(found: Found, entries: Vec<Entry>) -> Envelope {
    let prev = Position::new(6, 300);
    envelope(Body::Fetched(Box::new(Fetched { id: 12, found, prev, entries })))
}

fn append(entries: Vec<Entry>) -> Append {
    Append { seq: 8, round: Round(9), prev: Position::new(6, 300), entries, commit: Index(299) }
}

fn entries() -> Vec<Entry> {
    let payloads = [
        Payload::Noop,
        Payload::Command(Bytes::from_static(b"set")),
        Payload::Membership(Box::new(membership())),
        Payload::Unknown { kind: 900, body: Bytes::from_static(b"?") },
    ];
    let entry =
        |(index, payload)| Entry { term: Term(7), index: Index(index), time: LogTime(1), payload };
    (301..).zip(payloads).map(entry).collect()
}
