//! Which connections of a node may cache which keys. It does no I/O.

use std::collections::{BTreeMap, VecDeque};
use std::hash::{BuildHasher, RandomState};

use bytes::Bytes;
use drover_kit::adapter::Row;
use drover_types::{Interval, KeyspaceId, Timestamp, memcomparable};

use super::expiries::Expiries;
use super::tracker::Tracker;
use super::{ENTRY_BYTES, Key};
use crate::rows::{KEPT_BYTES, is_short_form, meta_key, with_prefix};

/// The most memory for tracked keys, and again for expiries.
const MAX_BYTES: usize = 64 << 20;
const SLOTS: usize = 16 << 10;

#[derive(Default)]
pub(crate) struct Table {
    /// By the connection's id.
    pub(super) trackers: BTreeMap<i64, Tracker>,
    /// The oldest snapshot at which each connection has read a key.
    readers: BTreeMap<(Key, i64), Timestamp>,
    bytes: usize,
    /// The prefixes of the connections in `BCAST` mode, with the time at which they were added.
    pub(super) prefixes: BTreeMap<i64, Vec<(Bytes, Timestamp)>>,
    /// The writes to keep from their authors: by key and snapshot, the connection and the digest of the row.
    pub(super) own_writes: BTreeMap<(Key, Timestamp), (i64, u64)>,
    /// When the watcher started. `None` while it is interrupted.
    pub(super) epoch: Option<Timestamp>,
    pub(super) databases: BTreeMap<u8, Database>,
    /// The earliest expiry that did not fit. The watcher restarts there.
    pub(super) horizon: Option<Timestamp>,
    hasher: RandomState,
}

pub(super) struct Database {
    pub keyspace: KeyspaceId,
    /// The timestamp of the latest change or progress of the watcher.
    pub now: Timestamp,
    /// The ranges whose expiries are not yet known, each with the snapshot to scan.
    pub unscanned: VecDeque<(Interval, Timestamp)>,
    /// The latest change of any row with the same hash.
    changes: Vec<Timestamp>,
    expiries: Expiries,
}

impl Table {
    pub(super) fn start(&mut self, now: Timestamp, keyspaces: impl Iterator<Item = (u8, KeyspaceId)>) {
        for (db, keyspace) in keyspaces {
            let (unscanned, expiries) = Default::default();
            self.databases.insert(db, Database { keyspace, now, unscanned, changes: vec![now; SLOTS], expiries });
        }
        self.epoch = Some(now);
        for (id, prefixes) in std::mem::take(&mut self.prefixes) {
            prefixes.into_iter().for_each(|(prefix, since)| self.add_prefix(id, prefix, since));
        }
    }

    /// Forgets what the watcher has reported, and flushes the connections that may cache a key.
    pub(super) fn interrupt(&mut self) {
        (self.epoch, self.databases, self.own_writes, self.horizon) = Default::default();
        let caching = self.trackers.iter().filter(|(id, tracker)| tracker.bytes > 0 || self.prefixes.contains_key(*id));
        Vec::from_iter(caching.map(|(id, _)| *id)).into_iter().for_each(|id| self.flush(id));
    }

    pub(super) fn flush(&mut self, id: i64) {
        self.forget_all(id);
        self.trackers.get(&id).into_iter().for_each(|tracker| tracker.mailbox.push(None));
    }

    pub(super) fn remove(&mut self, id: i64) {
        self.forget_all(id);
        self.trackers.remove(&id);
        self.prefixes.remove(&id);
    }

    pub(super) fn add_prefix(&mut self, id: i64, prefix: Bytes, since: Timestamp) {
        if !self.prefixes.values().flatten().any(|(known, _)| prefix.starts_with(known)) {
            let range = with_prefix(&prefix[..prefix.len().min(KEPT_BYTES)]);
            self.databases.values_mut().for_each(|db| db.unscanned.push_back((range.clone(), db.now)));
        }
        self.prefixes.entry(id).or_default().push((prefix, since));
    }

    pub(super) fn add_read(&mut self, id: i64, key: &Key, name: &Bytes, snapshot: Timestamp) {
        let Some(tracker) = self.trackers.get_mut(&id).filter(|_| !self.prefixes.contains_key(&id)) else { return };
        if tracker.names.insert(key.clone(), name.clone()).is_none() {
            tracker.bytes += weight(name);
            self.bytes += weight(name);
            self.readers.insert((key.clone(), id), snapshot);
        }
        while self.bytes > MAX_BYTES {
            let (&largest, _) = self.trackers.iter().max_by_key(|(_, tracker)| tracker.bytes).expect("one has keys");
            self.flush(largest);
        }
    }

    pub(super) fn add_expiry(&mut self, (db, row): &Key, at: Option<Timestamp>) {
        let Some((Database { expiries, .. }, at)) = self.databases.get_mut(db).zip(at) else { return };
        expiries.add(row, at);
        while self.databases.values().map(|db| db.expiries.bytes).sum::<usize>() > MAX_BYTES {
            let largest = self.databases.values_mut().max_by_key(|db| db.expiries.bytes).expect("one has expiries");
            self.horizon = largest.expiries.pop_latest().into_iter().chain(self.horizon).min();
        }
    }

    /// Whether a connection may cache a key.
    pub(super) fn has(&self, id: i64, key: Key) -> bool {
        self.prefixes.contains_key(&id) || self.readers.contains_key(&(key, id))
    }

