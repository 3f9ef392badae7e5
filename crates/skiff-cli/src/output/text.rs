//! Formats durations, times and lists for the status and the doctor.

use std::fmt;

use crate::output::timestamp;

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
    let time = timestamp(at);
    let distance = HumanDuration(at.abs_diff(now).saturating_mul(1000));
    if at < now { format!("{time} ({distance} ago)") } else { format!("{time} (in {distance})") }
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
}
