//! Simulated time and randomness, injected at the libc level.
//!
//! The product, openraft and tokio get time from `Instant` and `SystemTime`, and randomness from `rand` and the
//! standard hash maps. All of these end up in `clock_gettime` and `getrandom`, which this binary overrides. The
//! simulation thread gets simulated time and seeded random bytes. Other threads (RocksDB's) get the kernel's. The idea
//! comes from madsim.
//!
//! `fsync` and `fdatasync` are no-ops: files are in a temporary directory, and written data survives a simulated crash.
//!
//! A node sees the time of its tokio runtime, which turmoil advances. Code outside a runtime sees the tick's start
//! time.

use std::cell::Cell;
use std::time::{Duration, Instant};

/// Initial wall clock time, in Unix seconds: 1 January 2026.
const START_UNIX_S: u64 = 1_767_225_600;
/// Initial monotonic time, in seconds. Nonzero because leases and similar code compute instants in the past.
const START_MONOTONIC_S: u64 = 100_000;

thread_local! {
    static SIMULATED: Cell<bool> = const { Cell::new(false) };
    /// Set while reading tokio's clock, which may itself call `clock_gettime`.
    static READING_CLOCK: Cell<bool> = const { Cell::new(false) };
    static ELAPSED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
    static BEGAN: Cell<Option<Instant>> = const { Cell::new(None) };
    static RANDOM: Cell<u64> = const { Cell::new(0) };
}

/// Permanently switches this thread to simulated time and randomness.
pub fn begin(seed: u64) {
    RANDOM.set(seed ^ 0x5eed_0f0d_70fe_12c5);
    SIMULATED.set(true);
    BEGAN.set(Some(Instant::now()));
}

/// Sets the elapsed simulated time for code outside the nodes' runtimes.
pub fn set_elapsed(elapsed: Duration) {
    ELAPSED.set(elapsed);
}

/// Returns the elapsed simulated time, using the current runtime's clock if there is one.
pub fn now() -> Duration {
    let Some(began) = BEGAN.get() else { return ELAPSED.get() };
    if READING_CLOCK.get() || tokio::runtime::Handle::try_current().is_err() {
        return ELAPSED.get();
    }
    READING_CLOCK.set(true);
    let time = tokio::time::Instant::now().into_std();
    READING_CLOCK.set(false);
    time.saturating_duration_since(began)
}

/// Returns the next eight random bytes (splitmix64).
fn next_random() -> u64 {
    let state = RANDOM.get().wrapping_add(0x9e37_79b9_7f4a_7c15);
    RANDOM.set(state);
    let mut mixed = state;
    mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    mixed ^ (mixed >> 31)
}

/// Overrides libc's `clock_gettime`.
///
/// # Safety
/// `time` must be valid for writes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn clock_gettime(clock: libc::clockid_t, time: *mut libc::timespec) -> libc::c_int {
    let start_s = match clock {
        libc::CLOCK_REALTIME | libc::CLOCK_REALTIME_COARSE => START_UNIX_S,
        libc::CLOCK_MONOTONIC | libc::CLOCK_MONOTONIC_COARSE | libc::CLOCK_MONOTONIC_RAW | libc::CLOCK_BOOTTIME => {
            START_MONOTONIC_S
        }
        _ => 0,
    };
    if start_s == 0 || !SIMULATED.try_with(Cell::get).unwrap_or(false) {
        // SAFETY: the caller's arguments are forwarded unchanged.
        return unsafe { libc::syscall(libc::SYS_clock_gettime, clock, time) } as libc::c_int;
    }
    let now = Duration::from_secs(start_s) + now();
    let now = libc::timespec { tv_sec: now.as_secs() as libc::time_t, tv_nsec: now.subsec_nanos().into() };
    // SAFETY: the caller guarantees that `time` is writable.
    unsafe { time.write(now) };
    0
}

/// Overrides libc's `getrandom`.
///
/// # Safety
/// `bytes` must be valid for writes of `length` bytes.
#[unsafe(no_mangle)]
pub unsafe extern "C" fn getrandom(bytes: *mut u8, length: libc::size_t, flags: libc::c_uint) -> libc::ssize_t {
    if !SIMULATED.try_with(Cell::get).unwrap_or(false) {
        // SAFETY: the caller's arguments are forwarded unchanged.
        return unsafe { libc::syscall(libc::SYS_getrandom, bytes, length, flags) } as libc::ssize_t;
    }
    for at in (0..length).step_by(8) {
        let random = next_random().to_le_bytes();
        let count = (length - at).min(random.len());
        // SAFETY: `at + count <= length`, and the caller guarantees that `length` bytes are writable.
        unsafe { std::ptr::copy_nonoverlapping(random.as_ptr(), bytes.add(at), count) };
    }
    length as libc::ssize_t
}

/// Overrides libc's `fsync` with a no-op on all threads.
#[unsafe(no_mangle)]
pub extern "C" fn fsync(_file: libc::c_int) -> libc::c_int {
    0
}

/// Overrides libc's `fdatasync` with a no-op on all threads.
#[unsafe(no_mangle)]
pub extern "C" fn fdatasync(_file: libc::c_int) -> libc::c_int {
    0
}
