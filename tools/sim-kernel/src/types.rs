//! The identifiers and units that all models share.

use std::{ffi::c_int, time::Duration};

/// Simulated time since the start of the run, or a duration.
pub(crate) type Nanos = u64;

pub(crate) fn nanos(duration: Duration) -> Nanos {
    Nanos::try_from(duration.as_nanos()).unwrap_or(Nanos::MAX)
}

/// The error of a system call, such as `libc::ENOENT`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Errno(pub(crate) c_int);

pub(crate) type SysResult<T> = Result<T, Errno>;

/// Declares indexes into the tables of the models. No entry is ever removed, so none is reused.
macro_rules! identifiers {
    ($($name:ident),*) => {$(
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        pub(crate) struct $name(pub(crate) usize);
    )*};
}

identifiers!(ThreadId, ProcessId, MachineId, VolumeId, InodeId, OpenId, SocketId, EpollId);

/// The kernel object behind a descriptor.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Handle {
    File(OpenId),
    Socket(SocketId),
    Epoll(EpollId),
    /// An `eventfd`. Tokio never reads its counter, so it has only an identity.
    Event(usize),
}
