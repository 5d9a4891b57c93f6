//! The library that a lab starts its boards with: QEMU asks the C library for the time and for how long to wait, and is
//! answered with the lab's time.
//!
//! It is loaded before all others (`LD_PRELOAD`, ld.so(8)) and stands in for two functions of theirs. Where there is no
//! lab's clock they do what they always do. Built by `build.rs` for itself, without the standard library.

#![no_std]

#[expect(dead_code, reason = "a lab writes the page, boards read it")]
mod page;

use core::ffi::{CStr, c_char, c_int, c_long, c_ulong, c_void};
use core::ptr::{self, null_mut};
use core::sync::atomic::{AtomicPtr, AtomicU64, Ordering};

use page::Page;

/// `struct timespec`.
#[repr(C)]
pub struct Timespec {
    seconds: c_long,
    nanos: c_long,
}

const NANOS: u64 = 1_000_000_000;
const MILLION: u64 = 1_000_000;
/// Clocks that only ever go on: CLOCK_MONOTONIC, _RAW, _COARSE and CLOCK_BOOTTIME (linux/time.h).
const MONOTONIC: c_int = 1;
const STEADY: [c_int; 4] = [MONOTONIC, 4, 6, 7];

/// Of the dynamic linker: the next library that has the function (dlfcn.h).
const RTLD_NEXT: *mut c_void = -1_isize as *mut c_void;
const O_RDWR: c_int = 2;
const O_CLOEXEC: c_int = 0o2_000_000;
const PROT_READ_WRITE: c_int = 3;
const MAP_SHARED: c_int = 1;
const MAP_FAILED: *mut c_void = -1_isize as *mut c_void;

// SAFETY: as the C library's headers declare them: dlfcn.h, stdlib.h, fcntl.h, unistd.h, sys/mman.h.
#[link(name = "c")]
unsafe extern "C" {
    fn dlsym(library: *mut c_void, name: *const c_char) -> *mut c_void;
    fn getenv(name: *const c_char) -> *const c_char;
    fn atol(text: *const c_char) -> c_long;
    fn open(path: *const c_char, flags: c_int, ...) -> c_int;
    fn close(file: c_int) -> c_int;
    fn mmap(
        at: *mut c_void,
        length: usize,
        access: c_int,
        flags: c_int,
        file: c_int,
        offset: c_long,
    ) -> *mut c_void;
    fn abort() -> !;
}

type ClockGettime = unsafe extern "C" fn(c_int, *mut Timespec) -> c_int;
type Ppoll = unsafe extern "C" fn(*mut c_void, c_ulong, *const Timespec, *const c_void) -> c_int;

