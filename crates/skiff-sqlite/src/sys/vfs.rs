//! A virtual file system (VFS) that adds five things to SQLite's default one.
//!
//! - It reports the pages that are written and read to [`Pages`], and fails a read of a changed one.
//! - It creates temporary files beside the database.
//! - It fails the writes that the [`Meter`] refuses.
//! - It supplies the time of a command.
//! - It remembers a failed file operation, and reports every kind of full disk as `SQLITE_FULL`.
//!
//! Each connection registers an instance of its own, because the callbacks receive no other context.
//! The instance is a copy of the default VFS with two callbacks replaced. In the same way, an open
//! file is the default VFS's own object, with a copy of its methods in which a few are replaced.
//! Both copies are the first field of a larger struct, so a callback finds the rest from the pointer
//! that SQLite has.

use std::{
    ffi::{CStr, CString, c_char, c_int, c_void},
    io,
    path::PathBuf,
    ptr::{self, NonNull},
    slice,
    sync::{
        Arc, Mutex, OnceLock,
        atomic::{AtomicBool, AtomicI32, AtomicI64, AtomicU64, Ordering::Relaxed},
    },
};

use rusqlite::ffi::{self, sqlite3_file, sqlite3_io_methods, sqlite3_vfs};
use skiff::internal::SpaceWait;

use crate::{
    failure::{Failure, Fallible},
    file::lock,
    meter::Meter,
    pages::{Pages, Part},
};

/// The last version of the file methods without memory mapping, which would bypass [`read`].
const METHODS_VERSION: c_int = 2;

/// The files for intermediate results and for sorting. Unlike the journal of a savepoint, they do
/// not depend on the layout of the database.
const TEMPORARY_KINDS: c_int = ffi::SQLITE_OPEN_TRANSIENT_DB | ffi::SQLITE_OPEN_TEMP_JOURNAL;

/// Makes the names of file systems and of temporary files unique in the process.
static NEXT_NUMBER: AtomicU64 = AtomicU64::new(0);

/// The state that a connection shares with its callbacks.
pub(super) struct Context {
    pub(super) pages: Arc<Pages>,
    /// The time for SQL's functions; zero for the system's.
    pub(super) julian_ms: AtomicI64,
    /// The result code of the last failed file operation.
    pub(super) fault: AtomicI32,
    pub(super) meter: Mutex<Meter>,
    temporary_prefix: PathBuf,
    /// The first database that the connection opens. `ATTACH` and `VACUUM INTO` open others.
    database: OnceLock<CString>,
    /// Until its write-ahead log is open, the connection reads page 1 without a lock against
    /// checkpoints. It reads that page again afterwards.
    has_log: AtomicBool,
}

/// A registered file system. It must outlive the connection that uses it.
pub(super) struct Vfs(NonNull<Instance>);

// SAFETY: the context is `Sync`, and SQLite changes the rest only under its global lock.
unsafe impl Send for Vfs {}

#[repr(C)]
struct Instance {
    raw: sqlite3_vfs,
    default: *mut sqlite3_vfs,
    name: CString,
    context: Arc<Context>,
}

/// The methods of one open file.
#[repr(C)]
struct Shim {
    methods: sqlite3_io_methods,
    default: sqlite3_io_methods,
    part: Option<Part>,
    /// The size of a file of one of the [`TEMPORARY_KINDS`].
    temporary_bytes: Option<AtomicU64>,
    context: Arc<Context>,
    /// The default VFS keeps a pointer to the name of a temporary file.
    _name: Option<Vec<u8>>,
}

impl Context {
    pub(super) fn new(pages: Arc<Pages>, temporary_prefix: PathBuf) -> Self {
        Self {
            pages,
            julian_ms: AtomicI64::new(0),
            fault: AtomicI32::new(ffi::SQLITE_OK),
            meter: Mutex::default(),
            temporary_prefix,
            database: OnceLock::new(),
            has_log: AtomicBool::new(false),
        }
    }

