//! No sequence of inputs makes a node panic or break its invariants, under any options. The inputs
//! include forged messages with absurd numbers, unsolicited replies, membership entries, entries of
//! unknown kinds and late disk results. A node may stop only if it must not continue.

use bytes::Bytes;
use proptest::{collection::vec, prelude::*};
use skiff_core::{
    Append, AppendOutcome, AppendReply, Entry, Fatal, Index, Input, LoadError, LogTime, Membership,
    Message, NodeId, Options, Payload, Position, Round, Term, Token,
};

use crate::common::{
    Cluster, MS,
    craft::{joint, log},
};

const ME: NodeId = NodeId(1);

/// Generates small numbers, which often match each other, and extreme values.
fn number() -> impl Strategy<Value = u64> {
    prop_oneof![12 => 0_u64..8, 1 => Just(u64::MAX), 1 => Just(u64::MAX - 1), 1 => any::<u64>()]
}

fn node() -> impl Strategy<Value = NodeId> {
    (1_u128..6).prop_map(NodeId)
}

fn nodes() -> impl Strategy<Value = Vec<NodeId>> {
    vec(node(), 0..4)
}

fn position() -> impl Strategy<Value = Position> {
    (number(), number()).prop_map(|(term, index)| Position::new(term, index))
}

fn membership() -> impl Strategy<Value = Membership> {
    (nodes(), nodes()).prop_map(|(outgoing, incoming)| joint(&outgoing, &incoming))
}

fn payload() -> impl Strategy<Value = Payload> {
    prop_oneof![
        4 => vec(any::<u8>(), 0..9).prop_map(|bytes| Payload::Command(bytes.into())),
        2 => Just(Payload::Noop),
        2 => membership().prop_map(|one| Payload::Membership(Box::new(one))),
        1 => Just(Payload::Digest),
        1 => (6_u32..).prop_map(|kind| Payload::Unknown { kind, body: Bytes::new() }),
    ]
}

/// Entries that follow `prev`, mostly.
fn entries(prev: Position) -> impl Strategy<Value = Vec<Entry>> {
    let one = (payload(), number(), prop_oneof![9 => Just(0_u64), 1 => number()]);
    vec(one, 0..4).prop_map(move |made| {
        let made = (1..).zip(made);
        made.map(|(step, (payload, term, off))| Entry {
            term: Term(term.max(prev.term.0)),
            index: Index(prev.index.0.wrapping_add(step).wrapping_add(off)),
            time: LogTime(off),
            payload,
        })
        .collect()
    })
}

fn append() -> impl Strategy<Value = Message> {
    (number(), number(), position(), number())
        .prop_flat_map(|(seq, round, prev, commit)| {
            (Just((seq, Round(round), prev, Index(commit))), entries(prev))
        })
        .prop_map(|((seq, round, prev, commit), entries)| {
            Message::Append(Append { seq, round, prev, entries, commit })
        })
}

fn append_reply() -> impl Strategy<Value = Message> {
    let outcome = prop_oneof![
        number().prop_map(|index| AppendOutcome::Matched(Index(index))),
        (number(), position())
            .prop_map(|(prev, hint)| AppendOutcome::Mismatch { prev: Index(prev), hint }),
    ];
    (number(), number(), number(), outcome).prop_map(|(seq, round, last, outcome)| {
        let round = Round(round);
        let last = Index(last);
        Message::AppendReply(AppendReply { seq, round, last, outcome })
    })
}

fn message() -> impl Strategy<Value = Message> {
    prop_oneof![
        6 => append(),
        6 => append_reply(),
        1 => (number(), position())
            .prop_map(|(campaign, last)| Message::PreVote { campaign: Term(campaign), last }),
        2 => (number(), any::<bool>()).prop_map(|(campaign, granted)| {
            Message::PreVoteReply { campaign: Term(campaign), granted }
        }),
        2 => (position(), any::<bool>()).prop_map(|(last, transfer)| Message::Vote { last, transfer }),
        3 => any::<bool>().prop_map(|granted| Message::VoteReply { granted }),
        1 => Just(Message::TimeoutNow),
        1 => number().prop_map(|batch| Message::ReadIndex { batch }),
        1 => (number(), proptest::option::of(number())).prop_map(|(batch, index)| {
            Message::ReadIndexReply { batch, index: index.map(Index) }
        }),
    ]
}

