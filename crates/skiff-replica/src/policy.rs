//! The admission policy, which protects a cluster from nodes that name it by mistake, and the rule
//! that keeps a node's port from giving more than its front end does.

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

/// When a node serves only members. Its other clients then get nothing but the status, and a new
/// node needs an invitation. Internal; not a stable API.
///
/// A front end that checks credentials sets this if the transport does not, because a backup would
/// otherwise bypass those checks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MembersOnly {
    /// The transport alone decides who may send requests.
    #[default]
    Never,
    /// While the state machine [requires a login](crate::StateMachine::requires_login).
    WhileLoginRequired,
    /// Whatever the state.
    Always,
}
