//! Causes of a failed connection that a tool must recognise in another node's text.

use std::fmt;

/// A cause that a refusal or a status carries only as a phrase in its text. Internal; not a stable
/// API.
///
/// Older nodes send these phrases and older tools look for them, so they are part of the wire format.
/// A message includes its cause with `Display`, and the rest of the message may be reworded.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    /// Resolving a name has failed, is slow, or gave an outdated address.
    DnsLookup,
    /// A certificate has expired. A date follows the phrase.
    Expiry,
    /// Another program listens at the address.
    OtherProtocol,
}

impl Cause {
    /// Whether a message includes this cause.
    #[must_use]
    pub fn is_in(self, message: &str) -> bool {
        message.contains(self.phrase())
    }

    const fn phrase(self) -> &'static str {
        match self {
            Self::DnsLookup => "the DNS lookup",
            Self::Expiry => "expired at",
            Self::OtherProtocol => "does not use the Skiff protocol",
        }
    }
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.phrase())
    }
}

#[cfg(test)]
mod tests {
    use super::Cause::{DnsLookup, Expiry};

    #[test]
    fn a_cause_is_found_in_any_wording_and_in_that_of_the_releases() {
        let message = format!("some words, {DnsLookup}, and more");
        assert!(DnsLookup.is_in(&message) && !Expiry.is_in(&message));
        assert!(DnsLookup.is_in("the DNS lookup failed: no such name"));
        assert!(Expiry.is_in("the certificate skiff://c/a expired at 2020-01-01T00:00:00Z"));
    }
}
