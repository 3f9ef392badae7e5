//! Details of file systems and processes on Linux, from `statfs` and `/proc`.

use std::{fs, io, os::unix::fs::MetadataExt, path::Path};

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
    #[expect(
        clippy::allow_attributes,
        reason = "whether the cast is lossless depends on the architecture"
    )]
    #[allow(
        clippy::unnecessary_cast,
        clippy::cast_sign_loss,
        clippy::cast_lossless,
        reason = "as above"
    )]
    let number = (stat.f_type as u64) & 0xffff_ffff;
    let known = KINDS.iter().find(|(known, _)| *known == number);
    Ok(known.map_or_else(|| format!("file system {number:#x}"), |(_, name)| (*name).to_owned()))
}

/// Whether process `pid` holds the lock on this file. Trying the lock instead could keep a node
/// from starting.
pub(crate) fn holds_lock(pid: u32, lock: &Path) -> bool {
    let Ok(file) = fs::metadata(lock) else { return false };
    // Fields: number, class, advisory or mandatory, access, process, device:inode, start, end.
    let locks = fs::read_to_string("/proc/locks").unwrap_or_default();
    locks.lines().any(|line| is_held(line, pid, file.ino()))
}

fn is_held(line: &str, pid: u32, inode: u64) -> bool {
    let fields: Vec<&str> = line.split_whitespace().collect();
    let [_, "FLOCK", _, _, holder, file, ..] = fields[..] else { return false };
    let file = file.rsplit(':').next().and_then(|inode| inode.parse().ok());
    holder.parse() == Ok(pid) && file == Some(inode)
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
    let text = fs::read_to_string(status).unwrap_or_default();
    let lines = text.lines().filter(|line| line.contains("ctxt_switches:"));
    lines.filter_map(|line| line.split_whitespace().nth(1)?.parse::<u64>().ok()).sum()
}

/// The resident memory of a process in bytes; zero if it has exited.
pub(crate) fn resident_memory(process: u32) -> u64 {
    let text = fs::read_to_string(format!("/proc/{process}/status")).unwrap_or_default();
    let line = text.lines().find_map(|line| line.strip_prefix("VmRSS:"));
    let kibibytes = line.and_then(|line| line.split_whitespace().next()?.parse::<u64>().ok());
    kibibytes.unwrap_or(0) << 10
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_thread_that_waits_gives_up_its_processor() {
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
    fn a_process_has_memory() {
        assert!(resident_memory(std::process::id()) > 1 << 16);
        assert_eq!(resident_memory(u32::MAX), 0, "no such process");
    }

    #[test]
    fn a_lock_is_known_by_its_process_and_file() {
        let line = "3: FLOCK  ADVISORY  WRITE 4259 00:2b:1234 0 EOF";
        assert!(is_held(line, 4259, 1234));
        assert!(!is_held(line, 4259, 12) && !is_held(line, 425, 1234));
        assert!(!is_held("3: -> FLOCK  ADVISORY  WRITE 4259 00:2b:1234 0 EOF", 4259, 1234));
        assert!(!is_held("3: POSIX  ADVISORY  WRITE 4259 00:2b:1234 0 EOF", 4259, 1234));
        assert!(!is_held("", 0, 0));
    }
}
