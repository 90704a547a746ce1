//! An in-memory replacement for a group's RocksDB store. Rows use the production encoding.

use std::collections::BTreeMap;

use bytes::Bytes;
use drover_fsm::Lock;
use drover_fsm::codec::txn::TxnMarker;
use drover_fsm::moving::MovedRows;
use drover_guards::{self as guards, Guard};
use drover_mvcc::{ExportBudget, ExportChunk, GcRules, RawRow, RowChecksum, RowKind, Stored, Tracking};
use drover_types::{DataKey, Interval, JobId, LogicalKey, ShardId, Timestamp, TxnId, shard_prefix};

/// Length of the shard prefix of a physical key.
const SHARD_BYTES: usize = 8;
/// The store's tag for a participant's transaction marker (`drover_mvcc::RecordKind::TxnMarker`).
const MARKER_TAG: u8 = 3;

/// A row's kind and its key without the shard prefix.
pub type RowName = (RowKind, Bytes);

/// Rows, locks and trackers.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash)]
pub struct Rows {
    rows: BTreeMap<(ShardId, RowName), Bytes>,
    locks: BTreeMap<(ShardId, Bytes), Lock>,
    /// The rows written during each job, in log order.
    trackers: BTreeMap<(ShardId, JobId), Vec<RowName>>,
    /// The ranges currently tracked.
    tracking: Vec<Tracking>,
}

fn version_key(key: &Bytes, at: Timestamp) -> Bytes {
    let key = DataKey { shard: ShardId(0), key: LogicalKey::plain(key.clone()), commit_ts: at.raw() };
    Bytes::from(key.encode()).slice(SHARD_BYTES..)
}

/// Encodes a version as an exported row.
pub fn version_row(key: &Bytes, at: Timestamp, value: &Stored) -> RawRow {
    RawRow { kind: RowKind::Version, key: version_key(key, at), value: Some(value.encode().into()) }
}

fn marker_key(key: &Bytes, id: TxnId) -> Bytes {
    let mut name = shard_prefix(ShardId(0), key);
    name.push(MARKER_TAG);
    name.extend_from_slice(&id.0);
    Bytes::from(name).slice(SHARD_BYTES..)
}

/// The route key and the commit timestamp of a version.
fn version_of(name: &Bytes) -> (Bytes, Timestamp) {
    let physical = [&[0; SHARD_BYTES][..], name].concat();
    let DataKey { key, commit_ts, .. } = DataKey::decode(&physical).expect("the model writes these keys itself");
    (key.route_key, Timestamp::from_raw(commit_ts))
}

/// Whether the key's newest version at or below the safe point looks absent to every permitted read.
fn is_absent(value: &[u8], safe_point: Timestamp) -> bool {
    Stored::decode(value).expect("the model writes these values itself").is_absent_at(safe_point)
}

impl Rows {
    /// The versions of a key, newest first.
    pub fn versions(&self, shard: ShardId, key: &Bytes) -> impl Iterator<Item = (Timestamp, Stored)> {
        let all = self
            .rows
            .range((shard, (RowKind::Version, Bytes::new()))..)
            .take_while(move |((of, (kind, _)), _)| *of == shard && *kind == RowKind::Version);
        all.filter_map(move |((_, (_, name)), value)| {
            let (of, at) = version_of(name);
            (of == *key).then(|| (at, Stored::decode(value).expect("the model writes these values itself")))
        })
    }

    /// The newest version of a key at or below `at`.
    pub fn visible(&self, shard: ShardId, key: &Bytes, at: Timestamp) -> Option<(Timestamp, Stored)> {
        self.versions(shard, key).find(|(commit_ts, _)| *commit_ts <= at)
    }

    /// The lock on a key.
    pub fn lock(&self, shard: ShardId, key: &Bytes) -> Option<&Lock> {
        self.locks.get(&(shard, key.clone()))
    }

    /// The lowest snapshot timestamp among the locks in an interval.
    pub fn oldest_lock(&self, shard: ShardId, interval: &Interval) -> Option<Timestamp> {
        self.locks_in(shard, interval).map(|lock| lock.start_ts).min()
    }

    fn locks_in<'a>(&'a self, shard: ShardId, interval: &'a Interval) -> impl Iterator<Item = &'a Lock> {
        let inside = move |(of, key): &(ShardId, Bytes)| *of == shard && interval.contains(key);
        self.locks.iter().filter(move |(key, _)| inside(key)).map(|(_, lock)| lock)
    }

