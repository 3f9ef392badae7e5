//! The kinds of state machine, and how entries are applied to them.

use std::io::Read;

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff_core::{Entry, Membership, NodeId, Payload};
use skiff_replica::{
    Applier, Apply, At, Batch, Checkpoint, Encoded, Index, InstanceId, Limits, MachineError,
    MachineFormat, Malformed, Opened, Position, Raw, SessionEntry, SessionId, SnapshotWriter,
    Snapshots, StateMachine, Stateless, Token,
};

use crate::fixtures::{Sum, checkpoint, entry};

fn command(index: u64, command: impl Encoded) -> Entry {
    entry(index, Payload::Command(command.encode().expect("it can be encoded")))
}

fn apply(entries: Vec<Entry>, tokens: &[(u64, u64)]) -> Apply {
    let tokens = tokens.iter().map(|(index, token)| (Index(*index), Token(*token))).collect();
    Apply { entries, tokens }
}

#[test]
fn commands_are_applied_in_order_and_only_waiting_callers_get_their_responses() {
    let mut applier = Applier::new(Sum::default());
    let mut responses = Vec::new();
    let entries = vec![
        entry(1, Payload::Noop),
        command(2, 10),
        entry(3, Payload::Membership(Membership::default().into())),
        command(4, 20),
        command(5, 30),
    ];
    let result = applier.apply(&apply(entries, &[(2, 7), (5, 8)]), &mut responses);
    assert_eq!(result, Ok(Index(5)));
    assert_eq!(responses, [(Token(7), 10), (Token(8), 60)]);
    assert_eq!(applier.applied(), Index(5));
}

#[test]
fn applier_skips_duplicate_entries_and_rejects_gaps() {
    let mut applier = Applier::new(Sum::default());
    let mut responses = Vec::new();
    let first = vec![command(1, 1), command(2, 2)];
    assert_eq!(applier.apply(&apply(first.clone(), &[]), &mut responses), Ok(Index(2)));
    assert_eq!(applier.apply(&apply(first, &[(2, 1)]), &mut responses), Ok(Index(2)));
    let overlapping = vec![command(2, 2), command(3, 3)];
    assert_eq!(applier.apply(&apply(overlapping, &[(3, 4)]), &mut responses), Ok(Index(3)));
    assert_eq!(applier.machine().value, 6);
    assert_eq!(responses, [(Token(4), 6)]);
    let gap = applier.apply(&apply(vec![command(5, 5)], &[]), &mut responses);
    assert_eq!(gap.expect_err("4 is missing").index, Index(4));
}

#[test]
fn panic_reports_the_index_and_poisons_the_state_machine() {
    let mut applier = Applier::new(Sum::default());
    let mut responses = Vec::new();
    let entries = vec![command(1, 1), command(2, 666), command(3, 3)];
    let error = applier.apply(&apply(entries, &[(1, 1)]), &mut responses).expect_err("it panics");
    assert_eq!(error.index, Index(2));
    assert!(error.cause.reason.contains("no evil"), "{error}");
    assert!(responses.is_empty(), "nothing of a failed batch is answered");
    assert_eq!(applier.applied(), Index(0));
    let again = applier.apply(&apply(vec![command(1, 1)], &[]), &mut responses);
    assert_eq!(again, Err(error));
    assert!(applier.capture().is_err());
}

#[test]
fn undecodable_command_fails_validation_and_fails_apply() {
    for (nonsense, is_refused) in [(&b"\xc1"[..], true), (b"\x01\x02", true), (b"\x01", false)] {
        assert_eq!(i64::check(&Bytes::from_static(nonsense)).is_err(), is_refused);
    }
    let mut applier = Applier::new(Sum::default());
    let bad = entry(1, Payload::Command(Bytes::from_static(b"\xc1")));
    let error = applier.apply(&apply(vec![bad], &[]), &mut Vec::new()).expect_err("nonsense");
    assert_eq!(error.index, Index(1));
}

#[test]
fn an_entry_of_an_unknown_kind_is_never_skipped() {
    let mut applier = Applier::new(Sum::default());
    let unknown = entry(2, Payload::Unknown { kind: 77, body: Bytes::new() });
    let error = applier.apply(&apply(vec![command(1, 1), unknown], &[]), &mut Vec::new());
    let error = error.expect_err("it is not known");
    assert_eq!(error.index, Index(2));
    assert!(error.cause.reason.contains("77"), "{error}");
}

