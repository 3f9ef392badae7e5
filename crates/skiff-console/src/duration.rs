//! Durations.

use std::time::{Duration, Instant};

const FORMS: &str = "use a form such as 500ms, 3s, 1m30s or 1h";
const TOO_LONG: &str = "it is too long";
const NOT_POSITIVE: &str = "it must be greater than zero";

/// Parses a positive duration such as `500ms`, `1m30s` or `1h`. A plain number means seconds.
pub fn parse(text: &str) -> Result<Duration, String> {
    let trimmed = text.trim();
    let duration = match plain_seconds(trimmed) {
        Some(seconds) if seconds.is_nan() => Err(FORMS),
        Some(seconds) if seconds < 0.0 => Err(NOT_POSITIVE),
        Some(seconds) => Duration::try_from_secs_f64(seconds).map_err(|_| TOO_LONG),
        None if trimmed.starts_with('-') => Err(NOT_POSITIVE),
        None if trimmed.is_empty() => Err(FORMS),
        None => sum_of_terms(trimmed),
    };
    duration
        .and_then(check_range)
        .map_err(|reason| format!("invalid duration `{}`: {reason}", text.escape_debug()))
}

/// Parses one floating-point number followed by `ms`, `s`, `m` or nothing. `humantime` rejects
/// several such forms: `5`, `.5s`, `1e3ms`.
fn plain_seconds(text: &str) -> Option<f64> {
    let digits = text.trim_end_matches(|c: char| c.is_ascii_alphabetic());
    let number: f64 = digits.parse().ok()?;
    match &text[digits.len()..] {
        "ms" => Some(number / 1e3),
        "s" | "" => Some(number),
        "m" => Some(number * 60.0),
        _ => None,
    }
}

/// Adds up terms such as `1m` and `30s`. Given the whole text, `humantime` reads `1 30s` as 130
/// seconds and can panic on overflow.
fn sum_of_terms(mut text: &str) -> Result<Duration, &'static str> {
    let mut sum = Duration::ZERO;
    while !text.is_empty() {
        let unit = text.trim_start_matches(|c: char| c.is_ascii_digit() || c == '.').trim_start();
        let rest = unit.trim_start_matches(char::is_alphabetic);
        match &unit[..unit.len() - rest.len()] {
            "" => return Err(FORMS),
            // `humantime` reads `5M` as five months.
            "M" => return Err("`M` is ambiguous; use `m` for minutes, or `months`"),
            _ => {}
        }
        let term = &text[..text.len() - rest.len()];
        let duration = humantime::parse_duration(term).map_err(|error| match error {
            humantime::DurationError::NumberOverflow if term.contains('.') => {
                "it is too long or too precise; use whole numbers, as in 1h30m"
            }
            humantime::DurationError::NumberOverflow => TOO_LONG,
            _ => FORMS,
        })?;
        sum = sum.checked_add(duration).ok_or(TOO_LONG)?;
        text = rest.trim_start();
    }
    Ok(sum)
}

fn check_range(duration: Duration) -> Result<Duration, &'static str> {
    if duration.is_zero() {
        return Err(NOT_POSITIVE);
    }
    // Deadlines are computed by addition, which panics on overflow.
    let deadline = duration.checked_mul(2).and_then(|twice| Instant::now().checked_add(twice));
    deadline.map(|_| duration).ok_or(TOO_LONG)
}