    /// Reads a participant's transaction marker.
    pub fn marker(&self, shard: ShardId, key: &Bytes, id: TxnId) -> Option<TxnMarker> {
        let bytes = self.rows.get(&(shard, (RowKind::Record, marker_key(key, id))))?;
        Some(TxnMarker::decode(bytes.clone()).expect("the model writes these records itself"))
    }

    /// Writes a version.
    pub fn put_version(&mut self, shard: ShardId, key: &Bytes, at: Timestamp, value: &Stored) {
        self.put(shard, key, (RowKind::Version, version_key(key, at)), value.encode().into());
    }

    /// Writes a participant's transaction marker.
    pub fn put_marker(&mut self, shard: ShardId, key: &Bytes, id: TxnId, marker: &TxnMarker) {
        self.put(shard, key, (RowKind::Record, marker_key(key, id)), marker.encode());
    }

    /// Removes the interval's markers for transactions with snapshots at or below `horizon`.
    pub fn forget_markers(&mut self, shard: ShardId, interval: &Interval, horizon: Timestamp) {
        self.rows.retain(|(of, (kind, key)), value| {
            let marker = || TxnMarker::decode(value.clone()).expect("the model writes these records itself");
            let row = || RawRow { kind: *kind, key: key.clone(), value: Some(value.clone()) };
            let is_there = *of == shard && *kind == RowKind::Record && row().check(interval).is_ok();
            !is_there || marker().start_ts > horizon
        });
    }

    /// Writes a row and tracks it for every job whose interval contains it, like `drover_mvcc::Batch`. All versions and
    /// markers are written here.
    fn put(&mut self, shard: ShardId, route_key: &Bytes, name: RowName, value: Bytes) {
        let old = self.rows.insert((shard, name.clone()), value.clone());
        let change = RowChecksum::of_change(name.0, &name.1, old.as_deref(), Some(&value));
        for tracking in self.tracking.iter_mut().filter(|tracking| tracking.covers(shard, route_key)) {
            self.trackers.entry((shard, tracking.job)).or_default().push(name.clone());
            tracking.rows += 1;
            tracking.bytes += (name.1.len() + value.len()) as u64;
            tracking.change = tracking.change.plus(change);
        }
    }

    /// Sets a lock. Returns whether the key was unlocked before.
    pub fn put_lock(&mut self, shard: ShardId, key: &Bytes, lock: Lock) -> bool {
        self.locks.insert((shard, key.clone()), lock).is_none()
    }

    /// Removes a lock. Returns whether there was one.
    pub fn unlock(&mut self, shard: ShardId, key: &Bytes) -> bool {
        self.locks.remove(&(shard, key.clone())).is_some()
    }

    /// The ranges currently tracked, with their counters.
    pub fn tracking(&self) -> &[Tracking] {
        &self.tracking
    }

    /// Collects all garbage that the rules allow.
    pub fn collect(&mut self, rules: &GcRules) {
        for rule in rules.0.iter().filter(|rule| !rule.pinned) {
            let mut kept = None::<Bytes>;
            let mut is_dead = false;
            self.rows.retain(|(shard, (kind, name)), value| {
                if *shard != rule.shard || *kind != RowKind::Version {
                    return true;
                }
                let (key, at) = version_of(name);
                if at > rule.safe_point || !rule.interval.contains(&key) {
                    return true;
                }
                if kept.replace(key.clone()).as_ref() != Some(&key) {
                    is_dead = is_absent(value, rule.safe_point);
                    return !is_dead;
                }
                // Drop the versions that a tombstone hides together with the tombstone.
                is_dead && !guards::on(Guard::TombstonesStay)
            });
        }
    }

