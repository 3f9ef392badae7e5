//! The file system of one machine: inodes, paths, open files and the use of space.
//!
//! It has two volumes. `/data` has the faults of `disk`, and the rest is large and healthy. This
//! module takes no time and injects no error, except that a volume can be full.

mod content;
mod locks;
mod names;

use std::{collections::BTreeMap, ffi::c_int};

use fastrand::Rng;

use self::{content::Content, locks::Locks, names::Names};
pub(crate) use self::{content::PAGE, locks::Lock, names::Entry};
use crate::types::{Errno, InodeId, OpenId, SysResult, VolumeId};

pub(crate) const ROOT: InodeId = InodeId(0);
const ROOT_VOLUME: VolumeId = VolumeId(0);
pub(crate) const DATA_VOLUME: VolumeId = VolumeId(1);
/// One tebibyte.
const DEFAULT_PAGES: usize = 1 << 28;

#[derive(Debug)]
pub(crate) struct Inode {
    pub(crate) volume: VolumeId,
    pub(crate) is_directory: bool,
    pub(crate) content: Content,
    pub(crate) locks: Locks,
    pub(crate) links: usize,
    openers: usize,
    /// The directory that contains a directory.
    parent: InodeId,
}

impl Inode {
    /// A deleted file keeps its space while it is open.
    const fn pages(&self) -> usize {
        if self.links == 0 && self.openers == 0 {
            0
        } else if self.is_directory {
            1
        } else {
            self.content.allocated()
        }
    }
}

#[derive(Debug)]
pub(crate) struct OpenFile {
    pub(crate) inode: InodeId,
    pub(crate) position: usize,
    pub(crate) flags: c_int,
}

/// The size of a volume and its use, in pages.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Volume {
    pub(crate) capacity: usize,
    pub(crate) used: usize,
    /// The space that an imaginary other program has taken.
    pub(crate) filled: usize,
    /// Whether more than half of the volume has ever been taken.
    pub(crate) was_half_full: bool,
}

impl Volume {
    pub(crate) const fn free(&self) -> usize {
        self.capacity.saturating_sub(self.used + self.filled)
    }

    /// Call this after each change that takes space.
    pub(crate) const fn note_use(&mut self) {
        self.was_half_full |= self.free() < self.capacity / 2;
    }
}

/// The point up to which a sync makes changes durable: those before the sync began.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SyncPoint(u64);

#[derive(Debug)]
pub(crate) struct FileSystem {
    /// A deleted inode stays here, because a power cut can undo its deletion.
    inodes: Vec<Inode>,
    names: Names,
    open: BTreeMap<OpenId, OpenFile>,
    pub(crate) volumes: [Volume; 2],
}

impl FileSystem {
    pub(crate) fn new() -> Self {
        let volume = Volume { capacity: DEFAULT_PAGES, used: 0, filled: 0, was_half_full: false };
        let mut files = Self {
            inodes: Vec::new(),
            names: Names::default(),
            open: BTreeMap::new(),
            volumes: [volume; 2],
        };
        files.add_inode(ROOT, ROOT_VOLUME, true);
        for (name, volume) in [("data", DATA_VOLUME), ("tmp", ROOT_VOLUME)] {
            let directory = files.add_inode(ROOT, volume, true);
            files.names.change([(Entry { directory: ROOT, name: name.into() }, Some(directory))]);
        }
        files.sync(ROOT, files.sync_point(ROOT));
        files
    }

    pub(crate) fn inode(&self, id: InodeId) -> &Inode {
        &self.inodes[id.0]
    }

    /// Changes an inode, and accounts for the space that it takes or frees.
    pub(crate) fn update<T>(&mut self, id: InodeId, change: impl FnOnce(&mut Inode) -> T) -> T {
        let inode = &mut self.inodes[id.0];
        let volume = &mut self.volumes[inode.volume.0];
        volume.used -= inode.pages();
        let result = change(inode);
        volume.used += inode.pages();
        volume.note_use();
        result
    }

    pub(crate) fn volume_of(&self, id: InodeId) -> Volume {
        self.volumes[self.inode(id).volume.0]
    }

