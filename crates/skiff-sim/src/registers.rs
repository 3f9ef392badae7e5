//! Skiff's own test workload: writes, compare-and-sets and reads on a few registers.

use std::collections::BTreeMap;

use bytes::{Buf, BufMut, Bytes, BytesMut};
use serde::{Deserialize, Serialize};
use skiff_replica::{At, Emitter, LogTime, Raw, StateMachine};

use crate::{
    linearizability::{self, Observed, Register, RegisterOp, RegisterOutput, Verdict},
    plan::{CommandKind, MS},
    random::stream,
    workload::{Operation, Workload},
};

/// The number of registers.
const KEYS: u64 = 6;
/// The upper half of the seed of a command that is padded to [`BULK_BYTES`].
const BULK: u64 = 0xb01c_b01c;
/// The smallest command that a transport treats as bulk data.
const BULK_BYTES: usize = (16 << 10) + 1;

/// The top three bytes of the seed of a command that also sets the timer.
const TIMER: u64 = 0x71_3e12;
/// The same for a delay of a minute or more, which is counted in seconds.
const DISTANT_TIMER: u64 = 0x71_3e13;
/// The start of the timer's command, which is followed by the timer's time.
const FIRE: &[u8; 4] = b"fire";

/// Combines a seed and a kind of command into the one number that a [`Workload`] receives. A timer
/// has a tag of 24 bits, 4 bits for the firings, 12 for the delay and 24 for the seed.
pub(crate) fn command_seed(seed: u64, kind: CommandKind) -> u64 {
    match kind {
        CommandKind::Plain => seed,
        CommandKind::Bulk => BULK << 32 | seed & 0xffff_ffff,
        CommandKind::Timer { delay, times } => {
            let (tag, unit) =
                if delay < 60_000 * MS { (TIMER, MS) } else { (DISTANT_TIMER, 1_000 * MS) };
            tag << 40 | times.min(0xf) << 36 | (delay / unit).min(0xfff) << 24 | seed & 0xff_ffff
        }
    }
}

/// The inverse of [`command_seed`].
pub(crate) const fn split_seed(seed: u64) -> (u64, CommandKind) {
    let delay = (seed >> 24 & 0xfff) * MS;
    let times = seed >> 36 & 0xf;
    match (seed >> 32, seed >> 40) {
        (BULK, _) => (seed & 0xffff_ffff, CommandKind::Bulk),
        (_, TIMER) => (seed & 0xff_ffff, CommandKind::Timer { delay, times }),
        (_, DISTANT_TIMER) => {
            (seed & 0xff_ffff, CommandKind::Timer { delay: delay * 1_000, times })
        }
        _ => (seed, CommandKind::Plain),
    }
}

/// The state machine of [`Registers`]: a map from keys to numbers, and a timer.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Cells {
    cells: BTreeMap<u64, u64>,
    /// The number of commands applied. A lost or duplicated command changes it permanently.
    count: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    alarm: Option<Timer>,
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
struct Timer {
    due: u64,
    delay: u64,
    /// The number of firings left.
    times: u64,
}

impl Timer {
    fn new(now: LogTime, delay: u64, times: u64) -> Option<Self> {
        (times > 0).then_some(Self { due: now.0 + delay, delay, times })
    }

    /// Includes `times`, so that the commands of a timer without a delay differ.
    fn command(self) -> Raw {
        Raw([&FIRE[..], &self.due.to_le_bytes(), &self.times.to_le_bytes()].concat().into())
    }
}

fn is_fire(command: &Bytes) -> bool {
    command.len() == FIRE.len() + 16 && command.starts_with(FIRE)
}

/// A workload of register writes, additions, compare-and-sets and reads, whose history is checked
/// for linearizability.
#[derive(Clone, Copy, Debug, Default)]
pub struct Registers;

