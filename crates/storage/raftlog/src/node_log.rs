//! The node-wide log store: its lifecycle, shared state and reclaimer thread.

use std::collections::HashMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use drover_rafttypes::VoteCounter;
use drover_seams::files::{Anchor, Displaced};
use drover_types::GroupId;
use parking_lot::{Condvar, Mutex, RwLock};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};

use crate::engine::mark::Mark;
use crate::engine::{self, LogEngine, LogFile, MemoryDisk, Recovered, rewrite};
use crate::error::{LogError, Place};
use crate::group_log::GroupLog;
use crate::group_state::{GroupCell, GroupState};
use crate::options::LogOptions;
use crate::queue::{Queue, Request, Work};
use crate::reader::GroupLogReader;
use crate::stats::{Counters, LogStats};
use crate::writer::{Pace, Writer};
use crate::{index_budget, inherited};

/// A log that takes more than this many times `reclaim_bytes` has *outgrown* its usual size.
const OUTGROWN_FACTOR: u64 = 2;
/// The pause between the rounds that reclaim an outgrown log. It lets the groups purge what blocks the next round.
const RECLAIM_PAUSE: Duration = Duration::from_secs(1);

/// A node's log store. Dropping it writes the queued requests and closes the files. Group handles that outlive it
/// return [`LogError::Closed`].
#[derive(Debug)]
pub struct NodeLog {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
    /// `None` if the log has no files.
    dir: Option<Anchor>,
}

/// The state of a log directory.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LogDir {
    /// No log was ever created in the directory, or it was deleted.
    Nothing,
    /// The log has no durable batch.
    Unused,
    /// The log has at least one durable batch.
    Used,
}

impl NodeLog {
    /// Opens or creates the store in `dir`, whose parent must exist. Blocks on disk I/O.
    ///
    /// # Errors
    /// [`LogError::Corrupt`] if files are corrupt, or another error if they are unreadable or open in another process.
    pub fn open(dir: &Path, options: LogOptions) -> Result<Self, LogError> {
        let failed = |error| LogError::io(Place::file(dir), "open", error);
        engine::create_dir(dir)?;
        let anchor = Anchor::open(dir).map_err(failed)?;
        let opened = engine::open(dir, &options).and_then(|engine| Self::with_engine(engine, options));
        // If the directory changed meanwhile, even an error says nothing about the log.
        anchor.check().map_err(|displaced| failed(displaced.into()))?;
        let mut log = opened?;
        log.dir = Some(anchor);
        Ok(log)
    }

    /// Returns the state of the log in `dir` without opening the log.
    ///
    /// # Errors
    /// If the `DURABLE` file is corrupt or unreadable.
    pub fn inspect(dir: &Path) -> Result<LogDir, LogError> {
        Ok(match Mark::open(dir)? {
            None if rewrite::is_staged(dir)? => LogDir::Used,
            None => LogDir::Nothing,
            Some(mark) if mark.batch == 0 => LogDir::Unused,
            Some(_) => LogDir::Used,
        })
    }

    /// Opens or creates a store for a simulated node. Starts no threads but requires a tokio runtime. When the runtime
    /// is dropped, exactly the batches already written to `disk` survive.
    ///
    /// # Errors
    /// If `disk` is in use.
    pub fn in_memory(disk: &MemoryDisk, options: LogOptions, pace: Pace) -> Result<Self, LogError> {
        let (shared, writer) = Self::parts(Box::new(disk.open()?), options, Queue::for_task())?;
        tokio::spawn(writer.run_paced(pace));
        Ok(Self { shared, threads: Vec::new(), dir: None })
    }

