//! Details of file systems and processes on Linux, from `statfs` and `/proc`.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path, time::Duration};

use procfs_core::{FromRead, LockType, Locks, Meminfo, ProcessCGroups, process::Status};
use rustix::{
    process::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};

use super::MemoryLimit;

/// The unit of the sizes in a process's [`Status`], in bytes.
const KIB: u64 = 1024;

/// Common file systems, by their `statfs` magic number.
const KINDS: [(u64, &str); 14] = [
    (0xef53, "ext4"),
    (0x5846_5342, "xfs"),
    (0x9123_683e, "btrfs"),
    (0x2fc1_2fc1, "zfs"),
    (0xf2f5_2010, "f2fs"),
    (0xca45_1a4e, "bcachefs"),
    (0x794c_7630, "overlayfs"),
    (0x0102_1994, "tmpfs"),
    (0x8584_58f6, "ramfs"),
    (0x6969, "nfs"),
    (0xff53_4d42, "cifs"),
    (0x0102_1997, "9p"),
    (0x6573_5546, "fuse"),
    (0x4d44, "vfat"),
];

/// The name of the file system that holds `path`.
pub(crate) fn file_system(path: &Path) -> io::Result<String> {
    let stat = rustix::fs::statfs(path)?;
    // The type of `f_type` differs between architectures; its value does not.
    #[allow(
        clippy::unnecessary_cast,
        clippy::cast_sign_loss,
        clippy::cast_lossless,
        reason = "whether the cast is lossless depends on the architecture"
    )]
    let number = (stat.f_type as u64) & 0xffff_ffff;
    let known = KINDS.iter().find(|(known, _)| *known == number);
    Ok(known.map_or_else(|| format!("file system {number:#x}"), |(_, name)| (*name).to_owned()))
}

/// Whether process `pid` holds the lock on this file. Trying the lock instead could keep a node
/// from starting.
pub(crate) fn holds_lock(pid: u32, lock: &Path) -> bool {
    let Ok(file) = fs::metadata(lock) else { return false };
    fs::read_to_string("/proc/locks").is_ok_and(|list| is_held(&list, pid, file.ino()))
}

/// Whether `pid` has an `flock` on the file with this inode. The list also has the processes that
/// wait for a lock, but a node never waits for its lock.
fn is_held(list: &str, pid: u32, inode: u64) -> bool {
    let Ok(pid) = i32::try_from(pid) else { return false };
    // The parser rejects some lines about leases, which must not hide the other lines.
    let locks = list.lines().flat_map(|line| Locks::from_read(line.as_bytes()));
    let mut flocks = locks.flat_map(|locks| locks.0).filter(|it| it.lock_type == LockType::FLock);
    flocks.any(|lock| lock.pid == Some(pid) && lock.inode == inode)
}

/// Voluntary and involuntary context switches of all threads of these processes.
pub(crate) fn context_switches(processes: &[u32]) -> u64 {
    processes.iter().map(|pid| process_switches(*pid)).sum()
}

fn process_switches(pid: u32) -> u64 {
    let Ok(threads) = fs::read_dir(format!("/proc/{pid}/task")) else { return 0 };
    threads.flatten().map(|thread| thread_switches(&thread.path().join("status"))).sum()
}

/// A thread that has exited counts as zero.
fn thread_switches(status: &Path) -> u64 {
    let Ok(status) = Status::from_file(status) else { return 0 };
    status.voluntary_ctxt_switches.unwrap_or(0) + status.nonvoluntary_ctxt_switches.unwrap_or(0)
}

/// The resident memory of a process in bytes; zero if it has exited.
pub(crate) fn resident_memory(process: u32) -> u64 {
    let Ok(status) = Status::from_file(format!("/proc/{process}/status")) else { return 0 };
    status.vmrss.unwrap_or(0) * KIB
}

/// The CPU time that this process has used.
pub(crate) fn cpu_time() -> Duration {
    clock_gettime(ClockId::ProcessCPUTime).try_into().unwrap_or_default()
}

/// Whether this process ignores SIGHUP, or that is unknown.
pub(super) fn may_ignore_hangup() -> bool {
    let Ok(status) = Status::from_file("/proc/self/status") else { return true };
    // SIGHUP is signal 1, which is the mask's lowest bit.
    status.sigign & 1 != 0
}

/// The number of files that this process has open, and their limit.
pub(crate) fn open_files() -> Option<(u64, u64)> {
    let count = fs::read_dir("/proc/self/fd").ok()?.count() as u64;
    Some((count, getrlimit(Resource::Nofile).current?))
}

