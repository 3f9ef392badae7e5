//! Sessions: a command is executed once, however often, wherever and in whatever order it is sent.

use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

use bytes::Bytes;
use skiff_core::{Entry, Payload, Run};
use skiff_replica::{
    Applier, Apply, At, Batch, Checkpoint, Encoded, Event, Index, Limits, LocalRequest,
    MachineError, Opened, Refused, SessionAsk, SessionEntry, SessionId, Snapshots, StateMachine,
    Token,
};

use crate::{
    fixtures::{Sum, checkpoint, entry},
    world::{self, Answer, CallId, SECOND, Spec, TIMEOUT, World, followers},
};

const LIMITS: Limits = Limits { sessions: 10, bytes: 1000 };

fn begin(index: u64) -> Entry {
    let begin = SessionEntry::Begin { timeout: 1_000_000, limits: LIMITS };
    entry(index, Payload::Session(begin.encode()))
}

fn in_session(index: u64, session: u64, number: u64, by: i64) -> Entry {
    let session = SessionId(session);
    let command = SessionEntry::Command { session, number, command: bytes(by) };
    entry(index, Payload::Session(command.encode()))
}

fn bytes(number: i64) -> Bytes {
    number.encode().expect("a number can be encoded")
}

fn answered(number: i64) -> Result<Bytes, Refused> {
    Ok(bytes(number))
}

/// Applies the entries, each with a waiting caller, and returns the callers' results.
fn apply<M>(applier: &mut Applier<M>, entries: Vec<Entry>) -> Vec<Result<Bytes, Refused>>
where
    M: Snapshots,
{
    let tokens = entries.iter().map(|entry| (entry.index, Token(entry.index.0))).collect();
    let last = entries.last().expect("something").index;
    let done = applier.apply(&Apply { entries, tokens }, &mut Vec::new());
    assert_eq!(done, Ok(last));
    applier.take_answers().into_iter().map(|answer| answer.result).collect()
}

#[test]
fn commands_with_and_without_a_session_can_interleave() {
    let mut applier = Applier::new(Sum::default());
    let plain = |index, by| entry(index, Payload::Command(bytes(by)));
    let tokens = (1..6).map(|index| (Index(index), Token(index))).collect();
    let entries =
        vec![begin(1), plain(2, 1), in_session(3, 1, 1, 10), plain(4, 2), in_session(5, 1, 1, 10)];
    let mut responses = Vec::new();
    let done = applier.apply(&Apply { entries, tokens }, &mut responses);
    assert_eq!(done, Ok(Index(5)));
    assert_eq!(responses, [(Token(2), 1), (Token(4), 13)]);
    let answers = applier.take_answers();
    let reported: Vec<_> = answers.iter().map(|one| (one.token, one.executed)).collect();
    assert_eq!(
        reported,
        [(Some(Token(1)), false), (Some(Token(3)), true), (Some(Token(5)), false)]
    );
    assert_eq!(
        (answers[1].result.clone(), answers[2].result.clone()),
        (answered(11), answered(11))
    );
    assert_eq!(applier.machine().value, 13);
    assert!(applier.take_answers().is_empty());
}

/// Two leaders have appended one client's attempts, late and out of order. The log order decides,
/// in the same way on every node and for any batching.
#[test]
fn decide_at_apply_not_before() {
    let entries = [
        begin(1),
        in_session(2, 1, 1, 10),
        in_session(3, 1, 2, 100),
        in_session(4, 1, 1, 10),
        in_session(5, 1, 2, 100),
        in_session(6, 1, 3, 1000),
        entry(7, Payload::Session(SessionEntry::End { session: SessionId(1) }.encode())),
        in_session(8, 1, 4, 10_000),
        begin(9),
        in_session(10, 9, 1, 100_000),
    ];
    let wanted = [
        answered(10),
        answered(110),
        Err(Refused::Acknowledged),
        answered(110),
        answered(1110),
        Ok(Bytes::new()),
        Err(Refused::SessionExpired),
        Ok(Bytes::copy_from_slice(&9_u64.to_le_bytes())),
        answered(101_110),
    ];
    let mut all: Vec<(i64, Bytes)> = Vec::new();
    for size in 1..=entries.len() {
        let mut applier = Applier::new(Sum::default());
        let batches = entries.chunks(size);
        let reported: Vec<_> =
            batches.flat_map(|batch| apply(&mut applier, batch.to_vec())).collect();
        assert_eq!(reported[1..], wanted, "in batches of {size}");
        all.push((applier.machine().value, applier.sessions().encode()));
    }
    assert!(all.iter().all(|one| *one == all[0]), "{all:?}");
}