    pub(crate) fn with_engine(engine: Box<dyn LogEngine>, options: LogOptions) -> Result<Self, LogError> {
        let (shared, writer) = Self::parts(engine, options, Queue::default())?;
        let with_range = |cell: Arc<GroupCell>| (Arc::clone(&cell), cell.state.lock().range());
        let unmeasured = if shared.is_outgrown() { shared.cells() } else { Vec::new() };
        let reclaimer = shared.clone();
        let unmeasured = Vec::from_iter(unmeasured.into_iter().map(with_range));
        let reclaim = move || {
            // This comes first, because the sizes decide whether reclaiming is worthwhile.
            for (cell, range) in unmeasured {
                if let Err(error) = inherited::measure(&reclaimer, &cell, range) {
                    tracing::warn!(group = %cell.id, %error, "cannot measure the log; its size limit counts only new entries");
                }
            }
            reclaimer.reclaim_until_closed();
        };
        let threads = vec![spawn("raftlog-write", move || writer.run())?, spawn("raftlog-reclaim", reclaim)?];
        Ok(Self { shared, threads, dir: None })
    }

    fn parts(engine: Box<dyn LogEngine>, options: LogOptions, queue: Queue) -> Result<(Arc<Shared>, Writer), LogError> {
        let mut cells = HashMap::new();
        let mut windows = HashMap::new();
        for id in engine.groups()? {
            let recovered = engine.recover(id).map_err(|e| e.with_group(id))?;
            engine::verify(engine.as_ref(), id, &recovered.window).map_err(|e| e.with_group(id))?;
            windows.insert(id, recovered.window);
            cells.insert(id, new_cell(id, &recovered, &options));
        }
        let shared = Arc::new(Shared {
            capacity: Arc::new(Semaphore::new(options.queue_bytes as usize)),
            engine: RwLock::new(Some(engine)),
            options,
            queue,
            cells: Mutex::new(cells),
            counters: Counters::default(),
            votes: Arc::new(VoteCounter::new(rand::random())),
            cause: OnceLock::new(),
            damage: Mutex::default(),
            rewrites: AtomicU64::new(0),
            writes: AtomicU64::new(0),
            reclaim: Reclaim::default(),
        });
        Ok((shared.clone(), Writer::new(shared, windows)))
    }

    /// Returns a handle to a group's log, which is empty if the group is new. A group may have several handles.
    pub fn group(&self, id: GroupId) -> GroupLog {
        let mut cells = self.shared.cells.lock();
        let cell = cells.entry(id).or_insert_with(|| new_cell(id, &Recovered::default(), &self.shared.options));
        GroupLog { reader: GroupLogReader { shared: self.shared.clone(), cell: cell.clone(), omits_commands: false } }
    }

    /// Sets whether the log frees the files of purged entries even within [`LogOptions::reclaim_bytes`]. Each call with
    /// `true` starts one round. After a few, the log copies the entries that remain in old files, which takes space.
    pub fn set_short_of_space(&self, is_short: bool) {
        // A rewrite holds the lock for as long as it copies. The caller repeats this call anyway.
        if let Some(Some(engine)) = self.shared.engine.try_read().as_deref() {
            engine.set_short_of_space(is_short);
        }
        if is_short {
            self.shared.wake_reclaimer(0, self.shared.options.file_bytes);
        }
    }

    /// Counts the votes of all groups since the store was opened.
    pub fn votes(&self) -> Arc<VoteCounter> {
        Arc::clone(&self.shared.votes)
    }

    /// Returns the groups that have a vote or a log, or were passed to [`NodeLog::group`], in ascending order.
    pub fn groups(&self) -> Vec<GroupId> {
        let mut ids: Vec<GroupId> = self.shared.cells.lock().keys().copied().collect();
        ids.sort_unstable();
        ids
    }

    /// Returns how many entries each group may keep, if the index of all entries is to fit in `bytes` of memory. The
    /// limit is below a group's length only if the whole index is too large, and then affects the longest logs first.
    pub fn entries_per_group_within(&self, bytes: u64) -> u64 {
        let length = |cell: &Arc<GroupCell>| {
            let entries = cell.state.lock().range();
            entries.end - entries.start
        };
        index_budget::entries_per_group(self.shared.cells().iter().map(length).collect(), bytes)
    }

    /// Deletes a group's vote and log. The deletion is durable when this returns.
    ///
    /// # Errors
    /// If the store has stopped or the removal could not be written.
    pub async fn remove_group(&self, id: GroupId) -> Result<(), LogError> {
        let (done, removed) = oneshot::channel();
        {
            let mut cells = self.shared.cells.lock();
            let Some(cell) = cells.get(&id).cloned() else { return Ok(()) };
            let mut state = cell.state.lock();
            state.removed = true;
            state.generation += 1;
            self.shared.submit(Request { group: cell.clone(), work: Work::Remove { done } })?;
            cells.remove(&id);
        }
        self.shared.outcome(removed).await
    }