/// One thing that happens to the node.
#[derive(Clone, Debug)]
enum Step {
    /// A message in the node's own term plus this offset.
    Receive(NodeId, u64, Message),
    /// A message in exactly this term.
    ReceiveInTerm(NodeId, u64, Message),
    /// The node's deadline expires.
    Due,
    Pass(u64),
    /// This step and the next three complete a request to the disk, state machine or store.
    Persist,
    Refuse,
    Applied,
    Loaded(u8),
    Propose(u64),
    Read,
    Cancel(u64),
    Unreachable(NodeId),
    Members(Membership),
    Restart,
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        16 => (node(), 0_u64..2, message()).prop_map(|(from, up, m)| Step::Receive(from, up, m)),
        4 => (node(), number(), message())
            .prop_map(|(from, term, m)| Step::ReceiveInTerm(from, term, m)),
        6 => Just(Step::Due),
        2 => (0_u64..400).prop_map(Step::Pass),
        6 => Just(Step::Persist),
        1 => Just(Step::Refuse),
        2 => Just(Step::Applied),
        2 => (0_u8..4).prop_map(Step::Loaded),
        3 => number().prop_map(Step::Propose),
        2 => Just(Step::Read),
        1 => (0_u64..40).prop_map(Step::Cancel),
        1 => node().prop_map(Step::Unreachable),
        1 => membership().prop_map(Step::Members),
        1 => Just(Step::Restart),
    ]
}

fn options() -> impl Strategy<Value = Options> {
    any::<[bool; 5]>().prop_map(|[pre_vote, check_quorum, refuse_while_led, noop, fixed]| Options {
        pre_vote,
        check_quorum,
        refuse_while_led,
        noop,
        fixed_membership: fixed,
    })
}

/// The node's initial options, log and membership, and which of its lanes are slow.
type Beginning = (Options, Vec<u64>, Membership, [bool; 4]);

fn beginning() -> impl Strategy<Value = Beginning> {
    let terms = vec(1_u64..4, 0..6).prop_map(|mut terms| {
        terms.sort_unstable();
        terms
    });
    (options(), terms, membership(), any::<[bool; 4]>())
}

fn begin((options, terms, membership, slow): Beginning) -> Cluster {
    let mut founded = membership;
    // The node must always exist, so list it as a learner.
    founded.learners.insert(ME);
    founded.nodes.entry(ME).or_default();
    let mut cluster = Cluster::founded(founded, |config| {
        config.options = options;
        if slow[3] {
            config.cache_bytes = 80;
            config.append_bytes = 80;
            config.write_bytes = 80;
            config.apply_bytes = 80;
            config.window_messages = 1;
            config.uncommitted_bytes = 300;
        }
    });
    cluster.put(ME, terms.last().copied().unwrap_or(0), None, log(&terms));
    let member = cluster.member(ME);
    [member.slow_disk, member.slow_machine, member.slow_loads] = [slow[0], slow[1], slow[2]];
    cluster.may_stop = true;
    cluster.start(ME);
    cluster.drain(ME);
    cluster
}

fn act(cluster: &mut Cluster, step: Step, token: u64) {
    let term = cluster.raft(ME).term().0;
    match step {
        Step::Receive(from, up, message) => {
            cluster.receive_crafted(from, ME, term.saturating_add(up), message)
        }
        Step::ReceiveInTerm(from, term, message) => {
            cluster.receive_crafted(from, ME, term, message)
        }
        Step::Due => cluster.time_out(ME),
        Step::Pass(ms) => {
            cluster.now = cluster.now.after(ms * MS);
            cluster.step(ME, Input::Timeout);
        }
        Step::Persist => cluster.persist(ME),
        Step::Refuse => {
            if let Some(write) = cluster.member(ME).pending.take() {
                let fault = skiff_core::Fault::WriteRefused { write: write.id };
                cluster.step(ME, Input::Fault(fault));
            }
        }
        Step::Applied => cluster.finish_apply(ME),
        Step::Loaded(how) => load(cluster, how),
        Step::Propose(time) => {
            let payload = Payload::Command(Bytes::from_static(b"x"));
            let token = Token(token);
            let time = LogTime(time);
            cluster.step(ME, Input::Propose { token, payload, time });
        }
        Step::Read => cluster.read(ME, token),
        Step::Cancel(token) => cluster.step(ME, Input::Cancel { token: Token(token) }),
        Step::Unreachable(node) => cluster.step(ME, Input::Unreachable { node }),
        Step::Members(membership) => {
            cluster.step(ME, Input::SetMembership { membership: Box::new(membership) })
        }
        Step::Restart => {
            cluster.crash(ME);
            cluster.start(ME);
            cluster.drain(ME);
        }
    }
}

