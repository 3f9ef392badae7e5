//! Runs and identifies the text of a *script*: `SCHEMA`, or the statements of a migration.

use std::iter;

use rusqlite::{Batch, Connection, ErrorCode, Result, fallible_iterator::FallibleIterator};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// Executes a script in the open transaction.
pub(crate) fn run(db: &Connection, script: &str) -> Result<()> {
    run_statements(db, script, &[])
}

/// Like [`run`], but continues after a statement that violates a constraint, as it may for lack of
/// rows.
pub(crate) fn run_without_rows(db: &Connection, script: &str) -> Result<()> {
    run_statements(db, script, &[ErrorCode::ConstraintViolation, ErrorCode::TypeMismatch])
}

fn run_statements(db: &Connection, script: &str, ignored: &[ErrorCode]) -> Result<()> {
    let mut statements = Batch::new(db, script);
    while let Some(mut statement) = statements.next()? {
        let text = statement.expanded_sql().unwrap_or_default();
        let mut words = tokens(&text).filter(|token| *token != ";").map(str::to_ascii_uppercase);
        let keyword = words.next().unwrap_or_default();
        // Skiff returns free pages itself. `VACUUM` would fail inside the transaction, and the
        // sandbox cannot skip it, because SQLite does not report it.
        if keyword == "VACUUM" && words.all(|word| word != "INTO") {
            continue;
        }
        if let Err(error) = statement.raw_query().next()
            && error.sqlite_error_code().is_none_or(|code| !ignored.contains(&code))
        {
            return Err(error);
        }
    }
    Ok(())
}

/// A hash that ignores comments, white space, line endings, semicolons and the case of unquoted
/// words. It is stored, so it must never change.
pub(crate) fn fingerprint(script: &str) -> u64 {
    let script = script.replace("\r\n", "\n");
    let mut hash = 0;
    for token in tokens(&script).filter(|token| *token != ";") {
        let mut token = token.to_owned();
        if token.starts_with(is_in_word) {
            token.make_ascii_lowercase();
        }
        hash = xxh3_64_with_seed(token.as_bytes(), hash);
    }
    hash
}

/// Splits SQL into words, quoted texts and single characters, without comments and white space.
fn tokens(mut rest: &str) -> impl Iterator<Item = &str> {
    let all = iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        let up_to = |start: usize, end: &str| {
            rest[start..].find(end).map_or(rest.len(), |found| start + found + end.len())
        };
        let length = match rest.as_bytes() {
            [] => return None,
            [b'-', b'-', ..] => up_to(2, "\n"),
            [b'/', b'*', ..] => up_to(2, "*/"),
            [b'[', ..] => up_to(1, "]"),
            [b'\'' | b'"' | b'`', ..] => up_to(1, &rest[..1]),
            _ => rest.find(|next| !is_in_word(next)).unwrap_or(rest.len()).max(1),
        };
        let (token, after) = rest.split_at(length);
        rest = after;
        Some(token)
    });
    all.filter(|token| !token.starts_with("--") && !token.starts_with("/*"))
}

const fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii()
}
