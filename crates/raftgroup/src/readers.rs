//! The threads that run reads which have missed the block cache.
//!
//! A read from the page cache costs about as much as waking a thread for it. So while reads are fast, a few threads run
//! them back to back. Each read gets its own thread while reads are slow, or if the queue stops moving.
//!
//! While nearly all are fast, one worker at a time reads by itself. If the disk then stalls, a watchdog wakes another
//! worker, which takes over its tasks and the runtime's sockets and timers.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use drover_seams::blocking;
use parking_lot::{Mutex, MutexGuard};
use tokio::runtime::Handle;
use tokio::sync::oneshot;

/// A read that takes longer has probably waited for the disk.
const SLOW_READ: Duration = Duration::from_micros(150);
/// Reads count as slow while this many of the last 64 were. Preemption alone slows a few.
const SLOW_READS: u32 = 8;
const STALL: Duration = Duration::from_millis(2);
/// A worker reads by itself only after this many reads, of whose last 64 at most [`SLOW_READS_INLINE`] were slow.
const MIN_READS: usize = 64;
const SLOW_READS_INLINE: u32 = 3;
const WATCHDOG_PERIOD: Duration = Duration::from_millis(10);

static FEW_THREADS: LazyLock<usize> =
    LazyLock::new(|| std::thread::available_parallelism().map_or(1, usize::from).div_ceil(2));
static QUEUE: LazyLock<Mutex<Queue>> = LazyLock::new(Mutex::default);

#[derive(Default)]
struct Queue {
    reads: VecDeque<Box<dyn FnOnce() + Send>>,
    /// How many reads have left the queue.
    started: usize,
    /// At least one while a read is queued.
    threads: usize,
    /// One bit for each recent read, set if it was slow.
    slow: u64,
    /// Counts the start and the end of each read on a worker, so it is odd during one.
    inline_steps: u64,
    has_watchdog: bool,
}

impl Queue {
    fn record(&mut self, began: Instant) {
        self.slow = (self.slow << 1) | u64::from(began.elapsed() > SLOW_READ);
    }
}

/// Runs `read`, which may wait for the disk. Returns `None` if it panics. The caller limits the number of reads.
pub(crate) async fn run<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    // The worker's other ready requests get this far first, so that one thread finds all their reads.
    tokio::task::yield_now().await;
    if begin_inline() {
        let began = Instant::now();
        let result = catch_unwind(AssertUnwindSafe(|| blocking::briefly(read)));
        let mut queue = QUEUE.lock();
        queue.record(began);
        queue.inline_steps += 1;
        return result.ok();
    }
    let (sender, mut result) = oneshot::channel();
    let (mut started, position) = {
        let mut queue = QUEUE.lock();
        queue.reads.push_back(Box::new(move || drop(sender.send(read()))));
        let place = (queue.started, queue.started + queue.reads.len());
        if queue.threads < *FEW_THREADS || queue.slow.count_ones() >= SLOW_READS {
            add_thread(queue);
        }
        place
    };
    while started < position {
        if let Ok(result) = tokio::time::timeout(STALL, &mut result).await {
            return result.ok();
        }
        let queue = QUEUE.lock();
        if std::mem::replace(&mut started, queue.started) == queue.started {
            add_thread(queue);
        }
    }
    result.await.ok()
}

/// Takes the right to read on this worker, if reads are fast and the runtime can spare it.
fn begin_inline() -> bool {
    let mut queue = QUEUE.lock();
    let are_fast = queue.started >= MIN_READS && queue.slow.count_ones() <= SLOW_READS_INLINE;
    if !are_fast || queue.inline_steps % 2 == 1 || Handle::current().metrics().num_workers() < 2 {
        return false;
    }
    queue.inline_steps += 1;
    if !std::mem::replace(&mut queue.has_watchdog, true) {
        drop(queue);
        drop(blocking::aside(watch_inline));
    }
    true
}

/// Runs until the workers stop reading.
fn watch_inline() {
    let mut seen = 0;
    loop {
        std::thread::sleep(WATCHDOG_PERIOD);
        let mut queue = QUEUE.lock();
        if std::mem::replace(&mut seen, queue.inline_steps) != queue.inline_steps {
            continue;
        }
        if seen % 2 == 0 {
            queue.has_watchdog = false;
            return;
        }
        queue.slow = u64::MAX;
        // The other workers may all sleep, since the stalled one was polling the sockets.
        tokio::spawn(async {});
    }
}

/// Starts a thread that runs reads until the queue is empty.
fn add_thread(mut queue: MutexGuard<'_, Queue>) {
    queue.threads += 1;
    drop(queue);
    drop(blocking::aside(|| {
        let mut queue = QUEUE.lock();
        while let Some(read) = queue.reads.pop_front() {
            queue.started += 1;
            drop(queue);
            let began = Instant::now();
            // The panic hook reports a panic, and the caller sees its channel close.
            let _ = catch_unwind(AssertUnwindSafe(read));
            queue = QUEUE.lock();
            queue.record(began);
        }
        queue.threads -= 1;
    }));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_read_that_stalls_on_a_worker_stops_neither_timers_nor_other_reads() {
        let (release, released) = std::sync::mpsc::channel();
        let stalled = tokio::spawn(async move {
            // This worker now polls the timers, and the other one sleeps.
            tokio::time::sleep(Duration::from_millis(50)).await;
            QUEUE.lock().started = MIN_READS;
            run(move || released.recv().is_ok() && QUEUE.lock().inline_steps == 1).await
        });
        tokio::time::sleep(Duration::from_millis(200)).await;
        assert_eq!(tokio::spawn(run(move || release.send(()).is_ok())).await.unwrap(), Some(true));
        assert_eq!(stalled.await.unwrap(), Some(true));
    }
}
