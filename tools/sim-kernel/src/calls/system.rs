//! Clocks, random numbers, limits, and the calls that are made through `syscall`.

use std::{
    ffi::{c_int, c_long, c_uint, c_void},
    ptr,
};

use super::{files::control, output, threads::futex};

const SECOND: u64 = 1_000_000_000;
/// The wall clock at the start of a run, in seconds since 1970: 1 January 2027.
const START_DATE: u64 = 1_798_761_600;
const OPEN_FILES_MAX: u64 = 65_536;

intercept! {
    fn clock_gettime(call, clock: libc::clockid_t, time: *mut libc::timespec) -> c_int {
        let now = call.now() + call.machine().clock_offset;
        let epoch = if clock == libc::CLOCK_REALTIME { START_DATE } else { 0 };
        (*time).tv_sec = (epoch + now / SECOND).cast_signed();
        (*time).tv_nsec = (now % SECOND).cast_signed();
        Ok(0)
    }

    fn getrandom(call, buffer: *mut c_void, length: usize, _flags: c_uint) -> isize {
        call.entropy.fill(output(buffer, length));
        Ok(length.cast_signed())
    }

    fn getpid(call) -> c_int {
        Ok(call.process().0 as c_int + 1)
    }

    fn sched_getaffinity(call, _pid: c_int, size: usize, set: *mut libc::cpu_set_t) -> c_int {
        output(set.cast(), size).fill(0);
        for core in 0..call.config.cores {
            libc::CPU_SET(core, &mut *set);
        }
        Ok(0)
    }

    fn getrlimit64(_call, resource: c_uint, limit: *mut libc::rlimit64) -> c_int
    where (resource == libc::RLIMIT_NOFILE) {
        *limit = libc::rlimit64 { rlim_cur: OPEN_FILES_MAX, rlim_max: OPEN_FILES_MAX };
        Ok(0)
    }

    fn syscall(
        call,
        number: c_long,
        first: usize,
        second: usize,
        third: usize,
        fourth: usize,
        _fifth: usize,
        _sixth: usize
    ) -> c_long
    where (number != libc::SYS_gettid) {
        let pointer = ptr::with_exposed_provenance_mut::<c_void>;
        match number {
            libc::SYS_futex => {
                let timeout = pointer(fourth).cast();
                futex(call, pointer(first).cast(), second as c_int, third as u32, timeout)
            }
            libc::SYS_getrandom => {
                call.entropy.fill(output(pointer(first), second));
                Ok(second as c_long)
            }
            libc::SYS_fcntl => control(call, first as c_int, second as c_int, third).map(Into::into),
            other => call.unsupported(format_args!("the system call {other}")),
        }
    }
}
