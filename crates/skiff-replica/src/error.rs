//! Errors. The replica rejects a request with a [`Refused`], which converts to the wire form and
//! to the error type of each operation.

mod call;
mod change;
mod code;
mod convert;
mod fatal;
mod reason;
mod refused;
mod sizes;
mod snapshot;
mod storage;
#[cfg(test)]
mod tests;
mod transfer;

pub use call::{CommandError, ReadError};
pub use change::ChangeError;
pub use fatal::{ReplicaError, StartError, USUAL_CAUSES};
pub use reason::{ChangeRejection, EntryPosition, Leader, NoSnapshot};
pub use refused::Refused;
pub use skiff_transport::Outcome;
pub use snapshot::SnapshotError;
pub use storage::{NotKept, NotMended};
pub use transfer::TransferError;