    pub(crate) fn deleted_pages(&self, volume: VolumeId) -> usize {
        let deleted = self.inodes.iter().filter(|inode| inode.volume == volume && inode.links == 0);
        deleted.map(Inode::pages).sum()
    }

    fn add_inode(&mut self, parent: InodeId, volume: VolumeId, is_directory: bool) -> InodeId {
        let content = Content::default();
        let locks = Locks::default();
        let inode = Inode { volume, is_directory, content, locks, links: 1, openers: 0, parent };
        self.volumes[volume.0].used += inode.pages();
        self.inodes.push(inode);
        InodeId(self.inodes.len() - 1)
    }

    /// Resolves all but the last component of a path, relative to the directory `base`.
    pub(crate) fn entry(&self, base: InodeId, path: &str) -> SysResult<Entry> {
        let directory = if path.starts_with('/') { ROOT } else { base };
        let mut entry = Entry { directory, name: ".".into() };
        for name in path.split('/').filter(|name| !name.is_empty()) {
            entry = Entry { directory: self.find(&entry)?, name: name.into() };
            if !self.inode(entry.directory).is_directory {
                return Err(Errno(libc::ENOTDIR));
            }
        }
        if path.is_empty() { Err(Errno(libc::ENOENT)) } else { Ok(entry) }
    }

    pub(crate) fn find(&self, entry: &Entry) -> SysResult<InodeId> {
        match entry.name.as_str() {
            "." => Ok(entry.directory),
            ".." => Ok(self.inode(entry.directory).parent),
            _ => self.names.get(entry).ok_or(Errno(libc::ENOENT)),
        }
    }

    pub(crate) fn list(&self, directory: InodeId) -> impl Iterator<Item = (&str, InodeId)> {
        self.names.list(directory)
    }

    /// Checks that a name can be added: it is free, and its directory has not been deleted.
    fn check_vacant(&self, entry: &Entry) -> SysResult<()> {
        if self.find(entry).is_ok() {
            return Err(Errno(libc::EEXIST));
        }
        if self.inode(entry.directory).links == 0 { Err(Errno(libc::ENOENT)) } else { Ok(()) }
    }

    pub(crate) fn create(&mut self, entry: Entry, is_directory: bool) -> SysResult<InodeId> {
        self.check_vacant(&entry)?;
        if is_directory && self.volume_of(entry.directory).free() == 0 {
            return Err(Errno(libc::ENOSPC));
        }
        let volume = self.inode(entry.directory).volume;
        let inode = self.add_inode(entry.directory, volume, is_directory);
        self.names.change([(entry, Some(inode))]);
        Ok(inode)
    }

    /// Checks that an inode of the expected kind can lose its name.
    fn check_removable(&self, id: InodeId, expects_directory: bool) -> SysResult<()> {
        match (self.inode(id).is_directory, expects_directory) {
            (true, false) => Err(Errno(libc::EISDIR)),
            (false, true) => Err(Errno(libc::ENOTDIR)),
            _ if self.list(id).next().is_some() => Err(Errno(libc::ENOTEMPTY)),
            _ => Ok(()),
        }
    }

    fn check_same_volume(&self, one: InodeId, other: InodeId) -> SysResult<()> {
        let is_same = self.inode(one).volume == self.inode(other).volume;
        if is_same { Ok(()) } else { Err(Errno(libc::EXDEV)) }
    }

    pub(crate) fn remove(&mut self, entry: Entry, is_directory: bool) -> SysResult<()> {
        let inode = self.find(&entry)?;
        self.check_removable(inode, is_directory)?;
        self.names.change([(entry, None)]);
        self.update(inode, |inode| inode.links -= 1);
        Ok(())
    }

    pub(crate) fn link(&mut self, from: &Entry, to: Entry) -> SysResult<()> {
        let inode = self.find(from)?;
        self.check_vacant(&to)?;
        self.check_same_volume(inode, to.directory)?;
        self.names.change([(to, Some(inode))]);
        self.update(inode, |inode| inode.links += 1);
        Ok(())
    }

