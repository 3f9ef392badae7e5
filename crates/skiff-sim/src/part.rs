//! Divides an exhaustive search among several runs.

use std::str::FromStr;

use thiserror::Error;

/// Share `K` of `N`, parsed from `K/N`. The shares 1 to `N` together contain each item once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Part {
    number: usize,
    count: usize,
}

impl Part {
    /// The share that contains every item.
    pub const WHOLE: Self = Self { number: 1, count: 1 };

    /// Selects every `N`th item, so that neighbours, which cost about the same, are spread out.
    pub fn select<T>(self, items: Vec<T>) -> Vec<T> {
        items.into_iter().skip(self.number - 1).step_by(self.count).collect()
    }
}

impl FromStr for Part {
    type Err = InvalidPart;

    fn from_str(text: &str) -> Result<Self, InvalidPart> {
        let (number, count) = text.split_once('/').ok_or(InvalidPart)?;
        match (number.parse(), count.parse()) {
            (Ok(number), Ok(count)) if (1..=count).contains(&number) => Ok(Self { number, count }),
            _ => Err(InvalidPart),
        }
    }
}

/// The error for text that is not a valid [`Part`].
#[derive(Clone, Copy, PartialEq, Eq, Error)]
#[error("expected K/N with K from 1 to N, such as 2/5")]
#[non_exhaustive]
pub struct InvalidPart;

skiff_replica::core::debug_as_display!(InvalidPart);
