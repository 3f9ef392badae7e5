//! Basic types: terms, indexes, identifiers and time.

use core::{fmt, ops::Add, time::Duration};

macro_rules! number {
    ($(#[$doc:meta])* $name:ident) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub struct $name(pub u64);

        impl $name {
            /// Zero, which precedes the first valid value.
            pub const ZERO: Self = Self(0);

            /// The next value, saturating at `u64::MAX`.
            #[must_use]
            pub const fn next(self) -> Self {
                Self(self.0.saturating_add(1))
            }

            /// The previous value, saturating at zero.
            #[must_use]
            pub const fn prev(self) -> Self {
                Self(self.0.saturating_sub(1))
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(f, "{}", self.0)
            }
        }
    };
}

number! {
    /// A term: Raft's logical clock (dissertation 3.3). Each has at most one leader.
    #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
    Term
}
number! {
    /// A log index. The first entry has index 1; 0 means "before the first".
    #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
    Index
}
number! {
    /// Identifies a request. The driver chooses it, and the core returns it in the response.
    Token
}
number! {
    /// Identifies a [`Write`](crate::Write). Writes are numbered from 1 in the order issued.
    WriteId
}
number! {
    /// Identifies a request to read entries from the log store.
    LoadId
}
number! {
    /// A leader's heartbeat round. A reply that echoes a round proves that the follower still
    /// accepted the leader after that round started (dissertation 6.4).
    Round
}
number! {
    /// The timestamp of an entry, in nanoseconds. It never decreases along the log.
    #[cfg_attr(feature = "serde", derive(serde::Serialize, serde::Deserialize), serde(transparent))]
    LogTime
}

impl LogTime {
    /// The log time that has passed since `earlier`; zero if `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// Saturates at the maximum, which is 584 years.
impl Add<Duration> for LogTime {
    type Output = Self;

    fn add(self, duration: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)))
    }
}

/// Identifies one incarnation of a node: 128 random bits generated with its data directory.
///
/// A wiped node gets a new ID, so it cannot vote twice under the old one. The name chosen by the
/// user is stored in the [`Membership`](crate::Membership).
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct NodeId(pub u128);

impl fmt::Debug for NodeId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for NodeId {
    /// The short form used in logs: small IDs in decimal, others as their first eight hex digits.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0 < 1 << 32 { write!(f, "n{}", self.0) } else { write!(f, "{:08x}", self.0 >> 96) }
    }
}

/// The index and term of an entry. By the Log Matching property (dissertation 3.5), two logs that
/// share a position are identical up to it.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Position {
    /// The term of the entry.
    pub term: Term,
    /// The index of the entry.
    pub index: Index,
}

impl Position {
    /// Before the first entry of a log.
    pub const ZERO: Self = Self { term: Term::ZERO, index: Index::ZERO };

    /// Creates a position from a term and an index.
    #[must_use]
    pub const fn new(term: u64, index: u64) -> Self {
        Self { term: Term(term), index: Index(index) }
    }

    /// Whether a log that ends here is at least as up to date as one that ends at `other`
    /// (dissertation 3.6.1): the later last term wins, then the longer log.
    #[must_use]
    pub fn is_as_up_to_date_as(self, other: Self) -> bool {
        (self.term, self.index) >= (other.term, other.index)
    }
}

impl fmt::Debug for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/t{}", self.index, self.term)
    }
}

/// The current term and vote, which must survive a crash (dissertation 3.8).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct HardState {
    /// The highest term this node has seen.
    pub term: Term,
    /// The candidate that this node voted for in that term.
    pub vote: Option<NodeId>,
}

/// A time on the driver's monotonic clock, in nanoseconds from an arbitrary origin.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Instant(pub u64);

impl Instant {
    /// Adds `nanos`, saturating at the maximum.
    #[must_use]
    pub const fn after(self, nanos: u64) -> Self {
        Self(self.0.saturating_add(nanos))
    }

    /// Nanoseconds elapsed since `earlier`; zero if `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}
