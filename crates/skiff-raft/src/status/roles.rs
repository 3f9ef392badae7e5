//! Types for the fields of a status that are strings in JSON.

use std::fmt;

use skiff_replica::State;

/// Declares an enum together with the name that each variant has in a status.
macro_rules! named_enum {
    (#[$doc:meta] $enum:ident { $(#[$variant_doc:meta] $variant:ident = $name:literal,)* }) => {
        #[$doc]
        #[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
        #[non_exhaustive]
        pub enum $enum {
            $(#[$variant_doc] $variant,)*
        }

        impl $enum {
            /// The lower-case name, as in a [`Status`](crate::Status).
            #[must_use]
            pub const fn as_str(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)*
                }
            }

            pub(super) fn parse(name: &str) -> Option<Self> {
                [$(Self::$variant),*].into_iter().find(|variant| variant.as_str() == name)
            }
        }

        impl fmt::Display for $enum {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.pad(self.as_str())
            }
        }
    };
}

named_enum! {
    /// A node's part in its cluster, from [`Node::role`](crate::Node::role).
    Role {
        /// Not a running member: starting, joining, repairing its log, or removed.
        Idle = "idle",
        /// Receives the log, but does not vote.
        Learner = "learner",
        /// A voter that follows a leader, or waits for one.
        Follower = "follower",
        /// A voter that runs an election.
        Candidate = "candidate",
        /// The leader, as far as this node knows.
        Leader = "leader",
        /// The node has stopped.
        Stopped = "stopped",
    }
}

impl From<Role> for State {
    fn from(role: Role) -> Self {
        match role {
            Role::Idle | Role::Stopped => Self::Idle,
            Role::Learner | Role::Follower => Self::Follower,
            Role::Candidate => Self::Candidate,
            Role::Leader => Self::Leader,
        }
    }
}

named_enum! {
    /// A node's relation to its cluster, from [`Status::standing`](crate::Status::standing()).
    NodeStanding {
        /// Not yet a member.
        Fresh = "fresh",
        /// A voter or a learner.
        Member = "member",
        /// Removed from the cluster.
        Removed = "removed",
        /// Its state has diverged from the majority's.
        Diverged = "differs",
        /// It has lost data beyond repair.
        Lost = "lost",
        /// A value from a newer release, or none.
        Unknown = "unknown",
    }
}

named_enum! {
    /// A role in the membership, from [`MemberStatus::role`](crate::MemberStatus::role()).
    MemberRole {
        /// Its vote counts.
        Voter = "voter",
        /// Receives the log, but does not vote.
        Learner = "learner",
        /// A learner whose promotion is pending.
        Joining = "joining",
        /// A voter whose removal is in progress.
        Leaving = "leaving",
        /// A value from a newer release, or none.
        Unknown = "unknown",
    }
}
