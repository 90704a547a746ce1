//! The apply driver, which implements openraft's state machine.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use drover_catalog::Catalog;
use drover_guards::{self as guards, Guard, Moment, Place};
use drover_mvcc::{
    CheckpointInfo, GroupStore, KeptHistory, MetaKey, StoreEnv, TableDir, inspect_checkpoint,
    inspect_checkpoint_metadata,
};
use drover_rafttypes::{Entry, LogId, Responder, SnapshotDir, SnapshotMeta, StoredMembership, TypeConfig};
use drover_types::{GroupId, JobId};
use futures::{FutureExt, Stream, StreamExt};
use openraft::storage::{RaftLogReader, RaftSnapshotBuilder, RaftStateMachine};
use openraft::type_config::alias::SnapshotOf;
use tokio::sync::watch;

use crate::ApplyError;
use crate::apply::{Body, DecodedEntry, apply_keeping};
use crate::cell::{Current, StateCell};
use crate::codec::applied::Applied;
use crate::codec::catalog::row;
use crate::codec::entry::{Command, TimedWrite};
use crate::codec::{entry, kept, link, state, table};
use crate::comparison::Compared;
use crate::cost::{Cost, SHORT_BYTES};
use crate::crash::{MoveCrash, TxnCrash};
use crate::digest::DigestCache;
use crate::group_dir::{GroupDir, LINKS, StoreHome, TABLES};
use crate::handle::{FsmHandle, Shared, blocking, gc_rules};
use crate::links::Links;
use crate::omitted::OmittedCommands;
use crate::ownership::log_writes;
use crate::state::GroupState;

/// The maximum number of entries in a write batch.
const BATCH_ENTRIES: usize = 256;
/// A write batch is closed once its cost reaches this many bytes.
const BATCH_BYTES: usize = 4 << 20;

const _: () = assert!(entry::FORMAT > 0 && BATCH_ENTRIES > 0);

type WriteObserver = Box<dyn Fn(&[TimedWrite]) + Send + Sync>;

/// The openraft state machine of one replica. It applies a short batch directly on openraft's task, because a batch
/// only writes to memory and does not sync. A long batch runs on a blocking thread, so that it delays no heartbeat.
/// If a lookup of a short batch needs the disk, the store hands the worker off.
pub struct FsmStateMachine {
    shared: Arc<Shared>,
    omitted: OmittedCommands,
    observer: WriteObserver,
}

impl FsmStateMachine {
    /// Opens or creates the replica of `group` in `dir`. Only one instance may have the directory open at a time.
    /// Blocks on I/O.
    ///
    /// # Errors
    /// If the file system or the store fails, or the directory belongs to another group. Nothing was changed.
    pub fn open(env: StoreEnv, dir: &Path, group: GroupId) -> io::Result<(Self, FsmHandle)> {
        let tables = dir.join(TABLES);
        let links = dir.join(LINKS);
        let (dir, home) = GroupDir::open(env, dir)?;
        let current = load(group, home)?;
        let shared = Arc::new(Shared {
            group,
            dir,
            tables: Arc::new(TableDir::open(tables)?),
            links: Links::open(links)?,
            durable_imports: Default::default(),
            digests: DigestCache::default(),
            compared: Compared::load(current.home.store())?.into(),
            apply_time: Default::default(),
            verification: Default::default(),
            catalog: watch::Sender::new(Arc::clone(&current.catalog)),
            applied: watch::Sender::new(current.applied.log_id),
            flushed: watch::Sender::new(current.applied.log_id),
            failure: watch::Sender::new(None),
            grade: Default::default(),
            fatal: watch::Sender::new(None),
            divergence: watch::Sender::new(None),
            cell: StateCell::new(current),
        });
        let observer: WriteObserver = Box::new(|_| ());
        Ok((Self { shared: Arc::clone(&shared), omitted: OmittedCommands::default(), observer }, FsmHandle { shared }))
    }

    /// Makes apply read an entry from `log` if it arrives with an empty command.
    pub fn read_omitted_commands_from(&mut self, log: impl RaftLogReader<TypeConfig> + Clone) {
        self.omitted = OmittedCommands::in_log(log);
    }

    /// Shows `observer` the writes of each entry before it is applied. It must not block.
    pub fn observe_writes(&mut self, observer: impl Fn(&[TimedWrite]) + Send + Sync + 'static) {
        self.observer = Box::new(observer);
    }