/// A durable state machine whose data is ahead of the sessions in its checkpoint.
#[derive(Clone, Debug)]
struct Durable {
    sum: Sum,
    checkpoint: Checkpoint,
    stored: Vec<Bytes>,
}

impl StateMachine for Durable {
    type Command = i64;
    type Response = i64;

    fn apply(&mut self, by: i64, at: At) -> i64 {
        self.sum.apply(by, at)
    }
}

impl Snapshots for Durable {
    fn apply_batch(&mut self, mut batch: Batch<'_, Self>) -> Result<(), MachineError> {
        batch.allow_early_end();
        while let Some((by, at)) = batch.next_command()? {
            let response = self.apply(by, at);
            batch.respond(response);
        }
        self.stored.push(batch.stored()?);
        Ok(())
    }

    fn snapshot(&self) -> Result<skiff_replica::SnapshotWriter, MachineError> {
        Err(MachineError::new("it is not asked to"))
    }

    fn restore(
        &mut self,
        _: &mut dyn std::io::Read,
        _: u32,
        _: Checkpoint,
    ) -> Result<(), MachineError> {
        Err(MachineError::new("it is not asked to"))
    }

    fn checkpoint(&mut self, checkpoint: Checkpoint) -> Result<(), MachineError> {
        self.checkpoint = checkpoint;
        self.stored.clear();
        Ok(())
    }

    fn opened_at(&self) -> Opened {
        Opened::At { mark: Box::new(self.checkpoint.clone()), stored: self.stored.clone() }
    }
}

#[test]
fn sessions_with_durable_machine() {
    let machine = Durable { sum: Sum::default(), checkpoint: checkpoint(0), stored: Vec::new() };
    let mut applier = Applier::new(machine);
    apply(&mut applier, vec![begin(1), in_session(2, 1, 1, 10), in_session(3, 1, 2, 100)]);
    let kept = applier.machine().clone();
    let tables = applier.sessions().encode();
    // After the restart, the data is at index 3 and the checkpoint is at the beginning.
    let mut applier = Applier::new(kept.clone());
    assert_eq!(applier.applied(), Index(3));
    apply(&mut applier, vec![begin(1), in_session(2, 1, 1, 10), in_session(3, 1, 2, 100)]);
    let reported = apply(&mut applier, vec![in_session(4, 1, 2, 100), in_session(5, 1, 1, 10)]);
    assert_eq!(reported, [answered(110), Err(Refused::Acknowledged)]);
    assert_eq!(applier.machine().sum.value, 110, "neither was executed again");
    // The session tables equal those of a node that never restarted.
    let mut again = Applier::new(kept);
    apply(&mut again, vec![begin(1), in_session(2, 1, 1, 10), in_session(3, 1, 2, 100)]);
    assert_eq!(again.sessions().encode(), tables);
    // A checkpoint contains the complete session tables.
    again.checkpoint(checkpoint(3)).expect("it stands there");
    assert_eq!(again.machine().checkpoint.sessions, tables);
    assert!(again.checkpoint(checkpoint(4)).is_err(), "it does not stand there");
    let kept = again.machine().clone();
    let mut applier = Applier::new(kept);
    assert_eq!(apply(&mut applier, vec![in_session(4, 1, 2, 100)]), [answered(110)]);
    assert_eq!(applier.machine().sum.value, 110);
}

