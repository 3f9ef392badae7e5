//! Runs the text of a *script*: `SCHEMA`, or the statements of a migration.

pub(crate) mod fingerprint;
mod tokens;

use rusqlite::{Batch, Connection, ErrorCode, Result, fallible_iterator::FallibleIterator};

use self::tokens::tokens;

const BYTE_ORDER_MARK: &str = "\u{feff}";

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

/// Undoes what an editor or a checkout may do to a file, so that every build stores the same rows.
/// Lines end with `\n`, also in quoted text.
pub(crate) fn normalise(script: &str) -> String {
    blank_marks(&script.replace("\r\n", "\n"))
}

/// Replaces each byte-order mark that starts a token with a space, which it is for SQLite.
fn blank_marks(mut rest: &str) -> String {
    let mut script = String::new();
    while !rest.is_empty() {
        if let Some(after) = rest.strip_prefix(BYTE_ORDER_MARK) {
            script.push(' ');
            rest = after;
        } else {
            let (token, after) = rest.split_at(tokens::length(rest));
            script.push_str(token);
            rest = after;
        }
    }
    script
}

/// Whether a definition calls `LIKE`, as an operator or as a function.
pub(crate) fn uses_like(definition: &str) -> bool {
    let is_like =
        |token: &str| token.trim_matches(['"', '`', '[', ']']).eq_ignore_ascii_case("like");
    tokens(&blank_marks(definition)).any(is_like)
}
