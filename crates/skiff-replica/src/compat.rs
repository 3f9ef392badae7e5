//! Released names and methods that have a successor. The rest of the crate does not use them.

/// The former name of [`CommitStatus`](crate::CommitStatus).
pub use crate::commit_status::CommitStatus as Fate;
/// The former name of [`ChangeRejection`](crate::ChangeRejection).
pub use crate::error::ChangeRejection as Why;
/// The former name of [`Checkpoint`](crate::Checkpoint).
pub use crate::machine::Checkpoint as Mark;
/// The former name of [`Stateless`](crate::Stateless).
pub use crate::machine::Stateless as KeepsNothing;
/// The former name of [`TakenSnapshot`](crate::TakenSnapshot).
pub use crate::taken_snapshot::TakenSnapshot as Taken;