#[test]
fn results_do_not_depend_on_where_a_batch_ends() {
    let mut entries = vec![begin(1)];
    for index in 2..60 {
        // Every second command of the session is a retry.
        entries.push(match index % 5 {
            0 => in_session(index, 1, index / 10 + 1, 100),
            1 => entry(index, Payload::Noop),
            _ => entry(index, Payload::Command(bytes(1))),
        });
    }
    let awaited = entries.iter().filter(|entry| entry.payload != Payload::Noop);
    let tokens: Vec<_> = awaited.map(|entry| (entry.index, Token(entry.index.0))).collect();
    let run = Run::from(entries);
    let apply_with_end_at_check = |period: usize| {
        let machine =
            Durable { sum: Sum::default(), checkpoint: checkpoint(0), stored: Vec::new() };
        let mut applier = Applier::new(machine);
        let mut responses = Vec::new();
        let checks = AtomicUsize::new(1);
        let is_overdue = || checks.fetch_add(1, Relaxed).is_multiple_of(period);
        while applier.apply_until(&run, &tokens, &mut responses, &is_overdue).unwrap() < Index(59) {
        }
        // The records of the parts must restore the same sessions.
        let mut restarted = Applier::new(applier.machine().clone());
        restarted.apply_run(&run, &[], &mut Vec::new()).unwrap();
        assert_eq!(restarted.sessions().encode(), applier.sessions().encode());
        let parts = applier.machine().stored.len();
        (parts, (responses, applier.take_answers(), applier.sessions().encode()))
    };
    let (parts, expected) = apply_with_end_at_check(usize::MAX);
    assert_eq!(parts, 1);
    for period in 1..7 {
        let (parts, results) = apply_with_end_at_check(period);
        assert!(parts > 1);
        assert_eq!(results, expected, "period {period}");
    }
}

/// A snapshot contains the sessions, so a retry on the receiving node gets the original response.
#[test]
fn snapshots_include_sessions() {
    let mut applier = Applier::new(Sum::default());
    apply(&mut applier, vec![begin(1), in_session(2, 1, 1, 10)]);
    let content = applier.capture().expect("it can");
    let tables = applier.sessions().encode();
    let with_sessions = checkpoint(2).with_sessions(tables.clone());
    assert_eq!(Checkpoint::decode(&with_sessions.encode()), Ok(with_sessions));
    let content = [&applier.sessions().head()[..], &content].concat();
    let mut other = Applier::new(Sum::default());
    apply(&mut other, vec![begin(1)]);
    assert!(other.restore(&content[..12], checkpoint(2)).is_err());
    other.restore(&content, checkpoint(2)).expect("it can");
    assert_eq!(other.sessions().encode(), tables);
    let reported = apply(&mut other, vec![in_session(3, 1, 1, 10), in_session(4, 1, 2, 1)]);
    assert_eq!(reported, [answered(10), answered(11)]);
}

fn session_of(answer: Answer) -> u64 {
    let Answer::Encoded(bytes) = answer else { panic!("{answer:?}") };
    u64::from_le_bytes(bytes.as_ref().try_into().expect("eight bytes"))
}

fn begins(world: &mut World, name: &str, timeout_ms: u64) -> u64 {
    let call = world.call(name, LocalRequest::Session(SessionAsk::Begin { timeout_ms }), TIMEOUT);
    session_of(world.wait(&call))
}

fn gives(world: &mut World, name: &str, session: u64, number: u64, by: i64) -> Answer {
    let ask = SessionAsk::Command { session, number, command: bytes(by) };
    let call = world.call(name, LocalRequest::Session(ask), TIMEOUT);
    world.wait(&call)
}

/// A follower's rejection is not stored as the response for the command's sequence number.
#[test]
fn failed_try_not_remembered() {
    let mut world = World::of_three();
    let leader = world.elect();
    let session = begins(&mut world, &leader, 60_000);
    let follower = followers(&world, &leader).remove(0);
    world.cut(&follower, &leader);
    world.run(SECOND);
    let refused = gives(&mut world, &follower, session, 1, 5);
    let Answer::Refused(refused) = refused else { panic!("{refused:?}") };
    assert_eq!(refused.outcome(), skiff_replica::Outcome::NotApplied, "{refused:?}");
    assert_eq!(gives(&mut world, &leader, session, 1, 5), Answer::Encoded(bytes(5)));
    assert_eq!(gives(&mut world, &leader, session, 1, 5), Answer::Encoded(bytes(5)));
    assert_eq!(world.value(&leader), 5);
}

