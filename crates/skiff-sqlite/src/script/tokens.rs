//! Splits SQL where SQLite's tokenizer does. Stored fingerprints depend on it.

use std::iter;

/// The operators of several characters. Each precedes those with which it starts.
const OPERATORS: [&str; 10] = ["->>", "->", "<=", "<>", "<<", ">=", ">>", "==", "!=", "||"];

/// The tokens of a script, without comments and white space.
pub(super) fn tokens(script: &str) -> impl Iterator<Item = &str> {
    split(script, length)
}

/// Like [`tokens`], but an operator, a number, a blob or a text with a doubled quote is several.
pub(super) fn fragments(script: &str) -> impl Iterator<Item = &str> {
    split(script, fragment_length)
}

fn split(mut rest: &str, length: fn(&str) -> usize) -> impl Iterator<Item = &str> {
    let all = iter::from_fn(move || {
        rest = rest.trim_ascii_start();
        if rest.is_empty() {
            return None;
        }
        let (token, after) = rest.split_at(length(rest));
        rest = after;
        Some(token)
    });
    all.filter(|token| !token.starts_with("--") && !token.starts_with("/*"))
}

/// The length of the token, comment or space with which `rest` starts. It must not be empty.
pub(super) fn length(rest: &str) -> usize {
    match rest.as_bytes() {
        [b'\'' | b'"' | b'`', ..] => {
            let mut length = 0;
            while rest[length..].starts_with(&rest[..1]) {
                length += fragment_length(&rest[length..]);
            }
            length
        }
        [b'x' | b'X', b'\'', ..] => 1 + fragment_length(&rest[1..]),
        [b'0', b'x' | b'X', ..] => fragment_length(rest),
        [b'0'..=b'9', ..] | [b'.', b'0'..=b'9', ..] => number_length(rest),
        _ => match OPERATORS.iter().find(|operator| rest.starts_with(**operator)) {
            Some(operator) => operator.len(),
            None => fragment_length(rest),
        },
    }
}

fn number_length(rest: &str) -> usize {
    let is_end = |(at, next): &(usize, char)| match next {
        '+' | '-' => !rest[..*at].ends_with(['e', 'E']),
        _ => *next != '.' && !is_in_word(*next),
    };
    rest.char_indices().find(is_end).map_or(rest.len(), |(at, _)| at)
}

fn fragment_length(rest: &str) -> usize {
    let up_to = |start: usize, end: &str| {
        rest[start..].find(end).map_or(rest.len(), |found| start + found + end.len())
    };
    match rest.as_bytes() {
        [b'-', b'-', ..] => up_to(2, "\n"),
        [b'/', b'*', ..] => up_to(2, "*/"),
        [b'[', ..] => up_to(1, "]"),
        [b'\'' | b'"' | b'`', ..] => up_to(1, &rest[..1]),
        _ => rest.find(|next| !is_in_word(next)).unwrap_or(rest.len()).max(1),
    }
}

pub(super) const fn is_in_word(character: char) -> bool {
    character.is_ascii_alphanumeric() || character == '_' || !character.is_ascii()
}
