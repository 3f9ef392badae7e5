//! Opens, reads, writes, syncs and locks files. The delays and faults of the disk take effect here.

use std::{
    ffi::{c_char, c_int, c_uint, c_void},
    ptr,
};

use super::{directories::resolve, input, output, text};
use crate::{
    Crash, DiskOperation,
    descriptors::is_simulated,
    files::{DATA_VOLUME, Lock, OpenFile},
    kernel::Call,
    types::{Errno, Handle, InodeId, OpenId, SysResult},
};

/// Waits until the disk can perform an operation on an inode, and injects the planned faults.
pub(super) fn use_disk(call: &mut Call, inode: InodeId, operation: DiskOperation) -> SysResult<()> {
    if call.is_operator() {
        return Ok(());
    }
    call.preempt();
    if call.machine().files.inode(inode).volume != DATA_VOLUME {
        return Ok(());
    }
    let now = call.now();
    let machine = call.machine_id();
    let kernel = &mut **call;
    let disk = &kernel.machines[machine.0].disk;
    if let Some(completion) = disk.completion(now, operation, &mut kernel.disk_rng) {
        call.sleep_until(completion);
    }
    if let Some(crash) = call.machine().disk.take_crash(operation) {
        call.log(format_args!("{crash:?} in place of a disk operation: {operation:?}"));
        let process = call.process();
        match crash {
            Crash::Kill => call.kill(process),
            Crash::PowerCut => call.cut_power(machine),
        }
        call.yield_if_killed();
    }
    if call.machine().disk.take_failure(operation) {
        call.log(format_args!("EIO in place of a disk operation: {operation:?}"));
        return Err(Errno(libc::EIO));
    }
    Ok(())
}

fn open_id(call: &Call, descriptor: c_int) -> SysResult<OpenId> {
    match call.descriptors.get(descriptor)? {
        Handle::File(id) => Ok(id),
        _ => Err(Errno(libc::EINVAL)),
    }
}

pub(super) fn file_of(call: &mut Call, descriptor: c_int) -> SysResult<&mut OpenFile> {
    let id = open_id(call, descriptor)?;
    call.machine().files.open_file(id)
}

fn writable_inode(call: &mut Call, descriptor: c_int) -> SysResult<InodeId> {
    let file = file_of(call, descriptor)?;
    let is_read_only = file.flags & libc::O_ACCMODE == libc::O_RDONLY;
    if is_read_only { Err(Errno(libc::EBADF)) } else { Ok(file.inode) }
}

pub(super) fn open_at(call: &mut Call, base: c_int, path: &str, flags: c_int) -> SysResult<c_int> {
    call.check_descriptors()?;
    if flags & (libc::O_CREAT | libc::O_TRUNC) != 0 {
        let directory = resolve(call, base, path)?.directory;
        use_disk(call, directory, DiskOperation::Name)?;
    }
    let entry = resolve(call, base, path)?;
    call.files_opened += 1;
    let id = OpenId(call.files_opened);
    call.machine().files.open(id, entry, flags)?;
    let descriptor = call.add_descriptor(Handle::File(id));
    let verb = if flags & libc::O_CREAT == 0 { "open" } else { "create" };
    call.log_call(format_args!("{verb} {path} as {descriptor}"));
    Ok(descriptor)
}

/// Without an offset, reads at the file's position and advances that.
pub(super) fn read_file(
    call: &mut Call,
    descriptor: c_int,
    into: &mut [u8],
    offset: Option<usize>,
) -> SysResult<usize> {
    let inode = file_of(call, descriptor)?.inode;
    if call.machine().files.inode(inode).is_directory {
        return Err(Errno(libc::EISDIR));
    }
    use_disk(call, inode, DiskOperation::Read)?;
    let start = offset.unwrap_or(file_of(call, descriptor)?.position);
    let length = call.machine().files.inode(inode).content.read(start, into);
    if offset.is_none() {
        file_of(call, descriptor)?.position = start + length;
    }
    Ok(length)
}

/// Without an offset, writes at the file's position and advances that.
pub(super) fn write_file(
    call: &mut Call,
    descriptor: c_int,
    bytes: &[u8],
    offset: Option<usize>,
) -> SysResult<usize> {
    let inode = writable_inode(call, descriptor)?;
    use_disk(call, inode, DiskOperation::Write)?;
    let end = call.machine().files.inode(inode).content.len();
    let file = file_of(call, descriptor)?;
    let position = if file.flags & libc::O_APPEND == 0 { file.position } else { end };
    let start = offset.unwrap_or(position);
    let length = call.machine().files.write(inode, start, bytes)?;
    call.mix(&bytes[..length]);
    call.log_call(format_args!("write {length} bytes at {start} of {descriptor}"));
    if offset.is_none() {
        file_of(call, descriptor)?.position = start + length;
    }
    Ok(length)
}

fn sync(call: &mut Call, descriptor: c_int) -> SysResult<c_int> {
    let inode = file_of(call, descriptor)?.inode;
    let point = call.machine().files.sync_point(inode);
    if let Err(error) = use_disk(call, inode, DiskOperation::Sync) {
        // Linux marks the pages as clean, so they revert when they leave the cache.
        let mut rng = call.disk_rng.fork();
        call.machine().files.update(inode, |inode| inode.content.lose_unsynced(&mut rng));
        return Err(error);
    }
    call.machine().files.sync(inode, point);
    call.log_call(format_args!("synced {descriptor}"));
    Ok(0)
}

