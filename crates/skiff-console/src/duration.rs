//! Durations.

use std::time::{Duration, Instant};

const FORMS: &str = "use a form such as 500ms, 3s, 1m30s or 1h";
const TOO_LONG: &str = "it is too long";
const NOT_POSITIVE: &str = "it must be greater than zero";

/// Together, these limits keep the sum of all terms below 2^64 seconds, at which `humantime` can
/// panic: five terms of 99,999,999,999 years are less.
const MAX_BYTES: usize = 64;
const MAX_DIGITS: usize = 11;

/// Parses a positive duration such as `500ms`, `1m30s` or `1h`. A plain number means seconds.
pub fn parse(text: &str) -> Result<Duration, String> {
    parse_trimmed(text.trim())
        .and_then(check_range)
        .map_err(|reason| format!("invalid duration `{}`: {reason}", text.escape_debug()))
}

fn parse_trimmed(text: &str) -> Result<Duration, &'static str> {
    if text.starts_with('-') {
        return Err(NOT_POSITIVE);
    }
    // `inf` and `nan` also parse as numbers.
    if !text.contains(is_numeric) {
        return Err(FORMS);
    }
    if let Ok(seconds) = text.parse() {
        return Duration::try_from_secs_f64(seconds).map_err(|_| TOO_LONG);
    }
    check_terms(text)?;
    humantime::parse_duration(text).map_err(|error| match error {
        humantime::DurationError::NumberOverflow if text.contains('.') => {
            "it is too long or too precise; use whole numbers, as in 1h30m"
        }
        humantime::DurationError::NumberOverflow => TOO_LONG,
        _ => FORMS,
    })
}

/// Refuses text that `humantime` would misread, or on which it could panic.
fn check_terms(text: &str) -> Result<(), &'static str> {
    // It reads `5M` as five months.
    if text.split(|c: char| !c.is_alphabetic()).any(|unit| unit == "M") {
        return Err("`M` is ambiguous; use `m` for minutes, or `months`");
    }
    // It reads `1 30s` as 130 seconds.
    let mut neighbours = text.split_whitespace().zip(text.split_whitespace().skip(1));
    if neighbours.any(|(left, right)| left.ends_with(is_numeric) && right.starts_with(is_numeric)) {
        return Err(FORMS);
    }
    let mut numbers = text.split(|c: char| !c.is_ascii_digit());
    if text.len() > MAX_BYTES || numbers.any(|digits| digits.len() > MAX_DIGITS) {
        return Err("it is too long; use at most 64 characters, and 11 digits in a row");
    }
    Ok(())
}

const fn is_numeric(character: char) -> bool {
    character.is_ascii_digit() || character == '.'
}

fn check_range(duration: Duration) -> Result<Duration, &'static str> {
    if duration.is_zero() {
        return Err(NOT_POSITIVE);
    }
    // Deadlines are computed by addition, which panics on overflow.
    let deadline = duration.checked_mul(2).and_then(|twice| Instant::now().checked_add(twice));
    deadline.map(|_| duration).ok_or(TOO_LONG)
}