    /// Records the result of an operation that needs space. Call it before `errno` can change.
    fn record_allocation(&self, code: c_int) -> c_int {
        if code != ffi::SQLITE_OK && SpaceWait::is_full(&io::Error::last_os_error()) {
            return self.record(ffi::SQLITE_FULL);
        }
        self.record(code)
    }

    fn record(&self, code: c_int) -> c_int {
        if code != ffi::SQLITE_OK {
            self.fault.store(code, Relaxed);
        }
        code
    }

    fn part_of(&self, name: &CStr, flags: c_int) -> Option<Part> {
        if flags & ffi::SQLITE_OPEN_MAIN_DB != 0 {
            return self.database.set(name.to_owned()).is_ok().then_some(Part::Database);
        }
        let database = self.database.get()?.to_bytes();
        let is_log = name.to_bytes().strip_suffix(b"-wal") == Some(database);
        self.has_log.fetch_or(is_log, Relaxed);
        is_log.then_some(Part::Log)
    }

    /// Records a failed open. SQLite retries it read-only, which hides the original cause.
    fn record_open(&self, code: c_int) -> c_int {
        let probe = self.temporary_prefix.parent().map(tempfile::tempfile_in);
        let has_no_space =
            probe.is_some_and(|probe| probe.is_err_and(|error| SpaceWait::is_full(&error)));
        self.record(if has_no_space { ffi::SQLITE_FULL } else { code })
    }

    /// `None` if the directory was deleted. The node must then still work until it is backed up.
    fn temporary_name(&self) -> Option<Vec<u8>> {
        if !self.temporary_prefix.parent()?.exists() {
            return None;
        }
        let mut name = self.temporary_prefix.as_os_str().as_encoded_bytes().to_vec();
        // SQLite looks for URI parameters after the first terminator.
        let number = NEXT_NUMBER.fetch_add(1, Relaxed);
        name.extend(format!("{}-{number}\0\0", std::process::id()).bytes());
        Some(name)
    }
}

impl Shim {
    /// Counts a write, and returns whether it is within the command's budget.
    fn admits(&self, offset: u64, length: usize) -> bool {
        let end = offset + length as u64;
        if let Some(size) = &self.temporary_bytes {
            let growth = end.saturating_sub(size.fetch_max(end, Relaxed));
            return lock(&self.context.meter).admits_temporary(growth);
        }
        self.part != Some(Part::Log) || lock(&self.context.meter).admits_to_log(offset..end)
    }
}

impl Vfs {
    pub(super) fn register(context: Context) -> Fallible<Self> {
        let name = format!("skiff-{}", NEXT_NUMBER.fetch_add(1, Relaxed));
        let name = CString::new(name).map_err(rusqlite::Error::from)?;
        // SAFETY: a null name selects the default VFS, which lives as long as the process.
        let default = unsafe { ffi::sqlite3_vfs_find(ptr::null()) };
        if default.is_null() {
            return Err(Failure::of_code(ffi::SQLITE_CANTOPEN));
        }
        // SAFETY: the pointer is valid. Other threads may change `pNext`, which is not read.
        let raw = unsafe {
            sqlite3_vfs {
                pNext: ptr::null_mut(),
                zName: name.as_ptr(),
                xOpen: Some(open),
                xCurrentTimeInt64: Some(current_time),
                ..*default
            }
        };
        let instance = Box::new(Instance { raw, default, name, context: Arc::new(context) });
        let vfs = Self(NonNull::from(Box::leak(instance)));
        // SAFETY: the instance stays at this address until `drop` has unregistered it.
        match unsafe { ffi::sqlite3_vfs_register(vfs.0.as_ptr().cast(), 0) } {
            ffi::SQLITE_OK => Ok(vfs),
            code => Err(Failure::of_code(code)),
        }
    }

