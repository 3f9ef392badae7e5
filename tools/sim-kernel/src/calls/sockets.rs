//! TCP sockets and name resolution. No call of a simulated thread reaches the real network.

use std::{
    ffi::{CString, c_char, c_int, c_void},
    net::{Ipv4Addr, SocketAddrV4},
};

use libc::{addrinfo, sockaddr, sockaddr_in, socklen_t};

use super::{input, output, text};
use crate::{
    descriptors::is_simulated,
    kernel::Call,
    network::address_of,
    types::{Errno, Handle, MachineId, SocketId, SysResult},
};

fn socket_of(call: &Call, descriptor: c_int) -> SysResult<SocketId> {
    match call.descriptors.get(descriptor)? {
        Handle::Socket(socket) => Ok(socket),
        _ => Err(Errno(libc::ENOTSOCK)),
    }
}

unsafe fn read_address(address: *const sockaddr) -> SocketAddrV4 {
    // SAFETY: only IPv4 sockets exist, so the caller passes an IPv4 address.
    let address = unsafe { address.cast::<sockaddr_in>().read_unaligned() };
    let ip = Ipv4Addr::from(u32::from_be(address.sin_addr.s_addr));
    SocketAddrV4::new(ip, u16::from_be(address.sin_port))
}

unsafe fn write_address(address: SocketAddrV4, to: *mut sockaddr, length: *mut socklen_t) {
    let encoded = sockaddr_in {
        sin_family: libc::AF_INET as libc::sa_family_t,
        sin_port: address.port().to_be(),
        sin_addr: libc::in_addr { s_addr: address.ip().to_bits().to_be() },
        sin_zero: [0; 8],
    };
    if !to.is_null() {
        // SAFETY: the caller passes space for an address of the socket's family.
        unsafe {
            to.cast::<sockaddr_in>().write_unaligned(encoded);
            *length = size_of::<sockaddr_in>() as socklen_t;
        }
    }
}

pub(super) fn send_to(call: &mut Call, socket: SocketId, bytes: &[u8]) -> SysResult<usize> {
    call.preempt();
    let now = call.now();
    let length = call.network.send(now, socket, bytes)?;
    call.mix(&bytes[..length]);
    Ok(length)
}

intercept! {
    fn socket(call, domain: c_int, kind: c_int, _protocol: c_int) -> c_int {
        if domain != libc::AF_INET {
            return Err(Errno(libc::EAFNOSUPPORT));
        }
        if kind & !(libc::SOCK_CLOEXEC | libc::SOCK_NONBLOCK) != libc::SOCK_STREAM {
            call.unsupported(format_args!("a socket that is not for TCP"));
        }
        call.check_descriptors()?;
        let machine = call.machine_id();
        let socket = call.network.create(machine);
        Ok(call.add_descriptor(Handle::Socket(socket)))
    }

    fn bind(call, descriptor: c_int, address: *const sockaddr, _length: socklen_t) -> c_int {
        let socket = socket_of(call, descriptor)?;
        call.network.bind(socket, read_address(address)).map(|()| 0)
    }

    fn listen(call, descriptor: c_int, _backlog: c_int) -> c_int {
        let socket = socket_of(call, descriptor)?;
        call.network.listen(socket);
        Ok(0)
    }

    fn connect(call, descriptor: c_int, address: *const sockaddr, _length: socklen_t) -> c_int {
        let socket = socket_of(call, descriptor)?;
        let address = read_address(address);
        call.log_call(format_args!("connect {descriptor} to {address}"));
        let now = call.now();
        call.network.connect(now, socket, address);
        Err(Errno(libc::EINPROGRESS))
    }

    fn accept4(call, descriptor: c_int, from: *mut sockaddr, length: *mut socklen_t, _flags: c_int)
    -> c_int {
        let listener = socket_of(call, descriptor)?;
        call.check_descriptors()?;
        let socket = call.network.accept(listener)?;
        if let Some(remote) = call.network.socket(socket).remote {
            write_address(remote, from, length);
        }
        Ok(call.add_descriptor(Handle::Socket(socket)))
    }

    fn send(call, descriptor: c_int, buffer: *const c_void, length: usize, _flags: c_int) -> isize
    where (is_simulated(descriptor)) {
        let socket = socket_of(call, descriptor)?;
        send_to(call, socket, input(buffer, length)).map(usize::cast_signed)
    }

    fn recv(call, descriptor: c_int, buffer: *mut c_void, length: usize, flags: c_int) -> isize
    where (is_simulated(descriptor)) {
        let socket = socket_of(call, descriptor)?;
        let is_peek = flags & libc::MSG_PEEK != 0;
        call.network.receive(socket, output(buffer, length), is_peek).map(usize::cast_signed)
    }

    fn shutdown(call, descriptor: c_int, how: c_int) -> c_int {
        let socket = socket_of(call, descriptor)?;
        let now = call.now();
        call.network.shutdown(now, socket, how).map(|()| 0)
    }

    fn getsockname(call, descriptor: c_int, to: *mut sockaddr, length: *mut socklen_t) -> c_int {
        let socket = socket_of(call, descriptor)?;
        write_address(call.network.socket(socket).local, to, length);
        Ok(0)
    }

    fn getpeername(call, descriptor: c_int, to: *mut sockaddr, length: *mut socklen_t) -> c_int {
        let socket = socket_of(call, descriptor)?;
        let remote = call.network.socket(socket).remote.ok_or(Errno(libc::ENOTCONN))?;
        write_address(remote, to, length);
        Ok(0)
    }

    /// No option has an effect.
    fn setsockopt(
        call,
        descriptor: c_int,
        _level: c_int,
        _name: c_int,
        _value: *const c_void,
        _length: socklen_t
    ) -> c_int {
        socket_of(call, descriptor).map(|_| 0)
    }

    fn getsockopt(
        call,
        descriptor: c_int,
        level: c_int,
        name: c_int,
        value: *mut c_void,
        _length: *mut socklen_t
    ) -> c_int {
        if level != libc::SOL_SOCKET || name != libc::SO_ERROR {
            call.unsupported(format_args!("the socket option {name} of level {level}"));
        }
        let socket = socket_of(call, descriptor)?;
        let error = call.network.socket(socket).error.take();
        value.cast::<c_int>().write_unaligned(error.map_or(0, |error| error.0));
        Ok(0)
    }

    /// Resolves the names of the machines. glibc only formats the address, and asks no server.
    fn getaddrinfo(
        call,
        name: *const c_char,
        service: *const c_char,
        hints: *const addrinfo,
        found: *mut *mut addrinfo
    ) -> c_int {
        let name = text(name)?;
        let Some(index) = call.machines.iter().position(|machine| machine.name == name) else {
            return Ok(libc::EAI_NONAME);
        };
        let ip = CString::new(address_of(MachineId(index)).to_string()).expect("no zero byte");
        let mut numeric = if hints.is_null() { std::mem::zeroed() } else { *hints };
        numeric.ai_family = libc::AF_INET;
        numeric.ai_flags = libc::AI_NUMERICHOST;
        Ok(getaddrinfo(ip.as_ptr(), service, &numeric, found))
    }
}