/// The limit on this process's memory of which the largest part is used.
pub(crate) fn memory_limit() -> Option<MemoryLimit> {
    let status = Status::from_file("/proc/self/status").ok()?;
    let of_host = Meminfo::from_file("/proc/meminfo").ok().map(|memory| memory.mem_total);
    let groups = ProcessCGroups::from_file("/proc/self/cgroup").ok();
    let of_cgroup = groups.and_then(|groups| cgroup_limit(&groups, Path::new("/sys/fs/cgroup")));
    // Each limit is paired with the field of `status` that counts towards it. `rssanon` leaves out
    // mapped files, which the kernel can evict.
    let limits = [
        ("the host's memory", status.rssanon, of_host),
        ("the memory limit of the container or service", status.rssanon, of_cgroup),
        ("the limit on data (`ulimit -d`)", status.vmdata, getrlimit(Resource::Data).current),
        (
            "the limit on address space (`ulimit -v`)",
            status.vmsize,
            getrlimit(Resource::As).current,
        ),
    ];
    let limits = limits.into_iter().filter_map(|(name, used, limit)| {
        Some(MemoryLimit { name, used: used? * KIB, limit: limit?.max(1) })
    });
    limits.max_by_key(|one| u128::from(one.used) * 1_000_000 / u128::from(one.limit))
}

/// The lowest memory limit of a process's control groups and their ancestors, in version 1 or 2.
fn cgroup_limit(groups: &ProcessCGroups, root: &Path) -> Option<u64> {
    let groups = groups.0.iter().filter_map(|group| {
        let path = group.pathname.strip_prefix('/')?;
        match group.controllers.as_slice() {
            // Version 2 names no controllers.
            [] => Some((root.join(path), "memory.max")),
            [name] if name == "memory" => {
                Some((root.join("memory").join(path), "memory.limit_in_bytes"))
            }
            _ => None,
        }
    });
    let limits = groups.filter_map(|(group, file)| {
        // The value `max` means no limit, and does not parse.
        let limit = |dir: &Path| fs::read_to_string(dir.join(file)).ok()?.trim().parse().ok();
        group.ancestors().take_while(|dir| dir.starts_with(root)).filter_map(limit).min()
    });
    limits.min()
}

/// Swaps two names in one step. Not every file system can.
pub(crate) fn exchange(one: &Path, other: &Path) -> io::Result<()> {
    use rustix::fs::{CWD, RenameFlags, renameat_with};
    Ok(renameat_with(CWD, one, CWD, other, RenameFlags::EXCHANGE)?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn blocking_threads_increase_the_context_switch_count() {
        let me = [std::process::id()];
        let before = context_switches(&me);
        let (send, receive) = std::sync::mpsc::channel();
        let (back, answer) = std::sync::mpsc::channel();
        let other = std::thread::spawn(move || {
            while let Ok(number) = receive.recv() {
                back.send(number).unwrap();
            }
        });
        for number in 0..100 {
            send.send(number).unwrap();
            assert_eq!(answer.recv(), Ok(number));
        }
        let between = context_switches(&me);
        drop(send);
        other.join().unwrap();
        assert!(between > before, "{before} {between}");
        assert_eq!(context_switches(&[u32::MAX]), 0, "no such process");
    }

    #[test]
    fn the_lowest_limit_of_the_control_groups_applies() {
        let root = tempfile::tempdir().unwrap();
        for (file, limit) in [
            ("pod/memory.max", "2000\n"),
            ("pod/node/memory.max", "max\n"),
            ("memory/memory.limit_in_bytes", "3000\n"),
        ] {
            let file = root.path().join(file);
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, limit).unwrap();
        }
        let limit = |groups: &str| {
            cgroup_limit(&ProcessCGroups::from_read(groups.as_bytes()).unwrap(), root.path())
        };
        assert_eq!(limit("0::/pod/node\n"), Some(2000));
        assert_eq!(limit("5:cpu:/pod\n4:memory:/on/the/host\n"), Some(3000));
        assert_eq!(limit("0::/\n"), None);
    }

    #[test]
    fn resident_memory_is_reported() {
        assert!(resident_memory(std::process::id()) > 1 << 16);
        assert_eq!(resident_memory(u32::MAX), 0, "no such process");
    }

    #[test]
    fn held_lock_is_matched_by_pid_and_inode() {
        let held = "2: -> LEASE  BREAKER   WRITE 123 <none>:0 0 EOF\n\
                    3: FLOCK  ADVISORY  WRITE 4259 00:2b:1234 0 EOF";
        assert!(is_held(held, 4259, 1234));
        assert!(!is_held(held, 4259, 12) && !is_held(held, 425, 1234));
        assert!(!is_held("3: POSIX  ADVISORY  WRITE 4259 00:2b:1234 0 EOF", 4259, 1234));
        assert!(!is_held("", 0, 0));
    }

    #[test]
    fn the_memory_limit_is_in_bytes() {
        let memory = memory_limit().unwrap();
        assert!(1 << 16 < memory.used && memory.used < memory.limit);
    }
}