/// Derives a command's key and operation from its seed.
fn command_of(seed: u64) -> (u64, RegisterOp) {
    let random = &mut stream(seed, 20);
    let key = random.u64(0..KEYS);
    let op = match random.u32(0..10) {
        0..4 => RegisterOp::Write(random.u64(1 << 8..1 << 40)),
        // Write small values occasionally, so that a compare-and-set can match.
        4 | 5 => RegisterOp::Write(random.u64(0..4)),
        6 | 7 => RegisterOp::Add(random.u64(1..100)),
        8 => RegisterOp::Cas { expected: Some(random.u64(0..4)), new: random.u64(1 << 8..1 << 40) },
        _ => RegisterOp::Cas { expected: None, new: random.u64(1 << 8..1 << 40) },
    };
    (key, op)
}

/// Derives a read's key from its seed.
fn read_of(seed: u64) -> u64 {
    stream(seed, 21).u64(0..KEYS)
}

impl Cells {
    fn op(&mut self, key: u64, op: RegisterOp) -> RegisterOutput {
        let before = self.cells.get(&key).copied();
        let (after, output) = match op {
            RegisterOp::Read => return RegisterOutput::Value(before),
            RegisterOp::Write(value) => (value, RegisterOutput::Written),
            RegisterOp::Cas { expected, new } if expected == before => {
                (new, RegisterOutput::Swapped(true))
            }
            RegisterOp::Cas { .. } => return RegisterOutput::Swapped(false),
            RegisterOp::Add(by) => {
                let sum = before.unwrap_or_default().wrapping_add(by);
                (sum, RegisterOutput::Sum(sum))
            }
        };
        self.cells.insert(key, after);
        output
    }
}

impl StateMachine for Cells {
    type Command = Raw;
    type Response = Raw;
    const EMITS: bool = true;
    /// A response ends with `At::random`, so a quarter of the commands count as rejected.
    const IS_REJECTION: Option<fn(&Raw) -> bool> = Some(|response| response.0.last() < Some(&64));

    /// The response includes the fields of `at`, which must be the same on every node.
    fn apply(&mut self, command: Raw, at: At) -> Raw {
        self.count += 1;
        if is_fire(&command.0) {
            // A command that was in flight may have moved the timer.
            if let Some(alarm) = self.alarm.filter(|alarm| alarm.command().0 == command.0) {
                self.alarm = Timer::new(at.time, alarm.delay, alarm.times - 1);
            }
            return Raw::from("fired");
        }
        let Some(seed) = command.0.first_chunk::<8>() else { return Raw::from("not a command") };
        let seed = u64::from_le_bytes(*seed);
        if let (_, CommandKind::Timer { delay, times }) = split_seed(seed) {
            self.alarm = Timer::new(at.time, delay, times);
        }
        let (key, op) = command_of(seed);
        let mut response = BytesMut::with_capacity(56);
        put(&mut response, self.op(key, op));
        for number in [self.count, at.index.0, at.term.0, at.time.0, at.random] {
            response.put_u64_le(number);
        }
        Raw(response.freeze())
    }

    /// Every fourth command emits its response.
    fn apply_and_emit(&mut self, command: Raw, at: At, feed: &mut Emitter<Self>) -> Raw {
        let response = self.apply(command, at);
        if self.count.is_multiple_of(4) {
            feed.emit(&response);
        }
        response
    }

    fn timer(&self) -> Option<(LogTime, Raw)> {
        self.alarm.map(|alarm| (LogTime(alarm.due), alarm.command()))
    }

    fn digest(&self) -> Option<u64> {
        let numbers = self.cells.iter().flat_map(|(key, value)| [*key, *value]).chain([self.count]);
        // The multiplier is that of FNV-1a.
        Some(
            numbers.fold(0, |sum, number| {
                (sum ^ number).wrapping_mul(0x0100_0000_01b3).rotate_left(29)
            }),
        )
    }
}