/// A function of the C library's, looked for at its first use.
struct Next(&'static CStr, AtomicPtr<c_void>);

static CLOCK_GETTIME: Next = Next(c"clock_gettime", AtomicPtr::new(null_mut()));
static PPOLL: Next = Next(c"ppoll", AtomicPtr::new(null_mut()));

impl Next {
    fn find(&self) -> *mut c_void {
        let known = self.1.load(Ordering::Relaxed);
        if !known.is_null() {
            return known;
        }
        // SAFETY: the name is a C string, and the handle one that dlsym knows.
        let found = unsafe { dlsym(RTLD_NEXT, self.0.as_ptr()) };
        if found.is_null() {
            // SAFETY: it may be called at any time. Nothing that was linked against the C library comes here.
            unsafe { abort() }
        }
        self.1.store(found, Ordering::Relaxed);
        found
    }
}

/// The lab's clock, looked for at the first question.
enum Clock {
    Page(&'static Page),
    Missing,
}

/// What [`CLOCK`] holds once it is known that there is none.
const MISSING: *mut Page = ptr::dangling_mut();

static CLOCK: AtomicPtr<Page> = AtomicPtr::new(null_mut());
/// The rate of this process' time, in parts per million of the lab's. It is set before [`CLOCK`], and is never zero.
static RATE: AtomicU64 = AtomicU64::new(MILLION);
/// The lab's time when this process first asked for it, or zero before that.
static ORIGIN: AtomicU64 = AtomicU64::new(0);

/// This process' time. The rate applies from [`ORIGIN`] on, and not to this machine's uptime before it, because the
/// system compares absolute deadlines with its own clock.
fn own_time(lab: u64) -> u64 {
    if ORIGIN.load(Ordering::Relaxed) == 0 {
        // Another thread may be quicker.
        let _ = ORIGIN.compare_exchange(0, lab, Ordering::Relaxed, Ordering::Relaxed);
    }
    let origin = ORIGIN.load(Ordering::Relaxed);
    origin + scale(lab.saturating_sub(origin), RATE.load(Ordering::Relaxed), MILLION)
}

fn clock() -> Clock {
    let mut page = CLOCK.load(Ordering::Acquire);
    if page.is_null() {
        RATE.store(configured_rate().unwrap_or(MILLION), Ordering::Relaxed);
        // Two threads may both come here. Each finds the same page, perhaps at two addresses, and both stay.
        page = attach().map_or(MISSING, |page| ptr::from_ref(page).cast_mut());
        CLOCK.store(page, Ordering::Release);
    }
    match page {
        MISSING => Clock::Missing,
        // SAFETY: it comes from `attach`, and stays for as long as the process lives.
        page => Clock::Page(unsafe { &*page }),
    }
}

/// The rate that the environment names, if it is valid.
fn configured_rate() -> Option<u64> {
    // SAFETY: as in `attach`.
    let text = unsafe { getenv(page::RATE_VARIABLE.as_ptr()) };
    if text.is_null() {
        return None;
    }
    // SAFETY: it is the environment's C string.
    let rate = unsafe { atol(text) };
    u64::try_from(rate).ok().filter(|it| (1..=MILLION).contains(it))
}

/// `time * by / over`, for factors up to a million. It is monotonic in `time`, and saturates.
fn scale(time: u64, by: u64, over: u64) -> u64 {
    let over = over.max(1);
    (time / over).saturating_mul(by).saturating_add(time % over * by / over)
}

/// Maps the page that the environment names.
fn attach() -> Option<&'static Page> {
    // SAFETY: the name is a C string. Nobody changes the environment while a process begins, and what is found is used
    // at once.
    let path = unsafe { getenv(page::VARIABLE.as_ptr()) };
    if path.is_null() {
        return None;
    }
    // SAFETY: the path is the environment's C string.
    let file = unsafe { open(path, O_RDWR | O_CLOEXEC) };
    if file < 0 {
        return None;
    }
    let (length, access) = (size_of::<Page>(), PROT_READ_WRITE);
    // SAFETY: the system chooses an address where nothing is yet.
    let at = unsafe { mmap(null_mut(), length, access, MAP_SHARED, file, 0) };
    // SAFETY: the file was opened above, and nobody else has its number.
    unsafe { close(file) };
    if at == MAP_FAILED {
        return None;
    }
    // SAFETY: a file of the lab's lies there, at least as long as a `Page`, which is made of atomics alone: whatever
    // others write there at any time is a value. It is never unmapped.
    let page = unsafe { &*at.cast::<Page>() };
    page.is_clock().then(|| {
        page.readers.fetch_add(1, Ordering::Relaxed);
        page
    })
}

/// What the C library says of a clock.
///
/// # Safety
/// As the system's: `time` can be written, or is null.
unsafe fn ask(which: c_int, time: *mut Timespec) -> c_int {
    // SAFETY: it is the C library's function of that name, or another that stands in for it.
    let next: ClockGettime = unsafe { core::mem::transmute(CLOCK_GETTIME.find()) };
    // SAFETY: the caller's promise.
    unsafe { next(which, time) }
}

/// This machine's monotonic clock, ns.
fn real() -> u64 {
    let mut time = Timespec {
        seconds: 0,
        nanos: 0,
    };
    // SAFETY: the time is this function's own. It fails for no clock that every system has.
    unsafe { ask(MONOTONIC, &raw mut time) };
    time.seconds as u64 * NANOS + time.nanos as u64
}

/// Stands in for clock_gettime(2): steady clocks show the lab's time.
///
/// # Safety
/// As the system's: `time` can be written, or is null.
// SAFETY: it takes the place of the C library's function of that name, and does what that does.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(which: c_int, time: *mut Timespec) -> c_int {
    match clock() {
        Clock::Page(page) if STEADY.contains(&which) && !time.is_null() => {
            let lab = own_time(page.timebase().at(real()));
            // SAFETY: the caller's promise.
            unsafe {
                time.write(Timespec {
                    seconds: (lab / NANOS) as c_long,
                    nanos: (lab % NANOS) as c_long,
                });
            }
            0
        }
        // SAFETY: the caller's promise.
        _ => unsafe { ask(which, time) },
    }
}

/// Stands in for ppoll(2): the longest wait is in the lab's time. It may end early when that time stands still; whoever
/// waits for a moment looks at the clock and waits again.
///
/// # Safety
/// As the system's: `files` are `count` that can be written, `patience` and `mask` can be read or are null.
// SAFETY: it takes the place of the C library's function of that name, and does what that does.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn ppoll(
    files: *mut c_void,
    count: c_ulong,
    patience: *const Timespec,
    mask: *const c_void,
) -> c_int {
    // SAFETY: the caller's promise.
    let asked = unsafe { patience.as_ref() };
    let stretched = match (asked, clock()) {
        (Some(asked), Clock::Page(page))
            if asked.seconds >= 0 && (asked.seconds | asked.nanos) != 0 =>
        {
            let wanted = (asked.seconds as u64)
                .saturating_mul(NANOS)
                .saturating_add(asked.nanos as u64);
            let wanted = scale(wanted, MILLION, RATE.load(Ordering::Relaxed));
            let wait = page.timebase().wait(real(), wanted).max(1);
            Some(Timespec {
                seconds: (wait / NANOS) as c_long,
                nanos: (wait % NANOS) as c_long,
            })
        }
        _ => None,
    };
    let patience = stretched.as_ref().map_or(patience, ptr::from_ref);
    // SAFETY: it is the C library's function of that name, or another that stands in for it.
    let next: Ppoll = unsafe { core::mem::transmute(PPOLL.find()) };
    // SAFETY: the caller's promise; a time of this function's own lives until that returns.
    unsafe { next(files, count, patience, mask) }
}

#[panic_handler]
fn panic(_: &core::panic::PanicInfo<'_>) -> ! {
    // SAFETY: it may be called at any time.
    unsafe { abort() }
}
