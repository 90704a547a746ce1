//! Replays each whole log, committed or not, onto a copy of its store.
//!
//! Damage costs as little as possible: a store without its log is used as it is, and a log that was never purged
//! replaces its store.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use drover_catalog::Catalog;
use drover_datadir::durable::create_dir_all;
use drover_datadir::offline::{self, GROUPS, RAFTLOG, REVERTED};
use drover_datadir::untrusted::{Cause, Untrusted};
use drover_fsm::{
    Applied, ApplyError, DecodedEntry, FsmHandle, FsmStateMachine, GroupState, LINKS, TABLES, apply_batch,
};
use drover_mvcc::{GcRules, GroupStore, StoreEnv, StoreEnvOptions, StoreError, inspect_checkpoint};
use drover_raftlog::{LogDir, LogOptions, NodeLog};
use drover_types::{GroupId, ReplicaId};
use openraft::storage::{RaftLogReader, RaftLogStorage};
use tokio::runtime::Runtime;

use super::{SCRATCH, files};
use crate::inspection::{Fault, Position};

/// The copy of the log, within the scratch directory.
const LOG_COPY: &str = "old-raftlog";

/// An open copy of a replica.
pub struct Replayed {
    pub store: Arc<GroupStore>,
    env: StoreEnv,
    /// Only for its files. The replay does not publish its state there.
    fsm: FsmHandle,
    pub state: Arc<GroupState>,
    pub catalog: Arc<Catalog>,
    pub applied: Applied,
    /// See [`crate::Replica::complete`].
    pub complete: bool,
    pub diverged: bool,
}

impl Replayed {
    pub fn position(&self) -> Option<Position> {
        self.applied.log_id.map(|id| Position { term: *id.leader_id, index: id.index })
    }

    pub fn resume_compactions(&self) -> Result<(), StoreError> {
        self.env.pause_compactions(self.store.dir().parent().expect("a store is in its replica's directory"), false);
        self.store.update_compactions()
    }

    pub fn apply(&mut self, entries: &[DecodedEntry]) -> Result<(), ApplyError> {
        let fsm = self.fsm.clone();
        for batch in entries.chunk_by(|one, next| !one.is_applied_alone() && !next.is_applied_alone()) {
            // If a link replaces the store, the old one is removed when this call returns.
            fsm.with_store(|store| self.apply_to(store, batch))?;
        }
        Ok(())
    }

    fn apply_to(&mut self, store: &GroupStore, batch: &[DecodedEntry]) -> Result<(), ApplyError> {
        let mut prepared = apply_batch(store, &self.state, &self.catalog, &self.applied, batch)?;
        if let Some(table) = prepared.take_table() {
            self.fsm.tables().ingest(table, store)?;
        }
        let committed = match prepared.take_link() {
            Some(id) => {
                // As with the store itself, corrupt files must not become the source of all other replicas.
                inspect_checkpoint(&self.fsm.link_path(id))?;
                self.fsm.commit_link(id, prepared)?
            }
            None => prepared.commit()?,
        };
        self.store = self.fsm.store();
        self.state = committed.state;
        self.catalog = committed.catalog;
        self.applied = committed.applied;
        Ok(())
    }
}

pub struct Replayer {
    root: PathBuf,
    env: StoreEnv,
    log: Option<NodeLog>,
    untrusted: Untrusted,
    pub runtime: Runtime,
    pub replicas: BTreeMap<GroupId, ReplicaId>,
    pub faults: Vec<Fault>,
}

