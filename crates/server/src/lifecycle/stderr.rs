//! Writes to standard error without depending on its reader.
//!
//! One thread writes the lines of a bounded queue. A caller waits briefly for its line, so that an abrupt exit normally
//! loses none. Once a wait has timed out, no caller waits until the queue is empty again. A regular file has no reader
//! to wait for, and is written directly.

use std::collections::VecDeque;
use std::io::{self, Write};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use rustix::fs::{FileType, fstat};

const QUEUE_BYTES: u64 = 1 << 20;
const LINE_TIMEOUT: Duration = Duration::from_millis(5);
const FLUSH_TIMEOUT: Duration = Duration::from_secs(2);

static QUEUE: Mutex<Queue> =
    Mutex::new(Queue { lines: VecDeque::new(), added_bytes: 0, done_bytes: 0, has_writer: false, is_behind: false });
static ADDED: Condvar = Condvar::new();
static DONE: Condvar = Condvar::new();
static DROPPED: AtomicU64 = AtomicU64::new(0);

struct Queue {
    lines: VecDeque<Vec<u8>>,
    added_bytes: u64,
    done_bytes: u64,
    has_writer: bool,
    is_behind: bool,
}

/// Takes one whole line per write, and never fails.
pub(super) struct Stderr;

impl Write for Stderr {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        submit(line, QUEUE_BYTES);
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// Starts the writing thread, unless standard error is a regular file.
pub(super) fn start() {
    if !fstat(io::stderr()).is_ok_and(|stat| FileType::from_raw_mode(stat.st_mode) == FileType::RegularFile) {
        std::thread::spawn(write_queued);
        QUEUE.lock().has_writer = true;
    }
}

/// The number of lines that did not fit the queue or could not be written.
pub fn dropped_log_lines() -> u64 {
    DROPPED.load(Ordering::Relaxed)
}

/// Appends a `last` message to the log, and gives the reader two seconds to take the rest. Call it before exiting.
pub fn finish_log(last: Option<&str>) {
    if let Some(last) = last {
        submit(format!("{}\n", drover_types::escape_controls(last, &['\n'])).as_bytes(), u64::MAX);
    }
    wait_done(&mut QUEUE.lock(), FLUSH_TIMEOUT);
}

fn submit(line: &[u8], limit_bytes: u64) {
    let mut queue = QUEUE.lock();
    if !queue.has_writer {
        drop(queue);
        write_now(line);
    } else if queue.added_bytes - queue.done_bytes >= limit_bytes {
        DROPPED.fetch_add(1, Ordering::Relaxed);
    } else {
        queue.added_bytes += line.len() as u64;
        queue.lines.push_back(line.to_vec());
        ADDED.notify_one();
        if !queue.is_behind {
            wait_done(&mut queue, LINE_TIMEOUT);
        }
    }
}

/// Waits for the lines that are queued now.
fn wait_done(queue: &mut MutexGuard<'_, Queue>, timeout: Duration) {
    let end = queue.added_bytes;
    DONE.wait_while_for(queue, |queue| queue.done_bytes < end, timeout);
    queue.is_behind |= queue.done_bytes < end;
}

/// Returns whether the line was written.
fn write_now(line: &[u8]) -> bool {
    let is_written = io::stderr().write_all(line).is_ok();
    DROPPED.fetch_add(u64::from(!is_written), Ordering::Relaxed);
    is_written
}

fn write_queued() {
    let mut queue = QUEUE.lock();
    let mut reported = 0;
    loop {
        let Some(line) = queue.lines.pop_front() else {
            queue.is_behind = false;
            ADDED.wait(&mut queue);
            continue;
        };
        let is_written = MutexGuard::unlocked(&mut queue, || write_now(&line));
        queue.done_bytes += line.len() as u64;
        DONE.notify_all();
        let lines = dropped_log_lines() - reported;
        if lines > 0 && is_written && queue.lines.is_empty() {
            reported += lines;
            MutexGuard::unlocked(&mut queue, || tracing::warn!(lines, "dropped log lines that were not read in time"));
        }
    }
}
