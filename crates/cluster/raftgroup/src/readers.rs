//! The threads that run reads which have missed the block cache.
//!
//! A read from the page cache costs about as much as waking a thread for it. So while reads are fast, a few threads run
//! them back to back. Each read gets its own thread while reads are slow, or if the queue stops moving.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::time::{Duration, Instant};

use drover_seams::blocking;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

/// A read that takes longer has probably waited for the disk.
const SLOW_READ: Duration = Duration::from_micros(150);
/// Reads count as slow while this many of the last 64 were. Preemption alone slows a few.
const SLOW_READS: u32 = 8;
const STALL: Duration = Duration::from_millis(2);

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
}

/// Runs `read` on a blocking thread. Returns `None` if it panics. The caller limits the number of reads.
pub(crate) async fn run<T: Send + 'static>(read: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    // The worker's other ready requests get this far first, so that one thread finds all their reads.
    tokio::task::yield_now().await;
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
            let is_slow = began.elapsed() > SLOW_READ;
            queue = QUEUE.lock();
            queue.slow = (queue.slow << 1) | u64::from(is_slow);
        }
        queue.threads -= 1;
    }));
}
