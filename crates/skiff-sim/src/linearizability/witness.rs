//! Validates a given order of a history, without searching.

use std::collections::BTreeMap;

use super::model::{Model, Observed};

/// Returns `true` if `order` is a valid linearization: every response matches the model, and no
/// operation is placed after one that was invoked after it returned.
///
/// `order` must contain every completed operation of the history, and may omit those with an
/// unknown outcome. `false` rules out only this order; the history may still be linearizable.
pub fn is_witness<'h, M: Model>(
    model: &M,
    order: impl IntoIterator<Item = &'h Observed<M::Op, M::Ret>>,
) -> bool
where
    M::Op: 'h,
    M::Ret: 'h,
{
    let mut states = BTreeMap::new();
    let mut latest_invocation = 0;
    order.into_iter().all(|observed| {
        let key = model.key(&observed.op);
        let state = states.entry(key).or_insert_with_key(|key| model.init(key));
        let after = model.step(state, &observed.op, observed.returned.as_ref().map(|(_, ret)| ret));
        let in_time = observed.returned.as_ref().is_none_or(|(at, _)| *at >= latest_invocation);
        latest_invocation = latest_invocation.max(observed.invoked);
        match after {
            Some(after) => {
                *state = after;
                in_time
            }
            None => false,
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::linearizability::{Register, RegisterOp, RegisterOutput};

    #[test]
    fn witness_must_respect_the_model_and_real_time_order() {
        let write = Observed::answered((0, RegisterOp::Write(1)), 0, 10, RegisterOutput::Written);
        let read = Observed::answered((0, RegisterOp::Read), 5, 7, RegisterOutput::Value(Some(1)));
        let early = Observed::answered((0, RegisterOp::Read), 1, 2, RegisterOutput::Value(None));
        let late = Observed::answered((0, RegisterOp::Read), 20, 21, RegisterOutput::Value(None));
        assert!(is_witness(&Register, [&early, &write, &read]));
        assert!(!is_witness(&Register, [&early, &read, &write]), "read before it was written");
        assert!(!is_witness(&Register, [&late, &write]), "invoked after the write returned");
        assert!(!is_witness(&Register, [&write, &early]), "returned an overwritten value");
    }

    #[test]
    fn witness_must_respect_real_time_order_across_keys() {
        let first = Observed::answered((0, RegisterOp::Write(1)), 0, 10, RegisterOutput::Written);
        let second = Observed::answered((1, RegisterOp::Write(1)), 11, 12, RegisterOutput::Written);
        assert!(is_witness(&Register, [&first, &second]));
        assert!(!is_witness(&Register, [&second, &first]));
    }
}