    /// An upper bound on the timestamp of the key's latest change that the watcher has passed.
    pub(super) fn changed_at(&self, (db, row): &Key) -> Option<Timestamp> {
        Some(self.databases.get(db)?.changes[self.hasher.hash_one(row) as usize % SLOTS])
    }

    pub(super) fn digest(&self, row: Option<&Row>) -> u64 {
        self.hasher.hash_one(row.map(|row| (&row.value, row.expire_at)))
    }

    /// Applies a write or a deletion.
    pub(super) fn apply(&mut self, key: &Key, at: Timestamp, row: Option<&Row>) {
        self.advance(key.0, at);
        let earlier = (key.clone(), Timestamp::ZERO)..(key.clone(), at);
        let expected = self.own_writes.extract_if(earlier, |_, _| true).last();
        let author = expected.filter(|(_, (_, digest))| *digest == self.digest(row)).map(|(_, (id, _))| id);
        if let Some(tracker) = author.and_then(|id| self.trackers.get_mut(&id)) {
            tracker.commits.insert(key.clone(), at);
        }
        self.database(key.0).expiries.cancel(&key.1);
        if self.change(key, at, author) {
            self.add_expiry(key, row.and_then(|row| row.expire_at));
        }
    }

    /// Applies the expiries up to `now`.
    pub(super) fn advance(&mut self, db: u8, now: Timestamp) {
        self.database(db).now = now.max(self.database(db).now);
        while let Some((at, row)) = self.database(db).expiries.pop_due(now) {
            self.change(&(db, row), at, None);
        }
    }

    pub(super) fn database(&mut self, db: u8) -> &mut Database {
        self.databases.get_mut(&db).expect("the watcher follows the database")
    }

    /// Returns whether a connection still tracks the key.
    fn change(&mut self, key: &Key, at: Timestamp, author: Option<i64>) -> bool {
        let slot = self.hasher.hash_one(&key.1) as usize % SLOTS;
        let latest = &mut self.database(key.0).changes[slot];
        *latest = at.max(*latest);
        self.invalidate(key, |id, since| since < at && Some(id) != author)
    }

    /// Invalidates a key for the connections that `is_stale` selects, by their id and the time since which they track
    /// it. Returns whether a connection still tracks the key.
    pub(super) fn invalidate(&mut self, key: &Key, is_stale: impl Fn(i64, Timestamp) -> bool) -> bool {
        let readers = (key.clone(), i64::MIN)..=(key.clone(), i64::MAX);
        for ((_, id), _) in self.readers.extract_if(readers.clone(), |(_, id), since| is_stale(*id, *since)) {
            let tracker = self.trackers.get_mut(&id).expect("a reader has a tracker");
            let name = tracker.names.remove(key).expect("a tracker names its keys");
            tracker.bytes -= weight(&name);
            self.bytes -= weight(&name);
            tracker.send(&self.databases, key, Some(name));
        }
        self.broadcast(key, is_stale) || self.readers.range(readers).next().is_some()
    }

    /// The part of [`Table::invalidate`] for prefixes. The row of a long name has only its start, so it causes a flush.
    fn broadcast(&mut self, key: &Key, is_stale: impl Fn(i64, Timestamp) -> bool) -> bool {
        let name = Bytes::from(memcomparable::decode(&key.1).expect("a metadata row encodes a name").0);
        let is_whole = !is_short_form(&name);
        let mut is_tracked = false;
        let matches = |prefix: &[u8]| name.starts_with(prefix) || !is_whole && prefix.starts_with(&name[..KEPT_BYTES]);
        for (id, prefixes) in &self.prefixes {
            let Some((_, since)) = prefixes.iter().find(|(prefix, _)| matches(prefix)) else { continue };
            is_tracked = true;
            if let Some(tracker) = self.trackers.get_mut(id).filter(|_| is_stale(*id, *since)) {
                tracker.send(&self.databases, key, is_whole.then(|| name.clone()));
            }
        }
        is_tracked
    }

    /// The keys that `commands` of any connection are about to read, for [`Table::repeat_overtaking`].
    pub fn mark_reads(&self, db: u8, commands: &VecDeque<Vec<Bytes>>) -> Vec<(Key, Option<Timestamp>)> {
        let commands = commands.iter().take_while(|_| !self.prefixes.is_empty());
        let keys = commands.filter_map(|command| Some(crate::table::resolve(command).ok()?.keys(command))).flatten();
        let keys = keys.filter(|(_, access)| !access.writes()).map(|(name, _)| (db, meta_key(name)));
        keys.map(|key| (key.clone(), self.changed_at(&key))).collect()
    }

    /// Broadcasts again the changes that may have overtaken the replies of those reads. cashews reads on connections
    /// without tracking, and would keep the old value.
    pub fn repeat_overtaking(&mut self, mut reads: Vec<(Key, Option<Timestamp>)>) {
        reads.retain(|(key, before)| self.changed_at(key) != *before);
        for (key, _) in reads {
            self.broadcast(&key, |_, _| true);
        }
    }

    fn forget_all(&mut self, id: i64) {
        let Some(tracker) = self.trackers.get_mut(&id) else { return };
        self.bytes -= std::mem::take(&mut tracker.bytes);
        for key in std::mem::take(&mut tracker.names).into_keys() {
            self.readers.remove(&(key, id));
        }
    }
}

/// The memory of a tracked key, which has a name and a row.
pub(super) fn weight(name: &[u8]) -> usize {
    2 * (ENTRY_BYTES + name.len())
}
