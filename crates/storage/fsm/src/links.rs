//! A replica's part in a move that links files (`docs/internals/design/0061-links.md`).
//!
//! A replica of the source keeps a view of its store at the move's mark. The node's replica of the target *stages* the
//! range from that view: it builds a closed store in `links/JOB-SHARD`, which shares its tables with the source. When
//! the target applies the entry that names the staged store, it links that store once more and switches to the result.
//!
//! # Invariants
//!
//! - A staged store is complete, durable and never changed.
//! - It stays until the replica's durable state shows that no entry can install it.
//! - The new store already counts the entry as applied. After a crash, a replica has either both or neither.

#![expect(clippy::disallowed_methods, reason = "this module manages a directory; no result of apply depends on it")]

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use drover_guards::{self as guards, Guard, Place};
use drover_mvcc::StoreError;
use drover_rafttypes::{Entry, LogId, SnapshotDir};
use drover_seams::blocking::reached;
use drover_types::{JobId, ShardId};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::apply::{Committed, Prepared};
use crate::cell::View;
use crate::codec::{link, state};
use crate::error::ApplyError;
use crate::handle::{FsmHandle, Shared, blocking};
use crate::machine::switch_store;
use crate::moving::{Link, LinkId};
use crate::state::GroupState;

/// The views that a replica keeps as a source, and the stores that it has staged as a target.
pub(crate) struct Links {
    dir: PathBuf,
    marks: Mutex<BTreeMap<JobId, View>>,
    marked: Notify,
    staged: watch::Sender<BTreeSet<LinkId>>,
    /// A repeated request waits for the first, which has taken the view.
    staging: Mutex<()>,
}

impl Links {
    /// Lists the staged stores in `dir`, and removes the remains of interrupted removals. The first link creates `dir`.
    pub fn open(dir: PathBuf) -> io::Result<Self> {
        let mut staged = BTreeSet::new();
        if dir.try_exists()? {
            for entry in fs::read_dir(&dir)? {
                let entry = entry?;
                match entry.file_name().to_str().and_then(parse_name) {
                    Some(id) => {
                        staged.insert(id);
                    }
                    None if entry.path().is_dir() => fs::remove_dir_all(entry.path())?,
                    None => {}
                }
            }
            // A killed process may have renamed a store without a sync.
            File::open(&dir)?.sync_all()?;
        }
        let staged = watch::Sender::new(staged);
        Ok(Self { dir, marks: Mutex::default(), marked: Notify::new(), staged, staging: Mutex::default() })
    }

    fn path_of(&self, id: LinkId) -> PathBuf {
        self.dir.join(format!("{}-{}", id.job.0, id.reserved.0))
    }

    fn is_staged(&self, id: LinkId) -> bool {
        self.staged.borrow().contains(&id)
    }

    /// Drops the views of the jobs that have ended in `state`.
    pub fn drop_ended_marks(&self, state: &GroupState) {
        self.marks.lock().retain(|job, _| state.moves.source(*job).is_some());
    }

    /// Drops all views. Their moves then copy rows.
    pub fn drop_marks(&self) {
        self.marks.lock().clear();
    }
}

fn parse_name(name: &str) -> Option<LinkId> {
    let (job, reserved) = name.split_once('-')?;
    Some(LinkId { job: JobId(job.parse().ok()?), reserved: ShardId(reserved.parse().ok()?) })
}

impl Shared {
    /// Keeps a view of the store, if the entry at `index` has just marked the range of `job`.
    pub(crate) fn keep_mark(&self, job: JobId, index: u64) {
        let view = self.cell.view();
        let mark = view.state.moves.source(job).and_then(|source| source.link_mark);
        if mark.is_some_and(|mark| mark.index == index) {
            self.links.marks.lock().insert(job, view);
            self.links.marked.notify_one();
        }
    }

    fn stage(&self, source: &Shared, id: LinkId) -> io::Result<bool> {
        let _alone = self.links.staging.lock();
        if self.links.is_staged(id) {
            return Ok(false);
        }
        if !self.cell.state().moves.may_link(id) {
            // The driver may now propose the entry, which this replica must be able to append after a crash too.
            self.flush()?;
            return Ok(false);
        }
        let view = source.links.marks.lock().remove(&id.job).ok_or_else(|| {
            io::Error::other("its replica of the source has restarted, installed a snapshot or waited too long")
        })?;
        let tracking = view.state.moves.source(id.job).expect("a view is kept only for a marked range").tracking();
        let env = self.dir.env();
        let scratch = SnapshotDir::new(self.dir.snapshot_path());
        let linked = env.link_range(&view.snapshot, &tracking, scratch.path()).map_err(io::Error::other)?;
        if state::decode(linked.as_deref())?.moves.source(id.job).is_none() {
            return Err(io::Error::other("the job has ended in the source"));
        }
        reached(Place::LinkBuilt);
        create_dir(&self.links.dir)?;
        env.install(scratch.path(), &self.links.path_of(id)).map_err(io::Error::other)?;
        self.links.staged.send_modify(|staged| staged.extend([id]));
        Ok(true)
    }

