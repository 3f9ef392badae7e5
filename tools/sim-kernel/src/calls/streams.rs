//! The calls that work on any kind of descriptor.

use std::{
    ffi::{c_int, c_uint, c_ulong, c_void},
    slice,
};

use super::{
    files::{read_file, write_file},
    input, output,
    sockets::send_to,
};
use crate::{
    descriptors::is_simulated,
    kernel::Call,
    types::{Errno, Handle, SysResult},
};

fn write_to(call: &mut Call, descriptor: c_int, bytes: &[u8]) -> SysResult<isize> {
    let length = match call.descriptors.get(descriptor)? {
        Handle::File(_) => write_file(call, descriptor, bytes, None)?,
        Handle::Socket(socket) => send_to(call, socket, bytes)?,
        event @ Handle::Event(_) => {
            call.signal(event);
            call.preempt();
            bytes.len()
        }
        Handle::Epoll(_) => return Err(Errno(libc::EINVAL)),
    };
    Ok(length.cast_signed())
}

unsafe fn concatenate(vectors: *const libc::iovec, count: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    // SAFETY: the caller passes `count` valid buffers.
    unsafe {
        for vector in slice::from_raw_parts(vectors, count) {
            bytes.extend_from_slice(input(vector.iov_base, vector.iov_len));
        }
    }
    bytes
}

intercept! {
    fn read(call, descriptor: c_int, buffer: *mut c_void, length: usize) -> isize
    where (is_simulated(descriptor)) {
        let buffer = output(buffer, length);
        let length = match call.descriptors.get(descriptor)? {
            Handle::File(_) => read_file(call, descriptor, buffer, None)?,
            Handle::Socket(socket) => call.network.receive(socket, buffer, false)?,
            Handle::Event(_) | Handle::Epoll(_) => return Err(Errno(libc::EAGAIN)),
        };
        Ok(length.cast_signed())
    }

    fn write(call, descriptor: c_int, buffer: *const c_void, length: usize) -> isize
    where (is_simulated(descriptor)) {
        write_to(call, descriptor, input(buffer, length))
    }

    fn writev(call, descriptor: c_int, vectors: *const libc::iovec, count: c_int) -> isize
    where (is_simulated(descriptor)) {
        write_to(call, descriptor, &concatenate(vectors, count as usize))
    }

    fn sendmsg(call, descriptor: c_int, message: *const libc::msghdr, _flags: c_int) -> isize
    where (is_simulated(descriptor)) {
        write_to(call, descriptor, &concatenate((*message).msg_iov, (*message).msg_iovlen))
    }

    fn ioctl(call, descriptor: c_int, request: c_ulong, _argument: usize) -> c_int
    where (is_simulated(descriptor)) {
        if request != libc::FIONBIO {
            call.unsupported(format_args!("the request {request} of ioctl"));
        }
        Ok(0)
    }

    fn close(call, descriptor: c_int) -> c_int
    where (is_simulated(descriptor)) {
        let machine = call.machine_id();
        call.close(machine, descriptor);
        Ok(0)
    }

    /// Fails as it does between file systems, so that `std::fs::copy` reads and writes instead.
    fn copy_file_range(
        _call,
        _from: c_int,
        _from_offset: *mut i64,
        _to: c_int,
        _to_offset: *mut i64,
        _length: usize,
        _flags: c_uint
    ) -> isize {
        Err(Errno(libc::EXDEV))
    }

    /// Fails for the same reason.
    fn sendfile64(_call, _to: c_int, _from: c_int, _offset: *mut i64, _length: usize) -> isize {
        Err(Errno(libc::EINVAL))
    }
}
