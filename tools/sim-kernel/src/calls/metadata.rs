//! The attributes of files and volumes.

use std::{
    ffi::{c_char, c_int, c_uint},
    mem,
};

use libc::AT_FDCWD;

use super::{directories::resolve, files::file_of, text};
use crate::{
    files::PAGE,
    kernel::Call,
    types::{InodeId, SysResult},
};

/// An empty path stands for `base` itself.
fn find(call: &mut Call, base: c_int, path: &str) -> SysResult<InodeId> {
    if path.is_empty() && base != AT_FDCWD {
        return Ok(file_of(call, base)?.inode);
    }
    let entry = resolve(call, base, path)?;
    call.machine().files.find(&entry)
}

fn attributes(call: &mut Call, base: c_int, path: &str) -> SysResult<libc::stat64> {
    let id = find(call, base, path)?;
    let inode = call.machine().files.inode(id);
    // SAFETY: zero is a valid value of this struct.
    let mut found: libc::stat64 = unsafe { mem::zeroed() };
    found.st_dev = libc::makedev(0, inode.volume.0 as c_uint);
    found.st_ino = id.0 as u64 + 1;
    found.st_mode = if inode.is_directory { libc::S_IFDIR | 0o700 } else { libc::S_IFREG | 0o600 };
    found.st_nlink = inode.links as libc::nlink_t;
    found.st_size = inode.content.len() as i64;
    found.st_blocks = (inode.content.allocated() * PAGE / 512) as i64;
    found.st_blksize = PAGE as libc::blksize_t;
    Ok(found)
}

intercept! {
    fn statx(call, base: c_int, path: *const c_char, _flags: c_int, _mask: c_uint, to: *mut libc::statx)
    -> c_int {
        let found = attributes(call, base, text(path)?)?;
        to.write(mem::zeroed());
        let to = &mut *to;
        to.stx_mask = libc::STATX_BASIC_STATS;
        to.stx_dev_minor = libc::minor(found.st_dev);
        to.stx_ino = found.st_ino;
        to.stx_mode = found.st_mode as u16;
        to.stx_nlink = found.st_nlink as u32;
        to.stx_size = found.st_size.cast_unsigned();
        to.stx_blocks = found.st_blocks.cast_unsigned();
        to.stx_blksize = PAGE as u32;
        Ok(0)
    }

    fn fstat64(call, descriptor: c_int, to: *mut libc::stat64) -> c_int {
        to.write(attributes(call, descriptor, "")?);
        Ok(0)
    }

    fn fstatat64(call, base: c_int, path: *const c_char, to: *mut libc::stat64, _flags: c_int)
    -> c_int {
        to.write(attributes(call, base, text(path)?)?);
        Ok(0)
    }

    fn fstatvfs64(call, descriptor: c_int, to: *mut libc::statvfs64) -> c_int {
        let inode = file_of(call, descriptor)?.inode;
        let volume = call.machine().files.volume_of(inode);
        to.write(mem::zeroed());
        let to = &mut *to;
        to.f_bsize = PAGE as u64;
        to.f_frsize = PAGE as u64;
        to.f_blocks = volume.capacity as u64;
        to.f_bfree = volume.free() as u64;
        to.f_bavail = volume.free() as u64;
        Ok(0)
    }

    /// Reports only the type of the file system.
    fn fstatfs64(call, descriptor: c_int, to: *mut libc::statfs64) -> c_int {
        file_of(call, descriptor)?;
        to.write(mem::zeroed());
        (*to).f_type = libc::EXT4_SUPER_MAGIC;
        Ok(0)
    }

    /// There are no symbolic links, so an absolute path is returned as it is.
    fn realpath(call, path: *const c_char, buffer: *mut c_char) -> *mut c_char {
        if !buffer.is_null() || !text(path)?.starts_with('/') {
            call.unsupported(format_args!("realpath with a buffer or a relative path"));
        }
        find(call, AT_FDCWD, text(path)?)?;
        Ok(libc::strdup(path))
    }

    /// Permissions are not modelled.
    fn fchmod(call, descriptor: c_int, _mode: c_uint) -> c_int {
        file_of(call, descriptor).map(|_| 0)
    }
}