    /// See [`FsmHandle::commit_link`].
    pub(crate) fn commit_link(&self, id: LinkId, prepared: Prepared<'_>) -> Result<Committed, ApplyError> {
        let Prepared { state: next, catalog, applied, replies, .. } = prepared;
        let live = self.cell.load();
        let staged = self.links.path_of(id);
        let scratch = SnapshotDir::new(self.dir.snapshot_path());
        let encoded = state::encode(&next);
        self.dir.env().link_store(&staged, live.home.store(), &encoded, &applied.encode(), scratch.path())?;
        reached(Place::LinkSwitching);
        let home = self.dir.install(scratch.path(), &live.home).map_err(|error| {
            error.downcast::<StoreError>().unwrap_or_else(|error| StoreError::io("installing", &staged, &error))
        })?;
        reached(Place::LinkSwitched);
        switch_store(self, home)?;
        tracing::info!(group = %self.group, job = %id.job, "linked files installed");
        Ok(Committed { state: Arc::new(next), catalog, applied, replies })
    }

    fn remove_unused_links(&self) -> Result<(), ApplyError> {
        let state = self.cell.state();
        let staged = self.links.staged.borrow().clone();
        for id in staged.into_iter().filter(|id| !state.moves.may_link(*id)) {
            // A crash could otherwise return to a state in which the replica needs the files to append an entry.
            if guards::on(Guard::LinkOutlivesEntry) {
                self.flush()?;
            }
            self.links.staged.send_modify(|staged| staged.retain(|other| *other != id));
            self.dir.env().destroy(&self.links.path_of(id))?;
        }
        Ok(())
    }
}

/// Durably creates `dir` in a replica's directory, unless it exists.
fn create_dir(dir: &Path) -> io::Result<()> {
    match fs::create_dir(dir) {
        Err(error) if error.kind() != io::ErrorKind::AlreadyExists => Err(error),
        Ok(()) | Err(_) => File::open(dir.join(".."))?.sync_all(),
    }
}

impl FsmHandle {
    /// Stages the files of `id` from this node's replica of the `source`, which must have applied the job's mark.
    /// Returns false if that is done already or no longer useful. The work continues if the future is dropped.
    ///
    /// # Errors
    /// If the source has no view of the mark, the file system cannot link its files, or the disk fails. Both replicas
    /// keep working, and this node cannot stage the job again.
    pub async fn stage_link(&self, source: &FsmHandle, id: LinkId) -> io::Result<bool> {
        let target = Arc::clone(&self.shared);
        let source = Arc::clone(&source.shared);
        blocking(move || target.stage(&source, id)).await
    }

    /// Whether an entry that names `id` may need files that this replica has not staged. It must not log such an entry.
    pub fn lacks_link(&self, id: LinkId) -> bool {
        // The files are removed after the state has changed, so check them first.
        !self.shared.links.is_staged(id) && self.state().moves.may_link(id) && guards::on(Guard::LinkBeforeEntry)
    }

    /// Whether `entry` names files that this replica [lacks](FsmHandle::lacks_link). It then needs a snapshot.
    pub fn lacks_link_of(&self, entry: &Entry) -> bool {
        link::named_by(entry).is_some_and(|id| self.lacks_link(id))
    }

    /// Returns the last applied entry, unless the group then had a member that joined too late to stage `link`.
    pub fn last_entry_unless_joined(&self, link: &Link) -> Option<LogId> {
        let applied = self.shared.cell.load().applied;
        let has_joined =
            applied.membership.stored().membership().nodes().any(|(_, node)| node.replica >= link.next_replica);
        applied.log_id.filter(|_| !has_joined)
    }

    /// Returns the directory of the staged store of `id`, which need not exist.
    pub fn link_path(&self, id: LinkId) -> PathBuf {
        self.shared.links.path_of(id)
    }

    /// Commits a batch that has accepted the link `id`, by durably switching to a store with the staged rows. Blocks.
    ///
    /// # Errors
    /// If the staged store is missing or damaged, or the disk fails. The replica must then stop.
    pub fn commit_link(&self, id: LinkId, prepared: Prepared<'_>) -> Result<Committed, ApplyError> {
        self.shared.commit_link(id, prepared)
    }

    /// Watches the staged stores.
    pub fn staged_links(&self) -> watch::Receiver<BTreeSet<LinkId>> {
        self.shared.links.staged.subscribe()
    }

    /// Removes the staged stores that no entry can install any more. Runs on a blocking thread.
    ///
    /// # Errors
    /// If the store or the disk fails.
    pub async fn remove_unused_links(&self) -> io::Result<()> {
        self.run_maintenance(Shared::remove_unused_links).await
    }

    /// Waits until the replica keeps the view of another mark. Only one task may wait.
    pub async fn link_marked(&self) {
        self.shared.links.marked.notified().await;
    }

    /// Drops the views of all marks. A view keeps compactions from freeing deleted rows.
    pub fn drop_link_marks(&self) {
        self.shared.links.drop_marks();
    }
}
