//! Released names that have a successor. The rest of the crate does not use them.

/// The former name of [`Gap`](crate::Gap).
pub use crate::recovered::Gap as Hole;
/// The former name of [`DiskSpace`](crate::DiskSpace).
pub use crate::store::DiskSpace as Room;
