//! Slows compactions down to the rate that a node's writes and backlog need
//! (`docs/internals/design/0057-large-replicas.md`).
//!
//! A compaction at full speed takes a core and much of the disk from clients, even if nothing waits for it. RocksDB's C
//! API cannot change the rate limit of an open store, so the compaction filter sleeps instead. All stores share one
//! pace, because they share the threads: an idle store's compaction must hurry if a busy store's waits behind it.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::{Duration, Instant};

use parking_lot::Mutex;

use crate::engine::{self, Db, Family};
use crate::stats::StoreStats;

/// A compaction pauses after it has read this much.
pub(crate) const STEP_BYTES: usize = 128 << 10;
/// The slowest pace is the rate limit divided by this, but at least `MIN_BYTES_PER_SECOND`.
const IDLE_DIVISOR: u64 = 8;
const MIN_BYTES_PER_SECOND: u64 = 8 << 20;
/// Compactions may read this many bytes for each that is written.
const AMPLIFICATION: u64 = 16;
/// The pace rises by enough to clear the backlog in this time.
const BACKLOG_SECONDS: u64 = 120;
/// Compactions run at full speed from this many L0 files. They start at 8, and writes slow down at 20.
const URGENT_FILES: u64 = 14;
/// How far `due` may lag behind the clock. The time that a compaction spends working then counts towards its pause.
const SLACK: Duration = Duration::from_millis(20);

/// What one store's compactions have yet to do.
pub(crate) struct Backlog {
    stats: StoreStats,
    /// Uncompressed bytes per byte of a table file.
    expansion: f64,
}

impl Backlog {
    pub fn of(db: &Db) -> Self {
        Self { stats: StoreStats::of(db), expansion: engine::expansion(db, Family::Data) }
    }

    /// The uncompressed bytes to read. RocksDB estimates the backlog in bytes of files.
    fn row_bytes(&self) -> u64 {
        (self.stats.pending_compaction_bytes as f64 * self.expansion) as u64
    }

    fn is_urgent(&self) -> bool {
        self.stats.flushed_files >= URGENT_FILES || self.stats.is_stalled()
    }
}

/// The pace of a node's automatic compactions, in uncompressed bytes read per second.
pub(crate) struct CompactionPace {
    least: u64,
    rate: AtomicU64,
    /// Uncompressed bytes written to the stores since the last update.
    written: AtomicU64,
    /// Whether a compaction has run since the last update.
    is_used: AtomicBool,
    /// The time at which the pace allows the bytes that have been read so far.
    due: Mutex<Instant>,
}

impl CompactionPace {
    pub fn new(limit_bytes_per_second: u64) -> Self {
        let least = (limit_bytes_per_second / IDLE_DIVISOR).max(MIN_BYTES_PER_SECOND);
        Self { least, rate: least.into(), written: 0.into(), is_used: false.into(), due: Instant::now().into() }
    }

    pub fn count_written(&self, bytes: u64) {
        self.written.fetch_add(bytes, Relaxed);
    }

    /// Sets the pace for the next second. Measures the stores only while they compact.
    pub fn update(&self, measure: impl FnOnce() -> Vec<Backlog>) {
        let stores = if self.is_used.swap(false, Relaxed) { measure() } else { Vec::new() };
        self.rate.store(needed(self.written.swap(0, Relaxed), &stores).saturating_add(self.least), Relaxed);
    }

    /// Blocks a compaction that has read `bytes` until it is no longer ahead of the pace.
    pub fn pause(&self, bytes: usize) {
        self.is_used.store(true, Relaxed);
        let now = Instant::now();
        let mut due = self.due.lock();
        let takes = Duration::from_secs_f64(bytes as f64 / self.rate.load(Relaxed) as f64);
        *due = (*due).max(now.checked_sub(SLACK).unwrap_or(now)) + takes;
        let wait = due.saturating_duration_since(now);
        drop(due);
        std::thread::sleep(wait);
    }
}

/// The bytes per second that keep up with `written` bytes per second, and clear the backlog of `stores`.
fn needed(written: u64, stores: &[Backlog]) -> u64 {
    if stores.iter().any(Backlog::is_urgent) {
        return u64::MAX;
    }
    written * AMPLIFICATION + stores.iter().map(|store| store.row_bytes() / BACKLOG_SECONDS).sum::<u64>()
}

#[cfg(test)]
mod tests {
    use drover_types::{LogicalKey, ShardId, Timestamp};

    use super::*;
    use crate::{StoreEnv, StoreEnvOptions, Stored};

    fn store(flushed_files: u64, pending_compaction_bytes: u64) -> Backlog {
        Backlog {
            stats: StoreStats { flushed_files, pending_compaction_bytes, ..StoreStats::default() },
            expansion: 1.0,
        }
    }

    #[test]
    fn the_pace_follows_the_writes_and_the_backlog_of_all_stores() {
        assert_eq!(needed(0, &[store(13, 0)]), 0);
        assert_eq!(needed(10, &[store(8, 240), store(0, 120)]), 163);
        assert_eq!(needed(0, &[store(8, 0), store(14, 0)]), u64::MAX);
        let mut stopped = store(0, 0);
        stopped.stats.write_stopped = true;
        assert_eq!(needed(0, &[stopped]), u64::MAX);
    }

    #[test]
    fn a_backlog_of_compressed_files_counts_as_the_rows_that_it_holds() {
        let root = tempfile::tempdir().unwrap();
        let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
        let live = env.open(&root.path().join("live")).unwrap();
        assert_eq!(Backlog::of(live.db()).expansion, 1.0);

        let value = Stored::Put { value: vec![7; 10_000].into(), expire_at: None };
        let mut batch = live.batch();
        for key in 0..100 {
            batch.put_version(ShardId(1), &LogicalKey::plain(key.to_string()), Timestamp::from_raw(1), &value).unwrap();
        }
        batch.commit().unwrap();
        live.flush().unwrap();
        let expansion = Backlog::of(live.db()).expansion;
        assert!(expansion > 5.0, "{expansion}");
        assert!(needed(0, &[Backlog { expansion, ..store(0, 1_200) }]) >= 50);
    }
}