/// The leader crashes before it responds, but the next leader has the response too.
#[test]
fn retry_across_failover_once() {
    let mut world = World::of_three();
    let leader = world.elect();
    let session = begins(&mut world, &leader, 60_000);
    world.spec(&leader).machine = SECOND;
    let ask = SessionAsk::Command { session, number: 1, command: bytes(5) };
    let call = world.call(&leader, LocalRequest::Session(ask), TIMEOUT);
    let others = followers(&world, &leader);
    world.until("others have it", |world| others.iter().all(|name| world.value(name) == 5));
    assert_eq!(world.answer(&call), None);
    world.crash(&leader);
    let next = world.elect();
    assert_ne!(next, leader);
    assert_eq!(gives(&mut world, &next, session, 1, 5), Answer::Encoded(bytes(5)));
    assert_eq!(gives(&mut world, &next, session, 2, 1), Answer::Encoded(bytes(6)));
    let old = Answer::Refused(Refused::Acknowledged);
    assert_eq!(gives(&mut world, &next, session, 1, 5), old);
    assert_eq!(world.value(&next), 6);
}

/// A node with a slow state machine is absent during compaction, and receives the sessions in a
/// snapshot. When it leads, a retry gets the original response.
#[test]
fn retry_on_node_restored_from_snapshot_executes_once() {
    let mut world = World::new();
    let names = ["a", "b", "c"];
    for name in names {
        world.add(name, Spec { snapshots: Some(5), ..Spec::peers(&names) });
    }
    let leader = world.elect();
    let session = begins(&mut world, &leader, 60_000);
    let away = followers(&world, &leader).remove(0);
    world.crash(&away);
    for number in 1..20 {
        assert_eq!(
            gives(&mut world, &leader, session, number, 1),
            Answer::Encoded(bytes(number as i64))
        );
    }
    world.spec(&away).machine = SECOND / 20;
    world.start(&away);
    world.until("it has all", |world| world.value(&away) == 19);
    let is_given = |event: &Event| matches!(event, Event::SnapshotInstalled { .. });
    assert!(world.events(&away).iter().any(is_given));
    world.crash(&leader);
    assert_eq!(world.elect_among(|name| *name == away), away);
    assert_eq!(gives(&mut world, &away, session, 19, 1), Answer::Encoded(bytes(19)));
    assert_eq!(gives(&mut world, &away, session, 20, 1), Answer::Encoded(bytes(20)));
    assert_eq!(world.value(&away), 20);
}

/// A session survives several session timeouts without a quorum. It expires only after time in
/// which it could have been used.
#[test]
fn no_expiry_without_leader() {
    let mut world = World::of_three();
    let leader = world.elect();
    let session = begins(&mut world, &leader, 10_000);
    assert_eq!(gives(&mut world, &leader, session, 1, 5), Answer::Encoded(bytes(5)));
    for name in world.names() {
        world.crash(&name);
    }
    world.run(60 * SECOND);
    for name in world.names() {
        world.start(&name);
    }
    let leader = world.elect();
    assert_eq!(gives(&mut world, &leader, session, 1, 5), Answer::Encoded(bytes(5)));
    assert_eq!(gives(&mut world, &leader, session, 2, 5), Answer::Encoded(bytes(10)));
    world.run(11 * SECOND);
    let leader = world.elect();
    let expired = Answer::Refused(Refused::SessionExpired);
    assert_eq!(gives(&mut world, &leader, session, 3, 5), expired);
    assert_eq!(world.value(&leader), 10);
}

/// All nodes keep running without a quorum. The next leader then receives a command before it is
/// first polled after its election.
#[test]
fn no_expiry_without_a_quorum() {
    let mut world = World::of_three();
    let leader = world.elect();
    let session = begins(&mut world, &leader, 10_000);
    assert_eq!(gives(&mut world, &leader, session, 1, 5), Answer::Encoded(bytes(5)));
    let pairs = [("a", "b"), ("b", "c"), ("c", "a")];
    pairs.iter().for_each(|(one, other)| world.cut(one, other));
    world.run(60 * SECOND);
    assert_eq!(world.leader(), None);
    world.with_election =
        Some(LocalRequest::Session(SessionAsk::Command { session, number: 2, command: bytes(5) }));
    pairs.iter().for_each(|(one, other)| world.heal(one, other));
    let leader = world.elect();
    assert!(world.with_election.is_none());
    assert_eq!(gives(&mut world, &leader, session, 3, 5), Answer::Encoded(bytes(15)));
}