    /// Applies one batch of entries and replies to their proposers.
    fn apply_entries(shared: &Arc<Shared>, pending: Pending) -> Result<(), ApplyError> {
        drover_seams::blocking::reached(Place::ApplyBegun);
        let current = shared.cell.load();
        let store = current.home.store();
        pending.trigger_crash_points();
        let kept = store.kept();
        let Current { state, catalog, applied, .. } = &current;
        let holders = Arc::clone(&shared.cell.holders.lock().0);
        let mut prepared = apply_keeping(store, state, catalog, applied, &pending.entries, &pending.kept, holders)?;
        // Ingest before the batch records the entry as applied. A crash in between replays the entry, which is
        // harmless. In the other order, a crash could leave an applied entry without its rows.
        if let Some((table, interval)) = prepared.table.take() {
            shared.ingest(&table, &interval)?;
        }
        if let Some(accepted) = prepared.ingestion.take() {
            shared.ingest_new(&accepted)?;
        }
        // Log before publishing, so that these lines precede those of any task that acts on the change.
        prepared.changes.iter().for_each(|change| change.log(shared.group));
        log_writes(shared.group, &pending.entries, &prepared.replies);
        if store.is_write_stalled() {
            // Wait out the write stall before locking readers out, and without blocking other tasks. Only this group
            // waits.
            drover_seams::blocking::here(|| store.wait_until_writable())?;
        }
        let committed = match prepared.take_link() {
            Some(id) => shared.commit_link(id, prepared)?,
            None => shared.cell.commit_batch(prepared)?,
        };
        // Publish the new state before changing the rules of garbage collection. A read rechecks the published safe
        // point to detect that its rows may have been collected.
        if committed.state.owned != current.state.owned
            || !pinned(&committed.state).eq(pinned(&current.state))
            || store.kept() != kept
        {
            store.set_gc(gc_rules(&committed.state));
            shared.links.drop_ended_marks(&committed.state);
        }
        if pending.entries.iter().any(DecodedEntry::frees_records) {
            shared.cell.due.rescan();
        }
        // Take views before the next batch is applied, so that every replica hashes or links the state at one index.
        for entry in &pending.entries {
            match entry.admitted() {
                Some(Command::TakeDigest { .. }) => shared.take_digest(entry.log_id.index, shared.cell.view()),
                Some(Command::DigestSpan(cursor)) => shared.digest_span(entry.log_id.index, cursor.clone()),
                Some(Command::RecordComparison(comparison)) => shared.note_comparison(comparison),
                Some(Command::Move(command)) if entry.marks_link() => shared.keep_mark(command.job, entry.log_id.index),
                _ => {}
            }
        }
        // Publish the catalog and the applied index before replying. A proposer that reads either after its reply must
        // see the effect of its own entry.
        shared.publish_catalog(&committed.catalog);
        shared.applied.send_replace(committed.applied.log_id);
        for (responder, reply) in pending.responders.into_iter().zip(committed.replies) {
            if let Some(responder) = responder {
                responder.send(reply);
            }
        }
        Ok(())
    }

    /// Applies entries in batches until the stream ends.
    async fn apply_all<S>(&self, mut entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<(Entry, Option<Responder>)>> + Unpin + Send,
    {
        let mut next = entries.next().await;
        while let Some(item) = next.take() {
            let mut pending = Pending::default();
            let (entry, responder) = item?;
            pending.push(entry, responder).await?;
            // Batch only the entries that are ready. Never wait for more while holding unapplied ones.
            while !pending.is_closed()
                && let Some(Some(item)) = entries.next().now_or_never()
            {
                let (entry, responder) = item?;
                // An entry with a table file is a batch of its own. The file is ingested before the batch is written,
                // so it would otherwise overtake the earlier entries of that batch. A link replaces the store.
                if table::named_by(&entry).is_some() || link::named_by(&entry).is_some() {
                    next = Some(Ok((entry, responder)));
                    break;
                }
                pending.push(entry, responder).await?;
            }
            for entry in &pending.entries {
                if let Body::Command { command: Command::Write(writes), .. } = &entry.body {
                    (self.observer)(writes);
                }
            }
            // A full batch is part of a backlog, which is long as a whole.
            if pending.cost.is_long() || pending.entries.len() >= BATCH_ENTRIES {
                let shared = Arc::clone(&self.shared);
                blocking(move || Self::apply_entries(&shared, pending)).await?;
            } else {
                Self::apply_entries(&self.shared, pending)?;
            }
            if next.is_none() {
                next = entries.next().await;
            }
        }
        Ok(())
    }
}

/// Returns the jobs whose ranges are pinned against garbage collection.
fn pinned(state: &GroupState) -> impl Iterator<Item = JobId> {
    state.moves.sources.iter().map(|source| source.job)
}

/// The entries of a batch and their responders.
#[derive(Default)]
struct Pending {
    entries: Vec<DecodedEntry>,
    kept: BTreeMap<u64, KeptHistory>,
    /// For each entry that this replica proposed, its responder.
    responders: Vec<Option<Responder>>,
    cost: Cost,
}

impl Pending {
    async fn push(&mut self, entry: Entry, responder: Option<Responder>) -> io::Result<()> {
        let encoded = match &entry.payload {
            drover_rafttypes::Payload::Normal(command) => command.0.clone(),
            _ => bytes::Bytes::new(),
        };
        let bytes = encoded.len();
        let entry = match bytes > SHORT_BYTES {
            true => blocking(move || DecodedEntry::decode(entry)).await?,
            false => DecodedEntry::decode(entry)?,
        };
        self.kept.extend(kept::decode(&entry, &encoded)?.map(|kept| (entry.log_id.index, kept)));
        self.cost.add(&entry, bytes);
        self.entries.push(entry);
        self.responders.push(responder);
        Ok(())
    }

