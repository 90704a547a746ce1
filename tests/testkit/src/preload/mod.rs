//! An `LD_PRELOAD` library that delays, hangs or fails a node's file I/O and skews its clocks. A test controls each node
//! through a file-backed shared page, which survives restarts.
//!
//! A test that needs the library compiles `preload.c` into its temporary work directory.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result, ensure};
use rustix::io::Errno;
use rustix::time::{ClockId, clock_gettime};

/// The environment variable that names the control page file.
pub const CONTROL_VAR: &str = "PRELOAD_CONTROL";
/// The environment variable that names the directory subject to I/O faults.
pub const DIR_VAR: &str = "PRELOAD_DIR";

const SOURCE: &str = concat!(include_str!("preload.c"), include_str!("outage.c"));
/// The normal clock rate, in millionths.
pub const NORMAL_RATE: u64 = 1_000_000;
/// Delay before a clock change takes effect, so that all threads see it in time.
pub const AHEAD: Duration = Duration::from_millis(20);

// Page offsets in eight-byte words. They must match preload.c.
const DELAY_US: u64 = 0;
const FAIL: u64 = 4;
const DELAYED: u64 = 8;
const FAILED: u64 = 9;
const FAILED_CALL: u64 = 10;
const SUSPENDED_NS: u64 = 11;
const HANG: u64 = 12;
const HUNG: u64 = 13;
const TABLE_MODE: u64 = 32;
const TABLE_READS: u64 = 34;
const OUTAGE_CALLS: u64 = 40;
const OUTAGE_ERROR: u64 = 41;
const OUTAGE_FAILED: u64 = 42;
const FAILED_PATH: u64 = 64;
const ONLY: u64 = 128;
const HANG_SUFFIX: u64 = 192;
const PAGE_LEN: u64 = 512;
// Values of `TABLE_MODE`, which the delay follows.
const COUNTED: u64 = 1;
const HELD: u64 = 2;
// Offsets within a clock's fields.
const SEQUENCE: u64 = 0;
const BEFORE: u64 = 1;
const NOW: u64 = 4;
const SEEN: u64 = 7;
const TEXT_LEN: usize = 512;

/// Compiles the library into a directory.
///
/// # Errors
/// If there is no C compiler.
pub fn build(dir: &Path) -> Result<PathBuf> {
    std::fs::create_dir_all(dir)?;
    let source = dir.join("preload.c");
    let library = dir.join("preload.so");
    std::fs::write(&source, SOURCE).with_context(|| source.display().to_string())?;
    compile(&source, &library, &["-shared", "-fPIC", "-O2", "-Wall", "-Wextra", "-Werror", "-ldl", "-lpthread"])?;
    Ok(library)
}

fn compile(source: &Path, target: &Path, flags: &[&str]) -> Result<()> {
    let output = Command::new("cc").arg(source).arg("-o").arg(target).args(flags).output();
    let output = output.context("I/O and clock faults need a C compiler")?;
    ensure!(output.status.success(), "compiling {}: {}", source.display(), String::from_utf8_lossy(&output.stderr));
    Ok(())
}

/// A class of intercepted calls.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Call {
    /// A write. A failed write still stores half of its data.
    Write,
    /// A sync. After a failure, earlier writes count as clean and later syncs of the file do nothing.
    Sync,
    /// A preallocation.
    Allocate,
    /// A read.
    Read,
}

impl Call {
    /// All calls, in page order.
    pub const ALL: [Call; 4] = [Call::Write, Call::Sync, Call::Allocate, Call::Read];

    /// Returns the name used in histories.
    pub fn name(self) -> &'static str {
        match self {
            Call::Write => "write",
            Call::Sync => "sync",
            Call::Allocate => "fallocate",
            Call::Read => "read",
        }
    }
}