    pub(crate) fn rename(&mut self, from: Entry, to: Entry) -> SysResult<()> {
        let moved = self.find(&from)?;
        self.check_same_volume(moved, to.directory)?;
        match self.find(&to) {
            Ok(replaced) if replaced == moved => return Ok(()),
            Ok(replaced) => {
                self.check_removable(replaced, self.inode(moved).is_directory)?;
                self.update(replaced, |inode| inode.links -= 1);
            }
            Err(_) => self.check_vacant(&to)?,
        }
        self.inodes[moved.0].parent = to.directory;
        self.names.change([(from, None), (to, Some(moved))]);
        Ok(())
    }

    pub(crate) fn open(&mut self, id: OpenId, entry: Entry, flags: c_int) -> SysResult<()> {
        let has = |flag: c_int| flags & flag == flag;
        let inode = match self.find(&entry) {
            Ok(_) if has(libc::O_CREAT | libc::O_EXCL) => return Err(Errno(libc::EEXIST)),
            Err(_) if has(libc::O_CREAT) => self.create(entry, false)?,
            found => found?,
        };
        let is_directory = self.inode(inode).is_directory;
        if has(libc::O_DIRECTORY) && !is_directory {
            return Err(Errno(libc::ENOTDIR));
        }
        if is_directory && flags & libc::O_ACCMODE != libc::O_RDONLY {
            return Err(Errno(libc::EISDIR));
        }
        if has(libc::O_TRUNC) {
            self.update(inode, |inode| inode.content.set_len(0));
        }
        self.update(inode, |inode| inode.openers += 1);
        self.open.insert(id, OpenFile { inode, position: 0, flags });
        Ok(())
    }

    pub(crate) fn open_file(&mut self, id: OpenId) -> SysResult<&mut OpenFile> {
        self.open.get_mut(&id).ok_or(Errno(libc::EBADF))
    }

    pub(crate) fn close(&mut self, id: OpenId) {
        if let Some(file) = self.open.remove(&id) {
            self.inodes[file.inode.0].locks.release_all(id);
            self.update(file.inode, |inode| inode.openers -= 1);
        }
    }

    /// Writes as much as fits on the volume, and returns that length.
    pub(crate) fn write(&mut self, id: InodeId, offset: usize, bytes: &[u8]) -> SysResult<usize> {
        let length = self.inode(id).content.fitting(offset, bytes.len(), self.volume_of(id).free());
        if length > 0 {
            self.update(id, |inode| inode.content.write(offset, &bytes[..length]));
        }
        if length == 0 && !bytes.is_empty() { Err(Errno(libc::ENOSPC)) } else { Ok(length) }
    }

    /// Like ext4, keeps the part that fitted if the volume is full.
    pub(crate) fn allocate(&mut self, id: InodeId, offset: usize, length: usize) -> SysResult<()> {
        let fitting = self.inode(id).content.fitting(offset, length, self.volume_of(id).free());
        self.update(id, |inode| inode.content.allocate(offset, fitting));
        if fitting < length { Err(Errno(libc::ENOSPC)) } else { Ok(()) }
    }

    pub(crate) fn sync_point(&self, id: InodeId) -> SyncPoint {
        let inode = self.inode(id);
        SyncPoint(if inode.is_directory { self.names.changes() } else { inode.content.changes() })
    }

    pub(crate) fn sync(&mut self, id: InodeId, SyncPoint(through): SyncPoint) {
        if self.inode(id).is_directory {
            self.names.sync(id, through);
        } else {
            self.inodes[id.0].content.sync(through);
        }
    }

    /// Reduces the file system to a state that a power cut can leave. No file may be open.
    pub(crate) fn lose_unsynced(&mut self, rng: &mut Rng) {
        self.names.lose_unsynced(rng);
        for id in (1..self.inodes.len()).map(InodeId) {
            self.update(id, |inode| inode.links = 0);
        }
        // Only the inodes that are reachable from the root survive.
        let mut directories = vec![ROOT];
        while let Some(parent) = directories.pop() {
            let children: Vec<InodeId> = self.list(parent).map(|(_, child)| child).collect();
            for child in children {
                self.update(child, |inode| {
                    inode.links += 1;
                    inode.parent = parent;
                    inode.content.lose_unsynced(rng);
                });
                if self.inode(child).is_directory {
                    directories.push(child);
                }
            }
        }
    }
}
