//! Builds a store from hard links to the table files of another (`docs/internals/design/0061-links.md`).
//!
//! [`StoreEnv::link_range`] cuts one range out of a checkpoint. [`StoreEnv::link_store`] later gives those rows the
//! control state of the group that receives them. Neither reads or writes a table of the range, and the result keeps
//! the source's spans, so no sweep has to read it again.
//!
//! # Invariants
//!
//! - Both functions write into a scratch directory. It is a complete store only once they have returned.
//! - A file that also holds rows of other ranges stays. A range tombstone hides those rows until a compaction.

use std::fs;
use std::ops::ControlFlow;
use std::path::Path;

use bytes::Bytes;
use drover_guards::{self as guards, Guard};
use rocksdb::WriteBatch;

use crate::bounds::PhysicalRange;
use crate::engine::{Db, Family, handle};
use crate::env::StoreEnv;
use crate::error::StoreError;
use crate::format;
use crate::install::parent;
use crate::meta::{APPLIED_KEY, MetaKey, control_rows};
use crate::row::with_shard;
use crate::snapshot::StoreSnapshot;
use crate::store::GroupStore;
use crate::tracker::{Tracking, decode_entry, tracker_range};
use crate::view::{Caching, View};

impl StoreEnv {
    /// Creates a closed store in `dir` with the versions and records that `snapshot` has in a tracked range, and no
    /// other rows. `tracking` is the tracker's state in that snapshot. Commits to its store continue meanwhile.
    ///
    /// The files are newer than the snapshot, and the tracker says which of their rows to restore. Returns the encoded
    /// group state of the files. The result is usable only if that still has the tracker.
    ///
    /// # Errors
    /// If the file system cannot link files into `dir`, or the disk fails. The caller removes `dir`.
    pub fn link_range(
        &self,
        snapshot: &StoreSnapshot,
        tracking: &Tracking,
        dir: &Path,
    ) -> Result<Option<Bytes>, StoreError> {
        let source = snapshot.store();
        check_hard_links(source.dir(), dir)?;
        source.flush()?;
        source.link_into(dir)?;
        self.edit(dir, |store| {
            let mut batch = WriteBatch::default();
            if guards::on(Guard::LinkAtItsMark) {
                undo_later_writes(store.db(), snapshot, tracking, &mut batch)?;
            }
            if guards::on(Guard::LinkHasOnlyItsRange) {
                delete_other_rows(store, &PhysicalRange::new(tracking.shard, &tracking.interval), &mut batch)?;
            }
            store.write(batch, |rows, _| rows.clear())?;
            store.meta(MetaKey::GroupState)
        })
    }

    /// Creates a closed store in `dir` with the rows of `linked`, which [`StoreEnv::link_range`] has made, and the
    /// control rows of `live`. `state` and `applied` replace the encoded group state and applied state. `linked` stays
    /// unchanged, so the call can be repeated after a crash.
    ///
    /// # Errors
    /// If `linked` is missing or damaged, or the disk fails. The caller removes `dir`.
    pub fn link_store(
        &self,
        linked: &Path,
        live: &GroupStore,
        state: &[u8],
        applied: &[u8],
        dir: &Path,
    ) -> Result<(), StoreError> {
        format::require_store(linked)?;
        link_closed(linked, dir).map_err(|error| StoreError::io("linking", linked, &error))?;
        self.edit(dir, |store| {
            let meta = handle(store.db(), Family::Meta);
            let mut batch = WriteBatch::default();
            for range in control_rows() {
                batch.delete_range_cf(meta, &range.lower, &range.end());
                View::latest(live.db()).each(Family::Meta, &range, Caching::Bypass, |key, value| {
                    batch.put_cf(meta, key, value);
                    Ok(ControlFlow::<()>::Continue(()))
                })?;
            }
            batch.put_cf(meta, MetaKey::GroupState.to_bytes(), state);
            batch.put_cf(meta, APPLIED_KEY, applied);
            store.spans().set_applied(applied);
            store.write(batch, |rows, _| rows.clear())
        })
    }

