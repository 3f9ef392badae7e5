//! The admission policy, which protects a cluster from nodes that name it by mistake.

/// How a node with an empty data directory becomes a member of an existing cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// A node joins by itself if the peer list of a member names it, or if it replaces the member
    /// at its address. Any other node needs an invitation.
    #[default]
    Listed,
    /// Any node that names a member as its peer joins by itself, even by mistake.
    Open,
    /// A node joins only when a membership change names its address. A current member that
    /// rejoins because its data is corrupt needs no invitation.
    Invitation,
}

impl Admission {
    /// `listed`, `open` or `invitation`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Listed => "listed",
            Self::Open => "open",
            Self::Invitation => "invitation",
        }
    }
}
