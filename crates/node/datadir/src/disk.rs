//! Monitors the size of the data directory and the free space on its file system.
//!
//! [`is_full`] uses hysteresis, so a disk that hovers at the reserve does not flap. [`DiskWatch`] publishes the result,
//! and the node refuses new data while [`DiskState::full`] is set. Each other [`DiskUse`] may take a part of the
//! reserve. Replicas accept Raft entries down to half of it, because a leader that cannot get timestamps or prove its
//! leadership can neither serve reads nor collect garbage.

use std::collections::HashSet;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use drover_seams::{blocking, is_simulated};
use tokio::sync::watch;
use tokio::task::JoinHandle;

/// The latest measurement of the disk.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DiskState {
    /// Bytes that this process can still write.
    pub free_bytes: u64,
    /// Bytes that must stay free.
    pub reserve_bytes: u64,
    /// Total size of the files in the directory.
    pub used_bytes: u64,
    /// Whether the node refuses writes.
    pub full: bool,
    /// Whether the node also refuses deletes and pops, which use space before they free any. Set while a quarter of the
    /// reserve is used.
    pub tight: bool,
    /// Whether followers also refuse Raft entries. Set when half of the reserve is used.
    pub exhausted: bool,
}

/// How much disk space an operation needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DiskUse {
    /// Almost none, and the operation may unblock others.
    Negligible,
    /// A little, and the operation eventually frees space.
    Temporary,
    /// The operation adds data.
    Permanent,
    /// A protocol removes data for good. It continues after pops have stopped, so that the space comes back.
    Freeing,
    /// The operation completes work that a consumer has taken, which a refusal could lose. It stops last.
    Finishing,
}

impl DiskState {
    /// The state that follows `before`, from which it carries `used_bytes` over.
    pub fn after(before: Option<Self>, free_bytes: u64, reserve_bytes: u64) -> Self {
        Self {
            free_bytes,
            reserve_bytes,
            used_bytes: before.map_or(0, |before| before.used_bytes),
            full: is_full(before.is_some_and(|before| before.full), free_bytes, reserve_bytes),
            // Without hysteresis, because only further pops may be able to free more.
            tight: free_bytes < reserve_bytes / 4 * 3,
            exhausted: is_full(before.is_some_and(|before| before.exhausted), free_bytes, reserve_bytes / 2),
        }
    }

    /// Whether the node refuses an operation for lack of space.
    pub fn is_too_full_for(&self, disk_use: DiskUse) -> bool {
        match disk_use {
            DiskUse::Negligible => false,
            DiskUse::Finishing => self.exhausted || self.free_bytes < self.reserve_bytes / 16 * 9,
            DiskUse::Freeing => self.free_bytes < self.reserve_bytes / 16 * 11,
            DiskUse::Temporary => self.tight,
            DiskUse::Permanent => self.full,
        }
    }

    /// Whether `bytes` more fit without using the reserve.
    pub fn has_space(&self, bytes: u64) -> bool {
        !self.full && self.free_bytes >= self.reserve_bytes.saturating_add(bytes)
    }
}

/// Whether a disk is full: true below the reserve, false above 125% of it, and unchanged in between. Always false if
/// the reserve is zero.
pub fn is_full(was_full: bool, free_bytes: u64, reserve_bytes: u64) -> bool {
    let clear_bytes = reserve_bytes.saturating_add(reserve_bytes / 4);
    reserve_bytes > 0 && (free_bytes < reserve_bytes || (was_full && free_bytes <= clear_bytes))
}

/// Free space of a simulated disk.
const SIMULATED_BYTES: u64 = 1 << 40;

/// Interval between measurements of the directory size, which stat every file.
const COUNT_INTERVAL: Duration = Duration::from_secs(10);

/// Measures free space. Carries `used_bytes` over from `before`.
///
/// # Errors
/// If `statvfs` fails.
pub fn measure(path: &Path, before: Option<DiskState>, reserve_bytes: u64) -> io::Result<DiskState> {
    let free_bytes = match is_simulated() {
        // A simulation must not depend on the host's disk.
        true => SIMULATED_BYTES,
        false => {
            let stat = rustix::fs::statvfs(path)?;
            stat.f_bavail.saturating_mul(stat.f_frsize)
        }
    };
    Ok(DiskState::after(before, free_bytes, reserve_bytes))
}