fn put(out: &mut BytesMut, output: RegisterOutput) {
    let (kind, number) = match output {
        RegisterOutput::Value(None) => (0, 0),
        RegisterOutput::Value(Some(value)) => (1, value),
        RegisterOutput::Written => (2, 0),
        RegisterOutput::Swapped(done) => (3, u64::from(done)),
        RegisterOutput::Sum(sum) => (4, sum),
    };
    out.put_u8(kind);
    out.put_u64_le(number);
}

fn decode(answer: &Bytes) -> Option<RegisterOutput> {
    let mut from = &answer[..];
    let kind = from.try_get_u8().ok()?;
    let number = from.try_get_u64_le().ok()?;
    match kind {
        0 => Some(RegisterOutput::Value(None)),
        1 => Some(RegisterOutput::Value(Some(number))),
        2 => Some(RegisterOutput::Written),
        3 => Some(RegisterOutput::Swapped(number == 1)),
        4 => Some(RegisterOutput::Sum(number)),
        _ => None,
    }
}

/// How many commands the state machine had applied when it gave this response.
pub(crate) fn commands_applied(response: &Bytes) -> Option<u64> {
    // The count follows the output's kind and number.
    response.get(size_of::<u8>() + size_of::<u64>()..)?.try_get_u64_le().ok()
}

/// Converts a client operation to the linearizability model's form.
fn observed(operation: &Operation) -> Result<Observed<(u64, RegisterOp), RegisterOutput>, String> {
    let op = if operation.read {
        (read_of(operation.seed), RegisterOp::Read)
    } else {
        command_of(operation.seed)
    };
    let returned = match (&operation.answer, operation.returned) {
        (Some(answer), Some(at)) => {
            let output = decode(answer)
                .ok_or_else(|| format!("{op:?} returned an invalid response: {answer:?}"))?;
            Some((at, output))
        }
        _ => None,
    };
    Ok(Observed { op, invoked: operation.invoked, returned })
}

/// Returns `true` if the linearization points that the simulator observed form a valid
/// linearization. Otherwise the caller must search for one without them.
fn is_observed_order_valid(
    history: &[Operation],
    observed: &[Observed<(u64, RegisterOp), RegisterOutput>],
) -> bool {
    if history.iter().any(|one| one.answer.is_some() && one.place.is_none()) {
        return false;
    }
    let mut order: Vec<usize> =
        (0..history.len()).filter(|n| history[*n].place.is_some()).collect();
    order.sort_by_key(|number| (history[*number].place, history[*number].invoked));
    linearizability::is_witness(&Register, order.into_iter().map(|number| &observed[number]))
}

impl Workload for Registers {
    type Machine = Cells;

    fn machine(&self) -> Cells {
        Cells::default()
    }

    fn is_canonical(&self) -> bool {
        true
    }

    fn command(&self, seed: u64) -> Bytes {
        let mut command = seed.to_le_bytes().to_vec();
        if seed >> 32 == BULK {
            command.extend_from_slice(&[0; BULK_BYTES - size_of::<u64>()]);
        }
        command.into()
    }

    fn read(&self, seed: u64, machine: &Cells) -> Bytes {
        let mut answer = BytesMut::with_capacity(9);
        put(&mut answer, RegisterOutput::Value(machine.cells.get(&read_of(seed)).copied()));
        answer.freeze()
    }

    fn judge(&self, history: &[Operation]) -> Result<(), String> {
        let observed: Vec<_> = history.iter().map(observed).collect::<Result<_, _>>()?;
        if is_observed_order_valid(history, &observed) {
            return Ok(());
        }
        match linearizability::check(&Register, &observed) {
            Verdict::Linearizable => Ok(()),
            Verdict::Violation(violation) => Err(violation.to_string()),
            Verdict::TooHard { key, states } => {
                Err(format!("the check of key {key} is inconclusive after {states} states"))
            }
        }
    }

    fn describe(&self, bytes: &Bytes) -> String {
        match bytes.first_chunk::<8>() {
            Some(seed) => format!("{:?}", command_of(u64::from_le_bytes(*seed))),
            None => "not a command".to_owned(),
        }
    }

    fn runs_lab(&self) -> bool {
        true
    }
}
