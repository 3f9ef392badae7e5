//! Details that errors carry: the leader, an entry's position and the reasons for a rejection.

use std::fmt;

use skiff_core::{Index, Position, Term, TransferFailure};
use skiff_storage::InstanceId;
use skiff_transport::{self as wire, Outcome};

/// A leader's name and address.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leader {
    /// The node's name.
    pub name: String,
    /// The node's address; empty if it does not listen.
    pub address: String,
}

impl fmt::Display for Leader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` at {}", self.name, self.address)
    }
}

/// Uniquely identifies a log entry across terms and cluster instances.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct EntryPosition {
    /// The cluster's instance ID.
    pub instance: InstanceId,
    /// The term in which the entry was appended.
    pub term: Term,
    /// The entry's index.
    pub index: Index,
}

impl EntryPosition {
    pub(crate) const fn new(instance: InstanceId, position: Position) -> Self {
        Self { instance, term: position.term, index: position.index }
    }

    /// The term and index, without the instance.
    #[must_use]
    pub const fn place(self) -> Position {
        Position { term: self.term, index: self.index }
    }
}

impl fmt::Display for EntryPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/t{} of instance {}", self.index, self.term, self.instance)
    }
}

pub(super) fn leader_from(refusal: &wire::Refusal) -> Option<Leader> {
    let (name, address) = refusal.leader.clone()?;
    Some(Leader { name, address })
}

pub(super) fn position_from(refusal: &wire::Refusal) -> Option<EntryPosition> {
    let (instance, position) = refusal.position?;
    Some(EntryPosition::new(InstanceId(instance), position))
}

pub(super) fn leader_hint(leader: Option<&Leader>) -> String {
    leader.map_or_else(
        || "; the leader is unknown".to_owned(),
        |leader| format!("; the leader is {leader}"),
    )
}

/// Why a membership change was rejected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum ChangeRejection {
    /// Another change is in progress.
    InProgress,
    /// No member has this name.
    UnknownMember,
    /// A member already has the new node's name.
    NameTaken,
    /// A member already has the new node's address.
    AddressTaken,
    /// The node is already a voter.
    AlreadyVoter,
    /// The change would remove the last voter.
    LastVoter,
    /// The change would lose quorum: too few of the resulting voters are reachable and caught up.
    Unready,
    /// No node is reachable at the address.
    NobodyThere,
    /// The node at the address is or was a member of a cluster.
    NotFresh,
    /// The node at the address does not support the cluster's feature level.
    TooOld,
    /// The node at the address was started as a permanent learner.
    Learner,
    /// The membership is static: it is set by configuration.
    Fixed,
}

pub(super) const CHANGE_CODES: [(ChangeRejection, &str); 12] = [
    (ChangeRejection::InProgress, "ECHANGEINPROGRESS"),
    (ChangeRejection::UnknownMember, "EUNKNOWNMEMBER"),
    (ChangeRejection::NameTaken, "ENAMETAKEN"),
    (ChangeRejection::AddressTaken, "EADDRESSTAKEN"),
    (ChangeRejection::AlreadyVoter, "EALREADYVOTER"),
    (ChangeRejection::LastVoter, "ELASTVOTER"),
    (ChangeRejection::Unready, "EUNREADY"),
    (ChangeRejection::NobodyThere, "ENOBODYTHERE"),
    (ChangeRejection::NotFresh, "ENOTFRESH"),
    (ChangeRejection::TooOld, "ETOOOLD"),
    (ChangeRejection::Learner, "ELEARNER"),
    (ChangeRejection::Fixed, "EFIXED"),
];

impl ChangeRejection {
    /// The machine-readable error code.
    #[must_use]
    pub fn code(self) -> &'static str {
        code_of(&CHANGE_CODES, self).unwrap_or_default()
    }

    pub(super) fn from_code(code: &str) -> Option<Self> {
        reason_of(&CHANGE_CODES, code)
    }
}

/// Why a node cannot provide a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NoSnapshot {
    /// The node is not a member of a cluster.
    NotMember,
    /// The node is repairing its log.
    #[doc(alias = "repairing")]
    Mending,
    /// The state machine or the disk failed.
    Failed,
    /// The requested snapshot no longer exists.
    Gone,
}

pub(super) const SNAPSHOT_CODES: [(NoSnapshot, &str); 4] = [
    (NoSnapshot::NotMember, "ENOTMEMBER"),
    (NoSnapshot::Mending, "EMENDING"),
    (NoSnapshot::Failed, "ESNAPSHOTFAILED"),
    (NoSnapshot::Gone, "ESNAPSHOTGONE"),
];

impl NoSnapshot {
    /// The machine-readable error code.
    #[must_use]
    pub fn code(self) -> &'static str {
        code_of(&SNAPSHOT_CODES, self).unwrap_or_default()
    }

    pub(super) fn from_code(code: &str) -> Option<Self> {
        reason_of(&SNAPSHOT_CODES, code)
    }
}

/// The transfer failure that has this error code.
pub(super) fn transfer_failure(code: &str) -> Option<TransferFailure> {
    reason_of(&TRANSFER_CODES, code)
}

/// A member that was sent `TimeoutNow` may still start an election and win.
pub(super) const fn transfer_outcome(why: TransferFailure) -> Outcome {
    match why {
        TransferFailure::NotTaken => Outcome::Unknown,
        _ => Outcome::NotApplied,
    }
}

/// These codes are part of the wire format.
const TRANSFER_CODES: [(TransferFailure, &str); 8] = [
    (TransferFailure::Unknown, "EUNKNOWNNODE"),
    (TransferFailure::NotVoter, "ENOTVOTER"),
    (TransferFailure::Silent, "EUNREACHABLE"),
    (TransferFailure::Nobody, "ENOSUCCESSOR"),
    (TransferFailure::InProgress, "ETRANSFERRING"),
    (TransferFailure::Behind, "EBEHIND"),
    (TransferFailure::NotTaken, "ENOTTAKEN"),
    (TransferFailure::Elsewhere, "EOTHERLEADS"),
];

pub(super) fn transfer_code(why: TransferFailure) -> &'static str {
    // The fallback is unreachable while this crate is released together with the core.
    code_of(&TRANSFER_CODES, why).unwrap_or("ENOTTRANSFERRED")
}

fn code_of<R: PartialEq>(codes: &[(R, &'static str)], reason: R) -> Option<&'static str> {
    codes.iter().find(|(known, _)| *known == reason).map(|(_, code)| *code)
}

fn reason_of<R: Copy>(codes: &[(R, &'static str)], code: &str) -> Option<R> {
    codes.iter().find(|(_, known)| *known == code).map(|(reason, _)| *reason)
}