/// A kind of file operation that an outage can fail. The order must match `enum call` in preload.c.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Operation {
    /// A failed write still stores half of its data.
    Write,
    /// The sync of a file or a directory.
    Sync,
    /// A preallocation or a truncation.
    Allocate,
    /// Any read.
    Read,
    /// A read that bypasses the page cache, as verification does.
    DirectRead,
    /// Opening or creating a file, or opening a directory.
    Open,
    /// Reading a file's size or type, or checking that it exists.
    Stat,
    /// Listing a directory.
    List,
    /// A rename.
    Rename,
    /// Creating a hard link.
    Link,
    /// Deleting a file or a directory.
    Remove,
    /// Creating a directory.
    MakeDir,
}

/// A node's clock.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Clock {
    /// The monotonic clock, used for leases and timers.
    Monotonic,
    /// The wall clock, used for timestamps.
    Day,
}

impl Clock {
    /// Returns the clock's offset in the page.
    fn place(self) -> u64 {
        match self {
            Clock::Monotonic => 16,
            Clock::Day => 24,
        }
    }
}

/// The first injected failure.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failed {
    /// The failed call.
    pub call: Call,
    /// The affected file.
    pub file: PathBuf,
}

/// A node's reads of table files, since they were first slowed or held.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TableReads {
    /// The completed reads.
    pub reads: u64,
    /// The bytes that they returned.
    pub bytes: u64,
    /// The reads in flight now.
    pub in_flight: u64,
    /// The most reads that were in flight at once.
    pub most_in_flight: u64,
}

/// The shared page that controls one node's faults.
#[derive(Debug)]
pub struct ControlPage {
    file: File,
    /// Serializes clock changes. Concurrent writers could leave the sequence odd, which would block readers forever.
    changing: Mutex<()>,
}