    /// Returns the files in use, from memory. The in-memory engine lists none.
    pub fn files(&self) -> Vec<LogFile> {
        self.shared.with_engine(|engine| Ok(engine.files())).unwrap_or_default()
    }

    /// Checks that the log's path still leads to the directory that was opened. Blocks.
    pub fn check_directory(&self) -> Result<(), Displaced> {
        self.dir.as_ref().map_or(Ok(()), Anchor::check)
    }

    /// Durably copies every vote, window and entry into new files, and deletes the old ones. That removes any damage
    /// to purged entries. Blocks, and other reads and writes wait meanwhile, so the caller should purge first.
    ///
    /// # Errors
    /// If the copy fails, nothing has changed. A failure after that stops the store, and the next start finishes the work.
    pub fn rewrite(&self) -> Result<(), LogError> {
        let Some(anchor) = &self.dir else { return Ok(()) };
        let dir = anchor.path();
        let options = &self.shared.options;
        let check = || anchor.check().map_err(|displaced| LogError::io(Place::file(dir), "rewrite", displaced.into()));
        let mut engine = self.shared.engine.write();
        self.shared.check()?;
        check()?;
        rewrite::copy(engine.as_deref().ok_or(LogError::Closed)?, dir, options)?;
        check()?;
        self.shared.rewrites.fetch_add(1, Ordering::Relaxed);
        let committed = rewrite::commit(dir);
        if committed.is_err() && rewrite::abandon(dir) {
            return committed;
        }
        // A start may now choose the copy, so the old engine must acknowledge nothing more.
        *engine = None;
        let reopened = committed.and_then(|()| engine::open(dir, options));
        *engine = Some(reopened.map_err(|error| self.shared.stop(error))?);
        *self.shared.damage.lock() = None;
        Ok(())
    }

    /// Counts the calls of [`NodeLog::rewrite`] that replaced the files. The new files reuse the old names.
    pub fn rewrites(&self) -> u64 {
        self.shared.rewrites.load(Ordering::Relaxed)
    }

    /// Whether the store has stopped for good, because a write failed.
    pub fn has_stopped(&self) -> bool {
        self.shared.cause.get().is_some()
    }

    /// Returns the store's cumulative statistics.
    pub fn stats(&self) -> LogStats {
        self.shared.counters.snapshot()
    }

    /// Identifies the batch that is being written or synced, if any. An id that persists indicates a stalled disk.
    pub fn write_in_progress(&self) -> Option<u64> {
        Some(self.shared.counters.writing.load(Ordering::Relaxed)).filter(|batch| *batch != 0)
    }

    /// Returns the size of the entries waiting for the writer.
    pub fn queued_bytes(&self) -> usize {
        (self.shared.options.queue_bytes as usize).saturating_sub(self.shared.capacity.available_permits())
    }

    /// Returns the error that stopped the store, or else any corruption that a read has met.
    pub fn failure(&self) -> Option<Arc<LogError>> {
        self.shared.cause.get().cloned().or_else(|| self.shared.damage.lock().clone())
    }

    /// Rejects new requests, writes the queued ones and closes the files, even if group handles still exist. Blocks
    /// until done.
    ///
    /// # Errors
    /// If this or any earlier write failed.
    pub fn close(mut self) -> Result<(), LogError> {
        self.finish();
        self.shared.check()
    }

    /// Closes the files without writing the queued requests, which fail like all later ones.
    pub fn close_files(&self) {
        drop(self.shared.engine.write().take());
    }

    fn finish(&mut self) {
        self.shared.capacity.close();
        self.shared.queue.close();
        self.shared.reclaim.close();
        // In a simulation, the writer is a task that cannot be joined here. It still needs the engine to drain the
        // queue.
        if self.threads.is_empty() {
            return;
        }
        for thread in self.threads.drain(..) {
            if thread.join().is_err() {
                tracing::error!("a log store thread panicked");
            }
        }
        // Close the engine now rather than with the last handle. openraft's tasks keep handles for a while after
        // shutdown.
        drop(self.shared.engine.write().take());
    }
}

