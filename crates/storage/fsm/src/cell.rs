//! Publishes the group state to readers, so that a read checks its gates and reads its data at the same point.

use std::sync::Arc;
use std::time::Duration;

use drover_catalog::Catalog;
use drover_guards::{self as guards, Guard, Place};
use drover_mvcc::{StoreError, StoreSnapshot};
use parking_lot::{Mutex, RwLock, RwLockReadGuard};

use crate::ApplyError;
use crate::apply::{Committed, Prepared};
use crate::codec::applied::Applied;
use crate::due::DueLists;
use crate::group_dir::StoreHome;
use crate::holders::LockHolders;
use crate::state::GroupState;
use crate::watch::WatchIndex;

/// How long a reader may occupy a runtime worker while it waits for a batch to be written.
const SHORT_WAIT: Duration = Duration::from_millis(5);

/// The live store, with the state and applied log id after the last batch.
#[derive(Clone)]
pub struct Current {
    /// The live store. It stays open until the last reference is dropped.
    pub home: Arc<StoreHome>,
    /// The state after the last batch.
    pub state: Arc<GroupState>,
    /// The catalog after the last batch; empty in every group but the default one.
    pub catalog: Arc<Catalog>,
    /// The last entry of the last batch.
    pub applied: Applied,
}

/// A consistent view: a store snapshot and the group state that governs it.
pub struct View {
    /// The store snapshot. It is declared first so that it drops before its store.
    pub snapshot: StoreSnapshot,
    /// Owned intervals, safe points, and whether there are locks.
    pub state: Arc<GroupState>,
    /// Keeps the store's directory alive until the view is dropped.
    _home: Arc<StoreHome>,
}

/// Publishes [`Current`].
///
/// Readers take views under the read lock. If a batch changes state that readers check
/// ([`GroupState::differs_for_readers`]), the driver writes and publishes it under the write lock, so no reader pairs
/// state and data from opposite sides of that batch. The driver writes every other batch outside the lock. A reader may
/// then see the new rows with the previous state, which is equivalent in ownership, safe points and locks.
pub struct StateCell {
    current: RwLock<Current>,
    pub(crate) watch: Arc<WatchIndex>,
    pub(crate) due: DueLists,
    /// The holders of locks and the group's number of locks, after the last batch.
    pub(crate) holders: Mutex<(Arc<LockHolders>, u64)>,
}

impl StateCell {
    /// Creates a cell that publishes `current`.
    pub fn new(current: Current) -> Self {
        let watch = Arc::<WatchIndex>::default();
        watch.skip_to(current.state.max_commit_ts);
        let holders = Mutex::new((Arc::default(), current.state.locks));
        Self { current: RwLock::new(current), watch, due: DueLists::default(), holders }
    }

    /// Takes the read lock. While a long batch is written, hands the worker's other tasks to another thread.
    fn read(&self) -> RwLockReadGuard<'_, Current> {
        self.current
            .try_read_for(SHORT_WAIT)
            .unwrap_or_else(|| drover_seams::blocking::anywhere(|| self.current.read()))
    }

    /// Returns the published value.
    pub fn load(&self) -> Current {
        self.read().clone()
    }

    /// Returns the published group state.
    pub fn state(&self) -> Arc<GroupState> {
        Arc::clone(&self.read().state)
    }

    /// Takes a consistent view of the data and the group state.
    pub fn view(&self) -> View {
        let current = self.read();
        View {
            snapshot: current.home.store().snapshot(),
            state: Arc::clone(&current.state),
            _home: Arc::clone(&current.home),
        }
    }

    /// Writes a batch and publishes the result. Only the apply driver calls this, one batch at a time.
    ///
    /// # Errors
    /// If RocksDB fails. Nothing is published.
    pub(crate) fn commit_batch(&self, prepared: Prepared<'_>) -> Result<Committed, ApplyError> {
        let holders = Arc::clone(&prepared.holders);
        let differs = prepared.state.differs_for_readers(&self.state());
        // Index the batch before writing it, so that no view has a version that the index lacks. Wake the watchers only
        // after publishing, so that the reads that a hint triggers find the version.
        let has_hints = self.watch.record(&prepared.batch, prepared.state.max_commit_ts)?;
        let (committed, records) = self.publish(differs, |before_write| prepared.commit_after(before_write))?;
        if has_hints {
            self.watch.wake();
        }
        self.due.written(records);
        *self.holders.lock() = (holders, committed.state.locks);
        Ok(committed)
    }

    /// Runs `write` and publishes the result. If `differs` is set, blocks new views from when `write` calls its
    /// argument until both are done. Readers thus do not wait while `write` reads the disk.
    fn publish<T>(
        &self,
        differs: bool,
        write: impl FnOnce(&mut dyn FnMut()) -> Result<(Committed, T), StoreError>,
    ) -> Result<(Committed, T), ApplyError> {
        let mut guard = None;
        let (committed, records) =
            write(&mut || guard = (differs && guards::on(Guard::OneView)).then(|| self.current.write()))?;
        if differs {
            drover_seams::blocking::reached(Place::ApplyWritten);
        }
        let mut current = guard.unwrap_or_else(|| self.current.write());
        current.state = Arc::clone(&committed.state);
        current.catalog = Arc::clone(&committed.catalog);
        current.applied = committed.applied.clone();
        Ok((committed, records))
    }

    /// Publishes a new store and its state, and returns the previous value.
    pub fn replace(&self, next: Current) -> Current {
        self.watch.skip_to(next.state.max_commit_ts);
        *self.holders.lock() = (Arc::default(), next.state.locks);
        let previous = std::mem::replace(&mut *self.current.write(), next);
        self.due.rescan();
        previous
    }
}

#[cfg(test)]
mod tests {
    use drover_mvcc::{StoreEnv, StoreEnvOptions};
    use drover_types::GroupId;

    use super::*;
    use crate::group_dir::GroupDir;
    use crate::state::tests::{owned, state};

    /// Hazard H37.
    #[test]
    fn a_reader_visible_batch_blocks_new_views() {
        let dir = tempfile::tempdir().unwrap();
        let env = StoreEnv::new(StoreEnvOptions::default()).unwrap();
        let (_dir, home) = GroupDir::open(env, dir.path()).unwrap();
        let applied = Applied::nothing(GroupId(1));
        let before = Arc::new(GroupState::default());
        let cell =
            StateCell::new(Current { home, state: before.clone(), catalog: Arc::default(), applied: applied.clone() });
        let after = Arc::new(state(vec![owned("a", "", 1)]));
        let committed = || Committed {
            state: after.clone(),
            catalog: Arc::default(),
            applied: applied.clone(),
            replies: Vec::new(),
        };
        for differs in [false, true] {
            let write = |before_write: &mut dyn FnMut()| {
                assert!(cell.current.try_read().is_some());
                before_write();
                assert_eq!(cell.current.try_read().is_none(), differs, "only a reader-visible change blocks readers");
                Ok((committed(), ()))
            };
            cell.publish(differs, write).unwrap();
            assert_eq!(cell.view().state, after);
        }

        let failed = cell.publish::<()>(true, |_| Err(StoreError::Io { message: "disk".into() }));
        assert!(failed.is_err());
        assert_eq!(cell.state(), after, "a failed write publishes nothing");
    }
}