    /// Triggers armed crash points, but only on the proposing replica: no other replica has a responder for the entry.
    fn trigger_crash_points(&self) {
        for (entry, _) in self.entries.iter().zip(&self.responders).filter(|(_, responder)| responder.is_some()) {
            let Body::Command { command, .. } = &entry.body else { continue };
            match command {
                Command::Write(writes) => {
                    writes.iter().for_each(|write| TxnCrash::trigger(&write.op.kind, Moment::Committed));
                }
                Command::Move(step) => MoveCrash::of(&step.step).at(Moment::Committed),
                Command::Catalog(command) => MoveCrash::in_catalog(&command.kind).at(Moment::Committed),
                _ => {}
            }
        }
    }

    /// Whether the batch is complete. A digest or a link covers the state right after its entry, so that ends the batch.
    fn is_closed(&self) -> bool {
        self.entries.len() >= BATCH_ENTRIES
            || self.cost.bytes >= BATCH_BYTES
            || self.entries.last().is_some_and(DecodedEntry::is_applied_alone)
            || self.entries.last().is_some_and(DecodedEntry::marks_link)
            || self.entries.last().is_some_and(DecodedEntry::takes_digest) && guards::on(Guard::DigestEndsBatch)
    }
}

impl RaftStateMachine<TypeConfig> for FsmStateMachine {
    type SnapshotData = SnapshotDir;
    type SnapshotBuilder = FlushReporter;

    async fn applied_state(&mut self) -> io::Result<(Option<LogId>, StoredMembership)> {
        let applied = self.shared.cell.load().applied;
        Ok((applied.log_id, applied.membership.stored().clone()))
    }

    #[expect(clippy::disallowed_methods, reason = "times apply from outside, for statistics")]
    async fn apply<S>(&mut self, entries: S) -> io::Result<()>
    where
        S: Stream<Item = io::Result<(Entry, Option<Responder>)>> + Unpin + Send,
    {
        let began = Instant::now();
        let applied = self.apply_all(std::pin::pin!(self.omitted.restore(entries))).await;
        *self.shared.apply_time.lock() += began.elapsed();
        self.shared.report_if_failed(applied)
    }

    async fn get_snapshot_builder(&mut self) -> FlushReporter {
        FlushReporter { shared: Arc::clone(&self.shared) }
    }

