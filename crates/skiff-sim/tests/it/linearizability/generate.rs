//! Generates linearizable histories, and perturbs them so that they may become invalid.

use fastrand::Rng;
use skiff_sim::linearizability::{Model, Observed, Register, RegisterOp, RegisterOutput};

/// The parameters of a generated register history.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Params {
    pub(crate) clients: u64,
    pub(crate) ops: usize,
    pub(crate) keys: u64,
    /// The exclusive upper bound of values. Fewer values make a history more ambiguous.
    pub(crate) values: u64,
    /// The percentage of operations with an unknown outcome.
    pub(crate) unknown: u32,
    /// The percentage of reads. Of the other operations, `writes` per cent are writes, and the rest
    /// are compare-and-sets and additions in equal shares.
    pub(crate) reads: u32,
    pub(crate) writes: u32,
}

/// An operation with its timing, before its response is computed.
struct Scheduled<Op> {
    op: Op,
    invoked: u64,
    /// When it takes effect; `None` if never.
    effect: Option<u64>,
    returned: Option<u64>,
}

/// Assigns operations to sequential clients. Each takes effect between its invocation and its
/// response or, if its outcome is unknown, at any time after its invocation or never.
fn schedule<Op>(rng: &mut Rng, clients: u64, ops: Vec<Op>, unknown: u32) -> Vec<Scheduled<Op>> {
    let clients = usize::try_from(clients).unwrap();
    let mut free = vec![0; clients];
    let end = 40 * u64::try_from(ops.len() / clients + 1).unwrap();
    let assign = |op| {
        let client = rng.usize(0..clients);
        let invoked = free[client] + rng.u64(0..20);
        let mut effect = Some(invoked + rng.u64(0..20));
        let mut returned = Some(effect.unwrap_or_default() + rng.u64(0..20));
        free[client] = returned.unwrap_or_default() + 1;
        if rng.u32(0..100) < unknown {
            returned = None;
            effect = match rng.u32(0..3) {
                0 => None,
                1 => effect,
                _ => Some(invoked + rng.u64(0..end)),
            };
        }
        Scheduled { op, invoked, effect, returned }
    };
    ops.into_iter().map(assign).collect()
}

/// Schedules `ops`, executes them with `execute` in order of effect, and returns the history.
pub(crate) fn history<Op, Ret>(
    rng: &mut Rng,
    clients: u64,
    ops: Vec<Op>,
    unknown: u32,
    mut execute: impl FnMut(&Op) -> Ret,
) -> Vec<Observed<Op, Ret>> {
    let mut schedule = schedule(rng, clients, ops, unknown);
    schedule.sort_by_key(|op| op.effect.unwrap_or(u64::MAX));
    let mut observed: Vec<Observed<Op, Ret>> = schedule
        .into_iter()
        .map(|one| {
            let ret = one.effect.map(|_| execute(&one.op));
            Observed { op: one.op, invoked: one.invoked, returned: one.returned.zip(ret) }
        })
        .collect();
    rng.shuffle(&mut observed);
    observed
}

/// A history of registers that is linearizable.
pub(crate) fn registers(
    rng: &mut Rng,
    params: Params,
) -> Vec<Observed<(u64, RegisterOp), RegisterOutput>> {
    let ops = (0..params.ops).map(|_| (rng.u64(0..params.keys), act(rng, params))).collect();
    let keys = usize::try_from(params.keys).unwrap();
    let mut states = vec![None; keys];
    history(rng, params.clients, ops, params.unknown, |op| {
        let state = &mut states[usize::try_from(op.0).unwrap()];
        let response = execute(*state, op.1);
        *state = Register.step(state, op, Some(&response)).unwrap();
        response
    })
}

fn act(rng: &mut Rng, params: Params) -> RegisterOp {
    if rng.u32(0..100) < params.reads {
        RegisterOp::Read
    } else if rng.u32(0..100) < params.writes {
        RegisterOp::Write(rng.u64(0..params.values))
    } else if rng.bool() {
        let expected = rng.u64(0..=params.values).checked_sub(1);
        RegisterOp::Cas { expected, new: rng.u64(0..params.values) }
    } else {
        RegisterOp::Add(rng.u64(1..=params.values.min(100)))
    }
}

fn execute(state: Option<u64>, act: RegisterOp) -> RegisterOutput {
    match act {
        RegisterOp::Read => RegisterOutput::Value(state),
        RegisterOp::Write(_) => RegisterOutput::Written,
        RegisterOp::Cas { expected, .. } => RegisterOutput::Swapped(state == expected),
        RegisterOp::Add(number) => {
            RegisterOutput::Sum(state.unwrap_or_default().wrapping_add(number))
        }
    }
}

/// Changes the response or timing of one operation, or removes it. The history may remain valid.
pub(crate) fn perturb<Op: Clone, Ret: Clone>(
    rng: &mut Rng,
    history: &mut Vec<Observed<Op, Ret>>,
    mut other: impl FnMut(&mut Rng, &Ret) -> Ret,
) {
    let index = rng.usize(0..history.len());
    let observed = &mut history[index];
    match (rng.u32(0..8), &mut observed.returned) {
        (0..4, Some((_, ret))) => *ret = other(rng, ret),
        (4, Some((at, _))) => *at = observed.invoked + rng.u64(0..=*at - observed.invoked),
        (5, Some((at, _))) => observed.invoked = rng.u64(observed.invoked..=*at),
        (6, _) => drop(history.remove(index)),
        (_, _) => {
            // Delays both the invocation and the response.
            let late = rng.u64(0..60);
            observed.invoked += late;
            if let Some((at, _)) = &mut observed.returned {
                *at += late;
            }
        }
    }
}

/// Returns a random response of the same kind.
pub(crate) fn random_response(
    rng: &mut Rng,
    values: u64,
    response: &RegisterOutput,
) -> RegisterOutput {
    match response {
        RegisterOutput::Value(_) => RegisterOutput::Value(rng.u64(0..=values).checked_sub(1)),
        RegisterOutput::Written => RegisterOutput::Written,
        RegisterOutput::Swapped(done) => RegisterOutput::Swapped(!done),
        RegisterOutput::Sum(_) => RegisterOutput::Sum(rng.u64(0..=2 * values)),
    }
}