/// Total size of all files under a directory. Hard-linked files count once; unreadable ones count as zero.
pub fn used_bytes(directory: &Path) -> u64 {
    fn below(directory: &Path, linked: &mut HashSet<u64>) -> u64 {
        let Ok(entries) = std::fs::read_dir(directory) else { return 0 };
        entries
            .flatten()
            .map(|entry| match entry.metadata() {
                Ok(metadata) if metadata.is_dir() => below(&entry.path(), linked),
                Ok(metadata) if metadata.nlink() > 1 && !linked.insert(metadata.ino()) => 0,
                Ok(metadata) => metadata.len(),
                Err(_) => 0,
            })
            .sum()
    }
    below(directory, &mut HashSet::new())
}

/// Polls the disk until dropped.
#[derive(Debug)]
pub struct DiskWatch {
    state: watch::Receiver<DiskState>,
    task: JoinHandle<()>,
}

impl DiskWatch {
    /// Measures the disk now and then every `interval`. Needs a tokio runtime.
    ///
    /// # Errors
    /// If the first measurement fails.
    pub fn start(path: PathBuf, reserve_bytes: u64, interval: Duration) -> io::Result<Self> {
        let (sender, state) = watch::channel(measure(&path, None, reserve_bytes)?);
        report(None, *state.borrow(), reserve_bytes);
        let task = tokio::spawn(run(path, reserve_bytes, interval, sender));
        Ok(Self { state, task })
    }

    /// Subscribes to the latest measurement.
    pub fn subscribe(&self) -> watch::Receiver<DiskState> {
        self.state.clone()
    }
}

impl Drop for DiskWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

async fn run(path: PathBuf, reserve_bytes: u64, interval: Duration, sender: watch::Sender<DiskState>) {
    let mut ticks = tokio::time::interval(interval);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut failing = false;
    let mut counted: Option<Instant> = None;
    loop {
        ticks.tick().await;
        let before = *sender.borrow();
        let mut used = before.used_bytes;
        if !is_simulated() && counted.is_none_or(|counted| counted.elapsed() >= COUNT_INTERVAL) {
            let directory = path.clone();
            used = blocking::aside(move || used_bytes(&directory)).await.unwrap_or(used);
            counted = Some(Instant::now());
        }
        match measure(&path, Some(DiskState { used_bytes: used, ..before }), reserve_bytes) {
            Ok(after) => {
                failing = false;
                report(Some(before), after, reserve_bytes);
                sender.send_if_modified(|state| std::mem::replace(state, after) != after);
            }
            // Keep the last measurement: the error says nothing about free space.
            Err(error) if !failing => {
                failing = true;
                tracing::error!(path = %path.display(), %error, "cannot measure free disk space");
            }
            Err(_) => {}
        }
    }
}

