//! Decides what a transaction will do, before anything is written.
//!
//! All comparisons and checks see the state before the transaction. A plan that passes them cannot
//! fail, so a transaction needs no rollback.

use std::cmp::Ordering;

use super::{Record, Store, validate::requests};
use crate::{
    key_range::KeyRange,
    proto::{
        Compare, Rejection, TxnRequest,
        compare::{CompareResult, CompareTarget, TargetUnion},
        request_op::Request,
    },
};

/// The number of keys that a request may still examine.
#[derive(Debug)]
pub(crate) struct Work(pub(crate) u64);

impl Work {
    pub(crate) fn spend(&mut self, keys: u64) -> Result<(), Rejection> {
        self.0 = self.0.checked_sub(keys).ok_or(Rejection::TooManyKeys)?;
        Ok(())
    }
}

#[derive(Debug, Default)]
pub(crate) struct Plan<'a> {
    /// Whether each executed transaction takes its success branch, in order of execution.
    pub(crate) branches: Vec<bool>,
    /// The ranges, puts and deletes to execute, in order.
    pub(super) operations: Vec<&'a Request>,
}

impl<'a> Plan<'a> {
    pub(crate) fn new(
        store: &Store,
        txn: &'a TxnRequest,
        work: &mut Work,
    ) -> Result<Self, Rejection> {
        let mut plan = Self::default();
        plan.add(store, txn, work)?;
        for operation in &plan.operations {
            if let Request::RequestPut(put) = operation {
                store.check_key(put)?;
                store.check_lease(put.lease)?;
            }
        }
        for operation in &plan.operations {
            if let Request::RequestRange(range) = operation {
                store.check_readable(range.revision)?;
                // As in etcd, a negative revision means the newest only outside a transaction.
                if range.revision != 0 && range.revision < store.compacted() {
                    return Err(Rejection::Compacted);
                }
            }
        }
        Ok(plan)
    }

    fn add(
        &mut self,
        store: &Store,
        txn: &'a TxnRequest,
        work: &mut Work,
    ) -> Result<(), Rejection> {
        let mut succeeds = true;
        for compare in &txn.compare {
            succeeds = succeeds && holds(store, compare, work)?;
        }
        self.branches.push(succeeds);
        let branch = if succeeds { &txn.success } else { &txn.failure };
        for request in requests(branch) {
            match request {
                Request::RequestTxn(nested) => self.add(store, nested, work)?,
                request => self.operations.push(request),
            }
        }
        Ok(())
    }
}

/// Whether a comparison holds for every key in its range.
fn holds(store: &Store, compare: &Compare, work: &mut Work) -> Result<bool, Rejection> {
    let keys = store.keys();
    let range = KeyRange::new(&compare.key, &compare.range_end);
    let mut is_empty = true;
    for record in keys.scan(range, keys.history().end()).flatten() {
        work.spend(1)?;
        is_empty = false;
        if !holds_for(compare, Some(record)) {
            return Ok(false);
        }
    }
    Ok(!is_empty || holds_for(compare, None))
}

/// A missing key has 0 in all numeric fields, and fails every comparison of values. An operand of
/// another type than the target counts as 0 or empty.
fn holds_for(compare: &Compare, record: Option<&Record>) -> bool {
    use {CompareTarget as Target, TargetUnion as Operand};
    let Ok(target) = Target::try_from(compare.target) else {
        return satisfies(compare, Ordering::Equal);
    };
    let (number, value) = match (target, &compare.target_union) {
        (Target::Version, Some(Operand::Version(number)))
        | (Target::Create, Some(Operand::CreateRevision(number)))
        | (Target::Mod, Some(Operand::ModRevision(number)))
        | (Target::Lease, Some(Operand::Lease(number))) => (*number, &[][..]),
        (Target::Value, Some(Operand::Value(value))) => (0, &value[..]),
        _ => (0, &[][..]),
    };
    let field = match target {
        Target::Version => Record::version,
        Target::Create => Record::create_revision,
        Target::Mod => Record::mod_revision,
        Target::Lease => Record::lease,
        Target::Value => {
            return record.is_some_and(|record| satisfies(compare, record.value().cmp(value)));
        }
    };
    satisfies(compare, record.map_or(0, field).cmp(&number))
}

fn satisfies(compare: &Compare, ordering: Ordering) -> bool {
    match CompareResult::try_from(compare.result) {
        Ok(CompareResult::Equal) => ordering.is_eq(),
        Ok(CompareResult::NotEqual) => ordering.is_ne(),
        Ok(CompareResult::Greater) => ordering.is_gt(),
        Ok(CompareResult::Less) => ordering.is_lt(),
        Err(_) => true,
    }
}
