//! The preloaded library. `build.rs` compiles it on its own. The shared page contains the fault,
//! its parameter, and how often it happened.

#[macro_use]
mod real;

use std::{
    ffi::{c_int, c_long, c_uint, c_void},
    os::fd::AsRawFd,
    sync::{
        OnceLock,
        atomic::{AtomicI64, AtomicU64, Ordering::Relaxed},
    },
    thread::sleep,
    time::Duration,
};

const FULL: i64 = 1;
const SYNC: i64 = 2;
const CLOCK: i64 = 3;
const HANG: i64 = 4;
const SLOW_SYNC: i64 = 5;
const FREEZE: i64 = 6;
const EIO: c_int = 5;
const ENOSPC: c_int = 28;
const WALL: c_int = 0;
const PROT_READ_WRITE: c_int = 3;
const MAP_SHARED: c_int = 1;
const MAP_FAILED: usize = usize::MAX;
/// The pause between two checks whether a disk still hangs.
const HANG_PAUSE: Duration = Duration::from_millis(20);

#[repr(C)]
struct FaultPage {
    what: AtomicI64,
    how: AtomicI64,
    times: AtomicU64,
}

#[repr(C)]
pub struct Timespec {
    seconds: i64,
    nanos: c_long,
}

unsafe extern "C" {
    fn mmap(
        at: *mut c_void,
        length: usize,
        access: c_int,
        how: c_int,
        file: c_int,
        from: i64,
    ) -> *mut c_void;
    fn __errno_location() -> *mut c_int;
}

/// The page that is shared with the chaos runner, mapped at the first call. None if it cannot be
/// mapped.
fn page() -> Option<&'static FaultPage> {
    static PAGE: OnceLock<Option<&FaultPage>> = OnceLock::new();
    *PAGE.get_or_init(map_page)
}

/// Maps the file that `CHAOS_PAGE` names. The mapping lasts as long as the process.
fn map_page() -> Option<&'static FaultPage> {
    let path = std::env::var_os("CHAOS_PAGE")?;
    let file = std::fs::File::options()
        .read(true)
        .write(true)
        .open(path)
        .ok()?;

    let address = unsafe {
        mmap(
            std::ptr::null_mut(),
            size_of::<FaultPage>(),
            PROT_READ_WRITE,
            MAP_SHARED,
            file.as_raw_fd(),
            0,
        )
    };
    if address.addr() == MAP_FAILED {
        return None;
    }
    unsafe { address.cast::<FaultPage>().as_ref() }
}

/// Whether the fault `what` is active and the descriptor `file` is below `CHAOS_ROOT`. If so, sets
/// `errno` to `why`, and counts the fault.
fn fails(what: i64, why: c_int, file: c_int) -> bool {
    let Some(page) = page().filter(|page| page.what.load(Relaxed) == what) else {
        return false;
    };
    let before = unsafe { *__errno_location() };
    let path = std::fs::read_link(format!("/proc/self/fd/{file}")).unwrap_or_default();
    let fails = std::env::var_os("CHAOS_ROOT").is_some_and(|root| path.starts_with(root));
    unsafe { *__errno_location() = if fails { why } else { before } };
    page.times.fetch_add(u64::from(fails), Relaxed);
    fails
}

/// Blocks for as long as the disk of `file` is simulated as hanging.
fn hang(file: c_int) {
    while fails(HANG, 0, file) || fails(FREEZE, 0, file) {
        sleep(HANG_PAUSE);
    }
}

/// Blocks a write to `file` while its disk is simulated as frozen, and returns whether it must fail.
fn disturb_write(file: c_int) -> bool {
    while fails(FREEZE, 0, file) {
        sleep(HANG_PAUSE);
    }
    fails(FULL, ENOSPC, file)
}

/// Delays a sync of `file` as the active fault demands, and returns whether it must fail.
fn disturb_sync(file: c_int) -> bool {
    hang(file);
    if fails(SLOW_SYNC, 0, file)
        && let Some(page) = page()
    {
        sleep(Duration::from_millis(page.how.load(Relaxed) as u64));
    }
    fails(SYNC, EIO, file)
}

/// Replaces the C function, and shifts the wall clock while a clock fault is active.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: c_int, time: *mut Timespec) -> c_int {
    type ClockGettimeFn = unsafe extern "C" fn(c_int, *mut Timespec) -> c_int;
    let result = unsafe { real!(c"clock_gettime", ClockGettimeFn)(clock, time) };
    if clock == WALL
        && let Some(page) = page().filter(|page| page.what.load(Relaxed) == CLOCK)
    {
        unsafe { (*time).seconds += page.how.load(Relaxed) };
        page.times.fetch_add(1, Relaxed);
    }
    result
}

/// Replaces the C function, and blocks or fails with `ENOSPC` while the disk is frozen or full.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn write(file: c_int, bytes: *const c_void, length: usize) -> isize {
    type WriteFn = unsafe extern "C" fn(c_int, *const c_void, usize) -> isize;
    if disturb_write(file) {
        -1
    } else {
        unsafe { real!(c"write", WriteFn)(file, bytes, length) }
    }
}

/// Replaces the C function, and blocks or fails with `ENOSPC` while the disk is frozen or full.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn pwrite64(
    file: c_int,
    bytes: *const c_void,
    length: usize,
    at: c_long,
) -> isize {
    type Pwrite64Fn = unsafe extern "C" fn(c_int, *const c_void, usize, c_long) -> isize;
    if disturb_write(file) {
        -1
    } else {
        unsafe { real!(c"pwrite64", Pwrite64Fn)(file, bytes, length, at) }
    }
}

/// Replaces the C function, and blocks or fails with `ENOSPC` while the disk is frozen or full.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ftruncate64(file: c_int, length: c_long) -> c_int {
    type Ftruncate64Fn = unsafe extern "C" fn(c_int, c_long) -> c_int;
    if disturb_write(file) {
        -1
    } else {
        unsafe { real!(c"ftruncate64", Ftruncate64Fn)(file, length) }
    }
}

/// Replaces the C function, and is late or fails with `EIO` while a sync fault is active.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fsync(file: c_int) -> c_int {
    type FsyncFn = unsafe extern "C" fn(c_int) -> c_int;
    if disturb_sync(file) {
        -1
    } else {
        unsafe { real!(c"fsync", FsyncFn)(file) }
    }
}

/// Replaces the C function, and is late or fails with `EIO` while a sync fault is active.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn fdatasync(file: c_int) -> c_int {
    type FdatasyncFn = unsafe extern "C" fn(c_int) -> c_int;
    if disturb_sync(file) {
        -1
    } else {
        unsafe { real!(c"fdatasync", FdatasyncFn)(file) }
    }
}

/// Replaces the C function with which sled syncs its buffers, and blocks while the disk hangs.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn sync_file_range(
    file: c_int,
    from: i64,
    length: i64,
    flags: c_uint,
) -> c_int {
    type SyncFileRangeFn = unsafe extern "C" fn(c_int, i64, i64, c_uint) -> c_int;
    hang(file);
    unsafe { real!(c"sync_file_range", SyncFileRangeFn)(file, from, length, flags) }
}
