//! Everything in the program that differs between operating systems.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(not(target_os = "linux"))]
mod portable;
#[cfg(unix)]
mod unix;
#[cfg(windows)]
mod windows;

#[cfg(target_os = "linux")]
pub(crate) use self::linux::*;
#[cfg(not(target_os = "linux"))]
pub(crate) use self::portable::*;
#[cfg(unix)]
pub(crate) use self::unix::*;
#[cfg(windows)]
pub(crate) use self::windows::*;

/// A limit on the process's memory, and the bytes that count towards it.
pub(crate) struct MemoryLimit {
    pub(crate) name: &'static str,
    pub(crate) used: u64,
    pub(crate) limit: u64,
}