    pub(super) fn name(&self) -> &CStr {
        // SAFETY: the instance lives as long as `self`, and SQLite does not touch this field.
        unsafe { &(*self.0.as_ptr()).name }
    }

    pub(super) fn context(&self) -> &Context {
        // SAFETY: as in `name`.
        unsafe { &(*self.0.as_ptr()).context }
    }
}

impl Drop for Vfs {
    fn drop(&mut self) {
        // SAFETY: the connection is closed, and the pointer came from a `Box`.
        unsafe {
            ffi::sqlite3_vfs_unregister(self.0.as_ptr().cast());
            drop(Box::from_raw(self.0.as_ptr()));
        }
    }
}

unsafe extern "C" fn current_time(vfs: *mut sqlite3_vfs, result: *mut i64) -> c_int {
    let instance = vfs.cast::<Instance>();
    // SAFETY: only an `Instance` has this callback, and SQLite passes a valid result pointer.
    unsafe {
        let context = &(*instance).context;
        let default = (*instance).default;
        match context.julian_ms.load(Relaxed) {
            0 => (*default).xCurrentTimeInt64.map_or(ffi::SQLITE_ERROR, |now| now(default, result)),
            julian_ms => {
                *result = julian_ms;
                ffi::SQLITE_OK
            }
        }
    }
}

unsafe extern "C" fn open(
    vfs: *mut sqlite3_vfs,
    name: *const c_char,
    file: *mut sqlite3_file,
    flags: c_int,
    out_flags: *mut c_int,
) -> c_int {
    let instance = vfs.cast::<Instance>();
    // SAFETY: only an `Instance` has this callback. `file` has the size that the default VFS needs,
    // and `name` is null or a C string. A name of our own lives in the shim until `close`.
    unsafe {
        let context = &(*instance).context;
        let default = (*instance).default;
        let Some(default_open) = (*default).xOpen else { return ffi::SQLITE_CANTOPEN };
        let own_name = if name.is_null() { context.temporary_name() } else { None };
        let path = own_name.as_ref().map_or(name, |own| own.as_ptr().cast());
        let code = default_open(default, path, file, flags, out_flags);
        if code != ffi::SQLITE_OK {
            return context.record_open(code);
        }

        let default = *(*file).pMethods;
        let methods = sqlite3_io_methods {
            iVersion: default.iVersion.min(METHODS_VERSION),
            xClose: Some(close),
            xRead: Some(read),
            xWrite: Some(write),
            xTruncate: Some(truncate),
            xDeviceCharacteristics: Some(characteristics),
            xShmMap: default.xShmMap.and(Some(map_index)),
            ..default
        };
        let part = if name.is_null() { None } else { context.part_of(CStr::from_ptr(name), flags) };
        let temporary_bytes = (flags & TEMPORARY_KINDS != 0).then(AtomicU64::default);
        let shim = Shim {
            methods,
            default,
            part,
            temporary_bytes,
            context: Arc::clone(context),
            _name: own_name,
        };
        (*file).pMethods = Box::into_raw(Box::new(shim)).cast();
        ffi::SQLITE_OK
    }
}

/// # Safety
///
/// [`open`] must have opened the file, and the result must not be used after [`close`].
unsafe fn shim_of<'a>(file: *mut sqlite3_file) -> &'a Shim {
    // SAFETY: `open` made the methods the first field of a shim.
    unsafe { &*(*file).pMethods.cast::<Shim>() }
}

unsafe extern "C" fn close(file: *mut sqlite3_file) -> c_int {
    // SAFETY: `open` created the shim with a `Box`, and SQLite closes a file once.
    unsafe {
        let shim = Box::from_raw((*file).pMethods.cast::<Shim>().cast_mut());
        (*file).pMethods = ptr::null();
        if let Some(size) = &shim.temporary_bytes {
            lock(&shim.context.meter).temporary_closed(size.load(Relaxed));
        }
        shim.default.xClose.map_or(ffi::SQLITE_OK, |close| close(file))
    }
}

