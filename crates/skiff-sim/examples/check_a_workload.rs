//! Checks that the commands and reads of a counter are linearizable in simulated clusters.
//!
//! ```text
//! cargo run -p skiff-sim --example check_a_workload
//! ```

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use skiff_replica::{At, Encoded, StateMachine};
use skiff_sim::{
    Campaign, Mode, Operation, Workload,
    linearizability::{
        self, Observed, Register, RegisterOp as Op, RegisterOutput as Output, Verdict,
    },
};

#[derive(Clone, Default, Serialize, Deserialize)]
struct Total {
    sum: u64,
}

/// The ID makes each command unique.
#[derive(Serialize, Deserialize)]
struct Add {
    by: u64,
    id: u64,
}

impl StateMachine for Total {
    type Command = Add;
    type Response = u64;
    fn apply(&mut self, add: Add, _: At) -> u64 {
        self.sum += add.by;
        self.sum
    }
}

struct Totals;

impl Workload for Totals {
    type Machine = Total;

    fn machine(&self) -> Total {
        Total::default()
    }

    fn command(&self, seed: u64) -> Bytes {
        Add { by: amount(seed), id: seed }.encode().expect("two numbers can be encoded")
    }

    fn read(&self, _: u64, machine: &Total) -> Bytes {
        machine.sum.encode().expect("a number can be encoded")
    }

    fn judge(&self, history: &[Operation]) -> Result<(), String> {
        let ops = history.iter().map(observed).collect::<Result<Vec<_>, String>>()?;
        // Fast path: try the order in which the operations took effect in the simulation.
        let mut order: Vec<usize> = (0..history.len()).collect();
        order.retain(|number| history[*number].place.is_some());
        order.sort_by_key(|number| (history[*number].place, history[*number].invoked));
        let is_complete = history.iter().all(|call| call.answer.is_none() || call.place.is_some());
        if is_complete && linearizability::is_witness(&Register, order.iter().map(|n| &ops[*n])) {
            return Ok(());
        }
        // Otherwise, search all orders.
        match linearizability::check(&Register, &ops) {
            Verdict::Linearizable => Ok(()),
            verdict => Err(verdict.to_string()),
        }
    }
}

fn amount(seed: u64) -> u64 {
    1 + seed % 100
}

/// Converts a client call to an operation on register 0. A sum of zero is an empty register.
fn observed(call: &Operation) -> Result<Observed<(u64, Op), Output>, String> {
    let op = if call.read { Op::Read } else { Op::Add(amount(call.seed)) };
    let mut returned = None;
    if let (Some(response), Some(at)) = (&call.answer, call.returned) {
        let sum = u64::decode(response).map_err(|error| error.to_string())?;
        let value = (sum > 0).then_some(sum);
        returned = Some((at, if call.read { Output::Value(value) } else { Output::Sum(sum) }));
    }
    Ok(Observed { op: (0, op), invoked: call.invoked, returned })
}

fn main() {
    let campaign = Campaign {
        first: 0,
        count: Some(5),
        mode: Some(Mode::Crash),
        nodes: None,
        nanos: 2_000_000_000,
        canary: false,
    };
    let totals = campaign.run(&Totals, 1, |_| true);
    assert!(totals.failed.is_empty(), "{:?}", totals.failed);
    assert!(totals.reached.reads_served > 0);
    println!("all histories are linearizable");
}
