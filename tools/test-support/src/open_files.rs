//! The limit on open files, which all tests of a process share.

/// Raises this process's soft limit on open files, and returns the new limit.
///
/// macOS starts with 256, which is too few for four tests with a cluster each.
/// [`free_address`](crate::free_address) and the helpers that start a process call this function.
/// A fixture that opens many sockets without them must call it before it starts a server, because
/// a server derives its limit on connections from this one.
#[cfg(unix)]
pub fn raise_open_file_limit() -> u64 {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    // macOS reports an unlimited maximum, but rejects a soft limit above this one.
    const OPEN_MAX: u64 = 10_240;

    let Rlimit { current, maximum } = getrlimit(Resource::Nofile);
    let current = current.unwrap_or(u64::MAX);
    let wanted = maximum.unwrap_or(u64::MAX).min(OPEN_MAX);
    if current >= wanted {
        return current;
    }
    setrlimit(Resource::Nofile, Rlimit { current: Some(wanted), maximum }).unwrap();
    wanted
}

/// Returns the largest number, because this system has no limit on open files.
#[cfg(not(unix))]
pub fn raise_open_file_limit() -> u64 {
    u64::MAX
}
