//! Byte sizes and entry counts.

use bytesize::{ByteSize, KIB};

/// Parses a size such as `512KiB`, `64Mi`, `1.5GiB` or `1GB`. Units ignore case; those with an `i`
/// are powers of 1024, the others powers of 1000.
pub(crate) fn parse(text: &str) -> Result<u64, String> {
    let invalid = |reason: &str| format!("invalid size `{}`: {reason}", text.escape_debug());
    let size = text.trim();
    let size = size.strip_prefix('+').unwrap_or(size);
    if size.starts_with('-') {
        return Err(invalid("it must not be negative"));
    }
    if size.parse::<u64>().is_ok() {
        return Err(invalid(&format!("the unit is missing, as in {size}B or {size}MiB")));
    }
    let ByteSize(bytes) =
        size.parse().map_err(|_| invalid("use a form such as 512KiB, 64MiB or 1.5GB"))?;
    // `bytesize` saturates on overflow, and rounds down.
    match bytes {
        u64::MAX if size.trim_end_matches(['b', 'B']).parse() != Ok(u64::MAX) => {
            Err(invalid("it is too large"))
        }
        0 if size.contains(|c| matches!(c, '1'..='9')) => Err(invalid("it is less than one byte")),
        _ => Ok(bytes),
    }
}

/// An entry count, a byte size, or both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Amount {
    pub(crate) entries: Option<u64>,
    pub(crate) bytes: Option<u64>,
}

/// Parses `100000`, `64MiB`, or both separated by a comma.
pub(crate) fn parse_amount(text: &str) -> Result<Amount, String> {
    let mut amount = Amount::default();
    for part in text.split(',').map(str::trim) {
        let is_count = !part.is_empty() && part.bytes().all(|byte| byte.is_ascii_digit());
        let (slot, number) = if is_count {
            let number = part.parse().map_err(|_| format!("count `{part}` is too large"))?;
            (&mut amount.entries, number)
        } else {
            let number = parse(part).map_err(|error| {
                format!("{error}; an entry count is also accepted, or both, as in 100000,64MiB")
            })?;
            // `100k` parses as a size, but its author may have meant 100,000 entries.
            if !part.ends_with(['b', 'B', 'i', 'I']) {
                return Err(format!(
                    "`{}` could be a count or a size: write a count in digits, as in 100000, and \
                     a size with its full unit, as in 100kB",
                    part.escape_debug()
                ));
            }
            (&mut amount.bytes, number)
        };
        if slot.replace(number).is_some() {
            let text = text.escape_debug();
            return Err(format!("invalid amount `{text}`: use at most one count and one size"));
        }
    }
    Ok(amount)
}

/// Parses a snapshot threshold: a non-zero amount, or `never`.
pub(crate) fn parse_snapshot_after(text: &str) -> Result<Amount, String> {
    if text == "never" {
        return Ok(Amount::default());
    }
    let amount = parse_amount(text)?;
    if [amount.entries, amount.bytes].contains(&Some(0)) {
        return Err("the threshold must not be zero; use `never` to disable snapshots".to_owned());
    }
    Ok(amount)
}

/// Parses the interval between state comparisons: an entry count, or `never`.
pub(crate) fn parse_compare_after(text: &str) -> Result<Amount, String> {
    match text.parse() {
        _ if text == "never" => Ok(Amount::default()),
        Ok(entries) if entries > 0 => Ok(Amount { entries: Some(entries), bytes: None }),
        _ => Err("expected an entry count such as 1000000, or `never`".to_owned()),
    }
}

/// The lowest rate at which a snapshot transfer progresses before its receiver times out.
const MIN_RATE: u64 = 64 << 10;

/// Parses a rate in bytes per second.
pub(crate) fn parse_rate(text: &str) -> Result<u64, String> {
    let rate = parse(text)?;
    if rate < MIN_RATE {
        return Err(format!(
            "{rate} bytes per second would make transfers time out; use at least 64KiB"
        ));
    }
    Ok(rate)
}

/// Formats a size with a binary unit.
pub(crate) fn format(bytes: u64) -> String {
    if bytes < KIB { format!("{bytes} bytes") } else { ByteSize(bytes).display().iec().to_string() }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_parse_in_common_notations() {
        assert_eq!(parse("64MiB"), Ok(64 << 20));
        assert_eq!(parse("64mib"), Ok(64 << 20));
        assert_eq!(parse("2GB"), Ok(2_000_000_000));
        assert_eq!(parse("10b"), Ok(10));
        assert_eq!(parse("+3kb"), Ok(3000));
        assert_eq!(parse("0B"), Ok(0));
        assert_eq!(parse("18446744073709551615b"), Ok(u64::MAX));
        assert_eq!(parse("64Mi"), Ok(64 << 20));
        assert_eq!(parse("64M"), Ok(64_000_000));
        assert_eq!(parse("1.5GiB"), Ok(3 << 29));
        assert_eq!(parse(" 1 MiB\r"), Ok(1 << 20));
        for (invalid, reason) in [
            ("", "such as"),
            ("MiB", "such as"),
            ("64MiBs", "such as"),
            ("NaNMiB", "such as"),
            ("1.2.3MB", "such as"),
            ("64", "unit is missing"),
            ("-1MiB", "negative"),
            ("0.5B", "less than one byte"),
            ("99999999999TiB", "too large"),
            ("16.5EiB", "too large"),
            ("18446744073709551616b", "too large"),
        ] {
            assert!(parse(invalid).unwrap_err().contains(reason), "{invalid}");
        }
        assert_eq!(format(1024), "1.0 KiB");
        assert_eq!(format(1 << 30), "1.0 GiB");
        assert_eq!(format(1536), "1.5 KiB");
        assert_eq!(format(17), "17 bytes");
    }

    #[test]
    fn an_amount_is_entries_bytes_or_both() {
        let amount = |entries, bytes| Ok(Amount { entries, bytes });
        assert_eq!(parse_amount("1000"), amount(Some(1000), None));
        assert_eq!(parse_amount("1KiB"), amount(None, Some(1024)));
        assert_eq!(parse_amount("1KiB,7"), amount(Some(7), Some(1024)));
        assert_eq!(parse_amount("7, 1.5Ki"), amount(Some(7), Some(1536)));
        for invalid in ["", "1,2", "1KiB,2KiB", "1,2KiB,3", "x", "1,", "never", "100k", "1M"] {
            assert!(parse_amount(invalid).is_err(), "{invalid}");
        }
        assert_eq!(parse_snapshot_after("never"), amount(None, None));
        assert!(parse_snapshot_after("0").is_err() && parse_snapshot_after("5,0b").is_err());
        assert_eq!(parse_compare_after("never"), amount(None, None));
        assert_eq!(parse_compare_after("7"), amount(Some(7), None));
        assert!(parse_compare_after("0").is_err() && parse_compare_after("1KiB").is_err());
        assert!(parse_rate("1KiB").is_err() && parse_rate("1MiB") == Ok(1 << 20));
    }
}