impl Drop for NodeLog {
    fn drop(&mut self) {
        self.finish();
    }
}

fn new_cell(id: GroupId, recovered: &Recovered, options: &LogOptions) -> Arc<GroupCell> {
    let state = GroupState::new(recovered, options.cache_bytes_per_group);
    Arc::new(GroupCell { id, state: Mutex::new(state), blocks_reclaim: Notify::new(), appended: Notify::new() })
}

fn spawn(name: &str, run: impl FnOnce() + Send + 'static) -> Result<JoinHandle<()>, LogError> {
    let thread = std::thread::Builder::new().name(name.to_owned()).spawn(run);
    thread.map_err(|e| LogError::io(Place::default(), "starting a thread", e))
}

#[derive(Debug, Default)]
struct Reclaim {
    state: Mutex<ReclaimState>,
    changed: Condvar,
}

#[derive(Debug, Default)]
struct ReclaimState {
    written_bytes: u64,
    /// Size of the entries that were purged or removed with their group.
    removed_bytes: u64,
    /// Whether the engine is currently reclaiming space.
    running: bool,
    closed: bool,
}

impl Reclaim {
    fn close(&self) {
        self.state.lock().closed = true;
        self.changed.notify_all();
    }
}

/// State shared by the store, the group handles and the background threads.
pub struct Shared {
    /// `None` once the store is closed.
    engine: RwLock<Option<Box<dyn LogEngine>>>,
    pub options: LogOptions,
    pub queue: Queue,
    pub counters: Counters,
    pub votes: Arc<VoteCounter>,
    capacity: Arc<Semaphore>,
    cells: Mutex<HashMap<GroupId, Arc<GroupCell>>>,
    cause: OnceLock<Arc<LogError>>,
    /// The first corruption that a read met. The other groups keep running, so that the node can rewrite the log.
    pub damage: Mutex<Option<Arc<LogError>>>,
    rewrites: AtomicU64,
    writes: AtomicU64,
    reclaim: Reclaim,
}

impl std::fmt::Debug for Shared {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Shared").field("options", &self.options).finish_non_exhaustive()
    }
}

impl Shared {
    /// Returns an error if the store has stopped after a failure.
    pub fn check(&self) -> Result<(), LogError> {
        match self.cause.get() {
            Some(cause) => Err(LogError::Stopped(cause.clone())),
            None => Ok(()),
        }
    }

    /// Runs `work`, which may block, while keeping the engine open.
    pub fn with_engine<T>(&self, work: impl FnOnce(&dyn LogEngine) -> Result<T, LogError>) -> Result<T, LogError> {
        work(self.engine.read().as_deref().ok_or(LogError::Closed)?)
    }

    /// Stops the store permanently, fails all queued requests with [`LogError::Stopped`], and returns `error`.
    pub fn stop(&self, error: LogError) -> LogError {
        if self.cause.set(Arc::new(error.clone())).is_ok() {
            tracing::error!(%error, "the log store has stopped; restart this node");
        }
        self.capacity.close();
        self.reclaim.close();
        let stopped = self.refusal();
        for request in self.queue.close_and_drain() {
            request.fail(&stopped);
        }
        error
    }

    /// Reserves `bytes` of queue capacity, waiting if necessary.
    pub async fn reserve(&self, bytes: usize) -> Result<OwnedSemaphorePermit, LogError> {
        // An append larger than the queue waits until the queue is empty.
        let permits = u32::try_from(bytes).unwrap_or(u32::MAX).min(self.options.queue_bytes);
        self.capacity.clone().acquire_many_owned(permits).await.map_err(|_| self.refusal())
    }

    /// Queues a request. The caller must hold the group's state lock, so the queue order matches the order of state
    /// changes.
    pub fn submit(&self, request: Request) -> Result<(), LogError> {
        if self.queue.push(request) { Ok(()) } else { Err(self.refusal()) }
    }

