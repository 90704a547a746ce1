//! Notes the keys that one step of a tracking connection reads and writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use bytes::Bytes;
use drover_kit::adapter::Savepoint;
use drover_types::Timestamp;
use parking_lot::Mutex;

use super::commands::{Mode, activate};
use super::table::weight;
use crate::rows::{is_inline, meta_key};
use crate::table::{Flag, Spec};
use crate::{Client, Db, Node, Reply, Result};

/// A step whose notes outgrow this ends with a flush.
const MAX_BYTES: usize = 8 << 20;

pub(crate) struct Observer {
    node: Arc<Node>,
    id: i64,
    db: u8,
    epoch: Option<Timestamp>,
    tracks_reads: bool,
    /// Whether the watcher must skip the connection's writes: for `NOLOOP`, or because [`end`] reports them.
    skips_writes: bool,
    pub step: Mutex<Step>,
}

#[derive(Default)]
pub(crate) struct Step {
    /// Whether a noted write may not have committed.
    pub is_uncertain: bool,
    has_script: bool,
    /// One for each run.
    snapshots: BTreeSet<Timestamp>,
    /// By metadata row.
    notes: BTreeMap<Bytes, Note>,
    bytes: usize,
}

#[derive(Default)]
struct Note {
    /// The key's name, and the snapshot.
    read: Option<(Bytes, Timestamp)>,
    is_written: bool,
    is_written_after_read: bool,
    expire_at: Option<Timestamp>,
}

impl Observer {
    /// Whether work on these rows must run as a job on this node, where [`Observer::note`] sees it.
    pub fn needs(&self, reads: &[Bytes], writes: Vec<Bytes>, has_script: bool) -> bool {
        self.tracks_reads && (has_script || !reads.is_empty())
            || writes.into_iter().any(|row| self.node.tracking.table.lock().has(self.id, (self.db, row)))
    }

    /// Notes a command that has run since `start`. The commands of a script come here one by one.
    pub async fn note(&self, db: &mut Db<'_>, spec: &Spec, command: &[Bytes], start: &Savepoint) -> Result<()> {
        let snapshot = db.txn.now();
        let is_read = self.tracks_reads && !spec.is_write();
        self.step.lock().snapshots.insert(snapshot);
        if spec.has(Flag::Script) {
            self.step.lock().has_script = true;
            return Ok(());
        }
        let written: BTreeSet<Bytes> = db.txn.written_since(start).cloned().collect();
        for (name, _) in Vec::from_iter(spec.keys(command)) {
            let stored = db.meta_row(name).await?;
            let is_written = written.contains(&stored);
            if !(is_read || is_written) || self.step.lock().bytes > MAX_BYTES {
                continue;
            }
            let savepoint = db.txn.savepoint();
            let row = db.txn.peek(&stored).await;
            db.txn.release(savepoint);
            let row = row?;
            let key = meta_key(name);
            let mut step = self.step.lock();
            step.bytes += if step.notes.contains_key(&key) { 0 } else { weight(name) };
            let note = step.notes.entry(key.clone()).or_default();
            note.is_written_after_read |= is_written && note.read.is_some();
            note.read = is_read.then(|| (Bytes::copy_from_slice(name), snapshot)).or(note.read.take());
            note.is_written = note.is_written || is_written;
            note.expire_at = row.as_ref().and_then(|row| row.expire_at);
            // A commit may hold other clients' writes too. A later one changes the digest if the row has the whole value.
            let is_alone = is_written && !db.txn.was_written_before_job(&stored);
            if self.skips_writes && is_alone && row.as_ref().is_none_or(is_inline) {
                let mut table = self.node.tracking.table.lock();
                let digest = table.digest(row.as_ref());
                table.own_writes.insert(((self.db, key), snapshot), (self.id, digest));
            }
        }
        Ok(())
    }
}

/// Prepares a tracking connection for the step that starts with `command`.
pub(crate) async fn begin(client: &mut Client, command: &[Bytes]) {
    let is = |at: usize, word: &str| command.get(at).is_some_and(|given| given.eq_ignore_ascii_case(word.as_bytes()));
    let settings = &mut client.tracking;
    let is_queued = client.multi.queued().is_some();
    // `EXEC` runs `CLIENT CACHING` after the reads that it is meant for.
    settings.is_caching |= is_queued && settings.mode == Some(Mode::OptIn) && is(0, "client") && is(1, "caching");
    let tracks_reads = (settings.mode == Some(Mode::OptIn)) == settings.is_caching;
    let skips_writes = settings.is_noloop || tracks_reads;
    if tracks_reads && !settings.is_active {
        activate(client, Vec::new()).await;
    }
    if client.tracking.is_active {
        let node = Arc::clone(&client.node);
        let id = client.entry.id;
        let db = client.db;
        let step = Mutex::default();
        let epoch = node.tracking.table.lock().epoch;
        client.tracking.observer = Some(Arc::new(Observer { node, id, db, epoch, tracks_reads, skips_writes, step }));
    }
}

/// Ends the step that started with the command `first`. The caller must queue the replies before any invalidation.
pub(crate) fn end(client: &mut Client, first: &str, results: &[Result<Reply>]) {
    let settings = &mut client.tracking;
    settings.is_caching &= first == "client" || results.is_empty() || client.multi.queued().is_some();
    let Some(observer) = settings.observer.take() else { return };
    let Step { is_uncertain, has_script, snapshots, notes, bytes } = std::mem::take(&mut *observer.step.lock());
    let has_failed = |result: &Result<Reply>| matches!(result, Err(_) | Ok(Reply::Error(_) | Reply::NullArray));
    let is_uncertain = is_uncertain || snapshots.len() > 1 || results.is_empty() || results.iter().any(has_failed);
    let id = observer.id;
    let mut table = client.node.tracking.table.lock();
    let commits = table.trackers.get_mut(&id).map(|tracker| std::mem::take(&mut tracker.commits)).unwrap_or_default();
    if is_uncertain && observer.skips_writes {
        table.own_writes.retain(|(_, snapshot), (author, _)| *author != id || !snapshots.contains(snapshot));
    }
    if bytes > MAX_BYTES || bytes > 0 && (table.epoch.is_none() || table.epoch != observer.epoch) {
        return table.flush(id);
    }
    // As in Valkey, `BCAST` reports the writes of the connection's scripts even with `NOLOOP`.
    let reports_writes = !settings.is_noloop || has_script && settings.mode == Some(Mode::Broadcast);
    for (row, Note { read, is_written, is_written_after_read, expire_at }) in notes {
        let key = (observer.db, row);
        let was_cached = is_written_after_read || table.has(id, key.clone());
        let mut is_stale = is_written && (is_uncertain || was_cached && reports_writes);
        if let Some((name, snapshot)) = read {
            table.add_read(id, &key, &name, snapshot);
            table.add_expiry(&key, expire_at);
            // The watcher may have passed a newer change while the command ran.
            is_stale |= table.changed_at(&key) > Some(snapshot).max(commits.get(&key).copied());
        }
        if is_stale {
            table.invalidate(&key, |other, _| other == id);
        }
    }
}
