//! `epoll` and `eventfd`.

use std::ffi::{c_int, c_uint};

use libc::epoll_event;

use crate::{
    descriptors::is_simulated,
    kernel::Call,
    types::{EpollId, Errno, Handle, SysResult},
};

fn epoll_of(call: &Call, descriptor: c_int) -> SysResult<EpollId> {
    match call.descriptors.get(descriptor)? {
        Handle::Epoll(epoll) => Ok(epoll),
        _ => Err(Errno(libc::EINVAL)),
    }
}

fn next_event(call: &mut Call, epoll: EpollId) -> Option<epoll_event> {
    loop {
        let change = call.poller.take_change(epoll)?;
        let events = match change.handle {
            Handle::Socket(socket) => call.network.readiness(socket),
            _ => libc::EPOLLIN,
        };
        if events != 0 {
            return Some(epoll_event { events: events.cast_unsigned(), u64: change.token });
        }
    }
}

intercept! {
    fn epoll_create1(call, _flags: c_int) -> c_int {
        call.check_descriptors()?;
        let handle = call.poller.create();
        Ok(call.add_descriptor(handle))
    }

    fn eventfd(call, _initial: c_uint, _flags: c_int) -> c_int {
        call.check_descriptors()?;
        let handle = call.poller.create_event();
        Ok(call.add_descriptor(handle))
    }

    fn epoll_ctl(call, epoll: c_int, operation: c_int, watched: c_int, event: *mut epoll_event)
    -> c_int {
        // Tokio watches a real socket for signals, which never arrive here.
        if !is_simulated(watched) {
            return Ok(0);
        }
        let epoll = epoll_of(call, epoll)?;
        let handle = call.descriptors.get(watched)?;
        if operation == libc::EPOLL_CTL_DEL {
            call.poller.deregister(handle);
            return Ok(0);
        }
        call.poller.register(epoll, handle, (*event).u64);
        // A socket may be ready already.
        if matches!(handle, Handle::Socket(_)) {
            call.signal(handle);
        }
        Ok(0)
    }

    fn epoll_wait(call, epoll: c_int, events: *mut epoll_event, capacity: c_int, millis: c_int)
    -> c_int {
        let epoll = epoll_of(call, epoll)?;
        let until = u64::try_from(millis).ok().map(|millis| call.now() + millis * 1_000_000);
        call.preempt();
        call.deliver_segments();
        loop {
            let mut count = 0;
            while count < capacity && let Some(event) = next_event(call, epoll) {
                events.add(count as usize).write(event);
                count += 1;
            }
            if count > 0 || until.is_some_and(|until| until <= call.now()) {
                return Ok(count);
            }
            let thread = call.context.thread;
            call.poller.set_waiter(epoll, Some(thread));
            call.block(until);
            call.poller.set_waiter(epoll, None);
        }
    }
}