#[test]
fn a_state_that_is_captured_can_be_restored() {
    let mut applier = Applier::new(Sum::default());
    applier.apply(&apply(vec![command(1, 41)], &[]), &mut Vec::new()).expect("it applies");
    let content = applier.capture().expect("it captures");
    let mut other = Applier::new(Sum::default());
    other.restore(&content, checkpoint(1)).expect("it restores");
    assert_eq!(other.machine().value, 41);
    assert_eq!(other.applied(), Index(1));
    other.apply(&apply(vec![command(2, 1)], &[]), &mut Vec::new()).expect("it goes on");
    assert_eq!(other.machine().value, 42);
    assert!(other.restore(b"\xc1", checkpoint(3)).is_err());
    assert!(other.apply(&apply(vec![command(3, 1)], &[]), &mut Vec::new()).is_err());
}

#[test]
fn apply_context_is_deterministic_and_unique_per_command() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Recorder(Vec<(u64, u64, u64, u64)>);
    impl StateMachine for Recorder {
        type Command = Raw;
        type Response = u64;
        fn apply(&mut self, _: Raw, at: At) -> u64 {
            self.0.push((at.index.0, at.term.0, at.time.0, at.random));
            at.random
        }
    }
    let entries: Vec<_> = (2..200).map(|index| command(index, Raw::from("x"))).collect();
    let reported = |instance| {
        let mut applier = Applier::new(Recorder::default());
        let content = applier.capture().expect("it captures");
        let checkpoint = Checkpoint::new(
            InstanceId(instance),
            NodeId(1),
            Position::new(1, 1),
            Membership::default(),
        );
        applier.restore(&content, checkpoint).expect("it restores");
        for chunk in entries.chunks(7) {
            let apply = apply(chunk.to_vec(), &[]);
            applier.apply(&apply, &mut Vec::new()).expect("it applies");
        }
        applier.machine().0.clone()
    };
    let mut one = reported(1);
    assert_eq!(one, reported(1));
    assert_eq!((one[0].0, one[0].1, one[0].2), (2, 1, 20));
    assert_ne!(one, reported(2));
    one.sort_by_key(|reported| reported.3);
    one.dedup_by_key(|reported| reported.3);
    assert_eq!(one.len(), 198);
}

#[test]
fn node_without_a_state_machine_responds_with_the_index() {
    let mut applier = Applier::new(Stateless);
    let mut responses = Vec::new();
    let apply = apply(vec![command(1, Raw::from("some command"))], &[(1, 3)]);
    applier.apply(&apply, &mut responses).expect("it applies");
    assert_eq!(responses, [(Token(3), 1)]);
}

/// A snapshot and commands written before a field was added are read; newer ones are refused.
#[test]
fn struct_gains_field() {
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Old {
        value: i64,
    }
    #[derive(Serialize, Deserialize)]
    struct OldCommand {
        by: i64,
    }
    #[derive(Clone, Default, Serialize, Deserialize)]
    struct Grown {
        #[serde(default)]
        name: String,
        value: i64,
        #[serde(default)]
        count: u64,
    }
    #[derive(Serialize, Deserialize)]
    struct GrownCommand {
        #[serde(default)]
        twice: bool,
        by: i64,
    }
    impl StateMachine for Old {
        type Command = OldCommand;
        type Response = i64;
        fn apply(&mut self, command: OldCommand, _: At) -> i64 {
            self.value += command.by;
            self.value
        }
    }
    impl StateMachine for Grown {
        type Command = GrownCommand;
        type Response = i64;
        const VERSION: u32 = 1;
        fn apply(&mut self, command: GrownCommand, _: At) -> i64 {
            self.value += if command.twice { 2 * command.by } else { command.by };
            self.count += 1;
            self.value
        }
        fn upgrade(&mut self, from: u32) {
            self.name = format!("was {from}");
        }
    }
    let mut old = Applier::new(Old::default());
    let entries = vec![command(1, OldCommand { by: 5 })];
    old.apply(&apply(entries, &[]), &mut Vec::new()).expect("it applies");
    let content = old.capture().expect("it captures");
    let mut grown = Applier::new(Grown::default());
    grown.restore(&content, checkpoint(1)).expect("it reads the old state");
    let entries =
        vec![command(2, OldCommand { by: 6 }), command(3, GrownCommand { twice: true, by: 1 })];
    grown.apply(&apply(entries, &[]), &mut Vec::new()).expect("it reads both");
    assert_eq!((grown.machine().value, grown.machine().count), (13, 2));
    assert_eq!(grown.machine().name, "was 0");
    let mut content = Vec::new();
    grown.view(Index(3)).expect("it gives a view")(&mut content).expect("it is written");
    grown.restore(&content, checkpoint(3).with_version(1)).expect("it reads its own state");
    assert_eq!(grown.machine().count, 2);
    assert_eq!(MachineFormat::of::<Grown>().version, 1);
    assert_eq!(MachineFormat::of::<Old>().codec, MachineFormat::of::<Grown>().codec);
}