impl Replayer {
    /// Empties the scratch directory of the locked `root`, and opens a copy of the log there.
    pub fn open(root: &Path) -> io::Result<Self> {
        files::remove(&root.join(SCRATCH))?;
        [root.join(SCRATCH), root.join(SCRATCH).join(GROUPS)].iter().try_for_each(|dir| create_dir_all(dir))?;
        let env = StoreEnv::new(StoreEnvOptions::default()).map_err(io::Error::other)?;
        let runtime = tokio::runtime::Builder::new_current_thread().build()?;
        let untrusted = Untrusted::open(root)?;
        let replicas = BTreeMap::new();
        let mut this = Self { root: root.to_owned(), env, log: None, untrusted, runtime, replicas, faults: Vec::new() };
        this.log = this.tolerate(None, "its Raft log is unusable, so only flushed rows survive", open_log(root))?;
        let uncounted = "its replicas count towards no majority";
        this.replicas = match this.tolerate(None, uncounted, offline::replicas(root))? {
            Some(replicas) => replicas,
            None => {
                let names = files::list(&root.join(GROUPS))?;
                names.iter().filter_map(|name| Some((name.to_str()?.parse().ok()?, ReplicaId::default()))).collect()
            }
        };
        for (group, id) in this.untrusted.kept().into_iter().rev() {
            this.replicas.entry(group).or_insert(id);
        }
        for (group, ..) in this.untrusted.forks() {
            let message =
                format!("it keeps a forked copy of group {group}, whose writes docs/operating/forks.md exports");
            this.faults.push(Fault { group: Some(group), message });
        }
        if root.join(REVERTED).try_exists()? || root.join(offline::OUTDATED).try_exists()? {
            let message = format!("{uncounted}: its Raft log was lost, damaged or restored from an older copy");
            this.faults.push(Fault { group: None, message });
        }
        Ok(this)
    }

    pub fn copy_of(&self, group: GroupId) -> PathBuf {
        self.root.join(SCRATCH).join(GROUPS).join(group.to_string())
    }

    /// Replays the node's replica, or else the newest one that it has set aside. Returns `None` if none is usable.
    pub fn replay(&mut self, group: GroupId) -> io::Result<Option<Replayed>> {
        let kept = self.untrusted.kept();
        let held = self.replicas.get(&group).copied().filter(|id| !kept.contains(&(group, *id)));
        let older = kept.iter().rev().filter(|(other, _)| *other == group).map(|(_, id)| *id);
        for id in held.into_iter().chain(older) {
            let dir = match Some(id) == held {
                true => self.root.join(GROUPS).join(group.to_string()),
                false => self.untrusted.files(group, id),
            };
            let Some(mut replica) = self.replay_from(&dir, group)? else { continue };
            let mark = self.untrusted.get(group, id);
            if let Some(mark) = mark.filter(|mark| mark.cause != Cause::Damaged || Some(id) != held) {
                replica.complete = false;
                replica.diverged = matches!(mark.cause, Cause::Diverged | Cause::Forked);
                let message = format!("its copy of group {group} was taken out of service: {}", mark.why);
                self.faults.push(Fault { group: Some(group), message });
            }
            return Ok(Some(replica));
        }
        Ok(None)
    }

    fn replay_from(&mut self, dir: &Path, group: GroupId) -> io::Result<Option<Replayed>> {
        files::remove(&self.copy_of(group))?;
        let copied = files::checkpoint(dir, &self.copy_of(group));
        let stored = copied.and_then(|()| self.open_copy(group));
        let stored = self.tolerate(Some(group), &format!("the store of group {group} is unusable"), stored)?;
        let mut replica = stored.map_or_else(|| self.without_store(group), Ok)?;
        if let Some(log) = &self.log {
            let replayed = self.runtime.block_on(catch_up(log, &mut replica));
            let replayed =
                self.tolerate(Some(group), &format!("the log of group {group} cannot be replayed"), replayed)?;
            replica.complete = replayed.is_some() && self.faults.iter().all(|fault| fault.group.is_some());
        }
        Ok(replica.position().map(|_| replica))
    }

    pub fn empty(&self, group: GroupId) -> io::Result<Replayed> {
        files::remove(&self.copy_of(group))?;
        self.open_copy(group)
    }

    /// Like [`Self::empty`], but keeps the table files and the linked files, which belong to the log.
    fn without_store(&mut self, group: GroupId) -> io::Result<Replayed> {
        files::remove(&self.copy_of(group))?;
        for name in [TABLES, LINKS] {
            let dir = self.root.join(GROUPS).join(group.to_string()).join(name);
            if dir.is_dir() {
                let copied = files::checkpoint(&dir, &self.copy_of(group).join(name));
                self.tolerate(Some(group), &format!("the table files of group {group} are unusable"), copied)?;
            }
        }
        self.open_copy(group)
    }

