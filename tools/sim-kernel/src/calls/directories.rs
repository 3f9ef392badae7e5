//! Creates, lists, renames and removes names.

use std::{
    ffi::{c_char, c_int, c_uint},
    mem, ptr,
};

use libc::{AT_FDCWD, dirent64};

use super::{
    files::{file_of, open_at, use_disk},
    text,
};
use crate::{
    DiskOperation,
    files::{Entry, ROOT},
    kernel::Call,
    types::SysResult,
};

/// The working directory of every process is the root.
pub(super) fn resolve(call: &mut Call, base: c_int, path: &str) -> SysResult<Entry> {
    let base = if base == AT_FDCWD { ROOT } else { file_of(call, base)?.inode };
    call.machine().files.entry(base, path)
}

/// Waits for the disk, and then resolves the path of a name that is about to change.
fn prepare_change(call: &mut Call, base: c_int, path: &str) -> SysResult<Entry> {
    let directory = resolve(call, base, path)?.directory;
    use_disk(call, directory, DiskOperation::Name)?;
    call.mix(path.as_bytes());
    resolve(call, base, path)
}

fn remove(call: &mut Call, base: c_int, path: &str, is_directory: bool) -> SysResult<c_int> {
    let entry = prepare_change(call, base, path)?;
    call.machine().files.remove(entry, is_directory)?;
    call.log_call(format_args!("remove {path}"));
    Ok(0)
}

fn move_name(
    call: &mut Call,
    from_base: c_int,
    from: &str,
    to_base: c_int,
    to: &str,
) -> SysResult<c_int> {
    let target = prepare_change(call, to_base, to)?;
    let source = resolve(call, from_base, from)?;
    call.machine().files.rename(source, target)?;
    call.log_call(format_args!("rename {from} to {to}"));
    Ok(0)
}

/// What a `DIR` pointer of a simulated thread points to.
struct Listing {
    descriptor: c_int,
    remaining: Vec<dirent64>,
    /// The entry that `readdir` has returned last.
    current: Option<dirent64>,
}

fn list(call: &mut Call, descriptor: c_int) -> SysResult<*mut Listing> {
    let directory = file_of(call, descriptor)?.inode;
    let files = &call.machine().files;
    let mut remaining = Vec::new();
    for (name, inode) in files.list(directory) {
        // SAFETY: zero is a valid value of this struct.
        let mut entry: dirent64 = unsafe { mem::zeroed() };
        entry.d_ino = inode.0 as u64 + 1;
        entry.d_type = if files.inode(inode).is_directory { libc::DT_DIR } else { libc::DT_REG };
        for (to, byte) in entry.d_name[..255].iter_mut().zip(name.bytes()) {
            *to = byte as c_char;
        }
        remaining.push(entry);
    }
    // No file system promises an order.
    call.disk_rng.shuffle(&mut remaining);
    Ok(Box::into_raw(Box::new(Listing { descriptor, remaining, current: None })))
}

intercept! {
    fn mkdir(call, path: *const c_char, _mode: c_uint) -> c_int {
        let path = text(path)?;
        let entry = prepare_change(call, AT_FDCWD, path)?;
        call.machine().files.create(entry, true)?;
        call.log_call(format_args!("create the directory {path}"));
        Ok(0)
    }

    fn unlink(call, path: *const c_char) -> c_int {
        remove(call, AT_FDCWD, text(path)?, false)
    }

    fn rmdir(call, path: *const c_char) -> c_int {
        remove(call, AT_FDCWD, text(path)?, true)
    }

    fn unlinkat(call, base: c_int, path: *const c_char, flags: c_int) -> c_int {
        remove(call, base, text(path)?, flags & libc::AT_REMOVEDIR != 0)
    }

    fn rename(call, from: *const c_char, to: *const c_char) -> c_int {
        move_name(call, AT_FDCWD, text(from)?, AT_FDCWD, text(to)?)
    }

    fn renameat(call, from_base: c_int, from: *const c_char, to_base: c_int, to: *const c_char)
    -> c_int {
        move_name(call, from_base, text(from)?, to_base, text(to)?)
    }

    fn linkat(
        call,
        from_base: c_int,
        from: *const c_char,
        to_base: c_int,
        to: *const c_char,
        _flags: c_int
    ) -> c_int {
        let target = prepare_change(call, to_base, text(to)?)?;
        let source = resolve(call, from_base, text(from)?)?;
        call.machine().files.link(&source, target).map(|()| 0)
    }

    fn opendir(call, path: *const c_char) -> *mut Listing {
        let descriptor = open_at(call, AT_FDCWD, text(path)?, libc::O_DIRECTORY)?;
        list(call, descriptor)
    }

    fn fdopendir(call, descriptor: c_int) -> *mut Listing {
        list(call, descriptor)
    }

    fn readdir64(_call, listing: *mut Listing) -> *mut dirent64 {
        let listing = &mut *listing;
        listing.current = listing.remaining.pop();
        Ok(listing.current.as_mut().map_or(ptr::null_mut(), ptr::from_mut))
    }

    fn dirfd(_call, listing: *mut Listing) -> c_int {
        Ok((*listing).descriptor)
    }

    fn closedir(call, listing: *mut Listing) -> c_int {
        let listing = Box::from_raw(listing);
        let machine = call.machine_id();
        call.close(machine, listing.descriptor);
        Ok(0)
    }
}
