//! The admission policy, which protects a cluster from nodes that name it by mistake.

/// How a node with an empty data directory becomes a member of an existing cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Admission {
    /// Any node that names a member as its peer joins by itself.
    #[default]
    Open,
    /// A node joins only when a membership change names its address. A current member that
    /// rejoins because its data is corrupt needs no invitation.
    Invitation,
}

impl Admission {
    /// `open` or `invitation`.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Open => "open",
            Self::Invitation => "invitation",
        }
    }
}
