//! Keeps the node's time zone away from commands.
//!
//! The modifiers `localtime` and `utc` of SQL's date functions can come from data, so no inspection
//! of a statement finds them. SQLite's only hook for the conversion is one for the whole process.
//! Outside a command, the hook therefore does what SQLite would do.

use std::{
    cell::Cell,
    ffi::{c_int, c_void},
    sync::Once,
};

use rusqlite::ffi;

/// The mode of `SQLITE_TESTCTRL_LOCALTIME_FAULT` that installs a replacement.
const REPLACE: c_int = 2;

thread_local! {
    /// Inside [`without_local_time`]: whether a conversion was refused.
    static REFUSED: Cell<Option<bool>> = const { Cell::new(None) };
}

/// Restores the thread's state also after a panic.
struct Scope;

impl Drop for Scope {
    fn drop(&mut self) {
        REFUSED.set(None);
    }
}

/// Makes conversions to local time fail during `run`. Also returns whether one was attempted.
pub(crate) fn without_local_time<T>(run: impl FnOnce() -> T) -> (T, bool) {
    static INSTALL: Once = Once::new();
    INSTALL.call_once(|| {
        let hook: unsafe extern "C" fn(*const c_void, *mut c_void) -> c_int = convert;
        // SAFETY: this operation takes an `int` and a function of exactly this type.
        unsafe { ffi::sqlite3_test_control(ffi::SQLITE_TESTCTRL_LOCALTIME_FAULT, REPLACE, hook) };
    });
    let _scope = Scope;
    REFUSED.set(Some(false));
    let value = run();
    (value, REFUSED.get() == Some(true))
}

/// Converts a `time_t` to a `struct tm`. Returns zero on success.
unsafe extern "C" fn convert(time: *const c_void, result: *mut c_void) -> c_int {
    if REFUSED.get().is_some() {
        REFUSED.set(Some(true));
        return 1;
    }
    // SAFETY: SQLite passes valid pointers to the platform's types.
    #[cfg(unix)]
    return c_int::from(unsafe { libc::localtime_r(time.cast(), result.cast()) }.is_null());
    // SAFETY: as above.
    #[cfg(windows)]
    return unsafe { libc::localtime_s(result.cast(), time.cast()) };
}