    async fn get_current_snapshot(&mut self) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotDir>>> {
        let shared = Arc::clone(&self.shared);
        let made = blocking(move || checkpoint(&shared)).await;
        self.shared.report_if_failed(made)
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, snapshot: SnapshotDir) -> io::Result<()> {
        let shared = Arc::clone(&self.shared);
        let meta = meta.clone();
        let installed = blocking(move || install(&shared, &meta, &snapshot)).await;
        self.shared.report_if_failed(installed)
    }
}

/// Loads the state to publish from an open store.
fn load(group: GroupId, home: Arc<StoreHome>) -> Result<Current, ApplyError> {
    let store: &GroupStore = home.store();
    let applied = Applied::decode(group, store.applied_state()?.as_deref())?;
    let state = state::decode(store.meta(MetaKey::GroupState)?.as_deref())?;
    store.set_gc(gc_rules(&state));
    store.set_opened_at(state.max_commit_ts);
    let rows = store.catalog_rows()?.into_iter().map(|(name, value)| row::decode(&name, value));
    let catalog = Catalog::from_rows(rows.collect::<Result<Vec<_>, _>>()?)
        .map_err(|error| ApplyError::Corrupt { what: "catalog", why: error.to_string() })?;
    Ok(Current { state: Arc::new(state), catalog: Arc::new(catalog), applied, home })
}

/// Creates a checkpoint, with metadata read from the checkpoint itself. Returns `None` if nothing has been applied.
fn checkpoint(shared: &Shared) -> io::Result<Option<SnapshotOf<TypeConfig, SnapshotDir>>> {
    let current = shared.cell.load();
    if current.applied.log_id.is_none() {
        return Ok(None);
    }
    let dir = SnapshotDir::new(shared.dir.snapshot_path());
    let contained = current.home.store().checkpoint(dir.path()).map_err(io::Error::other)?;
    // Apply may have advanced since `current` was loaded, so only the checkpoint knows its own position.
    let contained = Applied::decode(shared.group, contained.as_deref())?;
    shared.raise_flushed(contained.log_id);
    Ok(Some(SnapshotOf::<TypeConfig, SnapshotDir> { meta: contained.snapshot_meta(), snapshot: dir }))
}

/// Replaces the live store with a received checkpoint.
fn install(shared: &Shared, meta: &SnapshotMeta, snapshot: &SnapshotDir) -> io::Result<()> {
    let live = shared.cell.load();
    let inspected = match snapshot.has_checked_tables() {
        true => inspect_checkpoint_metadata(snapshot.path()),
        false => inspect_checkpoint(snapshot.path()),
    };
    let CheckpointInfo { applied_state, files, bytes, rows } = inspected.map_err(io::Error::other)?;
    let contained = Applied::decode(shared.group, applied_state.as_deref())?;
    // Validate before switching stores, so that a bad snapshot leaves the live store intact.
    check_snapshot(&live.applied, &contained, meta)?;
    let next = switch_store(shared, shared.dir.install(snapshot.path(), &live.home)?)?;
    let log_id = next.applied.log_id;
    shared.publish_catalog(&next.catalog);
    shared.applied.send_replace(log_id);
    tracing::info!(group = %shared.group, snapshot = ?log_id, files, bytes, rows, "snapshot installed");
    Ok(())
}

/// Makes readers and apply use a store that was just installed. The caller publishes its catalog and applied log id.
pub(crate) fn switch_store(shared: &Shared, home: Arc<StoreHome>) -> Result<Current, ApplyError> {
    let next = load(shared.group, home)?;
    *shared.compared.lock() = Compared::load(next.home.store())?;
    shared.raise_flushed(next.applied.log_id);
    shared.links.drop_marks();
    drop(shared.cell.replace(next.clone()));
    Ok(next)
}

/// Refuses a checkpoint that does not match its metadata or would move the replica backwards.
fn check_snapshot(live: &Applied, contained: &Applied, meta: &SnapshotMeta) -> io::Result<()> {
    let refuse = |why: String| Err(io::Error::new(io::ErrorKind::InvalidData, why));
    if contained.snapshot_meta() != *meta && guards::on(Guard::SnapshotAsAnnounced) {
        return refuse(format!(
            "the snapshot holds {:?} and was announced as {:?}; nothing was changed",
            contained.log_id, meta.last_log_id
        ));
    }
    if contained.log_id < live.log_id && guards::on(Guard::SnapshotNotBack) {
        return refuse(format!(
            "the snapshot ends at {:?}, this replica has applied {:?}; nothing was changed",
            contained.log_id, live.log_id
        ));
    }
    Ok(())
}

/// openraft's snapshot builder. It flushes the store and reports the last durable entry, so that openraft can purge the
/// log up to it. [`FsmStateMachine`] creates snapshots for followers on demand, in `get_current_snapshot`.
pub struct FlushReporter {
    shared: Arc<Shared>,
}

impl RaftSnapshotBuilder<TypeConfig> for FlushReporter {
    type SnapshotData = SnapshotDir;

    /// The returned directory does not exist, because openraft uses only the metadata.
    async fn build_snapshot(&mut self) -> io::Result<SnapshotOf<TypeConfig, SnapshotDir>> {
        let shared = Arc::clone(&self.shared);
        let durable = match guards::on(Guard::PurgeBehindFlush) {
            true => {
                let flushed = blocking(move || shared.flush()).await;
                self.shared.report_if_failed(flushed)?
            }
            false => shared.cell.load().applied,
        };
        let snapshot = SnapshotDir::new(self.shared.dir.snapshot_path());
        Ok(SnapshotOf::<TypeConfig, SnapshotDir> { meta: durable.snapshot_meta(), snapshot })
    }
}

#[cfg(test)]
mod tests {
    use drover_rafttypes::decode_log_id;
    use drover_wire::proto::storage::v1 as pb;

    use super::*;

    #[test]
    fn a_mismatched_or_older_snapshot_is_refused() {
        let at = |index| Applied {
            log_id: Some(decode_log_id(&pb::LogId { term: 1, index })),
            ..Applied::nothing(GroupId(1))
        };
        let nothing = Applied::nothing(GroupId(1));
        let table = [
            ("into an empty replica", &nothing, at(5), at(5), true),
            ("into a lagging replica", &at(4), at(5), at(5), true),
            ("again", &at(5), at(5), at(5), true),
            ("back", &at(6), at(5), at(5), false),
            ("announced higher than it is", &nothing, at(5), at(6), false),
            ("announced lower than it is", &nothing, at(5), at(4), false),
        ];
        for (case, live, contained, announced, accepted) in table {
            assert_eq!(check_snapshot(live, &contained, &announced.snapshot_meta()).is_ok(), accepted, "{case}");
        }
    }
}
