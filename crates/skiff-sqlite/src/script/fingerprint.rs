//! Identifies the statements of a script, whatever their formatting.
//!
//! Two scripts with one fingerprint must give the same rows. So a fingerprint ignores only comments,
//! white space, empty statements, the case of keywords and names, and what [`normalise`] removes
//! before the script runs. For example, it tells `'a''b'` from `'a' 'b'`.
//!
//! Fingerprints are stored, so neither function may ever change. The second rules record the
//! [earlier] one, and the third rules the [current] one.

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{
    BYTE_ORDER_MARK, blank_marks, normalise,
    tokens::{fragments, is_in_word, tokens},
};

/// Keeps a text's current fingerprint from being another text's earlier one.
const CURRENT_SEED: u64 = 3;

/// The words that are not stored as text when they follow `DEFAULT`.
const DEFAULT_KEYWORDS: [&str; 7] =
    ["null", "true", "false", "values", "current_date", "current_time", "current_timestamp"];

pub(crate) fn current(script: &str) -> u64 {
    let script = normalise(script);
    let mut hash = CURRENT_SEED;
    let mut previous = ";".to_owned();
    for token in tokens(&script).chain([";"]) {
        let lowered = lower_word(token);
        if token == ";" && previous == ";" {
            continue;
        }
        // SQLite takes the word in `DEFAULT Open` for the text `'Open'`.
        let is_text = previous == "default" && !DEFAULT_KEYWORDS.contains(&lowered.as_str());
        let significant = if is_text { token } else { &lowered };
        hash = xxh3_64_with_seed(significant.as_bytes(), hash);
        previous = lowered;
    }
    hash
}

pub(crate) fn earlier(script: &str) -> u64 {
    let script = script.replace("\r\n", "\n");
    let mut hash = 0;
    for fragment in fragments(&script).filter(|fragment| *fragment != ";") {
        hash = xxh3_64_with_seed(lower_word(fragment).as_bytes(), hash);
    }
    hash
}

/// The fingerprints that a run of this script may have recorded. The earlier function takes a
/// byte-order mark for a letter, and an editor may have added or removed one since.
pub(crate) fn all(script: &str) -> [u64; 4] {
    let marked = format!("{BYTE_ORDER_MARK}{script}");
    [current(script), earlier(script), earlier(&blank_marks(script)), earlier(&marked)]
}

fn lower_word(token: &str) -> String {
    if token.starts_with(is_in_word) { token.to_ascii_lowercase() } else { token.to_owned() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formatting_keeps_the_fingerprint() {
        for [one, other] in [
            ["SELECT a+1,x'AB' FROM t", ";select A + 1 , X'ab' -- it's\r\n from/**/T;;"],
            ["SELECT 'a\nb'; SELECT 1", "\u{feff}SELECT 'a\r\nb';\u{feff}SELECT 1"],
            ["CREATE TABLE t (a DEFAULT NULL)", "create table t(a default null)"],
            ["SELECT 0xe+1, 1.5-2", "SELECT 0xE + 1, 1.5 - 2"],
        ] {
            assert_eq!(current(one), current(other), "{one}");
        }
    }

    #[test]
    fn scripts_with_other_results_have_other_fingerprints() {
        for [one, other] in [
            ["SELECT 'a''b'", "SELECT 'a' 'b'"],
            ["SELECT x'ab' FROM t", "SELECT x 'ab' FROM t"],
            ["SELECT 1.e2", "SELECT 1. e2"],
            ["SELECT 1e+2", "SELECT 1e + 2"],
            ["SELECT 1 <= 2", "SELECT 1 < = 2"],
            ["DELETE FROM t WHERE a", "DELETE FROM t; WHERE a"],
            ["ALTER TABLE t ADD s DEFAULT Open", "ALTER TABLE t ADD s DEFAULT open"],
        ] {
            assert_eq!(earlier(one), earlier(other), "{one}");
            assert_ne!(current(one), current(other), "{one}");
        }
        assert_ne!(current("SELECT '\u{feff}'"), current("SELECT ' '"));
    }

    #[test]
    fn an_earlier_fingerprint_survives_a_byte_order_mark() {
        let plain = "-- Users\nSELECT 1";
        let marked = "\u{feff}-- Users\nSELECT 1";
        assert!(all(marked).contains(&earlier(plain)));
        assert!(all(plain).contains(&earlier(marked)));
    }

    #[test]
    fn fingerprints_are_stable() {
        assert_eq!(
            [earlier("SELECT 'a''b';"), current("SELECT 'a''b';")],
            [15_984_585_154_362_005_516, 5_081_530_791_987_879_602]
        );
    }
}