fn report(before: Option<DiskState>, after: DiskState, reserve_bytes: u64) {
    let free_bytes = after.free_bytes;
    match (before.is_some_and(|state| state.full), after.full) {
        (false, true) => {
            tracing::warn!(free_bytes, reserve_bytes, "the disk is full: writes are refused")
        }
        (true, false) => {
            tracing::info!(free_bytes, reserve_bytes, "the disk has space again: accepting writes")
        }
        (true, true) | (false, false) => {}
    }
    match (before.is_some_and(|state| state.exhausted), after.exhausted) {
        (false, true) => {
            tracing::warn!(free_bytes, reserve_bytes, "half of the reserve is gone: replicas refuse log entries");
        }
        (true, false) => {
            tracing::info!(free_bytes, reserve_bytes, "replicas accept log entries again")
        }
        (true, true) | (false, false) => {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn writes_stop_below_the_reserve_and_resume_a_quarter_above_it() {
        let table = [
            (false, 99, 100, true),
            (false, 100, 100, false),
            (false, 125, 100, false),
            (true, 100, 100, true),
            (true, 125, 100, true),
            (true, 126, 100, false),
            (true, 0, 0, false),
            (false, 0, 0, false),
            (true, u64::MAX, u64::MAX, true),
            (false, 1, u64::MAX, true),
        ];
        for (was_full, free, reserve, expect) in table {
            assert_eq!(is_full(was_full, free, reserve), expect, "{was_full} {free} {reserve}");
        }
    }

    #[test]
    fn each_use_stops_at_its_own_part_of_the_reserve_and_resumes_there() {
        let table = [(DiskUse::Temporary, 1_200), (DiskUse::Freeing, 1_100), (DiskUse::Finishing, 900)];
        for (disk_use, needed) in table {
            let short = DiskState::after(None, needed - 1, 1_600);
            assert!(short.is_too_full_for(disk_use) && !short.exhausted, "{disk_use:?}");
            assert!(!DiskState::after(Some(short), needed, 1_600).is_too_full_for(disk_use), "{disk_use:?}");
        }
    }

    #[test]
    fn replicas_accept_entries_down_to_half_of_the_reserve() {
        let dir = tempfile::tempdir().unwrap();
        let free = measure(dir.path(), None, 0).unwrap().free_bytes;
        // Other processes share the disk, so stay far from the thresholds.
        for (reserve, full, exhausted) in
            [(free / 2, false, false), (free / 2 * 3, true, false), (free * 3, true, true)]
        {
            let state = measure(dir.path(), None, reserve).unwrap();
            assert_eq!((state.full, state.exhausted), (full, exhausted), "{reserve} of {free}");
        }
    }

    #[tokio::test]
    async fn the_watch_reports_free_space_and_directory_size() {
        let temp = tempfile::tempdir().unwrap();
        std::fs::write(temp.path().join("file"), vec![1; 3_000]).unwrap();
        let no_reserve = DiskWatch::start(temp.path().to_owned(), 0, Duration::from_millis(10)).unwrap();
        let state = *no_reserve.subscribe().wait_for(|state| state.used_bytes > 0).await.unwrap();
        assert!(state.free_bytes > 0 && state.used_bytes == 3_000 && !state.full, "{state:?}");
        let huge_reserve = DiskWatch::start(temp.path().to_owned(), u64::MAX / 2, Duration::from_millis(10)).unwrap();
        assert!(huge_reserve.subscribe().borrow().full);
    }

    #[tokio::test]
    async fn the_watch_notices_a_change() {
        let temp = tempfile::tempdir().unwrap();
        let watch = DiskWatch::start(temp.path().to_owned(), 0, Duration::from_millis(1)).unwrap();
        let mut states = watch.subscribe();
        let before = states.borrow_and_update().free_bytes;
        std::fs::write(temp.path().join("fill"), vec![1; 1 << 20]).unwrap();
        std::fs::File::open(temp.path().join("fill")).unwrap().sync_all().unwrap();
        // Other processes share the disk, so the size of the change is unpredictable.
        let after = states.wait_for(|state| state.free_bytes != before).await.unwrap();
        assert_ne!(after.free_bytes, before);
    }

    #[test]
    fn hard_linked_files_count_once() {
        let temp = tempfile::tempdir().unwrap();
        let one = temp.path().join("one");
        let directory = temp.path().join("folder");
        std::fs::create_dir(&directory).unwrap();
        std::fs::write(&one, vec![1; 5_000]).unwrap();
        std::fs::write(directory.join("two"), vec![1; 70]).unwrap();
        assert_eq!(used_bytes(temp.path()), 5_070);
        std::fs::hard_link(&one, directory.join("one again")).unwrap();
        assert_eq!(used_bytes(temp.path()), 5_070);
        assert_eq!(used_bytes(&temp.path().join("nothing")), 0);
    }

    #[tokio::test]
    async fn the_watch_fails_to_start_on_a_missing_path() {
        assert!(DiskWatch::start("/nonexistent/dir".into(), 0, Duration::from_secs(1)).is_err());
    }
}
