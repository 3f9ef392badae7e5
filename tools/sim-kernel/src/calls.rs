//! The functions of the C library that the simulation replaces.
//!
//! Each is declared with [`intercept!`]. Its body runs inside the kernel, and trusts the caller to
//! keep the function's contract, as glibc does: a pointer is valid for its stated length.
//!
//! `open`, `fcntl` and `syscall` are variadic in C, which stable Rust cannot define. On 64-bit
//! Linux, their optional arguments are passed in the same registers as fixed ones.

use std::{
    ffi::{CStr, c_char, c_int, c_void},
    ptr, slice,
    sync::atomic::{AtomicPtr, Ordering},
};

use crate::{
    kernel::Call,
    types::{Errno, Handle, SysResult},
};

/// Defines C functions. On a simulated thread, and if the condition after `where` holds, the body
/// runs and returns a [`SysResult`]. Otherwise glibc's function of the same name runs.
macro_rules! intercept {
    ($(
        $(#[$attribute:meta])*
        fn $name:ident($call:ident $(, $argument:ident: $type:ty)*) -> $output:ty
        $(where ($condition:expr))? $body:block
    )*) => {$(
        $(#[$attribute])*
        #[unsafe(no_mangle)]
        #[allow(unused_unsafe, reason = "not every body dereferences a pointer")]
        unsafe extern "C" fn $name($($argument: $type),*) -> $output {
            if true $(&& $condition)? && let Some(call) = $crate::kernel::Call::begin() {
                return $crate::calls::simulate(call, stringify!($name), |$call| {
                    // SAFETY: the caller keeps the contract of the C function.
                    unsafe { $body }
                });
            }
            static REAL: $crate::calls::Real = $crate::calls::Real::new();
            let address = REAL.address(concat!(stringify!($name), "\0"));
            type Function = unsafe extern "C" fn($($type),*) -> $output;
            // SAFETY: this is glibc's function with the same signature, and the same arguments.
            unsafe { std::mem::transmute::<*mut std::ffi::c_void, Function>(address)($($argument),*) }
        }
    )*};
}

mod directories;
mod files;
mod metadata;
mod poll;
mod sockets;
mod streams;
mod system;
mod threads;

/// The address of glibc's definition of a function.
struct Real(AtomicPtr<c_void>);

impl Real {
    const fn new() -> Self {
        Self(AtomicPtr::new(ptr::null_mut()))
    }

    /// `name` ends with a zero byte. This takes no lock, because a lock would call these functions.
    fn address(&self, name: &str) -> *mut c_void {
        let mut address = self.0.load(Ordering::Relaxed);
        if address.is_null() {
            // SAFETY: the name is a C string.
            address = unsafe { libc::dlsym(libc::RTLD_NEXT, name.as_ptr().cast()) };
            assert!(!address.is_null(), "the simulation needs glibc 2.33 or later, for {name}");
            self.0.store(address, Ordering::Relaxed);
        }
        address
    }
}

/// The result type of a C function.
trait Output {
    /// The value that tells the caller to look at `errno`.
    const FAILURE: Self;
}

impl Output for c_int {
    const FAILURE: Self = -1;
}

impl Output for i64 {
    const FAILURE: Self = -1;
}

impl Output for isize {
    const FAILURE: Self = -1;
}

impl<T> Output for *mut T {
    const FAILURE: Self = ptr::null_mut();
}

fn simulate<T: Output>(
    mut call: Call,
    name: &str,
    body: impl FnOnce(&mut Call) -> SysResult<T>,
) -> T {
    // SAFETY: this returns the address of the calling thread's own variable.
    let errno = unsafe { libc::__errno_location() };
    // A switch of threads makes real calls. `readdir` reports its end by leaving `errno` as it was.
    // SAFETY: as above.
    let previous = unsafe { *errno };
    call.charge();
    call.mix(name.as_bytes());
    let result = body(&mut call);
    if let Err(Errno(code)) = result
        && ![libc::EAGAIN, libc::ETIMEDOUT, libc::EINPROGRESS].contains(&code)
    {
        call.log_call(format_args!("{name} fails: {}", std::io::Error::from_raw_os_error(code)));
    }
    drop(call);
    let code = result.as_ref().err().map_or(previous, |error| error.0);
    // SAFETY: as above.
    unsafe { *errno = code };
    result.unwrap_or(T::FAILURE)
}

/// Paths and names that are not UTF-8 are rejected.
unsafe fn text<'a>(pointer: *const c_char) -> SysResult<&'a str> {
    if pointer.is_null() {
        return Err(Errno(libc::EFAULT));
    }
    // SAFETY: the caller passes a C string.
    unsafe { CStr::from_ptr(pointer) }.to_str().map_err(|_| Errno(libc::EINVAL))
}

unsafe fn input<'a>(pointer: *const c_void, length: usize) -> &'a [u8] {
    // SAFETY: the caller passes a buffer of this length.
    if length == 0 { &[] } else { unsafe { slice::from_raw_parts(pointer.cast(), length) } }
}

/// The buffer may be uninitialised, so it is only written to.
unsafe fn output<'a>(pointer: *mut c_void, length: usize) -> &'a mut [u8] {
    // SAFETY: the caller passes a buffer of this length.
    if length == 0 { &mut [] } else { unsafe { slice::from_raw_parts_mut(pointer.cast(), length) } }
}

impl Call {
    /// Fails while the machine has no descriptor left.
    fn check_descriptors(&mut self) -> SysResult<()> {
        let is_exhausted = self.now() < self.machine().descriptors_exhausted_until;
        if is_exhausted && !self.is_operator() { Err(Errno(libc::ENFILE)) } else { Ok(()) }
    }

    fn add_descriptor(&mut self, handle: Handle) -> c_int {
        let process = self.process();
        self.descriptors.add(process, handle)
    }
}