/// Answers a load with the requested entries, with one of them, with an error if that is not fatal,
/// or with unrelated entries.
fn load(cluster: &mut Cluster, how: u8) {
    let applied = cluster.raft(ME).status().applied;
    let member = cluster.member(ME);
    let Some(wanted) = member.wanted.pop_front() else { return };
    let found = member.store.read(wanted.from, wanted.to, wanted.bytes_max);
    let result = match how {
        0 if wanted.from <= applied => Err(LoadError::Compacted),
        1 => found.map(|entries| entries.into_iter().take(1).collect()),
        _ => found,
    };
    cluster.step(ME, Input::Loaded { load: wanted.load, result });
}

/// Runs all steps, checks the invariants after each, and returns the cluster.
fn live(beginning: Beginning, steps: Vec<Step>) -> Result<Cluster, TestCaseError> {
    let mut cluster = begin(beginning);
    for (token, step) in (0..).zip(steps) {
        act(&mut cluster, step, token);
        let raft = cluster.raft(ME);
        prop_assert_eq!(raft.check_invariants(), Ok(()));
        let Some(stopped) = &cluster.members[&ME].stopped else { continue };
        prop_assert!(
            matches!(stopped, Fatal::CommittedConflict { .. } | Fatal::UnknownEntry { .. }),
            "{}",
            stopped
        );
    }
    Ok(cluster)
}

/// `SKIFF_CASES` sets the number of test cases.
fn cases() -> u32 {
    std::env::var("SKIFF_CASES").ok().and_then(|text| text.parse().ok()).unwrap_or(300)
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: cases(),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn node_survives_arbitrary_input_sequences(beginning in beginning(), steps in vec(step(), 1..60)) {
        live(beginning, steps)?;
    }

    /// A node that stops answers every pending request.
    #[test]
    fn stopped_node_leaves_no_request_unanswered(beginning in beginning(), mut steps in vec(step(), 1..40)) {
        // The core cannot answer requests that are lost in a crash.
        steps.retain(|step| !matches!(step, Step::Restart));
        let asked: Vec<u64> = (0..)
            .zip(&steps)
            .filter(|(_, step)| matches!(step, Step::Propose(_) | Step::Read))
            .map(|(token, _)| token)
            .collect();
        let gone = |token: u64| steps.iter().any(|s| matches!(s, Step::Cancel(t) if *t == token));
        let mut cluster = live(beginning, steps.clone())?;
        cluster.step(ME, Input::Fault(skiff_core::Fault::StoreFailed));
        let member = &cluster.members[&ME];
        for token in asked.into_iter().filter(|token| !gone(*token)) {
            let token = Token(token);
            let answered = member.answered.contains_key(&token) || member.reads.contains_key(&token);
            prop_assert!(answered, "{token} waits for ever");
        }
    }

    /// Every kind of payload decodes to the value that was encoded.
    #[test]
    fn payload_encoding_round_trips(payload in payload()) {
        prop_assert_eq!(Payload::from_parts(payload.kind(), payload.body()), Ok(payload));
    }

    /// Arbitrary bytes are rejected, or decode to a payload that encodes to the same bytes. The
    /// exception is a membership, which is always encoded in one canonical order.
    #[test]
    fn arbitrary_bytes_are_a_payload_or_refused(kind in 0_u32..5, bytes in vec(any::<u8>(), 0..120)) {
        let bytes = Bytes::from(bytes);
        if let Ok(payload) = Payload::from_parts(kind, bytes.clone()) {
            prop_assert_eq!(payload.kind(), kind);
            match &payload {
                Payload::Membership(_) => {
                    prop_assert_eq!(Payload::from_parts(kind, payload.body()), Ok(payload.clone()));
                }
                _ => prop_assert_eq!(payload.body(), bytes),
            }
        }
    }

    /// Every byte of an encoded membership is significant, and no declared length is trusted.
    #[test]
    fn corrupt_membership_is_rejected_or_decodes_consistently(one in membership(), at in any::<proptest::sample::Index>(), to in any::<u8>()) {
        let mut bytes = one.encode();
        let at = at.index(bytes.len());
        bytes[at] = to;
        if let Ok(other) = Membership::decode(&bytes) {
            prop_assert!(other.members().all(|id| other.nodes.contains_key(&id)));
        }
        for end in 0..bytes.len() {
            let _ = Membership::decode(&bytes[..end]);
        }
    }
}
