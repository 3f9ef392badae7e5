//! Keeps fencing tokens from repeating after a restore or a recovery.
//!
//! The new instance may lack entries of the old one, whose terms and indexes other systems have
//! already seen. Its data cannot tell how far those went, so its term *jumps* to the wall clock in
//! microseconds. No instance holds an election or appends an entry every microsecond, so the clock
//! stays ahead of the tokens, and a second restore of one backup jumps further than the first.
//!
//! The index cannot jump, because a recovered node replays its old entries and continues directly
//! after them. A token that counts entries is therefore the sum of the index and the jumped term.
//!
//! For example, a backup ends at index 4 in term 2, and the lost entries went on to index 21 in term
//! 3. A restore in 2027 continues at index 5, in a term of about 1.8e15.

use skiff_core::{Position, Term};

/// The earliest usable clock reading, in 2005. Elections alone never reach this term.
const CLOCK_MIN: u64 = 1 << 50;
/// The latest usable clock reading, in 2112. Tokens stay below 2^53, and thus exact in JavaScript.
const CLOCK_MAX: u64 = 1 << 52;
/// A clock that is behind the data counts with this weight. In 2027, that is a jump of 20 days.
const SLOW_CLOCK_DIVISOR: u64 = 1024;

/// The number at which a new instance continues, if its data has reached `reached`.
#[must_use]
pub fn jump(reached: u64, unix_micros: u64) -> u64 {
    let clock = unix_micros.clamp(CLOCK_MIN, CLOCK_MAX);
    if clock > reached {
        return clock;
    }
    // This clock is behind, or that of an earlier jump was ahead. A fixed distance would give every
    // restore of this backup the same number.
    reached.saturating_add(clock / SLOW_CLOCK_DIVISOR)
}

/// Whether this term follows a [`jump`].
#[must_use]
pub const fn has_jumped(term: Term) -> bool {
    term.0 >= CLOCK_MIN
}

/// The fencing token of an entry. Before any jump it is the index, which older programs have used.
pub(crate) const fn token(Position { term, index }: Position) -> u64 {
    if has_jumped(term) { term.0.saturating_add(index.0) } else { index.0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_800_000_000_000_000;
    const SECOND: u64 = 1_000_000;

    #[test]
    fn a_later_restore_jumps_further_even_if_the_data_is_ahead_of_the_clock() {
        for reached in [2, NOW - SECOND, NOW + 3600 * SECOND, CLOCK_MAX] {
            assert!(jump(reached, NOW + SECOND) > jump(reached, NOW) + 100, "{reached}");
        }
    }

    #[test]
    fn any_clock_gives_higher_tokens_that_javascript_can_hold() {
        for clock in [0, NOW, u64::MAX] {
            let mut last = Position::new(3, 1 << 40);
            for _ in 0..1000 {
                let next = Position { term: Term(jump(last.term.0, clock)), ..last };
                assert!(next.term > last.term && token(next) > token(last), "{clock}");
                last = next;
            }
            assert!(token(last) < 1 << 53, "{clock}");
        }
    }

    #[test]
    fn the_token_is_the_index_until_the_first_jump() {
        assert_eq!(token(Position::new(70, 5)), 5);
    }
}
