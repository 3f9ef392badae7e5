//! Details that errors carry: the leader, an entry's position and the reasons for a rejection.

use std::fmt;

use skiff_core::{Index, Position, Term, TransferFailure};
use skiff_storage::InstanceId;
use skiff_transport::{self as wire, Outcome};

/// Who leads.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leader {
    /// Its name.
    pub name: String,
    /// Where it is; empty if it does not listen.
    pub address: String,
}

impl fmt::Display for Leader {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}` at {}", self.name, self.address)
    }
}

/// Names one entry for good: across terms, and across instances of a cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct EntryPosition {
    /// The instance of the cluster.
    pub instance: InstanceId,
    /// The term it was appended in.
    pub term: Term,
    /// Its index.
    pub index: Index,
}

impl EntryPosition {
    pub(crate) const fn new(instance: InstanceId, position: Position) -> Self {
        Self { instance, term: position.term, index: position.index }
    }

    /// Its place in the log of that instance.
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

pub(super) fn leader_is(leader: Option<&Leader>) -> String {
    leader.map_or_else(
        || "; who leads is not known yet".to_owned(),
        |leader| format!("; the leader is {leader}"),
    )
}

/// Why a change of the members cannot be made.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum Why {
    /// Another change is under way.
    InProgress,
    /// No member has this name.
    UnknownMember,
    /// A member has the name of the node to be added.
    NameTaken,
    /// A member is at the address of the node to be added.
    AddressTaken,
    /// The node is a voter already.
    AlreadyVoter,
    /// Without this member there would be no cluster.
    LastVoter,
    /// Too few of those who would be the voters answer and have caught up.
    Unready,
    /// Nobody answers at the address.
    NobodyThere,
    /// Who is at the address belongs to a cluster already, or did once.
    NotFresh,
    /// Who is at the address runs a version that does not know what the cluster uses.
    TooOld,
    /// Who is at the address wants to be no voter.
    Learner,
    /// The members are set from outside.
    Fixed,
}

pub(super) const CHANGE_CODES: [(Why, &str); 12] = [
    (Why::InProgress, "ECHANGEINPROGRESS"),
    (Why::UnknownMember, "EUNKNOWNMEMBER"),
    (Why::NameTaken, "ENAMETAKEN"),
    (Why::AddressTaken, "EADDRESSTAKEN"),
    (Why::AlreadyVoter, "EALREADYVOTER"),
    (Why::LastVoter, "ELASTVOTER"),
    (Why::Unready, "EUNREADY"),
    (Why::NobodyThere, "ENOBODYTHERE"),
    (Why::NotFresh, "ENOTFRESH"),
    (Why::TooOld, "ETOOOLD"),
    (Why::Learner, "ELEARNER"),
    (Why::Fixed, "EFIXED"),
];

impl Why {
    /// The word for programs.
    #[must_use]
    pub fn code(self) -> &'static str {
        code_of(&CHANGE_CODES, self).unwrap_or_default()
    }

    pub(super) fn from_code(code: &str) -> Option<Self> {
        reason_of(&CHANGE_CODES, code)
    }
}

/// Why a node gives no snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub enum NoSnapshot {
    /// It belongs to no cluster, or to none any more.
    NotMember,
    /// Its log has holes, which are being filled.
    Mending,
    /// It could not be taken: the machine or the disk refused.
    Failed,
    /// It is not there any more.
    Gone,
}

pub(super) const SNAPSHOT_CODES: [(NoSnapshot, &str); 4] = [
    (NoSnapshot::NotMember, "ENOTMEMBER"),
    (NoSnapshot::Mending, "EMENDING"),
    (NoSnapshot::Failed, "ESNAPSHOTFAILED"),
    (NoSnapshot::Gone, "ESNAPSHOTGONE"),
];

impl NoSnapshot {
    /// The word for programs.
    #[must_use]
    pub fn code(self) -> &'static str {
        code_of(&SNAPSHOT_CODES, self).unwrap_or_default()
    }

    pub(super) fn from_code(code: &str) -> Option<Self> {
        reason_of(&SNAPSHOT_CODES, code)
    }
}

/// The failure of this word.
pub(super) fn transfer_failure(code: &str) -> Option<TransferFailure> {
    reason_of(&TRANSFER_CODES, code)
}

/// Who was told to campaign may yet do so.
pub(super) const fn transfer_outcome(why: TransferFailure) -> Outcome {
    match why {
        TransferFailure::NotTaken => Outcome::Unknown,
        _ => Outcome::NotApplied,
    }
}

/// The words for programs. They are part of the wire format.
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
    // Of a later core; this crate is made together with its own.
    code_of(&TRANSFER_CODES, why).unwrap_or("ENOTTRANSFERRED")
}

/// The word for a reason.
fn code_of<W: PartialEq>(words: &[(W, &'static str)], reason: W) -> Option<&'static str> {
    words.iter().find(|(one, _)| *one == reason).map(|(_, word)| *word)
}

/// The reason that has this word.
fn reason_of<W: Copy>(words: &[(W, &'static str)], word: &str) -> Option<W> {
    words.iter().find(|(_, one)| *one == word).map(|(reason, _)| *reason)
}