/// A type with an encoding of its own, which serde does not know.
#[derive(Debug, PartialEq)]
struct Byte(u8);

impl Encoded for Byte {
    fn encode(&self) -> Result<Bytes, Malformed> {
        Ok(Bytes::copy_from_slice(&[self.0]))
    }

    fn decode(bytes: &Bytes) -> Result<Self, Malformed> {
        match bytes[..] {
            [byte] => Ok(Self(byte)),
            _ => Err(Malformed::new("a byte is one byte")),
        }
    }
}

/// A durable state machine that stores its checkpoint and applies a batch in one transaction.
#[derive(Default)]
struct Engine<S> {
    bytes: Vec<u8>,
    checkpoint: Option<Vec<u8>>,
    stored: Vec<Bytes>,
    /// The version of the state machine that wrote the restored snapshot.
    given: u32,
    transactions: usize,
    forgets_to_answer: bool,
    _store: std::marker::PhantomData<S>,
}

impl<S: Send + Sync + 'static> StateMachine for Engine<S> {
    type Command = Byte;
    type Response = u64;
    const VERSION: u32 = 4;

    fn apply(&mut self, Byte(byte): Byte, _: At) -> u64 {
        self.bytes.push(byte);
        self.bytes.len() as u64
    }
}

impl<S: Send + Sync + 'static> Snapshots for Engine<S> {
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        while let Some((command, at)) = batch.next_command()? {
            let response = self.apply(command, at);
            if !self.forgets_to_answer {
                batch.respond(response);
            }
        }
        self.transactions += 1;
        self.stored.push(batch.stored()?);
        Ok(())
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        let bytes = self.bytes.clone();
        Ok(Box::new(move |to| to.write_all(&bytes)))
    }

    fn restore(
        &mut self,
        from: &mut dyn Read,
        of: u32,
        checkpoint: Checkpoint,
    ) -> Result<(), MachineError> {
        self.given = of;
        self.bytes.clear();
        from.read_to_end(&mut self.bytes)?;
        self.stored.clear();
        self.checkpoint = Some(checkpoint.encode().to_vec());
        Ok(())
    }

    fn opened_at(&self) -> Opened {
        let checkpoint =
            self.checkpoint.as_ref().and_then(|checkpoint| Checkpoint::decode(checkpoint).ok());
        let stored = self.stored.clone();
        checkpoint
            .map_or(Opened::Empty, |checkpoint| Opened::At { mark: Box::new(checkpoint), stored })
    }
}

#[test]
fn engine_applies_a_whole_batch_exactly_once() {
    let mut applier = Applier::new(Engine::<String>::default());
    applier.restore(b"ab", checkpoint(1).with_version(3)).expect("it restores");
    assert_eq!(applier.machine().given, 3);
    let Opened::At { mark: kept, .. } = applier.machine().opened_at() else { panic!("no mark") };
    assert_eq!(kept.version, 4, "what it keeps is its own");
    let mut responses = Vec::new();
    let entries = vec![command(2, Byte(b'c')), command(3, Byte(b'd'))];
    applier.apply(&apply(entries.clone(), &[(3, 1)]), &mut responses).expect("it applies");
    assert_eq!(responses, [(Token(1), 4)]);
    assert_eq!(applier.machine().transactions, 1);
    let Engine { bytes, checkpoint, stored, .. } = applier.machine();
    let kept = Engine::<String> {
        bytes: bytes.clone(),
        checkpoint: checkpoint.clone(),
        stored: stored.clone(),
        ..Engine::default()
    };
    let mut reopened = Applier::new(kept);
    assert_eq!(reopened.applied(), Index(3));
    reopened.apply(&apply(entries, &[]), &mut responses).expect("it has them");
    assert_eq!(reopened.machine().bytes, b"abcd");
}

