//! Private file systems that are small enough for a test to fill.

use std::{
    fs::{self, File, OpenOptions},
    io::Write as _,
    os::unix::fs::FileExt as _,
    path::{Path, PathBuf},
    process::Command,
};

use rustix::{
    fs::{FallocateFlags, fallocate, fstatvfs, syncfs},
    process::{getegid, geteuid},
};

use crate::{
    common::path,
    requirements::{privileged, works},
};

/// The allocation unit of both kinds of file system.
pub(crate) const PAGE: u64 = 4096;

/// A file system that is unmounted when dropped.
#[derive(Debug)]
pub(crate) struct Mounted {
    at: PathBuf,
    is_there: bool,
}

impl Mounted {
    /// Mounts a `tmpfs` of `bytes` bytes. Returns `None` if mounting is not permitted.
    pub(crate) fn tmpfs(at: &Path, bytes: u64) -> Option<Self> {
        let user = geteuid().as_raw();
        let group = getegid().as_raw();
        let options = format!("size={bytes},mode=0700,uid={user},gid={group}");
        Self::mount(at, &["-t", "tmpfs", "-o", &options, "tmpfs"])
    }

    /// Mounts the file system in the file `image`.
    pub(crate) fn image(image: &Path, at: &Path) -> Option<Self> {
        Self::mount(at, &["-o", "loop", path(image)])
    }

    fn mount(at: &Path, arguments: &[&str]) -> Option<Self> {
        fs::create_dir_all(at).unwrap();
        works(privileged("mount").args(arguments).arg(at))
            .then(|| Self { at: at.to_owned(), is_there: true })
    }

    pub(crate) fn path(&self) -> &Path {
        &self.at
    }

    /// The free space, in bytes.
    pub(crate) fn free_space(&self) -> u64 {
        let found = fstatvfs(File::open(&self.at).unwrap()).unwrap();
        found.f_bfree * found.f_frsize
    }

    /// Creates or extends a ballast file until only `bytes` bytes are free.
    pub(crate) fn fill_but(&self, bytes: u64) -> Ballast {
        let path = self.at.join("ballast");
        let mut file = File::options().create(true).append(true).open(&path).unwrap();
        let zeros = vec![0; 1 << 20];
        while let left @ 1.. = self.free_space().saturating_sub(bytes) {
            let count = usize::try_from(left).unwrap().min(zeros.len());
            file.write_all(&zeros[..count]).unwrap();
        }
        assert_eq!(self.free_space(), bytes);
        Ballast { path }
    }

    /// Flushes all pending writes.
    pub(crate) fn sync(&self) {
        syncfs(File::open(&self.at).unwrap()).unwrap();
    }

    /// Unmounts the file system immediately. Panics if it is still in use.
    pub(crate) fn unmount(mut self) {
        assert!(works(privileged("umount").arg(&self.at)), "{} is in use", self.at.display());
        self.is_there = false;
    }
}

impl Drop for Mounted {
    fn drop(&mut self) {
        if self.is_there {
            // After a failed test the file system may be in use. A lazy unmount takes effect once
            // the last user has gone.
            let _gone = privileged("umount").arg("--lazy").arg(&self.at).status();
        }
    }
}

/// A file that only occupies disk space.
#[derive(Debug)]
pub(crate) struct Ballast {
    path: PathBuf,
}

impl Ballast {
    pub(crate) fn remove(self) {
        fs::remove_file(self.path).unwrap();
    }
}

/// Creates a sparse ext4 image of `bytes` bytes, and returns whether that succeeded. The image has
/// no journal, because a failed journal write would make the whole file system read-only.
pub(crate) fn make_ext4(image: &Path, bytes: u64) -> bool {
    File::create(image).unwrap().set_len(bytes).unwrap();
    let owner = format!("root_owner={}:{}", geteuid().as_raw(), getegid().as_raw());
    let mut make = Command::new("mkfs.ext4");
    make.args([
        "-q",
        "-F",
        "-b",
        "4096",
        "-O",
        "^has_journal",
        "-E",
        &format!("{owner},lazy_itable_init=0"),
    ]);
    works(make.arg(image))
}

/// Deallocates the pages of a file that contain only zeros. They still read as zeros, but a write
/// to them needs free space again.
pub(crate) fn dig_holes(image: &Path) {
    let file = OpenOptions::new().read(true).write(true).open(image).unwrap();
    let zeros = vec![0; usize::try_from(PAGE).unwrap()];
    let mut page = zeros.clone();
    for at in (0..file.metadata().unwrap().len()).step_by(zeros.len()) {
        file.read_exact_at(&mut page, at).unwrap();
        if page == zeros {
            let how = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
            fallocate(&file, how, at, PAGE).unwrap();
        }
    }
}