impl ControlPage {
    /// Creates a page with no active faults.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn create(path: &Path) -> Result<Self> {
        let file = File::options().read(true).write(true).create(true).truncate(true).open(path);
        let file = file.with_context(|| path.display().to_string())?;
        file.set_len(PAGE_LEN * 8)?;
        let control = ControlPage { file, changing: Mutex::default() };
        for clock in [Clock::Monotonic, Clock::Day] {
            control.put(clock.place() + BEFORE, &[0, 0, NORMAL_RATE, 0, 0, NORMAL_RATE])?;
        }
        Ok(control)
    }

    fn put(&self, place: u64, values: &[u64]) -> Result<()> {
        let bytes: Vec<u8> = values.iter().flat_map(|value| value.to_ne_bytes()).collect();
        self.file.write_all_at(&bytes, place * 8).context("accessing the control page")
    }

    fn put_text(&self, place: u64, text: &str) -> Result<()> {
        ensure!(text.len() < TEXT_LEN, "{text} is too long for the control page");
        let mut bytes = [0; TEXT_LEN];
        bytes[..text.len()].copy_from_slice(text.as_bytes());
        self.file.write_all_at(&bytes, place * 8).context("accessing the control page")
    }

    fn get<const N: usize>(&self, place: u64) -> Result<[u64; N]> {
        let mut values = [0; N];
        for (value, place) in values.iter_mut().zip(place..) {
            let mut bytes = [0; 8];
            self.file.read_exact_at(&mut bytes, place * 8).context("accessing the control page")?;
            *value = u64::from_ne_bytes(bytes);
        }
        Ok(values)
    }

    /// Delays each of `calls` by `by`, and resets the delay counter.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn delay(&self, calls: &[Call], by: Duration) -> Result<()> {
        let delays = Call::ALL.map(|call| if calls.contains(&call) { micros(by) } else { 0 });
        self.put(DELAYED, &[0])?;
        self.put(DELAY_US, &delays)
    }

    /// Fails the next `times` calls on paths containing `only`, and resets the failure record.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn fail(&self, call: Call, times: u64, only: &str) -> Result<()> {
        self.put(FAIL, &[0; Call::ALL.len()])?;
        self.put(FAILED, &[0, 0])?;
        self.put_text(FAILED_PATH, "")?;
        self.put_text(ONLY, only)?;
        self.put(FAIL, &Call::ALL.map(|other| if other == call { times } else { 0 }))
    }

    /// Fails all `operations` under the data directory with `error`, until [`ControlPage::end_outage`].
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn begin_outage(&self, operations: &[Operation], error: Errno) -> Result<()> {
        self.put(OUTAGE_ERROR, &[error.raw_os_error().unsigned_abs().into(), 0])?;
        self.put(OUTAGE_CALLS, &[operations.iter().map(|operation| 1 << *operation as u64).sum()])
    }

    /// Returns how many calls the outage has failed.
    ///
    /// # Errors
    /// If the page cannot be accessed.
    pub fn end_outage(&self) -> Result<u64> {
        self.put(OUTAGE_CALLS, &[0])?;
        Ok(self.get::<1>(OUTAGE_FAILED)?[0])
    }

    /// Blocks every sync of a file whose path ends in `suffix` until [`ControlPage::release_syncs`], and resets the
    /// count of hung syncs. An empty suffix selects all files.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn hang_syncs(&self, suffix: &str) -> Result<()> {
        self.put_text(HANG_SUFFIX, suffix)?;
        self.put(HUNG, &[0])?;
        self.put(HANG, &[1])
    }

    /// Lets hung and later syncs complete.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn release_syncs(&self) -> Result<()> {
        self.put(HANG, &[0])
    }

    /// Returns the number of syncs that have hung since [`ControlPage::hang_syncs`].
    ///
    /// # Errors
    /// If the page cannot be read.
    pub fn hung_syncs(&self) -> Result<u64> {
        Ok(self.get::<1>(HUNG)?[0])
    }

    /// Counts the reads of table files, and delays each `by` a time that may be zero. Releases held reads.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn slow_table_reads(&self, by: Duration) -> Result<()> {
        self.put(TABLE_MODE, &[COUNTED, micros(by)])
    }

    /// Counts the reads of table files, and blocks them until [`ControlPage::slow_table_reads`].
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn hold_table_reads(&self) -> Result<()> {
        self.put(TABLE_MODE, &[HELD])
    }

    /// Returns the counted reads of table files.
    ///
    /// # Errors
    /// If the page cannot be read.
    pub fn table_reads(&self) -> Result<TableReads> {
        let [reads, bytes, in_flight, most_in_flight] = self.get(TABLE_READS)?;
        Ok(TableReads { reads, bytes, in_flight, most_in_flight })
    }

    /// Stops injecting delays and failures. Keeps the counters.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn clear_io_faults(&self) -> Result<()> {
        self.put(DELAY_US, &[0; Call::ALL.len()])?;
        self.put(FAIL, &[0; Call::ALL.len()])
    }

    /// Returns the number of delayed calls.
    ///
    /// # Errors
    /// If the page cannot be read.
    pub fn delayed(&self) -> Result<u64> {
        Ok(self.get::<1>(DELAYED)?[0])
    }

    /// Returns the first injected failure.
    ///
    /// # Errors
    /// If the page cannot be read.
    pub fn failed(&self) -> Result<Option<Failed>> {
        let [call] = self.get::<1>(FAILED_CALL)?;
        let Some(call) = call.checked_sub(1).and_then(|at| Call::ALL.get(usize::try_from(at).ok()?)) else {
            return Ok(None);
        };
        let mut path = [0; TEXT_LEN];
        self.file.read_exact_at(&mut path, FAILED_PATH * 8)?;
        let text = path.split(|byte| *byte == 0).next().unwrap_or_default();
        Ok(Some(Failed { call: *call, file: PathBuf::from(String::from_utf8_lossy(text).into_owned()) }))
    }

    /// Sets the monotonic clock's rate, in millionths. The clock stays continuous, except for a jump of `ahead`.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn run_clock(&self, rate: u64, ahead: Duration) -> Result<()> {
        let now = nanos(monotonic() + AHEAD);
        self.change(Clock::Monotonic, |current| [now, own(current, now) + nanos(ahead), rate])
    }

    /// Simulates a suspend: the monotonic clock omits `time`, while other clocks count it. The node must have been
    /// paused for at least that long.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn suspended(&self, time: Duration) -> Result<()> {
        let now = monotonic();
        let [before] = self.get::<1>(SUSPENDED_NS)?;
        self.put(SUSPENDED_NS, &[before + nanos(time)])?;
        self.omit(Clock::Monotonic, now, time)
    }

    /// Simulates a paused virtual machine: every clock omits `time`, so the node cannot tell. It must have been stopped
    /// for at least that long.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn frozen(&self, time: Duration) -> Result<()> {
        let clocks = [(Clock::Monotonic, monotonic()), (Clock::Day, UNIX_EPOCH.elapsed()?)];
        clocks.into_iter().try_for_each(|(clock, now)| self.omit(clock, now, time))
    }

    fn omit(&self, clock: Clock, now: Duration, time: Duration) -> Result<()> {
        self.change(clock, |current| [nanos(now), own(current, nanos(now.saturating_sub(time))), current[2]])
    }

    /// Sets the wall clock's offset in milliseconds and its rate in millionths.
    ///
    /// # Errors
    /// If the page cannot be written.
    pub fn set_day(&self, ahead_ms: i64, rate: u64) -> Result<()> {
        let now = nanos(SystemTime::now().duration_since(UNIX_EPOCH)? + AHEAD);
        self.change(Clock::Day, |_| [now, now.saturating_add_signed(ahead_ms.saturating_mul(1_000_000)), rate])
    }

    fn change(&self, clock: Clock, next: impl FnOnce([u64; 3]) -> [u64; 3]) -> Result<()> {
        let _guard = self.changing.lock().unwrap_or_else(PoisonError::into_inner);
        let place = clock.place();
        let current = self.get::<3>(place + NOW)?;
        let [sequence] = self.get::<1>(place + SEQUENCE)?;
        self.put(place + SEQUENCE, &[sequence + 1])?;
        self.put(place + BEFORE, &[current, next(current)].concat())?;
        self.put(place + SEQUENCE, &[sequence + 2])
    }

    /// Whether the node has read the clock since it was last changed.
    ///
    /// # Errors
    /// If the page cannot be read.
    pub fn has_seen(&self, clock: Clock) -> Result<bool> {
        Ok(self.get::<1>(clock.place() + SEQUENCE)? == self.get::<1>(clock.place() + SEEN)?)
    }
}