#[test]
fn engine_that_omits_a_response_fails_the_apply() {
    let engine = Engine::<()> { forgets_to_answer: true, ..Engine::default() };
    let mut applier = Applier::new(engine);
    let error = applier.apply(&apply(vec![command(1, Byte(1))], &[(1, 1)]), &mut Vec::new());
    assert!(error.expect_err("a caller waits").cause.reason.contains("unanswered"));
}

/// A remote state machine: each call to it carries as many commands as allowed.
#[derive(Default)]
struct Far(Vec<Vec<u64>>);

impl StateMachine for Far {
    type Command = Byte;
    type Response = u64;

    fn apply(&mut self, Byte(byte): Byte, _: At) -> u64 {
        byte.into()
    }
}

impl Snapshots for Far {
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        loop {
            let commands = batch.next_commands()?;
            if commands.is_empty() {
                return Ok(());
            }
            self.0.push(commands.iter().map(|(_, at)| at.index.0).collect());
            for (command, at) in commands {
                let response = self.apply(command, at);
                batch.respond_to(at.index, response);
            }
        }
    }

    fn snapshot(&self) -> Result<SnapshotWriter, MachineError> {
        Ok(Box::new(|_| Ok(())))
    }

    fn restore(&mut self, _: &mut dyn Read, _: u32, _: Checkpoint) -> Result<(), MachineError> {
        Ok(())
    }
}

#[test]
fn commands_are_taken_together_only_up_to_a_retry_or_another_kind_of_entry() {
    let limits = Limits { sessions: 10, bytes: 1000 };
    let begin = SessionEntry::Begin { timeout: 1_000_000, limits };
    let in_session = |index| {
        let command = Byte(40).encode().expect("a byte is bytes");
        let content = SessionEntry::Command { session: SessionId(3), number: 1, command };
        entry(index, Payload::Session(content.encode()))
    };
    let entries = vec![
        command(1, Byte(10)),
        command(2, Byte(20)),
        entry(3, Payload::Session(begin.encode())),
        in_session(4),
        in_session(5),
        command(6, Byte(60)),
        entry(7, Payload::Noop),
        command(8, Byte(80)),
    ];
    let callers = (1..=8).filter(|index| *index != 7);
    let tokens: Vec<(u64, u64)> = callers.map(|index| (index, index + 100)).collect();
    let mut applier = Applier::new(Far::default());
    let mut responses = Vec::new();
    assert_eq!(applier.apply(&apply(entries, &tokens), &mut responses), Ok(Index(8)));
    assert_eq!(applier.machine().0, [vec![1, 2], vec![4], vec![6], vec![8]]);
    let reported = [(101, 10), (102, 20), (106, 60), (108, 80)];
    assert_eq!(responses, reported.map(|(token, response)| (Token(token), response)));
    let answers = applier.take_answers();
    assert_eq!(answers.len(), 3);
    assert_eq!(answers[1].result, answers[2].result, "a command of a session is executed once");
}

#[test]
fn checkpoint_round_trips_and_rejects_invalid_bytes() {
    let checkpoint = checkpoint(7);
    assert_eq!(Checkpoint::decode(&checkpoint.encode()), Ok(checkpoint.clone()));
    let mut newer = checkpoint.encode().to_vec();
    newer[0] = 9;
    let error = Checkpoint::decode(&newer).expect_err("a newer one");
    assert!(error.reason.contains('9'), "{error}");
    for short in 0..newer.len() {
        assert!(Checkpoint::decode(&checkpoint.encode()[..short]).is_err());
    }
}

#[test]
fn raw_bytes_are_not_copied() {
    let bytes = Bytes::from(vec![1, 2, 3]);
    let Raw(decoded) = Raw::decode(&bytes).expect("any bytes are raw bytes");
    assert_eq!(decoded.as_ptr(), bytes.as_ptr());
    assert_eq!(Raw(decoded).encode().expect("it is bytes").as_ptr(), bytes.as_ptr());
}