    /// Waits for the outcome of a queued request.
    pub async fn outcome(&self, done: oneshot::Receiver<Result<(), LogError>>) -> Result<(), LogError> {
        done.await.unwrap_or_else(|_| Err(self.refusal()))
    }

    /// Allocates the next write sequence number.
    pub fn next_write(&self) -> u64 {
        self.writes.fetch_add(1, Ordering::Relaxed) + 1
    }

    /// Returns the cells of all groups.
    pub fn cells(&self) -> Vec<Arc<GroupCell>> {
        self.cells.lock().values().cloned().collect()
    }

    /// Wakes the reclaimer once a file's worth of data has been written or purged since its last run. Purges count
    /// because a node with a full disk writes almost nothing. The reclaimer must not run more often, because
    /// raft-engine rewrites live entries after a few runs.
    pub fn wake_reclaimer(&self, written_bytes: u64, removed_bytes: u64) {
        let mut state = self.reclaim.state.lock();
        state.written_bytes += written_bytes;
        state.removed_bytes = state.removed_bytes.saturating_add(removed_bytes);
        if self.is_reclaim_due(&state) {
            self.reclaim.changed.notify_one();
        }
    }

    /// Whether the engine is currently reclaiming files.
    pub fn is_reclaiming(&self) -> bool {
        self.reclaim.state.lock().running
    }

    /// Whether the store is closing or has stopped.
    pub fn is_closed(&self) -> bool {
        self.reclaim.state.lock().closed
    }

    fn is_reclaim_due(&self, state: &ReclaimState) -> bool {
        state.written_bytes.max(state.removed_bytes) >= self.options.file_bytes
    }

    fn refusal(&self) -> LogError {
        self.check().err().unwrap_or(LogError::Closed)
    }

    /// See [`GroupLogReader::set_held`].
    fn is_mostly_held(&self) -> bool {
        let held_in = |cell: &Arc<GroupCell>| {
            let state = cell.state.lock();
            if state.is_held { state.sizes.held() } else { 0 }
        };
        let held: u64 = self.cells().iter().map(held_in).sum();
        held > self.file_bytes() / 2
    }

    fn file_bytes(&self) -> u64 {
        self.with_engine(|engine| Ok(engine.files().iter().map(|file| file.bytes as u64).sum())).unwrap_or(0)
    }

    fn is_outgrown(&self) -> bool {
        self.file_bytes() / OUTGROWN_FACTOR > self.options.reclaim_bytes
    }

    fn reclaim_until_closed(&self) {
        let mut repeat_at = None;
        loop {
            let mut state = self.reclaim.state.lock();
            state.running = false;
            while !self.is_reclaim_due(&state) && !state.closed {
                match repeat_at {
                    Some(at) if Instant::now() >= at => break,
                    Some(at) => _ = self.reclaim.changed.wait_until(&mut state, at),
                    None => self.reclaim.changed.wait(&mut state),
                }
            }
            repeat_at = None;
            if state.closed {
                return;
            }
            state.written_bytes = 0;
            state.removed_bytes = 0;
            state.running = true;
            drop(state);
            // After a failed round, only a rewrite of the whole log may delete files.
            let is_damaged = self.damage.lock().is_some();
            if is_damaged || self.is_mostly_held() {
                continue;
            }
            let bytes_before = self.file_bytes();
            match self.with_engine(|engine| engine.reclaim()) {
                Ok(blocking_groups) => {
                    // Freeing a long log takes many rounds, and an idle node has no writes that would start them.
                    if self.is_outgrown() && (!blocking_groups.is_empty() || self.file_bytes() < bytes_before) {
                        repeat_at = Some(Instant::now() + RECLAIM_PAUSE);
                    }
                    let cells = self.cells.lock();
                    blocking_groups
                        .iter()
                        .filter_map(|id| cells.get(id))
                        .for_each(|cell| cell.blocks_reclaim.notify_one());
                }
                Err(error @ LogError::Corrupt { .. }) => _ = self.damage.lock().get_or_insert(Arc::new(error)),
                Err(error) => {
                    self.stop(error);
                    return;
                }
            }
        }
    }
}
