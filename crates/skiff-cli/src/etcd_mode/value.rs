//! The value of one setting, and Go's syntax for booleans, numbers and durations.

use std::{fmt::Display, time::Duration};

use crate::{config::Source, error::Failure};

#[derive(Clone, Debug)]
pub(super) struct Value {
    pub(super) text: String,
    pub(super) source: Source,
    /// The key as it was written, if the value is from the YAML file.
    pub(super) key: Option<String>,
}

impl Value {
    pub(super) fn new(text: &str, source: Source) -> Self {
        Self { text: text.to_owned(), source, key: None }
    }

    pub(super) fn by_default(text: &str) -> Self {
        Self::new(text, Source::Implied("etcd's defaults"))
    }

    /// A value that follows from this one, and so has the same origin.
    pub(super) fn with(&self, text: impl Display) -> Self {
        Self { text: text.to_string(), source: self.source.clone(), key: self.key.clone() }
    }

    /// The flag, variable or key that the user wrote.
    pub(super) fn name(&self) -> String {
        match (&self.key, &self.source) {
            (Some(key), _) => quoted(key),
            (None, Source::Flag(name)) => format!("--{name}"),
            (None, Source::Variable(name)) => name.clone(),
            (None, source) => source.to_string(),
        }
    }

    /// The name, and where to find it.
    pub(super) fn origin(&self) -> String {
        let place = &self.source;
        if self.key.is_some() { format!("{place}: {}", self.name()) } else { place.to_string() }
    }

    pub(super) fn error(&self, problem: impl Display) -> Failure {
        Failure::usage(format_args!("{}: {problem}", self.origin()))
    }

    pub(super) fn expected(&self, what: &str) -> Failure {
        self.error(format_args!("expected {what}, found {}", quoted(&self.text)))
    }

    /// The items of a list. A value that is folded over several lines has spaces after its commas.
    pub(super) fn items(&self) -> impl Iterator<Item = &str> {
        self.text.split(',').map(str::trim).filter(|item| !item.is_empty())
    }

    pub(super) fn boolean(&self) -> Result<bool, Failure> {
        match self.text.to_ascii_lowercase().as_str() {
            "true" | "t" | "1" => Ok(true),
            "false" | "f" | "0" => Ok(false),
            // etcd reads YAML 1.1, which has these spellings too.
            "yes" | "y" | "on" if self.key.is_some() => Ok(true),
            "no" | "n" | "off" if self.key.is_some() => Ok(false),
            _ => Err(self.expected("`true` or `false`")),
        }
    }

    /// Reads a whole number. As in Go and YAML 1.1, a leading zero makes it octal.
    pub(super) fn number(&self) -> Result<u64, Failure> {
        let text = self.text.replace('_', "").to_ascii_lowercase();
        let text = text.strip_prefix('+').unwrap_or(&text);
        let number = match text.split_at_checked(2) {
            Some(("0x", digits)) => u64::from_str_radix(digits, 16).ok(),
            Some(("0o", digits)) => u64::from_str_radix(digits, 8).ok(),
            Some(("0b", digits)) => u64::from_str_radix(digits, 2).ok(),
            // Templates print large numbers as in 8.589934592e+09. `Display` gives all digits.
            _ if self.key.is_some() && text.contains(['.', 'e']) => {
                text.parse::<f64>().ok().and_then(|float| float.to_string().parse().ok())
            }
            _ if text.starts_with('0') => u64::from_str_radix(text, 8).ok(),
            _ => text.parse().ok(),
        };
        let fits_go = |number: &u64| i64::try_from(*number).is_ok();
        number.filter(fits_go).ok_or_else(|| self.expected("a whole number from 0 to 2^63 - 1"))
    }

    /// Reads a duration such as `1h30m` or `.5s`. Only 0 needs no unit.
    pub(super) fn duration(&self) -> Result<Duration, Failure> {
        parse_duration(&self.text).ok_or_else(|| self.expected("a duration such as 5s or 1h30m"))
    }
}

fn parse_duration(text: &str) -> Option<Duration> {
    let is_numeric = |c: char| c.is_ascii_digit() || c == '.';
    let mut rest = text.strip_prefix('+').unwrap_or(text);
    let mut sum = Duration::ZERO;
    if rest == "0" {
        return Some(sum);
    }
    loop {
        let (number, tail) = rest.split_at(rest.find(|c| !is_numeric(c))?);
        let (unit, tail) = tail.split_at(tail.find(is_numeric).unwrap_or(tail.len()));
        let unit_seconds = match unit {
            "ns" => 1e-9,
            "us" | "\u{b5}s" | "\u{3bc}s" => 1e-6,
            "ms" => 1e-3,
            "s" => 1.0,
            "m" => 60.0,
            "h" => 3600.0,
            _ => return None,
        };
        let seconds = number.parse::<f64>().ok()? * unit_seconds;
        sum = sum.checked_add(Duration::try_from_secs_f64(seconds).ok()?)?;
        if tail.is_empty() {
            return Some(sum);
        }
        rest = tail;
    }
}

/// The user's text in backticks, short and safe to print.
pub(super) fn quoted(text: &str) -> String {
    format!("`{}`", text.escape_debug().take(200).collect::<String>())
}
