//! Fractions from 0 to 1.

/// Parses a fraction such as `0.1`, or a percentage such as `10%`.
pub(crate) fn fraction(text: &str) -> Result<f64, String> {
    let value = match text.trim().strip_suffix('%') {
        Some(percent) => percent.trim_end().parse().map(|percent: f64| percent / 100.0),
        None => text.trim().parse(),
    };
    value.ok().filter(|value| (0.0..=1.0).contains(value)).ok_or_else(|| {
        format!(
            "invalid fraction `{}`: use a number from 0 to 1 such as 0.1, or a percentage such as 10%",
            text.escape_debug()
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fraction_is_a_number_or_a_percentage_within_its_range() {
        for (text, value) in [("0.1", 0.1), ("10%", 0.1), (" 50 % ", 0.5), ("0", 0.0), ("1", 1.0)] {
            assert_eq!(fraction(text), Ok(value), "{text}");
        }
        for text in ["", "%", "10", "101%", "-0.1", "nan", "inf%", "0,1", "10%%", "10ms", "true"] {
            assert!(fraction(text).is_err(), "{text}");
        }
    }
}
