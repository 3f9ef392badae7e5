//! Formats durations, times and remote text for a terminal.

use std::{
    fmt,
    time::{Duration, SystemTime},
};

/// The last second that RFC 3339 can express.
const TIME_MAX: i64 = 253_402_300_799;

/// Displays milliseconds in a suitable unit.
pub(crate) struct HumanDuration(pub(crate) u64);

impl fmt::Display for HumanDuration {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            ms @ ..1_000 => write!(f, "{ms} ms"),
            ms @ 1_000..60_000 => write!(f, "{}.{} s", ms / 1_000, ms % 1_000 / 100),
            ms @ 60_000..3_600_000 => write!(f, "{} min", ms / 60_000),
            ms @ 3_600_000..172_800_000 => write!(f, "{} h", ms / 3_600_000),
            ms => write!(f, "{} days", ms / 86_400_000),
        }
    }
}

/// Formats a Unix time, followed by its distance from `now`.
pub(crate) fn date(at: i64, now: i64) -> String {
    let time = SystemTime::UNIX_EPOCH + Duration::from_secs(at.clamp(0, TIME_MAX).unsigned_abs());
    let time = humantime::format_rfc3339_seconds(time);
    let distance = HumanDuration(at.abs_diff(now).saturating_mul(1000));
    if at < now { format!("{time} ({distance} ago)") } else { format!("{time} (in {distance})") }
}

/// Escapes control characters, and those that change the direction of text.
pub(crate) fn printable(text: &str) -> String {
    let mut escaped = String::with_capacity(text.len());
    for c in text.chars() {
        match c {
            '\u{2028}'..='\u{202e}' | '\u{2066}'..='\u{2069}' => escaped.extend(c.escape_default()),
            c if c.is_control() => escaped.extend(c.escape_default()),
            c => escaped.push(c),
        }
    }
    escaped
}

/// Quotes `text` for a POSIX shell, unless it is safe as it is.
pub(crate) fn shell_word(text: &str) -> String {
    let is_safe = |c: char| c.is_ascii_alphanumeric() || "-_.,:/@+".contains(c);
    if !text.is_empty() && text.chars().all(is_safe) {
        return text.to_owned();
    }
    format!("'{}'", text.replace('\'', r"'\''"))
}

/// A count and its noun, as in `1 voter` and `3 voters`.
pub(crate) fn count(number: usize, noun: &str) -> String {
    format!("{number} {noun}{}", if number == 1 { "" } else { "s" })
}

/// A list of names in backticks.
pub(crate) fn names<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    names.into_iter().map(|name| format!("`{name}`")).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_use_a_suitable_unit() {
        let formatted = [0, 999, 1_000, 59_999, 60_000, 3_599_999, 7_200_000, 259_200_000]
            .map(|ms| HumanDuration(ms).to_string());
        let expected = ["0 ms", "999 ms", "1.0 s", "59.9 s", "1 min", "59 min", "2 h", "3 days"];
        assert_eq!(formatted, expected);
    }

    #[test]
    fn any_time_can_be_formatted() {
        assert_eq!(date(60, 0), "1970-01-01T00:01:00Z (in 1 min)");
        assert!(date(i64::MAX, i64::MIN).starts_with("9999-12-31"));
        assert!(date(i64::MIN, i64::MAX).starts_with("1970-01-01"));
    }

    #[test]
    fn remote_text_cannot_control_a_terminal_or_a_shell() {
        assert_eq!(printable("é\x1b[2J\n\u{202e}"), r"é\u{1b}[2J\n\u{202e}");
        assert_eq!(shell_word("a.test:1,b:2"), "a.test:1,b:2");
        assert_eq!(shell_word("it's $(x)"), r"'it'\''s $(x)'");
    }
}
