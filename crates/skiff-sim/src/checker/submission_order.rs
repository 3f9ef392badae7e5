//! Ordered commands that one process accepted and that succeeded are in the log in the order of
//! their submission.

use std::collections::BTreeMap;

use skiff_replica::{Index, Token};

use crate::failure::{Verdict, must};

/// The index of each successful ordered command of one process.
#[derive(Debug, Default)]
pub(crate) struct SubmissionOrder(BTreeMap<Token, Index>);

impl SubmissionOrder {
    /// Responses may arrive in any order, so the command is compared with both neighbours.
    pub(crate) fn succeeded(&mut self, token: Token, index: Index) -> Verdict {
        let before = self.0.range(..token).next_back().filter(|(_, at)| **at >= index);
        let after = self.0.range(token..).next().filter(|(_, at)| **at <= index);
        let wrong = before.or(after).map(|(other, at)| (*other, *at));
        self.0.insert(token, index);
        must(wrong.is_none(), || {
            let (other, at) = wrong.unwrap_or((token, index));
            format!(
                "ordered request {token} took effect at index {index}, but request {other} at {at}"
            )
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_inversion_is_found_whichever_response_comes_first() {
        for (token, index, is_right) in [(1, 4, true), (1, 6, false), (3, 6, true), (3, 4, false)] {
            let mut order = SubmissionOrder::default();
            assert!(order.succeeded(Token(2), Index(5)).is_ok());
            assert_eq!(order.succeeded(Token(token), Index(index)).is_ok(), is_right);
        }
    }
}
