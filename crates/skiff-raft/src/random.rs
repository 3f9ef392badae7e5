//! Random numbers from the operating system.

use skiff_replica::storage::StoreError;

pub(crate) fn random_u64() -> Result<u64, StoreError> {
    getrandom::u64().map_err(|error| {
        StoreError::Other(format!("cannot read the system's random source: {error}"))
    })
}

pub(crate) fn random_u128() -> Result<u128, StoreError> {
    Ok(u128::from(random_u64()?) << 64 | u128::from(random_u64()?))
}

/// A name of 24 lower-case letters and digits that starts with a letter, with about 123 random bits.
///
/// # Panics
///
/// If the system's random source fails, because a name generator cannot return an error.
pub(crate) fn random_name() -> String {
    const SYMBOLS: &[u8; 36] = b"abcdefghijklmnopqrstuvwxyz0123456789";
    const LETTERS: u128 = 26;

    let mut bits = random_u128().expect("the operating system supplies random numbers");
    let mut name = String::new();
    for position in 0..24 {
        let choices = if position == 0 { LETTERS } else { SYMBOLS.len() as u128 };
        let symbol = usize::try_from(bits % choices).expect("the remainder is below 36");
        name.push(SYMBOLS[symbol].into());
        bits /= choices;
    }
    name
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn names_are_distinct_and_have_the_form_of_a_cuid() {
        let names: BTreeSet<String> = (0..1_000).map(|_| random_name()).collect();
        assert_eq!(names.len(), 1_000);
        for name in names {
            assert_eq!(name.len(), 24);
            assert!(name.starts_with(|first: char| first.is_ascii_lowercase()), "{name}");
            assert!(
                name.chars().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit()),
                "{name}"
            );
        }
    }
}