/// After a long idle period, the leader appends an entry and crashes as soon as a follower has it.
/// That follower becomes the leader before it knows that the entry is committed.
fn after_a_pause(world: &mut World, ask: LocalRequest) -> (String, CallId) {
    let leader = world.elect();
    world.run(100 * SECOND);
    let last = |world: &World, name: &str| world.status(name).core.map(|core| core.last.index);
    let before = last(world, &leader);
    let call = world.call(&leader, ask, TIMEOUT);
    let others = followers(world, &leader);
    let has_it = |world: &World| others.iter().any(|name| last(world, name) > before);
    world.until("somebody has it", has_it);
    world.crash(&leader);
    (world.elect(), call)
}

/// The new leader's clock resumes from its last log entry, not its last applied entry. Otherwise no
/// session would expire for the length of the idle period.
#[test]
fn new_leaders_clock_resumes_from_its_last_log_entry() {
    let mut world = World::of_three();
    let begin = LocalRequest::Session(SessionAsk::Begin { timeout_ms: 10_000 });
    let (leader, _) = after_a_pause(&mut world, begin);
    // The first entry of the new leader's term follows the entry that began the session.
    let session = world.status(&leader).core.expect("a member").last.index.prev().0;
    assert_eq!(gives(&mut world, &leader, session, 1, 5), Answer::Encoded(bytes(5)));
    world.run(20 * SECOND);
    let expired = Answer::Refused(Refused::SessionExpired);
    assert_eq!(gives(&mut world, &leader, session, 2, 5), expired);
}

fn time(world: &mut World, leader: &str) -> u64 {
    let call = world.call(leader, LocalRequest::Time, TIMEOUT);
    session_of(world.wait(&call))
}

fn single(key: u64, until: u64, by: i64) -> LocalRequest {
    LocalRequest::Session(SessionAsk::Single { key, until, command: bytes(by) })
}

/// The leader crashes once a follower has the command, and the client retries at that node. The
/// retry gets the original response until the session expires.
#[test]
fn single_command_session_executes_once_across_leaders() {
    let mut world = World::of_three();
    let leader = world.elect();
    let until = time(&mut world, &leader) + 110 * SECOND;
    let (next, _) = after_a_pause(&mut world, single(7, until, 5));
    let mut again = |by: i64| {
        let call = world.call(&next, single(7, until, by), TIMEOUT);
        world.wait(&call)
    };
    assert_eq!([again(5), again(5)], [Answer::Encoded(bytes(5)), Answer::Encoded(bytes(5))]);
    // A different key identifies a different command.
    let call = world.call(&next, single(8, until, 1), TIMEOUT);
    assert_eq!(world.wait(&call), Answer::Encoded(bytes(6)));
    world.run(20 * SECOND);
    assert!(time(&mut world, &next) > until);
    for key in [7, 9] {
        let call = world.call(&next, single(key, until, 5), TIMEOUT);
        assert_eq!(world.wait(&call), Answer::Refused(Refused::SessionExpired), "{key}");
    }
    assert_eq!(world.value(&next), 6);
}

/// A leader that has long been idle reports its log time, and crashes. If its successor's log time
/// lagged by the idle period, a command with a deadline of seconds could run much later.
#[test]
fn log_time_from_a_crashed_leader_is_valid_at_the_next_leader() {
    let mut world = World::of_three();
    let leader = world.elect();
    world.run(100 * SECOND);
    let until = time(&mut world, &leader) + 5 * SECOND;
    world.crash(&leader);
    let next = world.elect();
    for _ in 0..2 {
        let call = world.call(&next, single(7, until, 5), TIMEOUT);
        assert_eq!(world.wait(&call), Answer::Encoded(bytes(5)));
    }
    world.run(5 * SECOND);
    let call = world.call(&next, single(8, until, 5), TIMEOUT);
    assert_eq!(world.wait(&call), Answer::Refused(Refused::SessionExpired));
}

#[test]
fn session_is_preserved_when_a_follower_forwards_it() {
    let mut world = world::three_forwarding();
    let leader = world.elect();
    let session = begins(&mut world, &leader, 60_000);
    for (number, name) in (1..).zip(world.names()) {
        let ask = SessionAsk::Command { session, number, command: bytes(1) };
        let call = world.call(&name, LocalRequest::Session(ask), TIMEOUT);
        let sum = i64::try_from(number).expect("small");
        let answer = world.wait(&call);
        // `World` decodes a response that comes from another node.
        assert!(
            [Answer::Encoded(bytes(sum)), Answer::Response(sum)].contains(&answer),
            "{answer:?}"
        );
    }
    assert_eq!(world.value(&leader), 3);
}