    /// The rows that a copy of the interval must contain: all records, all versions above the safe point, and each
    /// key's newest version at or below it unless that is a tombstone or has expired by then. This is independent of
    /// the production export, so that the checksum validates that export.
    fn exported<'a>(
        &'a self,
        kind: RowKind,
        shard: ShardId,
        interval: &'a Interval,
        safe_point: Timestamp,
    ) -> impl Iterator<Item = RawRow> + 'a {
        let mut base: Option<Bytes> = None;
        let of_kind = self.rows.iter().filter(move |((of, (row, _)), _)| *of == shard && *row == kind);
        of_kind.filter_map(move |((_, (_, name)), value)| {
            let row = RawRow { kind, key: name.clone(), value: Some(value.clone()) };
            let Some(at) = row.check(interval).ok()? else { return Some(row) };
            if at > safe_point {
                return Some(row);
            }
            let (key, _) = version_of(name);
            let is_base = base.replace(key.clone()).as_ref() != Some(&key);
            (is_base && !is_absent(value, safe_point)).then_some(row)
        })
    }

    /// Exports the chunk after cursor `after`, using the production code with a budget of one row.
    pub fn export(
        &self,
        kind: RowKind,
        shard: ShardId,
        interval: &Interval,
        safe_point: Timestamp,
        after: &Bytes,
    ) -> ExportChunk {
        let inside = self.rows.iter().filter_map(|((of, (row, key)), value)| {
            let is_inside = || RawRow { kind, key: key.clone(), value: Some(value.clone()) }.check(interval).is_ok();
            (*of == shard && *row == kind && is_inside()).then_some((key, value))
        });
        let budget = ExportBudget { bytes: 1, scanned_bytes: 1 };
        let chunk = ExportChunk::of(inside.clone(), kind, safe_point, after, budget);
        let chunk = chunk.expect("the model writes these keys itself");
        // An empty chunk after the last row would only add states.
        let done = chunk.done || inside.into_iter().all(|(key, _)| *key <= chunk.cursor);
        ExportChunk { done, ..chunk }
    }

    /// Exports the current values of a job's tracked rows, starting at entry `from`. Also returns the next position and
    /// whether the tracker is exhausted.
    pub fn export_tracked(&self, shard: ShardId, job: JobId, from: u64, limit: usize) -> (Vec<RawRow>, u64, bool) {
        let list = self.trackers.get(&(shard, job)).map_or(&[][..], Vec::as_slice);
        let remaining = list.get(from as usize..).unwrap_or_default();
        let mut rows: Vec<RawRow> = Vec::new();
        for (kind, key) in remaining.iter().take(limit) {
            let value = self.rows.get(&(shard, (*kind, key.clone()))).cloned();
            if !rows.iter().any(|row| (row.kind, &row.key) == (*kind, key)) {
                rows.push(RawRow { kind: *kind, key: key.clone(), value });
            }
        }
        (rows, from + remaining.len().min(limit) as u64, remaining.len() <= limit)
    }

    /// The checksum of all rows exported from an interval.
    pub fn checksum(&self, shard: ShardId, interval: &Interval, safe_point: Timestamp) -> RowChecksum {
        let both = [RowKind::Version, RowKind::Record].into_iter();
        let rows = both.flat_map(|kind| self.exported(kind, shard, interval, safe_point));
        rows.fold(RowChecksum::default(), |checksum, row| {
            checksum.plus(RowChecksum::of_change(row.kind, &row.key, None, row.value.as_deref()))
        })
    }

    /// Whether there are no rows or locks.
    pub fn is_empty(&self) -> bool {
        self.rows.is_empty() && self.locks.is_empty()
    }

    /// Whether a shard holds anything.
    pub fn holds(&self, shard: ShardId) -> bool {
        self.rows.keys().any(|(of, _)| *of == shard) || self.locks.keys().any(|(of, _)| *of == shard)
    }
}

impl MovedRows for Rows {
    type Error = !;

    fn empty(&mut self, shard: ShardId, interval: &Interval) {
        let inside = |(of, (kind, key)): &(ShardId, RowName)| {
            let row = RawRow { kind: *kind, key: key.clone(), value: Some(Stored::Tombstone.encode().into()) };
            *of == shard && row.check(interval).is_ok()
        };
        self.rows.retain(|row, _| !inside(row));
        self.locks.retain(|(of, key), _| *of != shard || !interval.contains(key));
    }

    fn empty_tracker(&mut self, shard: ShardId, job: JobId) {
        self.trackers.remove(&(shard, job));
    }

    fn import(&mut self, shard: ShardId, row: &RawRow, is_new: bool) -> Result<RowChecksum, !> {
        let name = (shard, (row.kind, row.key.clone()));
        let old = match &row.value {
            Some(value) => self.rows.insert(name, value.clone()),
            None => self.rows.remove(&name),
        };
        // Like `drover_mvcc::Batch`, ignore any old value of a row that is declared new.
        let old = old.filter(|_| !is_new);
        Ok(RowChecksum::of_change(row.kind, &row.key, old.as_deref(), row.value.as_deref()))
    }

    fn is_locked(&self, shard: ShardId, interval: &Interval) -> Result<bool, !> {
        Ok(self.locks_in(shard, interval).next().is_some())
    }

    fn set_tracking(&mut self, ranges: Vec<Tracking>) {
        self.tracking = ranges;
    }
}