/// Takes a lock without waiting, or releases it.
fn set_lock(call: &mut Call, inode: InodeId, lock: Lock, is_release: bool) -> SysResult<c_int> {
    call.machine().files.update(inode, |inode| {
        if is_release {
            inode.locks.release(&lock);
        } else if inode.locks.conflicts_with(&lock) {
            return Err(Errno(libc::EWOULDBLOCK));
        } else {
            inode.locks.insert(lock);
        }
        Ok(0)
    })
}

/// The commands of `fcntl`.
pub(super) unsafe fn control(
    call: &mut Call,
    descriptor: c_int,
    command: c_int,
    argument: usize,
) -> SysResult<c_int> {
    let handle = call.descriptors.get(descriptor)?;
    match command {
        libc::F_DUPFD_CLOEXEC => {
            call.check_descriptors()?;
            Ok(call.add_descriptor(handle))
        }
        // These set only close-on-exec and non-blocking, which always hold.
        libc::F_GETFD | libc::F_SETFD | libc::F_SETFL => Ok(0),
        libc::F_GETFL => Ok(file_of(call, descriptor).map_or(libc::O_NONBLOCK, |file| file.flags)),
        libc::F_OFD_SETLK | libc::F_OFD_GETLK => {
            // SAFETY: the argument of these commands points to a lock.
            let request =
                unsafe { &mut *ptr::with_exposed_provenance_mut::<libc::flock>(argument) };
            let start = request.l_start.cast_unsigned();
            let length = request.l_len.cast_unsigned();
            let range = Some(start..if length == 0 { u64::MAX } else { start + length });
            let kind = c_int::from(request.l_type);
            let owner = open_id(call, descriptor)?;
            let lock = Lock { owner, range, is_exclusive: kind == libc::F_WRLCK };
            let inode = file_of(call, descriptor)?.inode;
            if command == libc::F_OFD_SETLK {
                return set_lock(call, inode, lock, kind == libc::F_UNLCK);
            }
            if !call.machine().files.inode(inode).locks.conflicts_with(&lock) {
                request.l_type = libc::F_UNLCK as i16;
            }
            Ok(0)
        }
        other => call.unsupported(format_args!("the command {other} of fcntl")),
    }
}

intercept! {
    fn open64(call, path: *const c_char, flags: c_int, _mode: c_uint) -> c_int {
        open_at(call, libc::AT_FDCWD, text(path)?, flags)
    }

    fn open(call, path: *const c_char, flags: c_int, _mode: c_uint) -> c_int {
        open_at(call, libc::AT_FDCWD, text(path)?, flags)
    }

    fn openat64(call, base: c_int, path: *const c_char, flags: c_int, _mode: c_uint) -> c_int {
        open_at(call, base, text(path)?, flags)
    }

    fn openat(call, base: c_int, path: *const c_char, flags: c_int, _mode: c_uint) -> c_int {
        open_at(call, base, text(path)?, flags)
    }

    fn pread64(call, descriptor: c_int, buffer: *mut c_void, length: usize, offset: i64) -> isize {
        let offset = Some(offset as usize);
        read_file(call, descriptor, output(buffer, length), offset).map(usize::cast_signed)
    }

    fn pwrite64(call, descriptor: c_int, buffer: *const c_void, length: usize, offset: i64)
    -> isize {
        let offset = Some(offset as usize);
        write_file(call, descriptor, input(buffer, length), offset).map(usize::cast_signed)
    }

    fn lseek64(call, descriptor: c_int, offset: i64, whence: c_int) -> i64 {
        let inode = file_of(call, descriptor)?.inode;
        let end = call.machine().files.inode(inode).content.len();
        let file = file_of(call, descriptor)?;
        let base = match whence {
            libc::SEEK_SET => 0,
            libc::SEEK_CUR => file.position,
            libc::SEEK_END => end,
            _ => return Err(Errno(libc::EINVAL)),
        };
        file.position = base.checked_add_signed(offset as isize).ok_or(Errno(libc::EINVAL))?;
        Ok(file.position as i64)
    }

    fn ftruncate64(call, descriptor: c_int, length: i64) -> c_int {
        let inode = writable_inode(call, descriptor)?;
        use_disk(call, inode, DiskOperation::Write)?;
        call.machine().files.update(inode, |inode| inode.content.set_len(length as usize));
        call.log_call(format_args!("set the length of {descriptor} to {length}"));
        Ok(0)
    }

    fn fallocate64(call, descriptor: c_int, mode: c_int, offset: i64, length: i64) -> c_int {
        if mode != 0 {
            call.unsupported(format_args!("the mode {mode} of fallocate"));
        }
        let inode = writable_inode(call, descriptor)?;
        use_disk(call, inode, DiskOperation::Write)?;
        call.log_call(format_args!("allocate {length} bytes of {descriptor}"));
        call.machine().files.allocate(inode, offset as usize, length as usize).map(|()| 0)
    }

    fn fsync(call, descriptor: c_int) -> c_int {
        sync(call, descriptor)
    }

    fn fdatasync(call, descriptor: c_int) -> c_int {
        sync(call, descriptor)
    }

    fn flock(call, descriptor: c_int, operation: c_int) -> c_int {
        let is_release = operation & libc::LOCK_UN != 0;
        if !is_release && operation & libc::LOCK_NB == 0 {
            call.unsupported(format_args!("a flock that waits"));
        }
        let owner = open_id(call, descriptor)?;
        let lock = Lock { owner, range: None, is_exclusive: operation & libc::LOCK_EX != 0 };
        let inode = file_of(call, descriptor)?.inode;
        set_lock(call, inode, lock, is_release)
    }

    fn fcntl(call, descriptor: c_int, command: c_int, argument: usize) -> c_int
    where (is_simulated(descriptor)) {
        control(call, descriptor, command, argument)
    }
}