    fn open_copy(&self, group: GroupId) -> io::Result<Replayed> {
        // The copy shares its tables with the original, so a compaction would take space and free none.
        self.env.pause_compactions(&self.copy_of(group), true);
        let (_, fsm) = FsmStateMachine::open(self.env.clone(), &self.copy_of(group), group)?;
        let store = fsm.store();
        let state = fsm.state();
        let catalog = fsm.catalog().borrow().clone();
        store.set_gc(GcRules(Vec::new()));
        // A digest reads every block, so a corrupt store never becomes the source of all other replicas.
        store.snapshot().digest(&[], &[]).map_err(io::Error::other)?;
        let applied = Applied::decode(group, store.durable_applied_state().as_deref())?;
        let env = self.env.clone();
        Ok(Replayed { store, env, fsm, state, catalog, applied, complete: false, diverged: false })
    }

    /// Records damage as a fault, and passes on other errors.
    fn tolerate<T>(&mut self, group: Option<GroupId>, effect: &str, result: io::Result<T>) -> io::Result<Option<T>> {
        match result {
            Err(error) if is_damage(&error) => {
                // Name the original files, and cut off the advice, which assumes a majority.
                let cause = error.to_string().replace(&format!("{SCRATCH}/"), "").replace(LOG_COPY, RAFTLOG);
                let cause = cause.split("; ").next().unwrap_or_default().trim_end().trim_end_matches('.');
                self.faults.push(Fault { group, message: format!("{effect}: {cause}") });
                Ok(None)
            }
            result => result.map(Some),
        }
    }
}

/// Whether the files are at fault. A full disk, a missing permission or a newer format must not discard a replica.
fn is_damage(error: &io::Error) -> bool {
    // RocksDB gives the system's error only as text, and may call any failure to open a file corruption.
    let mentions = |causes: &[&str]| causes.iter().any(|cause| error.to_string().contains(cause));
    if mentions(&["Permission denied", "Too many open files", "No space left"]) {
        return false;
    }
    let store = error.get_ref().and_then(|inner| match inner.downcast_ref() {
        Some(ApplyError::Store(error)) => Some(error),
        Some(_) | None => inner.downcast_ref(),
    });
    matches!(store, Some(StoreError::Corruption { .. } | StoreError::BadRow { .. } | StoreError::NotAStore { .. }))
        || matches!(error.kind(), ErrorKind::InvalidData | ErrorKind::NotFound | ErrorKind::UnexpectedEof)
        || mentions(&["Input/output error", "No such file"])
}

fn open_log(root: &Path) -> io::Result<NodeLog> {
    let copy = root.join(SCRATCH).join(LOG_COPY);
    files::checkpoint(&root.join(RAFTLOG), &copy)?;
    match NodeLog::inspect(&copy)? {
        LogDir::Nothing => Err(io::Error::new(ErrorKind::NotFound, "the DURABLE file is missing")),
        LogDir::Unused | LogDir::Used => Ok(NodeLog::open(&copy, LogOptions::default())?),
    }
}

async fn catch_up(log: &NodeLog, replica: &mut Replayed) -> io::Result<()> {
    let mut log = log.group(replica.applied.group);
    let last = log.get_log_state().await?.last_log_id;
    let mut reader = log.get_log_reader().await;
    if last.is_none() && replica.applied.log_id.is_some() {
        return Err(io::Error::new(ErrorKind::NotFound, "it is empty"));
    }
    // Compare terms too: a snapshot supersedes the longer log of an older term.
    while replica.applied.log_id < last {
        let next = replica.applied.log_id.map_or(0, |id| id.index + 1);
        let entries = reader.limited_get_log_entries(next, u64::MAX).await?;
        if entries.is_empty() {
            return Err(io::Error::new(ErrorKind::NotFound, format!("entry {next} was purged")));
        }
        replica.apply(&entries.into_iter().map(DecodedEntry::decode).collect::<Result<Vec<_>, _>>()?)?;
    }
    Ok(())
}