/// Converts real time to node time using a segment: real start time, node start time and rate.
fn own([real_from, own_from, rate]: [u64; 3], real: u64) -> u64 {
    let passed = u128::from(real.saturating_sub(real_from)) * u128::from(rate) / u128::from(NORMAL_RATE);
    own_from.saturating_add(u64::try_from(passed).unwrap_or(u64::MAX))
}

fn monotonic() -> Duration {
    let now = clock_gettime(ClockId::Monotonic);
    Duration::new(now.tv_sec.unsigned_abs(), u32::try_from(now.tv_nsec).unwrap_or(0))
}

fn micros(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use std::time::Instant;

    use super::*;

    /// A test program that runs the steps in its arguments. File calls print zero or errno. `clock` and `wait` print
    /// the milliseconds measured for a 200 ms sleep and for a deadline 200 ms ahead. `day` prints the wall clock in
    /// milliseconds, read through three calls.
    const PROBE: &str = r#"
        #define _GNU_SOURCE
        #include <errno.h>
        #include <fcntl.h>
        #include <linux/futex.h>
        #include <stdio.h>
        #include <string.h>
        #include <sys/syscall.h>
        #include <sys/time.h>
        #include <time.h>
        #include <unistd.h>
        static long ms(void) { struct timespec t; clock_gettime(CLOCK_MONOTONIC, &t); return t.tv_sec * 1000 + t.tv_nsec / 1000000; }
        int main(int count, char **of) {
            int fd = open(of[1], O_RDWR | O_CREAT | O_TRUNC, 0600), word = 0;
            for (int at = 2; at < count; at++) {
                long begin = ms(), back = 0, last = begin;
                if (!strcmp(of[at], "write")) printf("%d ", write(fd, "0123456789", 10) < 0 ? errno : 0);
                if (!strcmp(of[at], "sync")) printf("%d ", fdatasync(fd) < 0 ? errno : 0);
                if (!strcmp(of[at], "allocate")) printf("%d ", fallocate(fd, 0, 0, 4096) < 0 ? errno : 0);
                if (!strcmp(of[at], "read")) printf("%d ", read(fd, &word, 1) < 0 ? errno : 0);
                if (!strcmp(of[at], "pread")) printf("%d ", pread(fd, &word, 1, 0) < 0 ? errno : 0);
                if (!strcmp(of[at], "clock")) { usleep(200000); printf("%ld ", ms() - begin); }
                if (!strcmp(of[at], "day")) {
                    struct timespec now;
                    struct timeval micros;
                    clock_gettime(CLOCK_REALTIME, &now);
                    gettimeofday(&micros, NULL);
                    printf("%ld %ld %ld ", now.tv_sec * 1000 + now.tv_nsec / 1000000, micros.tv_sec * 1000 + micros.tv_usec / 1000,
                           (long)time(NULL) * 1000);
                }
                if (!strcmp(of[at], "wait")) {
                    struct timespec until;
                    clock_gettime(CLOCK_MONOTONIC, &until);
                    until.tv_nsec += 200000000;
                    if (until.tv_nsec >= 1000000000) { until.tv_nsec -= 1000000000; until.tv_sec++; }
                    syscall(SYS_futex, &word, FUTEX_WAIT_BITSET | FUTEX_PRIVATE_FLAG, 0, &until, NULL, ~0U);
                    printf("%ld ", ms() - begin);
                }
                if (!strcmp(of[at], "order")) {
                    while (last < begin + 300) { long now = ms(); if (now < last) back++; last = now; }
                    printf("%ld ", back);
                }
            }
            return 0;
        }
    "#;

    struct Rig {
        dir: tempfile::TempDir,
        library: PathBuf,
        control: ControlPage,
    }

    impl Rig {
        fn new() -> Self {
            let dir = tempfile::tempdir().unwrap();
            let library = build(dir.path()).unwrap();
            std::fs::create_dir(dir.path().join("data")).unwrap();
            std::fs::write(dir.path().join("probe.c"), PROBE).unwrap();
            compile(&dir.path().join("probe.c"), &dir.path().join("probe"), &[]).unwrap();
            let control = ControlPage::create(&dir.path().join("steer")).unwrap();
            Self { dir, library, control }
        }

        fn command(&self, file: &str, steps: &[&str]) -> Command {
            let mut command = Command::new(self.dir.path().join("probe"));
            command.arg(self.dir.path().join(file)).args(steps).env("LD_PRELOAD", &self.library);
            command.env(CONTROL_VAR, self.dir.path().join("steer")).env(DIR_VAR, self.dir.path().join("data"));
            command
        }

        fn probe(&self, file: &str, steps: &[&str]) -> Vec<i64> {
            let output = self.command(file, steps).output().unwrap();
            assert!(output.status.success(), "{output:?}");
            String::from_utf8(output.stdout).unwrap().split_whitespace().map(|word| word.parse().unwrap()).collect()
        }

        fn length(&self, file: &str) -> u64 {
            std::fs::metadata(self.dir.path().join(file)).unwrap().len()
        }
    }

    const EIO: i64 = 5;

    #[test]
    fn only_selected_calls_under_the_directory_fail() {
        let rig = Rig::new();
        assert_eq!(rig.probe("data/a", &["write", "sync", "allocate"]), [0, 0, 0]);
        rig.control.fail(Call::Write, 1, "").unwrap();
        assert_eq!(rig.probe("beside", &["write"]), [0]);
        assert_eq!(rig.probe("data/LOG", &["write"]), [0], "RocksDB's info log is exempt");
        assert_eq!(rig.control.failed().unwrap(), None);
        assert_eq!(rig.probe("data/a", &["sync", "write", "write"]), [0, EIO, 0]);
        assert_eq!(rig.length("data/a"), 15, "half of the one that failed");
        let file = rig.dir.path().join("data/a");
        assert_eq!(rig.control.failed().unwrap(), Some(Failed { call: Call::Write, file }));
        rig.control.fail(Call::Allocate, 2, "b.raftlog").unwrap();
        assert_eq!(rig.control.failed().unwrap(), None);
        assert_eq!(rig.probe("data/a", &["allocate"]), [0]);
        assert_eq!(rig.probe("data/b.raftlog", &["allocate", "write"]), [EIO, 0]);
        rig.control.clear_io_faults().unwrap();
        assert_eq!(rig.probe("data/b.raftlog", &["allocate"]), [0]);
    }

    #[test]
    fn read_faults_affect_read_and_pread() {
        let rig = Rig::new();
        rig.control.fail(Call::Read, 2, "").unwrap();
        assert_eq!(rig.probe("beside", &["read", "pread"]), [0, 0]);
        assert_eq!(rig.probe("data/a", &["write", "read", "pread", "read", "pread"]), [0, EIO, EIO, 0, 0]);
        let file = rig.dir.path().join("data/a");
        assert_eq!(rig.control.failed().unwrap(), Some(Failed { call: Call::Read, file }));
        rig.control.delay(&[Call::Read], Duration::from_millis(5)).unwrap();
        rig.probe("data/a", &["write", "read", "pread"]);
        assert_eq!(rig.control.delayed().unwrap(), 2);
    }

    #[test]
    fn a_file_whose_sync_has_failed_is_not_synced_by_a_later_one() {
        let rig = Rig::new();
        rig.control.fail(Call::Sync, 1, "").unwrap();
        let steps = ["write", "sync", "sync"];
        let trace = rig.dir.path().join("trace");
        assert_eq!(rig.probe("data/a", &steps), [0, EIO, 0]);
        // Check that no sync reaches the kernel.
        let mut traced = Command::new("strace");
        traced.args(["-f", "-e", "trace=fdatasync", "-o"]).arg(&trace);
        rig.control.fail(Call::Sync, 1, "").unwrap();
        let own = rig.command("data/a", &["write", "sync", "sync", "sync"]);
        traced.arg(own.get_program()).args(own.get_args());
        traced.envs(own.get_envs().filter_map(|(name, value)| value.map(|value| (name, value))));
        let output = traced.output().expect("strace is installed; see scripts/setup");
        assert!(output.status.success(), "{output:?}");
        assert!(!std::fs::read_to_string(&trace).unwrap().contains("fdatasync("));
    }

    #[test]
    fn delayed_calls_are_counted() {
        let rig = Rig::new();
        rig.control.delay(&[Call::Sync], Duration::from_millis(150)).unwrap();
        let began = Instant::now();
        rig.probe("data/a", &["write"]);
        assert_eq!(rig.control.delayed().unwrap(), 0);
        rig.probe("data/a", &["sync", "sync"]);
        assert!(began.elapsed() >= Duration::from_millis(300));
        assert_eq!(rig.control.delayed().unwrap(), 2);
    }

    #[tokio::test]
    async fn selected_syncs_hang_until_they_are_released() {
        let rig = Rig::new();
        rig.control.hang_syncs(".raftlog").unwrap();
        for other in ["beside.raftlog", "data/a.raftlog.old"] {
            assert_eq!(rig.probe(other, &["sync"]), [0]);
        }
        for suffix in [".raftlog", ""] {
            rig.control.hang_syncs(suffix).unwrap();
            let mut child = crate::cluster::spawn(rig.command("data/a.raftlog", &["write", "sync", "write"])).unwrap();
            let hung = async || (rig.control.hung_syncs().unwrap() == 1).then_some(()).ok_or("none hangs");
            crate::wait::wait_until("a sync to hang", crate::cluster::TIMEOUT, hung).await.unwrap();
            assert_eq!(rig.length("data/a.raftlog"), 10);
            rig.control.release_syncs().unwrap();
            assert!(child.wait().unwrap().success());
            assert_eq!(rig.length("data/a.raftlog"), 20);
        }
    }

    #[test]
    fn reads_and_waits_follow_the_clock_rate() {
        let rig = Rig::new();
        rig.control.run_clock(NORMAL_RATE / 2, Duration::ZERO).unwrap();
        std::thread::sleep(AHEAD);
        let began = Instant::now();
        let seen = rig.probe("data/a", &["clock", "wait"]);
        let real = i64::try_from(began.elapsed().as_millis()).unwrap();
        assert!(seen[0] >= 98, "200 ms at half speed: {seen:?}");
        assert!(seen[1] >= 199, "{seen:?}");
        assert!((seen[0] + seen[1] - 2) * 2 <= real, "{seen:?} in {real} ms of real time");
    }

    #[test]
    fn wall_clock_skew_leaves_the_monotonic_clock_alone() {
        let rig = Rig::new();
        let real_ms = || i64::try_from(SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis()).unwrap();
        for (ahead_ms, rate) in
            [(-40_000, NORMAL_RATE), (3_600_000, NORMAL_RATE), (0, 2 * NORMAL_RATE), (0, NORMAL_RATE)]
        {
            rig.control.set_day(ahead_ms, rate).unwrap();
            assert!(!rig.control.has_seen(Clock::Day).unwrap());
            let changed = real_ms();
            std::thread::sleep(AHEAD * 5);
            let from = real_ms();
            let seen = rig.probe("data/a", &["day", "clock"]);
            let to = real_ms();
            assert!(rig.control.has_seen(Clock::Day).unwrap());
            // At double speed, the clock gains one millisecond per real millisecond.
            let gained = |passed: i64| passed * i64::try_from(rate / NORMAL_RATE - 1).unwrap();
            let least = from + ahead_ms + gained(from - changed - 25);
            let most = to + ahead_ms + gained(to - changed);
            assert!(seen[..2].iter().all(|shown| (least - 1..=most).contains(shown)), "{seen:?} in {least}..={most}");
            assert!((least - 1_000..=most).contains(&seen[2]), "{seen:?}");
            assert!((199..=to - from + 2).contains(&seen[3]), "{seen:?} in {} ms", to - from);
        }
    }

    #[test]
    fn a_clock_does_not_go_back_when_its_rate_changes() {
        let rig = Rig::new();
        rig.control.run_clock(5 * NORMAL_RATE, Duration::from_secs(3)).unwrap();
        let child = rig.command("data/a", &["order"]).stdout(std::process::Stdio::piped()).spawn().unwrap();
        for rate in [NORMAL_RATE / 5, NORMAL_RATE, NORMAL_RATE * 2, NORMAL_RATE / 2] {
            rig.control.run_clock(rate, Duration::ZERO).unwrap();
            std::thread::sleep(AHEAD * 2);
        }
        let output = child.wait_with_output().unwrap();
        assert_eq!(String::from_utf8(output.stdout).unwrap(), "0 ");
    }

    #[test]
    fn a_clock_segment_continues_from_its_start() {
        let table = [
            ([0, 0, NORMAL_RATE], 7, 7),
            ([100, 50, NORMAL_RATE / 2], 300, 150),
            ([100, 50, 2 * NORMAL_RATE], 300, 450),
        ];
        for (segment, real, shows) in table {
            assert_eq!(own(segment, real), shows, "{segment:?}");
        }
    }
}