    /// Opens the store in `dir` without compactions, which would rewrite the shared files. Runs `change`, flushes the
    /// store and closes it.
    fn edit<T>(&self, dir: &Path, change: impl FnOnce(&GroupStore) -> Result<T, StoreError>) -> Result<T, StoreError> {
        self.pause_compactions(parent(dir), true);
        let opened = self.open(dir);
        self.pause_compactions(parent(dir), false);
        let store = opened?;
        let result = change(&store)?;
        store.flush()?;
        Ok(result)
    }
}

/// Fails unless a file of `source` can be linked next to `dir`. RocksDB would silently copy the whole store instead.
fn check_hard_links(source: &Path, dir: &Path) -> Result<(), StoreError> {
    let probe = dir.with_extension("probe");
    let linked = fs::hard_link(source.join(format::FILE), &probe).and_then(|()| fs::remove_file(&probe));
    linked.map_err(|error| StoreError::io("creating a hard link to a file of", source, &error))
}

/// Gives each row that was tracked after `snapshot` the value that it has there.
fn undo_later_writes(
    db: &Db,
    snapshot: &StoreSnapshot,
    tracking: &Tracking,
    batch: &mut WriteBatch,
) -> Result<(), StoreError> {
    let later = tracker_range(tracking.shard, tracking.job, tracking.rows);
    View::latest(db).each(Family::Tracker, &later, Caching::Bypass, |key, entry| {
        let (_, kind, row) = decode_entry(key, entry)?;
        let row = with_shard(tracking.shard, row);
        let family = handle(db, kind.family());
        match snapshot.view(|view| view.get(kind.family(), &row))? {
            Some(value) => batch.put_cf(family, &row, &value),
            None => batch.delete_cf(family, &row),
        }
        Ok(ControlFlow::<()>::Continue(()))
    })?;
    Ok(())
}

/// Deletes all locks and trackers, and the versions and records outside `kept`. The store's memtables must be empty.
fn delete_other_rows(store: &GroupStore, kept: &PhysicalRange, batch: &mut WriteBatch) -> Result<(), StoreError> {
    let db = store.db();
    for family in [Family::Data, Family::Records, Family::Locks, Family::Tracker] {
        let Some(stored) = stored_keys(db, family)? else { continue };
        let (below, above) = match family {
            Family::Data | Family::Records => stored.around(kept),
            Family::Locks | Family::Tracker | Family::Meta => (Some(stored), None),
        };
        for range in below.into_iter().chain(above) {
            let end = range.end();
            // This drops only the files that lie wholly within the range, and none in level 0.
            db.delete_file_in_range_cf(handle(db, family), &range.lower, &end)?;
            batch.delete_range_cf(handle(db, family), &range.lower, &end);
            if family == Family::Data {
                store.spans().delete(&range);
            }
        }
    }
    Ok(())
}

/// The smallest range that covers the table files of `family`, or `None` if it has none.
fn stored_keys(db: &Db, family: Family) -> Result<Option<PhysicalRange>, StoreError> {
    let mut files = db.live_files()?;
    files.retain(|file| file.column_family_name == family.name());
    let first = files.iter().map(|file| file.start_key.as_deref().unwrap_or_default()).min();
    let last = files.iter().map(|file| file.end_key.as_deref().unwrap_or_default()).max();
    let range =
        |(first, last): (&[u8], &[u8])| PhysicalRange { lower: first.to_vec(), upper: Some([last, &[0]].concat()) };
    Ok(first.zip(last).map(range))
}

/// Duplicates a closed store. RocksDB never changes a table file, so only the others are copied.
fn link_closed(from: &Path, to: &Path) -> std::io::Result<()> {
    fs::create_dir(to)?;
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let path = entry.path();
        let duplicate = to.join(entry.file_name());
        if path.extension().is_some_and(|extension| extension == "sst") {
            fs::hard_link(path, duplicate)?;
        } else {
            fs::copy(path, duplicate)?;
        }
    }
    Ok(())
}