unsafe extern "C" fn read(
    file: *mut sqlite3_file,
    buffer: *mut c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: the file is open, and the buffer has `length` bytes. Both successful results mean
    // that all of them are initialised, since a short read fills the rest with zeros.
    let (shim, code, bytes) = unsafe {
        let shim = shim_of(file);
        let Some(default_read) = shim.default.xRead else { return ffi::SQLITE_IOERR_READ };
        let code = default_read(file, buffer, length, offset);
        if code != ffi::SQLITE_OK && code != ffi::SQLITE_IOERR_SHORT_READ {
            return shim.context.record(code);
        }
        (shim, code, slice::from_raw_parts(buffer.cast::<u8>(), length.unsigned_abs() as usize))
    };
    match shim.part.filter(|_| shim.context.has_log.load(Relaxed)) {
        Some(part) if !shim.context.pages.verify(part, offset.unsigned_abs(), bytes) => {
            shim.context.record(ffi::SQLITE_IOERR_DATA)
        }
        _ => code,
    }
}

unsafe extern "C" fn write(
    file: *mut sqlite3_file,
    buffer: *const c_void,
    length: c_int,
    offset: i64,
) -> c_int {
    // SAFETY: the file is open, and the buffer has `length` bytes.
    unsafe {
        let shim = shim_of(file);
        let Some(default_write) = shim.default.xWrite else { return ffi::SQLITE_IOERR_WRITE };
        let pages = &shim.context.pages;
        let bytes = slice::from_raw_parts(buffer.cast::<u8>(), length.unsigned_abs() as usize);
        if !shim.admits(offset.unsigned_abs(), bytes.len()) {
            return ffi::SQLITE_FULL;
        }
        if shim.part.is_some_and(|part| !pages.can_record(part, offset.unsigned_abs(), bytes.len()))
        {
            return shim.context.record(ffi::SQLITE_IOERR_WRITE);
        }
        let code = shim.context.record_allocation(default_write(file, buffer, length, offset));
        if let Some(part) = shim.part
            && code == ffi::SQLITE_OK
        {
            pages.written(part, offset.unsigned_abs(), bytes);
        }
        code
    }
}

unsafe extern "C" fn truncate(file: *mut sqlite3_file, size: i64) -> c_int {
    // SAFETY: the file is open, and the arguments are passed on unchanged.
    unsafe {
        let shim = shim_of(file);
        let Some(default_truncate) = shim.default.xTruncate else {
            return ffi::SQLITE_IOERR_TRUNCATE;
        };
        if shim.part == Some(Part::Database) {
            shim.context.pages.database_truncated(size.unsigned_abs());
        }
        default_truncate(file, size)
    }
}

unsafe extern "C" fn characteristics(file: *mut sqlite3_file) -> c_int {
    // SAFETY: the file is open.
    let default = unsafe { shim_of(file).default.xDeviceCharacteristics.map_or(0, |of| of(file)) };
    // Otherwise SQLite reads parts of a large value's pages, which cannot be verified.
    default & !ffi::SQLITE_IOCAP_SUBPAGE_READ
}

/// Maps a region of the write-ahead log's index, which grows in a file of its own.
unsafe extern "C" fn map_index(
    file: *mut sqlite3_file,
    region: c_int,
    region_bytes: c_int,
    extends: c_int,
    result: *mut *mut c_void,
) -> c_int {
    // SAFETY: the file is open, and the arguments are passed on unchanged.
    unsafe {
        let shim = shim_of(file);
        let Some(default_map) = shim.default.xShmMap else { return ffi::SQLITE_IOERR_SHMMAP };
        match default_map(file, region, region_bytes, extends, result) {
            // Other results, such as `SQLITE_BUSY`, are part of the locking protocol.
            code @ ffi::SQLITE_IOERR_SHMSIZE => shim.context.record_allocation(code),
            code => code,
        }
    }
}
