//! A single test case: a crash point and the outcome of the power cut. A case can be printed, and
//! replayed from the printed name.

use std::{fmt, str::FromStr};

use thiserror::Error;

use crate::{plan::MS, power_cut::PowerCut};

/// One power cut in one script.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Case {
    /// The name of the script.
    pub script: String,
    /// The power cut.
    pub cut: PowerCut,
}

/// The error for an invalid case name.
#[derive(Clone, PartialEq, Eq, Error)]
#[error("unknown crash point {0:?}; expected a name such as elect/n0/job12/k/10ms")]
pub struct UnknownCase(pub String);

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let PowerCut { spot, choice, down } = &self.cut;
        write!(f, "{}/{spot}/{choice}/{}ms", self.script, down / MS)
    }
}

impl FromStr for Case {
    type Err = UnknownCase;

    fn from_str(text: &str) -> Result<Self, UnknownCase> {
        parse(text).ok_or_else(|| UnknownCase(text.to_owned()))
    }
}

fn parse(text: &str) -> Option<Case> {
    let (script, rest) = text.split_once('/')?;
    let (rest, down) = rest.rsplit_once('/')?;
    let (spot, choice) = rest.rsplit_once('/')?;
    let down = down.strip_suffix("ms")?.parse::<u64>().ok()?.checked_mul(MS)?;
    let cut = PowerCut { spot: spot.parse().ok()?, choice: choice.parse().ok()?, down };
    Some(Case { script: script.to_owned(), cut })
}

skiff_replica::core::debug_as_display!(UnknownCase);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn crash_case_round_trips_through_text() {
        for text in ["form/n0/job12/-/10ms", "elect/n2/job7+3/kd/600ms", "log/n0/op9/kk@1,0/0ms"] {
            assert_eq!(text.parse::<Case>().unwrap().to_string(), text);
        }
        for text in ["", "form", "form/n0", "form/n0/op1/k", "form/0/op1/k/1ms", "a/n0/xx/k/1ms"] {
            assert_eq!(text.parse::<Case>(), Err(UnknownCase(text.to_owned())));
        }
    }
}
