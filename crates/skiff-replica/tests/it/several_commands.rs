//! `Batch::next_commands` gives the results of `next_command`, in fewer calls.

use std::io::Read;

use bytes::Bytes;
use fastrand::Rng;
use skiff_core::{Entry, LogTime, Payload};
use skiff_replica::{
    Applier, Apply, At, Batch, Checkpoint, Encoded, KeyUse, Limits, MachineError, SessionEntry,
    SessionId, SnapshotWriter, Snapshots, StateMachine, Token,
};

use crate::fixtures::entry;

const LIMITS: Limits = Limits { sessions: 12, bytes: 40 };

#[derive(Default)]
enum Taking {
    #[default]
    OneByOne,
    Together,
    /// Sometimes ends the batch among the commands that it has taken.
    EndingEarly(Rng),
    Backwards,
}

#[derive(Default)]
struct Recorder {
    taking: Taking,
    applied: Vec<u64>,
    calls: usize,
    panics_at: Option<u64>,
}

impl StateMachine for Recorder {
    type Command = u64;
    type Response = usize;

    fn apply(&mut self, command: u64, _: At) -> usize {
        assert_ne!(Some(command), self.panics_at);
        self.applied.push(command);
        self.applied.len()
    }
}

impl Snapshots for Recorder {
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        loop {
            let mut commands = match self.taking {
                Taking::OneByOne => Vec::from_iter(batch.next_command()?),
                _ => batch.next_commands()?,
            };
            if commands.is_empty() {
                return Ok(());
            }
            self.calls += 1;
            if matches!(self.taking, Taking::Backwards) {
                commands.reverse();
            }
            for (command, at) in commands {
                batch.respond_to(at.index, self.apply(command, at));
                if let Taking::EndingEarly(rng) = &mut self.taking
                    && rng.u8(..5) == 0
                {
                    batch.end_after(at.index);
                    return Ok(());
                }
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

fn keyed(key: u64, fingerprint: u64, limits: Limits, command: Bytes) -> SessionEntry {
    let key = KeyUse { session: SessionId::drawn(key), fingerprint, lifetime: 40 };
    SessionEntry::Keyed { key, limits, command }
}

/// Few keys, sessions and numbers, so that repetitions, expiries and both limits are frequent.
fn generate(rng: &mut Rng) -> Vec<Entry> {
    let mut sessions = vec![SessionId(1)];
    let mut entries = Vec::new();
    for index in 1..=200_u64 {
        let command = index.encode().unwrap();
        let session = sessions[rng.usize(sessions.len().saturating_sub(3)..sessions.len())];
        let content = match rng.u8(..20) {
            0 => {
                sessions.push(SessionId(index));
                SessionEntry::Begin { timeout: rng.u64(5..50), limits: LIMITS }
            }
            1 if rng.bool() => SessionEntry::End { session },
            1..8 => SessionEntry::Command { session, number: index / 4 + rng.u64(..3), command },
            8..18 => keyed(rng.u64(..30), rng.u64(..2), LIMITS, command),
            _ => {
                entries.push(Entry {
                    time: LogTime(index),
                    ..entry(index, Payload::Command(command))
                });
                continue;
            }
        };
        let payload = Payload::Session(content.encode());
        entries.push(Entry { time: LogTime(index), ..entry(index, payload) });
    }
    entries
}

/// Applies all entries, each with a caller. Also returns the responses to the plain commands.
fn run(taking: Taking, entries: &[Entry]) -> (Applier<Recorder>, Vec<(Token, usize)>) {
    let mut applier = Applier::new(Recorder { taking, ..Recorder::default() });
    let mut responses = Vec::new();
    let mut rest = entries.to_vec();
    while !rest.is_empty() {
        let tokens = rest.iter().map(|entry| (entry.index, Token(entry.index.0))).collect();
        let last = applier.apply(&Apply { entries: rest.clone(), tokens }, &mut responses).unwrap();
        rest.retain(|entry| entry.index > last);
    }
    (applier, responses)
}

fn new_keys(count: u64) -> Vec<Entry> {
    let limits = Limits { sessions: count, bytes: 1000 };
    let content = |index: u64| keyed(index, 0, limits, index.encode().unwrap()).encode();
    (1..=count).map(|index| entry(index, Payload::Session(content(index)))).collect()
}

#[test]
fn results_and_sessions_are_those_of_commands_taken_one_by_one() {
    for seed in 0..200 {
        let entries = generate(&mut Rng::with_seed(seed));
        for taking in [Taking::Together, Taking::EndingEarly(Rng::with_seed(seed))] {
            let (mut expected, expected_responses) = run(Taking::OneByOne, &entries);
            let (mut found, responses) = run(taking, &entries);
            assert_eq!(found.machine().applied, expected.machine().applied, "seed {seed}");
            assert_eq!(responses, expected_responses, "seed {seed}");
            assert_eq!(found.take_answers(), expected.take_answers(), "seed {seed}");
            assert_eq!(found.sessions(), expected.sessions(), "seed {seed}");
        }
    }
}

#[test]
fn commands_with_new_keys_share_one_call() {
    let (applier, _) = run(Taking::Together, &new_keys(100));
    assert_eq!((applier.machine().calls, applier.machine().applied.len()), (1, 100));
}

#[test]
fn responses_out_of_order_fail_the_batch() {
    let mut applier = Applier::new(Recorder { taking: Taking::Backwards, ..Recorder::default() });
    let batch = Apply { entries: new_keys(3), tokens: Vec::new() };
    let error = applier.apply(&batch, &mut Vec::new()).unwrap_err();
    assert!(error.cause.reason.contains("out of order"), "{error:?}");
}

#[test]
fn a_failure_names_the_first_command_without_a_response() {
    for index in 1..=3 {
        let taking = Taking::Together;
        let recorder = Recorder { taking, panics_at: Some(index), ..Recorder::default() };
        let batch = Apply { entries: new_keys(3), tokens: Vec::new() };
        let error = Applier::new(recorder).apply(&batch, &mut Vec::new()).unwrap_err();
        assert_eq!(error.index.0, index);
    }
}
